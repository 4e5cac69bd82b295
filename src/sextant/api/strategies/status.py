"""Validation of status updates of the built-in kinds."""

from collections.abc import Callable, Iterator
from functools import partial

from sextant.api.strategies import checks
from sextant.apimachinery import field, meta
from sextant.apimachinery.field import FieldError, Path
from sextant.foundation.jsonio import JSONObject

_STATUS = Path("status")
_CONDITIONS = _STATUS.child("conditions")
_PARTS_OF_REPLICAS = (
    "updatedReplicas",
    "currentReplicas",
    "fullyLabeledReplicas",
    "readyReplicas",
    "availableReplicas",
)
_FINAL_JOB_CONDITIONS = ("Failed", "Complete", "FailureTarget", "SuccessCriteriaMet")
_EXCLUSIVE_JOB_CONDITIONS = (
    ("Complete", "Failed"),
    ("Complete", "FailureTarget"),
    ("SuccessCriteriaMet", "Failed"),
    ("SuccessCriteriaMet", "FailureTarget"),
)
_INTERIM_JOB_CONDITIONS = {"Failed": "FailureTarget", "Complete": "SuccessCriteriaMet"}


def check_status(definition: str, new: JSONObject, old: JSONObject) -> list[FieldError]:
    """Validate a status update of the built-in kind whose OpenAPI definition is named ``definition``.

    Errors that ``old`` already has are not reported, so that they do not block further updates.
    """
    check = _CHECKS.get(definition.removeprefix("io.k8s.api."))
    errors = list(check(new, old)) if check else []
    if not check or not errors:
        return []
    inherited = {str(error) for error in check(old, old)}
    return [error for error in errors if str(error) not in inherited]


def _status(obj: JSONObject) -> JSONObject:
    return obj.get("status") or {}


def _check_counts(new: JSONObject, old: JSONObject) -> Iterator[FieldError]:
    status = _status(new)
    yield from checks.not_negative(status, status, _STATUS)
    collisions = status.get("collisionCount") or 0
    if collisions < (_status(old).get("collisionCount") or 0):
        yield field.invalid(_STATUS.child("collisionCount"), collisions, "cannot be decremented")


def _check_replicas(new: JSONObject, old: JSONObject, ready: str = "readyReplicas") -> Iterator[FieldError]:
    yield from _check_counts(new, old)
    status = _status(new)
    for name in _PARTS_OF_REPLICAS:
        if (status.get(name) or 0) > (status.get("replicas") or 0):
            yield field.invalid(_STATUS.child(name), status.get(name) or 0, "cannot be greater than status.replicas")
    available = status.get("availableReplicas") or 0
    if available > (status.get("readyReplicas") or 0):
        yield field.invalid(_STATUS.child("availableReplicas"), available, f"cannot be greater than {ready}")


def _true_conditions(obj: JSONObject) -> set[str]:
    conditions = _status(obj).get("conditions") or ()
    return {condition.get("type") for condition in conditions if condition.get("status") == "True"}


def _check_job(new: JSONObject, old: JSONObject) -> Iterator[FieldError]:
    yield from _check_counts(new, old)
    yield from _check_job_conditions(_true_conditions(new), _true_conditions(old))
    yield from _check_job_times(new, old)
    spec, status = new.get("spec") or {}, _status(new)
    is_indexed = spec.get("completionMode") == "Indexed"
    # An indexed job may be scaled down, which forgets the successes of the removed indexes.
    for name in ("failed",) if is_indexed else ("failed", "succeeded"):
        if (status.get(name) or 0) < (_status(old).get(name) or 0):
            yield field.invalid(_STATUS.child(name), status.get(name) or 0, f"cannot decrease the {name} counter")
    if (status.get("ready") or 0) > (status.get("active") or 0):
        yield field.invalid(_STATUS.child("ready"), status.get("ready") or 0, "cannot set more ready pods than active")
    if status.get("completedIndexes") and not is_indexed:
        text = "cannot set non-empty completedIndexes when non-indexed completion mode"
        yield field.invalid(_STATUS.child("completedIndexes"), status["completedIndexes"], text)
    if status.get("failedIndexes") is not None and spec.get("backoffLimitPerIndex") is None:
        text = "cannot set non-null failedIndexes when backoffLimitPerIndex is null"
        yield field.invalid(_STATUS.child("failedIndexes"), status["failedIndexes"], text)
    if _true_conditions(new) & {"Complete", "Failed"}:
        yield from _check_finished_job(spec, status)


def _check_job_conditions(now: set[str], before: set[str]) -> Iterator[FieldError]:
    problems = [
        f"cannot set {first}=True and {second}=true conditions"
        for first, second in _EXCLUSIVE_JOB_CONDITIONS
        if first in now and second in now
    ]
    problems += [
        f"cannot set {terminal}=True condition without the {interim}=true condition"
        for terminal, interim in _INTERIM_JOB_CONDITIONS.items()
        if terminal in now and interim not in now
    ]
    problems += [
        f"cannot disable the terminal {name}=True condition" for name in _FINAL_JOB_CONDITIONS if name in before - now
    ]
    return (field.invalid(_CONDITIONS, field.OMITTED, text) for text in problems)


