"""Quota evaluators: pure functions that compute an object's ResourceQuota usage."""

from collections.abc import Mapping
from typing import Any

from sextant.api.podresources import ResourceList, pod_resources
from sextant.apimachinery.quantity import Quantity

# Plurals that quotas also know by their bare name.
_PLAIN_COUNTS = frozenset(
    {"pods", "services", "configmaps", "secrets", "persistentvolumeclaims", "replicationcontrollers", "resourcequotas"}
)
_COMPUTE = ("cpu", "memory", "ephemeral-storage")
_ONE = Quantity.of(1)
_FINISHED = frozenset({"Failed", "Succeeded"})


def usage_of(group: str, plural: str, obj: Mapping[str, Any]) -> ResourceList:
    """Return an object's quota usage. A terminated pod counts only towards the object count."""
    used: ResourceList = {f"count/{plural}.{group}" if group else f"count/{plural}": _ONE}
    if group:
        return used
    if plural == "pods":
        if (obj.get("status") or {}).get("phase") not in _FINISHED:
            used |= _pod_usage(obj.get("spec") or {})
        return used
    if plural in _PLAIN_COUNTS:
        used[plural] = _ONE
    if plural == "services":
        used |= _service_usage(obj.get("spec") or {})
    if plural == "persistentvolumeclaims":
        used |= _claim_usage(obj.get("spec") or {})
    return used


def counted_kind(name: str) -> tuple[str, str] | None:
    """Return the (group, plural) of the objects that a quota resource such as ``requests.cpu`` counts, or None."""
    if name.startswith("count/"):
        plural, _, group = name.removeprefix("count/").partition(".")
        return group, plural
    if name in _PLAIN_COUNTS:
        return "", name
    if name.startswith("services."):
        return "", "services"
    if name.endswith(("storage", "/persistentvolumeclaims")) and not name.endswith("ephemeral-storage"):
        return "", "persistentvolumeclaims"
    if name.removeprefix("requests.").removeprefix("limits.") in _COMPUTE or name.startswith(("requests.", "limits.")):
        return "", "pods"
    return None


def missing_compute(hard: ResourceList, obj: Mapping[str, Any]) -> dict[str, list[str]]:
    """Return, for each compute resource in a quota's ``hard`` limits, the containers of pod ``obj`` that omit it."""
    spec = obj.get("spec") or {}
    containers = [*(spec.get("containers") or []), *(spec.get("initContainers") or [])]
    missing: dict[str, list[str]] = {}
    for name in sorted(hard):
        base = name.removeprefix("requests.").removeprefix("limits.")
        if base not in ("cpu", "memory"):
            continue
        which = "limits" if name.startswith("limits.") else "requests"
        silent = [c.get("name", "") for c in containers if base not in ((c.get("resources") or {}).get(which) or {})]
        if silent:
            missing[name] = silent
    return missing


def in_scope(quota_spec: Mapping[str, Any], obj: Mapping[str, Any]) -> bool:
    """Whether a pod falls under the quota's scopes; a quota without scopes covers everything."""
    scopes = [*(quota_spec.get("scopes") or [])]
    selector = (quota_spec.get("scopeSelector") or {}).get("matchExpressions") or []
    scopes += [item["scopeName"] for item in selector if item.get("operator") == "Exists"]
    classes = [
        item for item in selector if item.get("scopeName") == "PriorityClass" and item.get("operator") != "Exists"
    ]
    return all(_matches_scope(scope, obj) for scope in scopes) and all(_matches_class(item, obj) for item in classes)


def _matches_scope(scope: str, pod: Mapping[str, Any]) -> bool:
    spec = pod.get("spec") or {}
    deadline = spec.get("activeDeadlineSeconds")
    is_best_effort = not pod_resources(spec, "requests") and not pod_resources(spec, "limits")
    verdicts = {
        "Terminating": deadline is not None and deadline >= 0,
        "NotTerminating": deadline is None,
        "BestEffort": is_best_effort,
        "NotBestEffort": not is_best_effort,
        "PriorityClass": bool(spec.get("priorityClassName")),
    }
    return verdicts.get(scope, False)


def _matches_class(item: Mapping[str, Any], pod: Mapping[str, Any]) -> bool:
    name = (pod.get("spec") or {}).get("priorityClassName", "")
    values = item.get("values") or []
    verdicts = {"In": name in values, "NotIn": name not in values, "DoesNotExist": not name}
    return verdicts.get(str(item.get("operator")), False)


def _pod_usage(spec: Mapping[str, Any]) -> ResourceList:
    used: ResourceList = {"pods": _ONE}
    for name, quantity in pod_resources(spec, "requests").items():
        used[f"requests.{name}"] = quantity
        if name in _COMPUTE:
            used[name] = quantity
    for name, quantity in pod_resources(spec, "limits").items():
        used[f"limits.{name}"] = quantity
    return used


def _service_usage(spec: Mapping[str, Any]) -> ResourceList:
    ports = len(spec.get("ports") or [])
    if spec.get("type") == "LoadBalancer":
        allocates = spec.get("allocateLoadBalancerNodePorts", True)
        return {"services.loadbalancers": _ONE, "services.nodeports": Quantity.of(ports if allocates else 0)}
    return {"services.nodeports": Quantity.of(ports)} if spec.get("type") == "NodePort" else {}


def _claim_usage(spec: Mapping[str, Any]) -> ResourceList:
    wanted = ((spec.get("resources") or {}).get("requests") or {}).get("storage")
    if wanted is None:
        return {}
    quantity = Quantity.parse(wanted)
    used = {"requests.storage": quantity}
    name = spec.get("storageClassName")
    if name:
        used[f"{name}.storageclass.storage.k8s.io/requests.storage"] = quantity
        used[f"{name}.storageclass.storage.k8s.io/persistentvolumeclaims"] = _ONE
    return used
