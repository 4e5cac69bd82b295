"""Registers the mesh's admission webhooks with the API server."""

import base64

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.rest import RestClient
from sextant._systems.mesh.inject.opt_in import INJECT, NAMESPACE_LABEL, REVISION
from sextant._systems.mesh.kubernetes.objects import FIELD_MANAGER, manifest
from sextant._systems.mesh.model.config import SETTINGS_NAME
from sextant._systems.mesh.model.kinds import ISTIO_KINDS

_MUTATING, _VALIDATING = (
    ResourceType("admissionregistration.k8s.io", "v1", f"{kind.lower()}s", kind, namespaced=False)
    for kind in ("MutatingWebhookConfiguration", "ValidatingWebhookConfiguration")
)


async def register(client: RestClient, namespace: str, url: str, roots: str) -> None:
    """Register the injection and validation webhooks at ``url``, under Istio's names.

    ``roots`` is their CA bundle in PEM. Without a URL, only the CA bundle of existing webhooks is patched.
    """
    bundle = base64.b64encode(roots.encode()).decode()
    for resource, name, path, hooks in (
        (_MUTATING, "istio-sidecar-injector", "inject", _injectors()),
        (
            _VALIDATING,
            f"istio-validator-{namespace}",
            "validate",
            [_validator(), _ingress_validator(), _settings_validator(namespace)],
        ),
    ):
        if url:
            common = {
                "admissionReviewVersions": ["v1"],
                "sideEffects": "None",
                "timeoutSeconds": 30,  # the most; the first call may have to wait until the mesh is loaded
                "clientConfig": {"url": f"{url}/{path}", "caBundle": bundle},
            }
            document = manifest(resource, {"metadata": {"name": name}, "webhooks": [hook | common for hook in hooks]})
            await client.apply(resource, document, field_manager=FIELD_MANAGER, force=True)
        elif found := await find(client, resource, name):
            for hook in found.get("webhooks", ()):
                if "service" in hook["clientConfig"] or not hook["clientConfig"].get("caBundle"):
                    hook["clientConfig"]["caBundle"] = bundle
            await client.update(resource, found)


def _injectors() -> list[JSONObject]:
    """Return the injection webhooks. They select only pods that opt in, so no other pod depends on the mesh."""
    unlabelled = {"key": NAMESPACE_LABEL, "operator": "DoesNotExist"}
    willing = {"matchExpressions": [{"key": INJECT, "operator": "NotIn", "values": ["false"]}]}
    selectors = {
        "namespace": ({"matchLabels": {NAMESPACE_LABEL: "enabled"}}, willing),
        "rev.namespace": ({"matchLabels": {REVISION: "default"}, "matchExpressions": [unlabelled]}, willing),
        "object": (
            {"matchExpressions": [unlabelled, unlabelled | {"key": REVISION}]},
            {"matchLabels": {INJECT: "true"}},
        ),
    }
    rules = [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}]
    return [
        {
            "name": f"{name}.sidecar-injector.istio.io",
            "namespaceSelector": namespaces,
            "objectSelector": pods,
            "rules": rules,
            "failurePolicy": "Fail",
        }
        for name, (namespaces, pods) in selectors.items()
    ]


def _validator() -> JSONObject:
    groups = sorted({istio_kind.group for istio_kind in ISTIO_KINDS.values()})
    rules = [{"apiGroups": groups, "apiVersions": ["*"], "operations": ["CREATE", "UPDATE"], "resources": ["*"]}]
    return {"name": "validation.istio.io", "rules": rules, "failurePolicy": "Ignore"}


def _ingress_validator() -> JSONObject:
    """Return the webhook for Ingresses with ingress-nginx's restrictions. Others do not wait for the mesh."""
    rule = {"apiGroups": ["networking.k8s.io"], "apiVersions": ["v1"], "resources": ["ingresses"]}
    is_restricted = (
        "has(object.metadata.annotations) && object.metadata.annotations.exists(key,"
        " key.matches('^nginx.ingress.kubernetes.io/(auth-|.*-source-range)'))"
    )
    return {
        "name": "ingress.validation.sextant.dev",
        "rules": [rule | {"operations": ["CREATE", "UPDATE"]}],
        "matchConditions": [{"name": "is-restricted", "expression": is_restricted}],
        "failurePolicy": "Ignore",
    }


def _settings_validator(namespace: str) -> JSONObject:
    """Return the webhook for the ConfigMap with the MeshConfig. What passes while the mesh is down stops its start."""
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]}
    return {
        "name": "settings.validation.sextant.dev",
        "rules": [rule | {"operations": ["CREATE", "UPDATE"]}],
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": namespace}},
        "matchConditions": [{"name": "is-mesh-config", "expression": f"request.name == '{SETTINGS_NAME}'"}],
        "failurePolicy": "Ignore",
    }
