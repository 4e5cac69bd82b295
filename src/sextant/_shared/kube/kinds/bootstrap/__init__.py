"""Bootstrap objects of a cluster: system namespaces, default RBAC, priority classes and flow control.

Every call returns new, fully defaulted dicts in a stable order. `admin`, `edit` and `view` already contain their
aggregated rules; `aggregate` recomputes them when labelled roles are added. Upstream counterpart: bootstrappolicy, the
system namespaces controller, the scheduling and flow-control bootstraps.
"""

from typing import TYPE_CHECKING

from sextant._shared.kube.apimachinery.labels import selector_from_label_selector
from sextant._shared.kube.kinds import removed_nodes
from sextant._shared.kube.kinds.bootstrap import cluster_roles as data
from sextant._shared.kube.kinds.bootstrap.controllers import CONTROLLERS
from sextant._shared.kube.kinds.bootstrap.flow_control import flow_schemas, priority_level_configurations
from sextant._shared.kube.kinds.bootstrap.rules import EVENTS, RBAC_GROUP, RBAC_VERSION, READ, metadata, rules

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from sextant._shared.foundation.formats.jsonio import JSONObject

__all__ = [
    "aggregate",
    "cluster_role_bindings",
    "cluster_roles",
    "flow_schemas",
    "namespaces",
    "priority_classes",
    "priority_level_configurations",
    "role_bindings",
    "roles",
    "runtime_classes",
    "storage_classes",
]

_SYSTEM, _PUBLIC = "kube-system", "kube-public"
_NAMESPACES = ("default", "kube-node-lease", _PUBLIC, _SYSTEM)
_CONTROLLER = "system:controller:"
_SIGNER, _CLEANER, _CLOUD = (_CONTROLLER + name for name in ("bootstrap-signer", "token-cleaner", "cloud-provider"))
_READER = "extension-apiserver-authentication-reader"
_REMOVALS = "system:sextant:removed-nodes-reader"
_LOCKING = "system::leader-locking-"

# (namespace, name) -> rules
_ROLES: dict[tuple[str, str], tuple[str, ...]] = {
    (_PUBLIC, _SIGNER): (
        f"{READ} | core | configmaps",
        "update | core | configmaps | cluster-info",
        EVENTS,
    ),
    (_SYSTEM, _READER): (f"{READ} | core | configmaps | extension-apiserver-authentication",),
    (_SYSTEM, _SIGNER): (f"{READ} | core | secrets",),
    (_SYSTEM, _CLOUD): (f"create update {READ} | core | configmaps",),
    (_SYSTEM, _REMOVALS): (f"create get patch update | core | configmaps | {removed_nodes.CONFIG_MAP}",),
    (_SYSTEM, _CLEANER): (f"delete {READ} | core | secrets", EVENTS),
    **{
        (_SYSTEM, _LOCKING + component): (
            "watch | core | configmaps",
            f"get update | core | configmaps | {component}",
        )
        for component in ("kube-controller-manager", "kube-scheduler")
    },
}
# (namespace, name) -> (role, subjects)
_BINDINGS: dict[tuple[str, str], tuple[str, tuple[str, ...]]] = {
    (_PUBLIC, _SIGNER): (_SIGNER, ("sa:bootstrap-signer",)),
    (_SYSTEM, f"system::{_READER}"): (_READER, ("user:system:kube-controller-manager", "user:system:kube-scheduler")),
    (_SYSTEM, _SIGNER): (_SIGNER, ("sa:bootstrap-signer",)),
    (_SYSTEM, _CLOUD): (_CLOUD, ("sa:cloud-provider",)),
    (_SYSTEM, _REMOVALS): (_REMOVALS, ("sa:certificate-controller",)),
    (_SYSTEM, _CLEANER): (_CLEANER, ("sa:token-cleaner",)),
    **{
        (_SYSTEM, _LOCKING + component): (_LOCKING + component, (f"user:system:{component}", f"sa:{component}"))
        for component in ("kube-controller-manager", "kube-scheduler")
    },
}


def namespaces() -> list[JSONObject]:
    return [
        {
            "apiVersion": "v1",
            "kind": "Namespace",
            "metadata": {"name": name, "labels": {"kubernetes.io/metadata.name": name}},
            "spec": {"finalizers": ["kubernetes"]},
            "status": {"phase": "Active"},
        }
        for name in _NAMESPACES
    ]


def cluster_roles(system_roles: Mapping[str, tuple[str, ...]] | None = None) -> list[JSONObject]:
    plain = [_cluster_role(name, rows) for name, rows in {**data.ROLES, **(system_roles or {})}.items()]
    parts = [_cluster_role(name, rows, (label,)) for name, (label, rows) in data.AGGREGATED_PARTS.items()]
    controllers = [_cluster_role(_CONTROLLER + name, rows) for name, rows in CONTROLLERS.items()]
    aggregated = [_aggregated_role(name, selects, own) for name, (selects, own) in data.AGGREGATED.items()]
    every = [*plain, *parts, *controllers, *aggregated]
    # view feeds edit, edit feeds admin: innermost first.
    for role in reversed(aggregated):
        role["rules"] = aggregate(role, every)
    return sorted(every, key=lambda role: str(role["metadata"]["name"]))


