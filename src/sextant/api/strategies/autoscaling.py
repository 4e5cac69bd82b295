"""Validation of a HorizontalPodAutoscaler's metrics and scaling behavior."""

import math
from collections.abc import Iterator

from sextant.api.strategies import checks
from sextant.apimachinery import field
from sextant.apimachinery.field import FieldError, Path
from sextant.apimachinery.quantity import Quantity
from sextant.apimachinery.validation import invalid_each, path_segment
from sextant.foundation.jsonio import JSONObject

_SOURCES = {
    "ContainerResource": ("containerResource", ("name", "container"), ("averageUtilization", "averageValue")),
    "External": ("external", ("metric.name",), ("averageValue", "value")),
    "Object": ("object", ("metric.name", "describedObject.kind", "describedObject.name"), ("averageValue", "value")),
    "Pods": ("pods", ("metric.name",), ("averageValue",)),
    "Resource": ("resource", ("name",), ("averageUtilization", "averageValue")),
}
"""For each HPA metric source type: its field name, its required name fields, and its target value fields.

One of the target values must be set.
"""


def check_autoscaling(spec: JSONObject, path: Path) -> Iterator[FieldError]:
    for metric, where in checks.items(spec, "metrics", path):
        yield from checks.one_of(metric.get("type") or "", tuple(_SOURCES), where.child("type"))
        if metric.get("type") in _SOURCES:
            yield from _check_source(metric, where)
    if spec.get("minReplicas") == 0 and not any(
        metric.get("type") in ("Object", "External") for metric in spec.get("metrics") or ()
    ):
        yield field.forbidden(
            path.child("metrics"),
            "must specify at least one Object or External metric to support scaling to zero replicas",
        )
    for direction, rules in (spec.get("behavior") or {}).items():
        yield from _check_rules(rules or {}, path.child("behavior", direction))


def _check_source(metric: JSONObject, path: Path) -> Iterator[FieldError]:
    member, names, targets = _SOURCES[metric["type"]]
    source, path = metric.get(member), path.child(member)
    if source is None:
        yield field.required(path, "must populate information for the given metric source")
        return
    for name in names:
        parent, _, last = name.rpartition(".")
        value, where = ((source.get(parent) or {}) if parent else source).get(last), path.child(*name.split("."))
        if not value:
            yield field.required(where, "")
        elif parent:
            yield from invalid_each(where, value, path_segment(value))
    target, path = source.get("target") or {}, path.child("target")
    yield from checks.one_of(target.get("type") or "", ("AverageValue", "Utilization", "Value"), path.child("type"))
    given = [name for name in targets if target.get(name) is not None]
    if not given:
        yield field.required(path.child(targets[0]), f"must set {' or '.join(targets)}")
    elif len(given) > 1 and member != "object":
        yield field.forbidden(path.child(given[1]), f"may not set both {' and '.join(given)}")
    for name in given:
        if Quantity.parse(target[name]).nanos <= 0:
            yield field.invalid(path.child(name), target[name], "must be positive")


def _check_rules(rules: JSONObject, path: Path) -> Iterator[FieldError]:
    yield from _check_range(rules, "stabilizationWindowSeconds", 0, 3600, path)
    yield from checks.one_of(
        rules.get("selectPolicy"), ("Disabled", "Max", "Min"), path.child("selectPolicy"), required=False
    )
    if Quantity.parse(rules.get("tolerance") or 0).nanos < 0:
        yield field.invalid(path.child("tolerance"), rules["tolerance"], "must be greater than or equal to 0")
    for policy, where in checks.items(rules, "policies", path):
        yield from checks.one_of(policy.get("type") or "", ("Percent", "Pods"), where.child("type"))
        yield from _check_range(policy, "value", 1, math.inf, where)
        yield from _check_range(policy, "periodSeconds", 1, 1800, where)


def _check_range(holder: JSONObject, name: str, minimum: int, maximum: float, path: Path) -> Iterator[FieldError]:
    value = holder.get(name) or 0
    if value < minimum:
        yield field.invalid(path.child(name), value, f"must be greater than or equal to {minimum}")
    elif value > maximum:
        yield field.invalid(path.child(name), value, f"must be less than or equal to {maximum}")
