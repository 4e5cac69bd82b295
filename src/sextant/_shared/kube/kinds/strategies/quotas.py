"""Strategies of ResourceQuota and LimitRange."""

from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import field
from sextant._shared.kube.apimachinery.field import FieldError, Path
from sextant._shared.kube.apimachinery.quantity import Quantity
from sextant._shared.kube.kinds.podresources import parse_list
from sextant._shared.kube.kinds.strategies import checks
from sextant._shared.kube.kinds.strategies.declarative import QUALIFIED_NAME
from sextant._shared.kube.kinds.strategies.generic import SPEC, Strategy
from sextant._shared.kube.kinds.strategies.resources import (
    can_overcommit,
    check_quota_amounts,
    container_resource_name,
    is_standard_for_quota,
    resource_name,
)

_POD_RESOURCES = ("pods", "cpu", "memory", "limits.cpu", "limits.memory", "requests.cpu", "requests.memory")
# The standard resources that a quota with each scope may limit.
_SCOPES = {
    "BestEffort": ("pods",),
    "CrossNamespacePodAffinity": _POD_RESOURCES,
    "NotBestEffort": _POD_RESOURCES,
    "NotTerminating": _POD_RESOURCES,
    "PriorityClass": _POD_RESOURCES,
    "Terminating": _POD_RESOURCES,
    "VolumeAttributesClass": ("persistentvolumeclaims", "requests.storage"),
}
_LIMIT_TYPES = ("Container", "PersistentVolumeClaim", "Pod")
_BOUNDS = ("max", "min", "default", "defaultRequest", "maxLimitRequestRatio")
_BOUND_NAMES = {"min": "min", "defaultRequest": "default request", "default": "default", "max": "max"}
# Pairs of bounds in ascending order, and the one at which their error is reported.
_ORDER = (
    ("min", "max", "min"),
    ("min", "defaultRequest", "defaultRequest"),
    ("defaultRequest", "max", "defaultRequest"),
    ("defaultRequest", "default", "defaultRequest"),
    ("min", "default", "default"),
    ("default", "max", "default"),
)


class ResourceQuotaStrategy(Strategy):
    def check(self, obj: JSONObject) -> list[FieldError]:
        spec = obj.get("spec") or {}
        hard, scopes, path = spec.get("hard") or {}, spec.get("scopes") or [], SPEC.child("scopes")
        errors = [*check_quota_amounts(hard, SPEC.child("hard")), *_check_scopes(scopes, hard, path)]
        if any(scope not in _SCOPES for scope in scopes):
            errors.append(field.invalid(path, scopes, "unsupported scope"))
        return [*errors, *_check_scope_selector(spec.get("scopeSelector") or {}, hard)]

    def check_update(self, new: JSONObject, old: JSONObject) -> list[FieldError]:
        after, before = ((quota.get("spec") or {}).get("scopes") or [] for quota in (new, old))
        return self.check(new) + ([] if set(after) == set(before) else [field.immutable(SPEC.child("scopes"), after)])

    def warnings(self, obj: JSONObject) -> list[str]:
        hard, found = parse_list((obj.get("spec") or {}).get("hard")), []
        for name in ("cpu", "memory", "ephemeral-storage"):
            request = name if f"requests.{name}" not in hard and name in ("cpu", "memory") else f"requests.{name}"
            limit = f"limits.{name}"
            if request in hard and limit in hard and hard[limit] < hard[request]:
                found.append(f"ResourceQuota {request} ({hard[request]}) should be less than {limit} ({hard[limit]})")
        return found

    def warnings_on_update(self, new: JSONObject, old: JSONObject) -> list[str]:  # noqa: ARG002 - the base's
        return []


def _check_scopes(scopes: list[str], hard: JSONObject, path: Path) -> Iterator[FieldError]:
    standard = set(filter(is_standard_for_quota, hard))
    if any(not standard.issubset(_SCOPES.get(scope, standard)) for scope in scopes):
        yield field.invalid(path, scopes, "unsupported scope applied to resource")
    if any(scope in scopes and f"Not{scope}" in scopes for scope in ("BestEffort", "Terminating")):
        yield field.invalid(path, scopes, "conflicting scopes")


