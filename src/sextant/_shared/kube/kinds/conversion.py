"""Conversion of HorizontalPodAutoscaler (v1, v2), Event (core, events.k8s.io) and flow control (v1beta3, v1).

The functions are pure. Fields that the target version lacks are kept in annotations, so a round trip is lossless. The
annotations do not have upstream's internal format, so autoscaling/v1 clients that parse them are not supported. All
other kinds have a single version.
"""

from typing import TYPE_CHECKING, Any

import orjson

from sextant._shared.kube.kinds.traits import FLOWCONTROL, PRESERVE_ZERO_SHARES

if TYPE_CHECKING:
    from sextant._shared.foundation.formats.jsonio import JSONObject

_PREFIX = "autoscaling.alpha.kubernetes.io/"
_SPEC_NOTES = {"metrics": f"{_PREFIX}metrics", "behavior": f"{_PREFIX}behavior"}
_STATUS_NOTES = {"conditions": f"{_PREFIX}conditions", "currentMetrics": f"{_PREFIX}current-metrics"}
# core/v1 name -> events.k8s.io/v1 name
_EVENT_FIELDS = {
    "involvedObject": "regarding",
    "message": "note",
    "reportingComponent": "reportingController",
    "source": "deprecatedSource",
    "firstTimestamp": "deprecatedFirstTimestamp",
    "lastTimestamp": "deprecatedLastTimestamp",
    "count": "deprecatedCount",
}


def convert(obj: JSONObject, api_version: str) -> JSONObject:
    """Return the object in another version of its kind; parts that do not change are shared, not copied."""
    step = _STEPS.get((obj.get("apiVersion", ""), api_version, obj.get("kind", "")))
    if step is None:
        return {**obj, "apiVersion": api_version}
    return {**step(obj), "apiVersion": api_version}


def _renamed(obj: JSONObject, names: dict[str, str]) -> JSONObject:
    return {names.get(key, key): value for key, value in obj.items()}


def _event_to_new(obj: JSONObject) -> JSONObject:
    return _renamed(obj, _EVENT_FIELDS)


def _event_to_core(obj: JSONObject) -> JSONObject:
    return _renamed(obj, {new: old for old, new in _EVENT_FIELDS.items()})


def _priority_level_to_v1(obj: JSONObject) -> JSONObject:
    metadata = dict(obj.get("metadata") or {})
    annotations = dict(metadata.get("annotations") or {})
    if annotations.pop(PRESERVE_ZERO_SHARES, None) is None:
        return obj
    return _assembled(obj, metadata, annotations, obj.get("spec") or {}, obj.get("status") or {})


def _priority_level_to_beta(obj: JSONObject) -> JSONObject:
    limited = (obj.get("spec") or {}).get("limited") or {}
    if limited.get("nominalConcurrencyShares") != 0:
        return obj
    metadata = obj.get("metadata") or {}
    annotations = {PRESERVE_ZERO_SHARES: "", **(metadata.get("annotations") or {})}
    return {**obj, "metadata": {**metadata, "annotations": annotations}}


def _autoscaler_to_v2(obj: JSONObject) -> JSONObject:
    metadata = dict(obj.get("metadata") or {})
    annotations = dict(metadata.get("annotations") or {})
    spec, status = dict(obj.get("spec") or {}), dict(obj.get("status") or {})
    _take_notes(annotations, spec, _SPEC_NOTES)
    _take_notes(annotations, status, _STATUS_NOTES)
    target = spec.pop("targetCPUUtilizationPercentage", None)
    if target is not None:
        spec["metrics"] = [_cpu_metric("target", target), *spec.get("metrics", [])]
    current = status.pop("currentCPUUtilizationPercentage", None)
    if current is not None:
        status["currentMetrics"] = [_cpu_metric("current", current), *(status.get("currentMetrics") or ())]
    return _assembled(obj, metadata, annotations, spec, status)


def _autoscaler_to_v1(obj: JSONObject) -> JSONObject:
    metadata = dict(obj.get("metadata") or {})
    annotations = dict(metadata.get("annotations") or {})
    spec, status = dict(obj.get("spec") or {}), dict(obj.get("status") or {})
    _split_cpu(spec, "metrics", "target", "targetCPUUtilizationPercentage")
    _split_cpu(status, "currentMetrics", "current", "currentCPUUtilizationPercentage")
    _leave_notes(annotations, spec, _SPEC_NOTES)
    _leave_notes(annotations, status, _STATUS_NOTES)
    if status:
        status.setdefault("currentReplicas", 0)
    return _assembled(obj, metadata, annotations, spec, status)


def _cpu_metric(side: str, value: int) -> JSONObject:
    body: dict[str, Any] = {"averageUtilization": value}
    if side == "target":
        body["type"] = "Utilization"
    return {"type": "Resource", "resource": {"name": "cpu", side: body}}


def _split_cpu(part: JSONObject, field: str, side: str, plain: str) -> None:
    """Move the first CPU utilization metric of a v2 HPA into the autoscaling/v1 field ``plain``, in place.

    ``part`` is the spec or the status, ``field`` the name of its metric list, and ``side`` the key ("target" or
    "current") under which a metric holds its value.
    """
    rest = list(part.get(field) or [])
    for i, metric in enumerate(rest):
        resource = metric.get("resource") or {}
        value = (resource.get(side) or {}).get("averageUtilization")
        if metric.get("type") == "Resource" and resource.get("name") == "cpu" and value is not None:
            part[plain] = value
            del rest[i]
            break
    if rest:
        part[field] = rest
    else:
        part.pop(field, None)


def _leave_notes(annotations: dict[str, str], part: JSONObject, notes: dict[str, str]) -> None:
    for name, key in notes.items():
        if (value := part.pop(name, None)) is not None:
            annotations[key] = orjson.dumps(value).decode()


def _take_notes(annotations: dict[str, str], part: JSONObject, notes: dict[str, str]) -> None:
    for name, key in notes.items():
        if key in annotations:
            try:
                part[name] = orjson.loads(annotations[key])
            except orjson.JSONDecodeError:
                continue  # not ours: it stays an annotation
            del annotations[key]


def _assembled(
    obj: JSONObject, metadata: JSONObject, annotations: dict[str, str], spec: JSONObject, status: JSONObject
) -> JSONObject:
    if annotations:
        metadata["annotations"] = annotations
    else:
        metadata.pop("annotations", None)
    found = {**obj, "metadata": metadata, "spec": spec}
    return {**found, "status": status} if "status" in obj else found


_AUTOSCALER = "HorizontalPodAutoscaler"
_STEPS = {
    ("autoscaling/v1", "autoscaling/v2", _AUTOSCALER): _autoscaler_to_v2,
    ("autoscaling/v2", "autoscaling/v1", _AUTOSCALER): _autoscaler_to_v1,
    ("v1", "events.k8s.io/v1", "Event"): _event_to_new,
    ("events.k8s.io/v1", "v1", "Event"): _event_to_core,
    (f"{FLOWCONTROL}/v1beta3", f"{FLOWCONTROL}/v1", "PriorityLevelConfiguration"): _priority_level_to_v1,
    (f"{FLOWCONTROL}/v1", f"{FLOWCONTROL}/v1beta3", "PriorityLevelConfiguration"): _priority_level_to_beta,
}
