"""Validation of a HorizontalPodAutoscaler's metrics and scaling behavior."""

import math
from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import field
from sextant._shared.kube.apimachinery.field import FieldError, Path
from sextant._shared.kube.apimachinery.quantity import Quantity
from sextant._shared.kube.kinds.strategies import checks
from sextant._shared.kube.kinds.strategies.declarative import (
    LABEL,
    PATH_SEGMENT,
    REQUIRED,
    Required,
    enum,
    holds,
    present,
    struct,
)
from sextant._shared.kube.kinds.strategies.resources import container_resource_name


def check_autoscaling(spec: JSONObject, path: Path) -> Iterator[FieldError]:
    for metric, where in checks.items(spec, "metrics", path):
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
    kind, found = metric.get("type") or "", present(metric, _SOURCES)
    expected = kind[:1].lower() + kind[1:] if kind in _TYPES else ""
    yield from checks.one_of(kind, _TYPES, path.child("type"))
    for name in found[:1]:
        yield from _SOURCES[name](metric[name], path.child(name))
    if expected and expected not in found:
        yield field.required(path.child(expected), "must populate information for the given metric source")
    for name in found if len(found) > 1 else ():
        if name != expected:
            yield field.forbidden(path.child(name), "must populate the given metric source only")


def _target(*values: str, are_exclusive: bool = True) -> Required:
    """Build the rule of a metric's target, which must set one of the ``values``."""

    def check_values(target: JSONObject, path: Path) -> Iterator[FieldError]:
        if not (given := present(target, values)):
            yield field.required(path.child(values[0]), f"must set {' or '.join(values)}")
        elif len(given) > 1 and are_exclusive:
            yield field.forbidden(path.child(given[1]), f"may not set both {' and '.join(given)}")

    positive = holds(lambda amount: Quantity.parse(amount).nanos > 0, "must be positive")
    kind = Required(enum("AverageValue", "Utilization", "Value"))
    return Required(struct(check_values, type=kind, value=positive, averageValue=positive, averageUtilization=positive))


REFERENCE = struct(
    kind=Required(PATH_SEGMENT),
    name=Required(PATH_SEGMENT),
    apiVersion=holds(lambda text: text.count("/") < 2, "unexpected GroupVersion string"),
)
_METRIC = Required(struct(name=Required(PATH_SEGMENT, "must specify a metric name")))
_USAGE = _target("averageUtilization", "averageValue")
_TYPES = ("ContainerResource", "External", "Object", "Pods", "Resource")
_SOURCES = {
    "object": struct(
        describedObject=Required(REFERENCE),
        metric=_METRIC,
        target=_target("averageValue", "value", are_exclusive=False),
    ),
    "external": struct(metric=_METRIC, target=_target("averageValue", "value")),
    "pods": struct(metric=_METRIC, target=_target("averageValue")),
    "resource": struct(name=REQUIRED, target=_USAGE),
    "containerResource": struct(name=Required(container_resource_name), container=Required(LABEL), target=_USAGE),
}


def _check_rules(rules: JSONObject, path: Path) -> Iterator[FieldError]:
    yield from _check_range(rules, "stabilizationWindowSeconds", 0, 3600, path)
    yield from struct(selectPolicy=enum("Disabled", "Max", "Min"))(rules, path)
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
