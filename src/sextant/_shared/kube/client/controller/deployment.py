"""The manifests that run an operator in a cluster: its service account, RBAC rules and Deployment."""

import itertools
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.controller import health
from sextant._shared.kube.client.controller.custom import merged_manifests
from sextant._shared.kube.client.controller.reconciler import Callback, Reconciler
from sextant._shared.kube.client.controller.webhooks.configuration import PORT, Webhooks
from sextant._shared.kube.client.controller.webhooks.handlers import conversion_path
from sextant._shared.kube.client.resources import ResourceType

_RBAC = "rbac.authorization.k8s.io"
_READ = ("get", "list", "watch")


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
        callbacks = (self.reconcilers, self.daemons, self.deletions)
        rules = [*rbac_rules(*callbacks), *self.extra_rules]
        cluster_scoped = rbac_rules(*callbacks, only_cluster_scoped=True)
        return deployment_manifests(
            self.name, namespace, image, rules, self.watched_namespace, self.webhooks, cluster_scoped
        )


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


def deployment_manifests(
    name: str,
    namespace: str,
    image: str,
    rules: Sequence[JSONObject],
    watched_namespace: str = "",
    webhooks: Webhooks | None = None,
    cluster_scoped_rules: Sequence[JSONObject] = (),
) -> list[JSONObject]:
    """Return the manifests that deploy an operator with leader election.

    The entry point of ``image`` must call ``Operator.main``. With a ``watched_namespace``, ``rules`` hold only there,
    and ``cluster_scoped_rules`` are granted by a ClusterRole.
    """
    labels = {"app.kubernetes.io/name": name}
    metadata = {"name": name, "namespace": namespace, "labels": labels}
    account = {"kind": "ServiceAccount", "name": name, "namespace": namespace}
    leases = {"apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "verbs": ["create", "get", "update"]}
    container: JSONObject = {
        "name": "operator",
        "image": image,
        "args": ["run", "--leader-elect", "--no-install-crds", "--health-host=0.0.0.0", f"--health-port={health.PORT}"],
        "ports": [{"name": "health", "containerPort": health.PORT}],
        "readinessProbe": {"httpGet": {"path": "/readyz", "port": "health"}, "periodSeconds": 2},
        "livenessProbe": {
            "httpGet": {"path": "/healthz", "port": "health"},
            "timeoutSeconds": 5,
            "failureThreshold": 6,
        },
        "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
    }
    pod = {
        "serviceAccountName": name,
        "securityContext": {"runAsNonRoot": True, "runAsUser": 65532, "seccompProfile": {"type": "RuntimeDefault"}},
        "containers": [container],
    }
    scraping = {"prometheus.io/scrape": "true", "prometheus.io/port": str(health.PORT)}
    template = {"metadata": {"labels": labels, "annotations": scraping}, "spec": pod}
    spec = {"selector": {"matchLabels": labels}, "template": template}
    serving = []
    if webhooks:
        container["args"] += ["--webhook-host=0.0.0.0", f"--webhook-port={PORT}", f"--webhook-namespace={namespace}"]
        cluster_rules, own_rules = webhooks.rbac_rules()
        serving += _bound_role(f"{name}-webhook", "", cluster_rules, account)
        serving += _bound_role(f"{name}-webhook", namespace, own_rules, account)
        serving += webhooks.manifests(namespace, watched_namespace)
    return [
        {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata},
        *_bound_role(name, watched_namespace, rules, account),
        *(_bound_role(name, "", cluster_scoped_rules, account) if watched_namespace and cluster_scoped_rules else ()),
        *_bound_role(f"{name}-leader-election", namespace, [leases], account),
        *serving,
        {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec},
    ]


def _bound_role(name: str, namespace: str, rules: Sequence[JSONObject], account: JSONObject) -> list[JSONObject]:
    kind = "Role" if namespace else "ClusterRole"
    head = {"apiVersion": f"{_RBAC}/v1", "metadata": {"name": name, **({"namespace": namespace} if namespace else {})}}
    reference = {"apiGroup": _RBAC, "kind": kind, "name": name}
    return [
        {**head, "kind": kind, "rules": list(rules)},
        {**head, "kind": f"{kind}Binding", "roleRef": reference, "subjects": [account]},
    ]
