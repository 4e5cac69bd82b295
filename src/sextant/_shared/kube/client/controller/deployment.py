"""An operator as a program to deploy: its CRDs, rights, arguments and webhook objects.

In a stream, all of them are written out and take effect when they are applied. A chart or a folder leaves the admission
configurations, and the CRDs that webhooks depend on, to the replicas; see ``staging``.
"""

import itertools
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.controller import health
from sextant._shared.kube.client.controller.custom import merged_manifests
from sextant._shared.kube.client.controller.reconciler import Callback, Reconciler
from sextant._shared.kube.client.controller.webhooks.configuration import CONFIGURATIONS, PORT, Webhooks
from sextant._shared.kube.client.controller.webhooks.handlers import conversion_path
from sextant._shared.kube.client.resources import (
    CLUSTERROLES,
    CUSTOMRESOURCEDEFINITIONS,
    LEASES,
    PODS,
    SECRETS,
    ResourceType,
)
from sextant._shared.kube.client.shipping.objects import objects_of
from sextant._shared.kube.client.shipping.program import (
    CERTIFICATE_DIRECTORY,
    NAME_LABEL,
    Grant,
    Program,
    Settings,
    TLSService,
)

_READ = ("get", "list", "watch")
_HEALTH_FIELDS: JSONObject = {
    "ports": [{"name": "health", "containerPort": health.PORT}],
    "readinessProbe": {"httpGet": {"path": "/readyz", "port": "health"}, "periodSeconds": 2},
    "livenessProbe": {"httpGet": {"path": "/healthz", "port": "health"}, "timeoutSeconds": 5, "failureThreshold": 6},
}
_REVISION = {"name": "POD_REVISION", "valueFrom": {"fieldRef": {"fieldPath": "metadata.labels['pod-template-hash']"}}}


@dataclass(frozen=True, slots=True)
class Blueprint:
    """What an operator has registered, as far as its manifests depend on it."""

    name: str
    watched_namespace: str
    extra_rules: Sequence[JSONObject]
    reconcilers: Sequence[Reconciler]
    daemons: Sequence[Callback]
    deletions: Sequence[Callback]
    webhooks: Webhooks

    @property
    def staging_role(self) -> str:
        """The name of the ClusterRole that lets replicas publish the CRDs and webhooks."""
        return f"{self.name}-staging"

    def definitions(self) -> list[JSONObject]:
        """Return the CustomResourceDefinitions of the ``@crd`` classes, without conversion webhooks."""
        callbacks = (*self.reconcilers, *self.daemons, *self.deletions)
        definitions = [callback.definition for callback in callbacks if callback.kind]
        definitions += self.webhooks.kinds
        converted = [
            known.resource for known in definitions if known.resource.group_resource in self.webhooks.converted
        ]
        for source, target in itertools.permutations(converted, 2):
            if source.group_resource == target.group_resource:
                conversion_path(self.webhooks.converters, source.kind, source.api_version, target.api_version)
        return merged_manifests(definitions)

    def converting_at(self, target: JSONObject) -> list[JSONObject]:
        """Return the CustomResourceDefinitions, whose versions are converted at the clientConfig ``target``."""
        return [self.webhooks.with_conversion(definition, target) for definition in self.definitions()]

    def manifests(self, image: str, namespace: str) -> list[JSONObject]:
        """Return the objects that run the operator's ``image`` in ``namespace``."""
        settings = Settings(image, namespace)
        return objects_of(self.program(settings), settings)

    def program(self, settings: Settings) -> Program:
        """Describe the operator, whose image must have an entry point that calls ``Operator.main``."""
        service = TLSService(self.webhooks.service, PORT, stop_delay_seconds=0, needs_certificate=bool(self.webhooks))
        if settings.is_packaged:
            checked = {hook.resource.group_resource for hook in self.webhooks.hooks} | set(self.webhooks.converted)
            definitions = [definition for definition in self.definitions() if meta.name(definition) not in checked]
            configurations: list[JSONObject] = []
        else:
            definitions, configurations = self._calling_objects(service, settings)
        return Program(
            self.name,
            self._arguments(settings),
            container="operator",
            container_fields=_HEALTH_FIELDS | {"env": [_REVISION] if settings.is_packaged else []},
            pod_annotations={"prometheus.io/scrape": "true", "prometheus.io/port": str(health.PORT)},
            grants=self._grants(settings),
            # After a rollback to a release without webhooks, the Service is in use until its first replica starts.
            service=service if self.webhooks or settings.is_packaged else None,
            objects=[*self._secret(settings), *configurations],
            definitions=definitions,
        )

    def _calling_objects(self, service: TLSService, settings: Settings) -> tuple[list[JSONObject], list[JSONObject]]:
        """Return all CRDs and the admission configurations, without certificates."""
        target = self.webhooks.in_cluster(settings.namespace)
        definitions = self.converting_at(target)
        configurations = self.webhooks.configurations(target, self.watched_namespace)
        if annotations := service.ca_injection(settings):
            converted = [definition for definition in definitions if meta.name(definition) in self.webhooks.converted]
            for obj in (*converted, *configurations):
                obj["metadata"] = obj["metadata"] | {"annotations": annotations}
        return definitions, configurations

    def _secret(self, settings: Settings) -> list[JSONObject]:
        """Return the empty Secret in which the replicas keep their certificates, if they need one."""
        if settings.cert_manager or not self.webhooks:
            return []
        metadata = {"name": self.webhooks.service, "namespace": settings.namespace, "labels": {NAME_LABEL: self.name}}
        return [{"apiVersion": "v1", "kind": "Secret", "metadata": metadata}]

    def _arguments(self, settings: Settings) -> list[str]:
        arguments = ["run", "--leader-elect", "--no-install-crds", "--health-host=0.0.0.0"]
        arguments.append(f"--health-port={health.PORT}")
        if self.webhooks:
            arguments += ["--webhook-host=0.0.0.0", f"--webhook-port={PORT}"]
        if self.webhooks or settings.is_packaged:
            arguments.append(f"--webhook-namespace={settings.namespace}")
        if self.webhooks and settings.cert_manager:
            arguments.append(f"--webhook-cert-dir={CERTIFICATE_DIRECTORY}")
        if settings.is_packaged:
            arguments.append(f"--staged=$({_REVISION['name']})")
        return arguments

    def _grants(self, settings: Settings) -> list[Grant]:
        """Return the operator's rights. With a watched namespace, those of its functions hold only there."""
        callbacks = (self.reconcilers, self.daemons, self.deletions)
        grants = [Grant(self.name, [*rbac_rules(*callbacks), *self.extra_rules], self.watched_namespace)]
        if self.watched_namespace and (cluster_scoped := rbac_rules(*callbacks, only_cluster_scoped=True)):
            grants.append(Grant(self.name, cluster_scoped))
        leases = _rule(LEASES, "create", "get", "update")
        grants.append(Grant(f"{self.name}-leader-election", [leases], settings.namespace))
        if self._secret(settings):
            secret = _rule(SECRETS, "get", "update", names=[self.webhooks.service])
            grants.append(Grant(self.webhooks.service, [secret], settings.namespace))
            if not settings.is_packaged:
                grants.append(Grant(self.webhooks.service, self._bundle_rules()))
        return [*grants, *self._staging_grants(settings)] if settings.is_packaged else grants

    def _bundle_rules(self) -> list[JSONObject]:
        """Return the rules that filling in each ``caBundle`` needs."""
        rules = [_rule(resource, "get", "update", names=[self.name]) for resource in self._configuration_types()]
        if self.webhooks.converted:
            rules.append(_rule(CUSTOMRESOURCEDEFINITIONS, "get", "update", names=self.webhooks.converted))
        return rules

    def _configuration_types(self) -> list[ResourceType]:
        configurations = self.webhooks.configurations(self.webhooks.in_cluster(""))
        return [CONFIGURATIONS[configuration["kind"]] for configuration in configurations]

    def _staging_grants(self, settings: Settings) -> list[Grant]:
        """Return the rights to publish this release's CRDs and webhooks, and to withdraw another's."""
        writing = ("create", "patch", "update")
        cluster = [_rule(CLUSTERROLES, "get", names=[self.staging_role])]
        for resource in CONFIGURATIONS.values():
            publishing = writing if resource in self._configuration_types() else ()
            cluster.append(_rule(resource, "get", "delete", *publishing, names=[self.name]))
        definitions = self.definitions()
        if definitions:
            cluster.append(_rule(CUSTOMRESOURCEDEFINITIONS, "get", *writing, names=list(map(meta.name, definitions))))
        watched: list[JSONObject] = []
        for spec in (definition["spec"] for definition in definitions):
            rule = {
                "apiGroups": [spec["group"]],
                "resources": [spec["names"]["plural"]],
                "verbs": ["get", "list", "patch"],
            }
            (watched if self.watched_namespace and spec["scope"] == "Namespaced" else cluster).append(rule)
        return [
            Grant(self.staging_role, cluster),
            Grant(self.staging_role, [_rule(PODS, "list")], settings.namespace),
            *([Grant(f"{self.staging_role}-objects", watched, self.watched_namespace)] if watched else ()),
        ]