def _check_scope_selector(selector: JSONObject, hard: JSONObject) -> Iterator[FieldError]:
    expressions, path = selector.get("matchExpressions") or [], SPEC.child("scopeSelector", "matchExpressions")
    yield from _check_scopes([expression.get("scopeName") for expression in expressions], hard, path)
    for expression in expressions:
        scope, operator, values = (expression.get(name) or "" for name in ("scopeName", "operator", "values"))
        if scope not in _SCOPES:
            yield field.invalid(path.child("scopeName"), scope, "unsupported scope")
        elif not scope.endswith("Class") and operator != "Exists":
            yield field.invalid(path.child("operator"), operator, f"must be 'Exists' when scope is {scope}")
        if operator not in ("In", "NotIn", "Exists", "DoesNotExist"):
            yield field.invalid(path.child("operator"), operator, "not a valid selector operator")
        elif operator in ("In", "NotIn") and not values:
            text = "must be at least one value when `operator` is 'In' or 'NotIn' for scope selector"
            yield field.required(path.child("values"), text)
        elif operator in ("Exists", "DoesNotExist") and values:
            text = "must be no value when `operator` is 'Exist' or 'DoesNotExist' for scope selector"
            yield field.invalid(path.child("values"), values, text)


class LimitRangeStrategy(Strategy):
    def check(self, obj: JSONObject) -> list[FieldError]:
        limits = checks.items(obj.get("spec") or {}, "limits", SPEC)
        errors = [error for limit, path in limits for error in _check_limit(limit, path)]
        return errors + checks.duplicates((path.child("type"), limit.get("type")) for limit, path in limits)


def _check_limit(limit: JSONObject, path: Path) -> Iterator[FieldError]:
    kind, bounds = limit.get("type") or "", {name: parse_list(limit.get(name)) for name in _BOUNDS}
    if problems := list(QUALIFIED_NAME(kind, path.child("type"))):
        yield from problems
    elif "/" not in kind and kind not in _LIMIT_TYPES:
        yield field.invalid(path.child("type"), kind, "must be a standard limit type or fully qualified")
    for name in ("default", "defaultRequest") if kind == "Pod" else ():
        if bounds.pop(name):
            yield field.forbidden(path.child(name), "may not be specified when `type` is 'Pod'")
    if kind == "PersistentVolumeClaim" and "storage" not in bounds["min"] | bounds["max"]:
        text = "either minimum or maximum storage value is required, but neither was provided"
        yield field.required(path.child("limits"), text)
    check_name = container_resource_name if kind in ("Pod", "Container") else resource_name
    for name, amounts in bounds.items():
        yield from (error for resource in amounts for error in check_name(resource, path.child(name).key(resource)))
    for resource in dict.fromkeys(resource for amounts in bounds.values() for resource in amounts):
        values = {name: amounts[resource] for name, amounts in bounds.items() if resource in amounts}
        for name, problem in _bound_problems(resource, values):
            yield field.invalid(path.child(name).key(resource), str(values[name]), problem)


def _bound_problems(resource: str, values: dict[str, Quantity]) -> Iterator[tuple[str, str]]:
    for lower, upper, reported in _ORDER:
        if lower in values and upper in values and values[upper] < values[lower]:
            yield (
                reported,
                " is greater than ".join(f"{_BOUND_NAMES[name]} value {values[name]}" for name in (lower, upper)),
            )
    if (ratio := values.get("maxLimitRequestRatio")) is not None:
        if ratio.as_float() < 1:
            yield "maxLimitRequestRatio", f"ratio {ratio} is less than 1"
        if (
            values.get("min")
            and "max" in values
            and ratio.as_float() > (span := values["max"].nanos / values["min"].nanos)
        ):
            yield "maxLimitRequestRatio", f"ratio {ratio} is greater than max/min = {span:f}"
    default, request = values.get("default"), values.get("defaultRequest")
    if None not in (default, request) and default != request and not can_overcommit(resource):
        yield "defaultRequest", f"default value {default} must equal to defaultRequest value {request} in {resource}"
