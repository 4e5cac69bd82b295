"""The API objects that make an API server call an operator's webhooks."""

from dataclasses import dataclass, field

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.controller.custom import Definition
from sextant._shared.kube.client.controller.webhooks.handlers import AdmissionHook, Converter
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.shipping.program import NAME_LABEL

PORT = 9443
CONFIGURATIONS = {
    kind: ResourceType("admissionregistration.k8s.io", "v1", f"{kind.lower()}s", kind, namespaced=False)
    for kind in ("MutatingWebhookConfiguration", "ValidatingWebhookConfiguration")
}


@dataclass(slots=True)
class Webhooks:
    """The webhooks of the operator ``name``. False if there are none."""

    name: str
    hooks: list[AdmissionHook] = field(default_factory=list)
    converters: list[Converter] = field(default_factory=list)
    kinds: list[Definition] = field(default_factory=list)
    """The ``@crd`` classes that the hooks and converters name."""

    def __bool__(self) -> bool:
        return bool(self.hooks or self.converters)

    @property
    def service(self) -> str:
        """The name of the Service, and of the Secret with the certificates."""
        return f"{self.name}-webhook"

    @property
    def converted(self) -> list[str]:
        """The names of the definitions that have converters."""
        return sorted({converter.source.group_resource for converter in self.converters})

    def in_cluster(self, namespace: str) -> JSONObject:
        """Return the clientConfig, without a path, of the operator deployed in ``namespace``."""
        return {"service": {"namespace": namespace, "name": self.service}}

    def with_conversion(self, definition: JSONObject, target: JSONObject) -> JSONObject:
        """Return a CRD with its conversion webhook, if it has converters, at the clientConfig ``target``."""
        if definition["metadata"]["name"] not in self.converted:
            return definition
        webhook = {"conversionReviewVersions": ["v1"], "clientConfig": _at(target, "/convert")}
        return {**definition, "spec": {**definition["spec"], "conversion": {"strategy": "Webhook", "webhook": webhook}}}

    def configurations(self, target: JSONObject, watched_namespace: str = "") -> list[JSONObject]:
        """Return the admission configurations. A local run's have another name than the deployed operator's."""
        metadata = {"name": self.name if "service" in target else f"{self.name}-local"}
        found = []
        for kind, resource in CONFIGURATIONS.items():
            hooks = [hook for hook in self.hooks if hook.is_mutating == kind.startswith("Mutating")]
            if webhooks := [self._webhook(hook, target, watched_namespace) for hook in hooks]:
                head = {"apiVersion": resource.api_version, "kind": kind, "metadata": metadata}
                found.append({**head, "webhooks": webhooks})
        return found

    def _webhook(self, hook: AdmissionHook, target: JSONObject, watched_namespace: str) -> JSONObject:
        resource = hook.resource
        rule = {"apiGroups": [resource.group], "apiVersions": [resource.version], "resources": [resource.plural]}
        webhook: JSONObject = {
            "name": f"{hook.name}.{resource.kind.lower()}.{self.name}.sextant.dev",
            "admissionReviewVersions": ["v1"],
            "sideEffects": "None",
            "failurePolicy": hook.failure_policy,
            "clientConfig": _at(target, hook.path),
            "rules": [{**rule, "operations": list(hook.operations)}],
            **hook.further_fields,
        }
        if hook.object_selector:
            webhook["objectSelector"] = hook.object_selector
        if watched_namespace:
            webhook["namespaceSelector"] = {"matchLabels": {"kubernetes.io/metadata.name": watched_namespace}}
        if "service" in target and resource.namespaced and resource.group in {"", "apps", "discovery.k8s.io"}:
            # Otherwise the operator's own pods could not be created or deleted while it is down.
            is_own = f"object != null ? {self._is_own('object')} : oldObject != null && {self._is_own('oldObject')}"
            if resource.plural in ("pods/binding", "pods/*"):  # a Binding lacks its pod's labels
                is_binding = "has(request.subResource) && request.subResource == 'binding'"
                is_own = f"({is_own}) || {is_binding} && request.name.startsWith('{self.name}-')"
            is_own = f"request.namespace == '{target['service']['namespace']}' && ({is_own})"
            webhook["matchConditions"] = [{"name": "not-the-operator-itself", "expression": f"!({is_own})"}]
        return webhook

    def _is_own(self, variable: str) -> str:
        """Return the CEL test of whether the object in ``variable`` has the operator's label."""
        labels = f"{variable}.metadata.labels"
        has_labels = f"has({variable}.metadata) && has({labels})"  # the options of an exec have no metadata
        return f"{has_labels} && '{NAME_LABEL}' in {labels} && {labels}['{NAME_LABEL}'] == '{self.name}'"


def _at(target: JSONObject, path: str) -> JSONObject:
    if "service" in target:
        return {**target, "service": {**target["service"], "path": path}}
    return {**target, "url": target["url"] + path}
