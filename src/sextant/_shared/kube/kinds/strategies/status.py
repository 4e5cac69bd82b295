"""Validation of status updates of the built-in kinds."""

import re
from collections.abc import Callable, Iterable, Iterator
from functools import partial

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import field, meta
from sextant._shared.kube.apimachinery.field import FieldError, Path
from sextant._shared.kube.apimachinery.jsonpath import JSONPathError, compile_template
from sextant._shared.kube.kinds.strategies import checks
from sextant._shared.kube.kinds.strategies.addresses import ip_warnings
from sextant._shared.kube.kinds.strategies.conditions import CONDITIONS
from sextant._shared.kube.kinds.strategies.declarative import (
    NOT_NEGATIVE,
    REQUIRED,
    Required,
    Rule,
    all_of,
    between,
    each,
    enum,
    holds,
    max_bytes,
    struct,
    unique_by,
)
from sextant._shared.kube.kinds.strategies.jobstatus import check_job_status, conditions_with
from sextant._shared.kube.kinds.strategies.podstatus import check_pod_status
from sextant._shared.kube.kinds.strategies.ratcheting import new_errors
from sextant._shared.kube.kinds.strategies.resources import check_amount, check_quota_amounts, is_native

_STATUS = Path("status")
_CONDITIONS = _STATUS.child("conditions")
_RESIZE_STATES = (
    "ControllerResizeInProgress",
    "ControllerResizeInfeasible",
    "NodeResizeInProgress",
    "NodeResizeInfeasible",
    "NodeResizePending",
)
_FEATURE_NAME = re.compile(r"(?=.{1,253}$)[A-Z][a-zA-Z0-9]*(/[a-zA-Z][a-zA-Z0-9]*)*")
_FEATURE_TEXT = "must start with an UpperCamelCase segment, with subsequent segments separated by '/'"
type _Check = Callable[[JSONObject, JSONObject], Iterable[FieldError]]


def check_status(definition: str, new: JSONObject, old: JSONObject) -> list[FieldError]:
    """Validate a status update of the built-in kind whose OpenAPI definition is named ``definition``.

    Errors that ``old`` already has are not reported, so that they do not block further updates.
    """
    check = _CHECKS.get(definition.removeprefix("io.k8s.api."))
    errors = list(check(new, old)) if check else []
    if not check or not errors:
        return []
    return new_errors(errors, check(old, old))


def _status(obj: JSONObject) -> JSONObject:
    return obj.get("status") or {}


def _check_counts(new: JSONObject, old: JSONObject) -> Iterator[FieldError]:
    status = _status(new)
    yield from checks.not_negative(status, status, _STATUS)
    collisions, before = status.get("collisionCount"), _status(old).get("collisionCount")
    if before and (collisions or 0) < before:
        yield field.invalid(_STATUS.child("collisionCount"), collisions or 0, "cannot be decremented")


def _check_replicas(
    new: JSONObject,
    old: JSONObject,
    parts: tuple[str, ...] = ("fullyLabeledReplicas", "readyReplicas"),
    ready: str = "readyReplicas",
) -> Iterator[FieldError]:
    yield from _check_counts(new, old)
    status = _status(new)
    for name in (*parts, "availableReplicas"):
        if (status.get(name) or 0) > (status.get("replicas") or 0):
            yield field.invalid(_STATUS.child(name), status.get(name) or 0, "cannot be greater than status.replicas")
    available = status.get("availableReplicas") or 0
    if available > (status.get("readyReplicas") or 0):
        yield field.invalid(_STATUS.child("availableReplicas"), available, f"cannot be greater than {ready}")


def _check_load_balancer(new: JSONObject, _old: JSONObject) -> Iterator[FieldError]:
    for entry, path in checks.items(_status(new).get("loadBalancer") or {}, "ingress", _STATUS.child("loadBalancer")):
        address, hostname = entry.get("ip"), entry.get("hostname")
        if address:
            yield from checks.ip_address(address, path.child("ip"))
            if new.get("kind") == "Service" and entry.get("ipMode") is None:
                yield field.required(path.child("ipMode"), "must be specified when `ip` is set")
        elif entry.get("ipMode") is not None:
            yield field.forbidden(path.child("ipMode"), "may not be specified when `ip` is not set")
        yield from struct(ipMode=enum("Proxy", "VIP"))(entry, path)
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


def status_warnings(definition: str, obj: JSONObject) -> list[str]:
    """Warn of addresses in the status of a pod, Service or Ingress that are not in canonical form."""
    status = _status(obj) if definition else {}
    rows = checks.items(status.get("loadBalancer") or {}, "ingress", _STATUS.child("loadBalancer"))
    rows += [
        (entry, path.child("ip"))
        for name in ("podIPs", "hostIPs")
        for entry, path in checks.items(status, name, _STATUS)
    ]
    return [text for entry, path in rows if ":" in (entry.get("ip") or "") for text in ip_warnings(entry["ip"], path)]


def check_node_status(node: JSONObject) -> Iterator[FieldError]:
    status = _status(node)
    for kind in ("capacity", "allocatable"):
        for name, amount in (status.get(kind) or {}).items():
            yield from check_amount(name, amount, _STATUS.child(kind, name))
    previous = ""
    for feature, path in checks.strings(status, "declaredFeatures", _STATUS):
        yield from holds(_FEATURE_NAME.fullmatch, _FEATURE_TEXT)(feature, path)
        if previous and feature == previous:
            yield field.duplicate(path, feature)
        elif feature < previous:
            yield field.invalid(path, feature, "list must be sorted alphabetically")
        previous = feature