def aggregate(role: JSONObject, every: Iterable[JSONObject]) -> list[JSONObject]:
    """Compute the rules of the aggregated ClusterRole ``role`` from the ClusterRoles in ``every`` that it selects.

    The rules are deduplicated and ordered by the name of their source role.
    """
    selectors = [
        selector_from_label_selector(row) for row in role.get("aggregationRule", {}).get("clusterRoleSelectors") or []
    ]
    own_name = role["metadata"]["name"]
    found: list[JSONObject] = []
    for other in sorted(every, key=lambda candidate: str(candidate["metadata"]["name"])):
        labels = other["metadata"].get("labels") or {}
        if other["metadata"]["name"] != own_name and any(selector.matches(labels) for selector in selectors):
            found += [rule for rule in other.get("rules") or [] if rule not in found]
    return found


def cluster_role_bindings(system_users: Iterable[str] = ()) -> list[JSONObject]:
    rows = {name: (name, subjects) for name, subjects in data.BINDINGS.items()}
    rows |= {user: (user, (f"user:{user}",)) for user in system_users}
    rows |= {_CONTROLLER + name: (_CONTROLLER + name, (f"sa:{name}",)) for name in CONTROLLERS}
    return [_binding("ClusterRoleBinding", name, "", "ClusterRole", *row) for name, row in sorted(rows.items())]


def roles() -> list[JSONObject]:
    return [
        {"apiVersion": RBAC_VERSION, "kind": "Role", "metadata": metadata(name, namespace), "rules": rules(rows)}
        for (namespace, name), rows in _ROLES.items()
    ]


def role_bindings() -> list[JSONObject]:
    return [_binding("RoleBinding", name, namespace, "Role", *row) for (namespace, name), row in _BINDINGS.items()]


def priority_classes() -> list[JSONObject]:
    rows = (
        ("system-cluster-critical", 2_000_000_000, "For pods the cluster needs, which may move to another node."),
        ("system-node-critical", 2_000_001_000, "For pods that their node needs and that must stay on it."),
    )
    return [
        {
            "apiVersion": "scheduling.k8s.io/v1",
            "kind": "PriorityClass",
            "metadata": {"name": name},
            "value": value,
            "description": text,
            "preemptionPolicy": "PreemptLowerPriority",
        }
        for name, value, text in rows
    ]


def runtime_classes() -> list[JSONObject]:
    """Return the default RuntimeClasses, whose handlers Sextant's nodes provide."""
    return [{"apiVersion": "node.k8s.io/v1", "kind": "RuntimeClass", "metadata": {"name": "wasm"}, "handler": "wasm"}]


def storage_classes() -> list[JSONObject]:
    """Return the default StorageClass, which provisions directories on the node of the claim's first pod."""
    return [
        {
            "apiVersion": "storage.k8s.io/v1",
            "kind": "StorageClass",
            "metadata": {
                "name": "standard",
                "annotations": {"storageclass.kubernetes.io/is-default-class": "true"},
            },
            "provisioner": "sextant.dev/local",
            "reclaimPolicy": "Delete",
            "allowVolumeExpansion": True,
            "volumeBindingMode": "WaitForFirstConsumer",
        }
    ]


def _cluster_role(name: str, rows: tuple[str, ...], labels: tuple[str, ...] = ()) -> JSONObject:
    return {
        "apiVersion": RBAC_VERSION,
        "kind": "ClusterRole",
        "metadata": metadata(name, labels=_aggregation_labels(labels)),
        "rules": rules(rows),
    }


def _aggregated_role(name: str, selects: str, labels: tuple[str, ...]) -> JSONObject:
    selector = {"matchLabels": _aggregation_labels((selects,))}
    return {**_cluster_role(name, (), labels), "aggregationRule": {"clusterRoleSelectors": [selector]}}


def _aggregation_labels(names: tuple[str, ...]) -> dict[str, str]:
    return {f"{RBAC_GROUP}/{name}": "true" for name in names}


def _binding(kind: str, name: str, namespace: str, role_kind: str, role: str, subjects: tuple[str, ...]) -> JSONObject:
    found: JSONObject = {
        "apiVersion": RBAC_VERSION,
        "kind": kind,
        "metadata": metadata(name, namespace),
        "roleRef": {"apiGroup": RBAC_GROUP, "kind": role_kind, "name": role},
    }
    if subjects:
        found["subjects"] = [_subject(text) for text in subjects]
    return found


def _subject(text: str) -> JSONObject:
    kind, _, name = text.partition(":")
    if kind == "sa":
        return {"kind": "ServiceAccount", "name": name, "namespace": _SYSTEM}
    return {"apiGroup": RBAC_GROUP, "kind": kind.capitalize(), "name": name}
