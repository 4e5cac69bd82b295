"""Default priority levels and flow schemas (mandatory and suggested ones)."""

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from sextant._shared.foundation.formats.jsonio import JSONObject

_VERSION = "flowcontrol.apiserver.k8s.io/v1"
_ANNOTATIONS = {"apf.kubernetes.io/autoupdate-spec": "true"}

# name -> (shares, lendable percent, (queues, hand size, queue length) or None for plain rejection)
_LEVELS: dict[str, tuple[int, int, tuple[int, int, int] | None]] = {
    "catch-all": (5, 0, None),
    "global-default": (20, 50, (128, 6, 50)),
    "leader-election": (10, 0, (16, 4, 50)),
    "node-high": (40, 25, (64, 6, 50)),
    "system": (30, 33, (64, 6, 50)),
    "workload-high": (40, 50, (128, 6, 50)),
    "workload-low": (100, 90, (128, 6, 50)),
}
_ALL = ("*", "*", "*")
_LEASES = ("get create update", "coordination.k8s.io", "leases")
_EVERYBODY = ("group:system:unauthenticated", "group:system:authenticated")
# name -> (priority level, precedence, distinguisher, subjects, (verbs, groups, resources) rows or URLs)
_SCHEMAS: dict[str, tuple[str, int, str, tuple[str, ...], tuple[tuple[str, str, str], ...], str]] = {
    "exempt": ("exempt", 1, "", ("group:system:masters",), (_ALL,), "*"),
    "probes": ("exempt", 2, "", _EVERYBODY, (), "/healthz /readyz /livez"),
    "system-leader-election": (
        "leader-election",
        100,
        "ByUser",
        ("user:system:kube-controller-manager", "user:system:kube-scheduler", "sa:kube-system/*"),
        (_LEASES,),
        "",
    ),
    "endpoint-controller": (
        "workload-high",
        150,
        "ByUser",
        (
            "user:system:kube-controller-manager",
            "sa:kube-system/endpoint-controller",
            "sa:kube-system/endpointslicemirroring-controller",
        ),
        (("get create update", "", "endpoints"),),
        "",
    ),
    "workload-leader-election": ("leader-election", 200, "ByUser", ("sa:kube-system/*",), (_LEASES,), ""),
    "system-node-high": (
        "node-high",
        400,
        "ByUser",
        ("group:system:nodes",),
        (("*", "", "nodes nodes/status"), ("*", "coordination.k8s.io", "leases")),
        "",
    ),
    "system-nodes": ("system", 500, "ByUser", ("group:system:nodes",), (_ALL,), "*"),
    "kube-controller-manager": (
        "workload-high",
        800,
        "ByNamespace",
        ("user:system:kube-controller-manager",),
        (_ALL,),
        "*",
    ),
    "kube-scheduler": ("workload-high", 800, "ByNamespace", ("user:system:kube-scheduler",), (_ALL,), "*"),
    "kube-system-service-accounts": ("workload-high", 900, "ByNamespace", ("sa:kube-system/*",), (_ALL,), "*"),
    "service-accounts": ("workload-low", 9000, "ByUser", ("group:system:serviceaccounts",), (_ALL,), "*"),
    "global-default": ("global-default", 9900, "ByUser", _EVERYBODY, (_ALL,), "*"),
    "catch-all": ("catch-all", 10000, "ByUser", _EVERYBODY, (_ALL,), "*"),
}


def priority_level_configurations() -> list[JSONObject]:
    exempt = {"type": "Exempt", "exempt": {"nominalConcurrencyShares": 0, "lendablePercent": 0}}
    limited = {name: _limited(*row) for name, row in _LEVELS.items()}
    return [_object("PriorityLevelConfiguration", n, s) for n, s in sorted({"exempt": exempt, **limited}.items())]


def flow_schemas() -> list[JSONObject]:
    return [_object("FlowSchema", name, _flow(*row)) for name, row in _SCHEMAS.items()]


def _limited(shares: int, lendable: int, queues: tuple[int, int, int] | None) -> JSONObject:
    response: JSONObject = {"type": "Reject"}
    if queues is not None:
        count, hand, length = queues
        response = {"type": "Queue", "queuing": {"queues": count, "handSize": hand, "queueLengthLimit": length}}
    body = {"nominalConcurrencyShares": shares, "lendablePercent": lendable, "limitResponse": response}
    return {"type": "Limited", "limited": body}


def _flow(
    level: str,
    precedence: int,
    distinguisher: str,
    subjects: tuple[str, ...],
    resources: tuple[tuple[str, str, str], ...],
    urls: str,
) -> JSONObject:
    rule: JSONObject = {"subjects": [_subject(text) for text in subjects]}
    if resources:
        rule["resourceRules"] = [_resource_rule(*row) for row in resources]
    if urls:
        rule["nonResourceRules"] = [{"verbs": ["*" if urls == "*" else "get"], "nonResourceURLs": urls.split()}]
    spec: JSONObject = {
        "priorityLevelConfiguration": {"name": level},
        "matchingPrecedence": precedence,
        "rules": [rule],
    }
    if distinguisher:
        spec["distinguisherMethod"] = {"type": distinguisher}
    return spec


def _resource_rule(verbs: str, group: str, resources: str) -> JSONObject:
    return {
        "verbs": verbs.split(),
        "apiGroups": [group],
        "resources": resources.split(),
        "clusterScope": True,
        "namespaces": ["*"],
    }


def _subject(text: str) -> JSONObject:
    kind, _, name = text.partition(":")
    if kind == "sa":
        namespace, _, account = name.partition("/")
        return {"kind": "ServiceAccount", "serviceAccount": {"namespace": namespace, "name": account}}
    return {"kind": kind.capitalize(), kind: {"name": name}}


def _object(kind: str, name: str, spec: dict[str, Any]) -> JSONObject:
    metadata = {"name": name, "annotations": dict(_ANNOTATIONS)}
    return {"apiVersion": _VERSION, "kind": kind, "metadata": metadata, "spec": spec, "status": {}}