def _check_node(new: JSONObject, _old: JSONObject) -> Iterator[FieldError]:
    yield from check_node_status(new)
    addresses = checks.items(_status(new), "addresses", _STATUS)
    yield from checks.duplicates((path, (entry.get("type"), entry.get("address"))) for entry, path in addresses)


def _check_claim_resource(name: str, path: Path) -> list[FieldError]:
    unsupported = [field.not_supported(path, name, ["storage"])] if is_native(name) and name != "storage" else []
    return checks.qualified(name, path) or unsupported


def _check_claim(new: JSONObject, _old: JSONObject) -> Iterator[FieldError]:
    status = _status(new)
    for kind in ("capacity", "allocatedResources"):
        for name, amount in (status.get(kind) or {}).items():
            yield from checks.not_negative_quantity(amount, _STATUS.child(kind).key(name))
    for name in status.get("allocatedResources") or ():
        yield from _check_claim_resource(name, _STATUS.child("allocatedResources"))
    for name, state in (status.get("allocatedResourceStatuses") or {}).items():
        yield from _check_claim_resource(name, _STATUS.child("allocatedResourceStatuses"))
        yield from enum(*_RESIZE_STATES)(state, _STATUS.child("allocatedResourceStatuses"))


def _check_migration(new: JSONObject, old: JSONObject) -> Iterator[FieldError]:
    status, before = _status(new), _status(old)
    version = holds(re.compile("[1-9][0-9]*").fullmatch, "resource version is not well formed")
    yield from struct(resourceVersion=version, conditions=CONDITIONS)(status, _STATUS)
    if before.get("resourceVersion") not in (None, status.get("resourceVersion")):
        yield field.immutable(_STATUS.child("resourceVersion"), status.get("resourceVersion") or "")
    final, now = {"Succeeded", "Failed"}, conditions_with(status, "True")
    if final <= now:
        text = "Both success and failed conditions cannot be true at the same time"
        yield field.invalid(_CONDITIONS, status["conditions"], text)
    for name in final & conditions_with(before, "True") - now:
        yield field.invalid(
            _CONDITIONS, status.get("conditions"), f"{name} condition cannot be set to false once it is true"
        )


def _check_field_reference(text: str, path: Path) -> list[FieldError]:
    try:
        compile_template(f"{{.{text.strip().removeprefix('.')}}}")
    except JSONPathError as error:
        return [field.invalid(path, text, f"invalid JSONPath: {error}")]
    return [] if text.strip() else [field.required(path)]


def _check_attachment_metadata(metadata: dict[str, str], path: Path) -> Iterable[FieldError]:
    return max_bytes(256 * 1024)("".join((*metadata, *metadata.values())), path)


def _fields(**rules: Rule) -> _Check:
    rule = struct(**rules)
    return lambda new, _old: rule(_status(new), _STATUS)


_VOLUME_ERROR = struct(message=max_bytes(1024), errorCode=between(0, 2**31 - 1))
_check_flow_control = _fields(conditions=all_of(each(struct(type=REQUIRED)), unique_by("type")))
_check_autoscaler = _fields(
    conditions=each(struct(observedGeneration=NOT_NEGATIVE)), currentReplicas=NOT_NEGATIVE, desiredReplicas=NOT_NEGATIVE
)
_EXPRESSION_WARNING = struct(warning=REQUIRED, fieldRef=Required(_check_field_reference))
_CHECKS: dict[str, _Check] = {
    "admissionregistration.v1.ValidatingAdmissionPolicy": _fields(
        typeChecking=struct(expressionWarnings=each(_EXPRESSION_WARNING)), conditions=CONDITIONS
    ),
    "core.v1.Node": _check_node,
    "core.v1.PersistentVolumeClaim": _check_claim,
    "core.v1.ResourceQuota": _fields(hard=check_quota_amounts, used=check_quota_amounts),
    "flowcontrol.v1.FlowSchema": _check_flow_control,
    "flowcontrol.v1.PriorityLevelConfiguration": _check_flow_control,
    "io.k8s.kube-aggregator.pkg.apis.apiregistration.v1.APIService": _fields(
        conditions=each(struct(status=enum("True", "False", "Unknown")))
    ),
    "resource.v1.DeviceTaintRule": _fields(conditions=all_of(CONDITIONS, each(at_most=8))),
    "scheduling.v1beta1.PodGroup": _fields(conditions=CONDITIONS),
    "storage.v1.VolumeAttachment": _fields(
        attachmentMetadata=_check_attachment_metadata, attachError=_VOLUME_ERROR, detachError=_VOLUME_ERROR
    ),
    "storagemigration.v1.StorageVersionMigration": _check_migration,
    "apps.v1.DaemonSet": _check_counts,
    "apps.v1.Deployment": partial(_check_replicas, parts=("updatedReplicas", "readyReplicas")),
    "apps.v1.ReplicaSet": _check_replicas,
    "apps.v1.StatefulSet": partial(
        _check_replicas, parts=("readyReplicas", "currentReplicas", "updatedReplicas"), ready="status.readyReplicas"
    ),
    "autoscaling.v1.HorizontalPodAutoscaler": _check_autoscaler,
    "autoscaling.v2.HorizontalPodAutoscaler": _check_autoscaler,
    "batch.v1.Job": check_job_status,
    "core.v1.Namespace": _check_namespace,
    "core.v1.Pod": check_pod_status,
    "core.v1.ReplicationController": _check_replicas,
    "core.v1.Service": _check_service,
    "networking.v1.Ingress": _check_load_balancer,
    "policy.v1.PodDisruptionBudget": _fields(
        conditions=CONDITIONS,
        **dict.fromkeys(("disruptionsAllowed", "currentHealthy", "desiredHealthy", "expectedPods"), NOT_NEGATIVE),
    ),
}