def _rule(resource: ResourceType, *verbs: str, names: Sequence[str] = ()) -> JSONObject:
    rule = {"apiGroups": [resource.group], "resources": [resource.plural], "verbs": sorted(verbs)}
    return rule | {"resourceNames": list(names)} if names else rule


def rbac_rules(
    reconcilers: Iterable[Reconciler],
    daemons: Iterable[Callback],
    deletions: Iterable[Callback],
    *,
    only_cluster_scoped: bool = False,
) -> list[JSONObject]:
    """Return the RBAC rules that the operator needs for the kinds of its functions and for recording events.

    With ``only_cluster_scoped``, return those of them that a Role cannot grant.
    """
    verbs: dict[tuple[str, str], set[str]] = {} if only_cluster_scoped else {("", "events"): {"create", "patch"}}

    def allow(resource: ResourceType, subresource: str, *allowed: str) -> None:
        if not (only_cluster_scoped and resource.namespaced):
            verbs.setdefault((resource.group, resource.plural + subresource), set()).update(allowed)

    for deletion in deletions:
        allow(deletion.definition.resource, "", *_READ)
    for daemon in daemons:
        allow(daemon.definition.resource, "", *_READ)
        allow(daemon.definition.resource, "/status", "patch")
    for reconciler in reconcilers:
        resource = reconciler.definition.resource
        allow(resource, "", *_READ, *(["patch"] if reconciler.finalizer else []))
        allow(resource, "/status", "patch")
        for owned in reconciler.owns:
            allow(resource, "/finalizers", "update")  # for blockOwnerDeletion
            allow(owned, "", *_READ, "create", "patch", "delete")
        for watched, _ in reconciler.watches:
            allow(watched, "", *_READ)
    return [
        {"apiGroups": [group], "resources": [name], "verbs": sorted(allowed)}
        for (group, name), allowed in sorted(verbs.items())
    ]