def _check_job_times(new: JSONObject, old: JSONObject) -> Iterator[FieldError]:
    start, completion = (_seconds(new, name) for name in ("startTime", "completionTime"))
    path, shown = _STATUS.child("completionTime"), _status(new).get("completionTime")
    if completion is None:
        if "Complete" in _true_conditions(new):
            yield field.required(path, "completionTime is required for Complete jobs")
    elif "Complete" not in _true_conditions(new):
        yield field.invalid(path, shown, "cannot set completionTime when there is no Complete=True condition")
    elif start is not None and completion < start:
        yield field.invalid(path, shown, "must be equal to or after `startTime`")
    elif _seconds(old, "completionTime") not in (None, completion):
        yield field.immutable(path, shown)
    is_suspended = (new.get("spec") or {}).get("suspend") or "Suspended" in _true_conditions(old)
    if _seconds(old, "startTime") not in (None, start) and not is_suspended:
        text = "field is immutable for unsuspended job once set"
        yield field.invalid(_STATUS.child("startTime"), _status(new).get("startTime"), text)


def _seconds(obj: JSONObject, name: str) -> float | None:
    text = _status(obj).get(name)
    return meta.parse_rfc3339(text) if text else None


def _check_finished_job(spec: JSONObject, status: JSONObject) -> Iterator[FieldError]:
    for name in ("active", "terminating"):
        if (status.get(name) or 0) > 0:
            yield field.invalid(_STATUS.child(name), status[name], f"{name}>0 is invalid for finished job")
    if not status.get("startTime") and not (spec.get("suspend") and spec.get("completions") == 0):
        yield field.required(_STATUS.child("startTime"), "startTime is required for finished job")
    uncounted = status.get("uncountedTerminatedPods") or {}
    if any(uncounted.values()):
        yield field.invalid(_STATUS.child("uncountedTerminatedPods"), uncounted, "must be empty for finished job")


def _check_pod(new: JSONObject, old: JSONObject) -> Iterator[FieldError]:
    status, before = _status(new), _status(old)
    if before.get("qosClass") and status.get("qosClass") != before["qosClass"]:
        yield field.immutable(_STATUS.child("qosClass"), status.get("qosClass"))
    if (status.get("podIP"), status.get("podIPs")) == (before.get("podIP"), before.get("podIPs")):
        return
    addresses = [entry.get("ip") or "" for entry in status.get("podIPs") or ()]
    if status.get("podIP") and addresses[:1] != [status["podIP"]]:
        addresses = [status["podIP"]]  # as upstream, the older field wins
    for position, address in enumerate(addresses):
        yield from checks.ip_address(address, _STATUS.child("podIPs").index(position))


def _check_load_balancer(new: JSONObject, _old: JSONObject) -> Iterator[FieldError]:
    for entry, path in checks.items(_status(new).get("loadBalancer") or {}, "ingress", _STATUS.child("loadBalancer")):
        address, hostname = entry.get("ip"), entry.get("hostname")
        if address:
            yield from checks.ip_address(address, path.child("ip"))
        elif entry.get("ipMode"):
            yield field.forbidden(path.child("ipMode"), "may not be specified when `ip` is not set")
        yield from checks.one_of(entry.get("ipMode"), ("Proxy", "VIP"), path.child("ipMode"), required=False)
        yield from checks.subdomain(hostname, path.child("hostname"), required=False)
        if hostname and checks.is_ip(hostname):
            yield field.invalid(path.child("hostname"), hostname, "must be a DNS name, not an IP address")


def _check_service(new: JSONObject, old: JSONObject) -> Iterator[FieldError]:
    if (new.get("spec") or {}).get("type") == "LoadBalancer":
        yield from _check_load_balancer(new, old)
    elif (_status(new).get("loadBalancer") or {}).get("ingress"):
        text = "may only be used when `spec.type` is 'LoadBalancer'"
        yield field.forbidden(_STATUS.child("loadBalancer", "ingress"), text)


def _check_namespace(new: JSONObject, _old: JSONObject) -> Iterator[FieldError]:
    phase = _status(new).get("phase") or "Active"
    expected, state = ("Terminating", "not empty") if meta.deletion_timestamp(new) else ("Active", "empty")
    if phase != expected:
        yield field.invalid(
            _STATUS.child("Phase"), phase, f"may only be '{expected}' if `deletionTimestamp` is {state}"
        )


_CHECKS: dict[str, Callable[[JSONObject, JSONObject], Iterator[FieldError]]] = {
    "apps.v1.DaemonSet": _check_counts,
    "apps.v1.Deployment": _check_replicas,
    "apps.v1.ReplicaSet": _check_replicas,
    "apps.v1.StatefulSet": partial(_check_replicas, ready="status.readyReplicas"),
    "autoscaling.v1.HorizontalPodAutoscaler": _check_counts,
    "autoscaling.v2.HorizontalPodAutoscaler": _check_counts,
    "batch.v1.Job": _check_job,
    "core.v1.Namespace": _check_namespace,
    "core.v1.Pod": _check_pod,
    "core.v1.ReplicationController": _check_replicas,
    "core.v1.Service": _check_service,
    "networking.v1.Ingress": _check_load_balancer,
    "policy.v1.PodDisruptionBudget": _check_counts,
}
