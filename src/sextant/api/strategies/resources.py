"""Validation of resource names and quantities in requests, limits, quotas and capacities."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from sextant.api.strategies.checks import NOT_NEGATIVE, quantity
from sextant.apimachinery import field
from sextant.apimachinery.validation import invalid_each, qualified_name

if TYPE_CHECKING:
    from sextant.apimachinery.field import FieldError, Path
    from sextant.foundation.jsonio import JSONObject

_CONTAINER = frozenset({"cpu", "memory", "ephemeral-storage"})
_STANDARD = _CONTAINER | {
    "storage",
    "pods",
    "services",
    "replicationcontrollers",
    "resourcequotas",
    "secrets",
    "configmaps",
    "persistentvolumeclaims",
    "services.nodeports",
    "services.loadbalancers",
    "requests.cpu",
    "requests.memory",
    "requests.storage",
    "requests.ephemeral-storage",
    "limits.cpu",
    "limits.memory",
    "limits.ephemeral-storage",
}
_COUNTED = frozenset(
    {
        "pods",
        "services",
        "replicationcontrollers",
        "resourcequotas",
        "secrets",
        "configmaps",
        "persistentvolumeclaims",
        "services.nodeports",
        "services.loadbalancers",
    }
)
HUGEPAGES = "hugepages-"


def check_requirements(resources: JSONObject, path: Path) -> list[FieldError]:
    """Validate a container's resources: names, non-negative and integer values, and requests within limits."""
    limits, requests = resources.get("limits") or {}, resources.get("requests") or {}
    errors: list[FieldError] = []
    for kind, values in (("limits", limits), ("requests", requests)):
        for name, value in values.items():
            where = path.child(kind).key(name)
            errors += container_resource_name(name, where)
            errors += check_amount(name, value, where)
    for name, value in requests.items():
        errors += _check_within(name, value, limits.get(name), path.child("requests"))
    for name in limits:
        if name.startswith(HUGEPAGES) and not ({"cpu", "memory"} & (set(limits) | set(requests))):
            errors.append(field.forbidden(path, "HugePages require cpu or memory"))
            break
    return errors


def _check_within(name: str, value: Any, limit: Any, path: Path) -> list[FieldError]:
    requested, limited = quantity(value), quantity(limit) if limit is not None else None
    overcommit = name in _CONTAINER
    if requested is None:
        return []
    if limited is None:
        return (
            [] if overcommit else [field.required(path.key(name), "Limit must be set for non overcommitable resources")]
        )
    if overcommit and limited < requested:
        return [field.invalid(path, str(requested), f"must be less than or equal to {name} limit of {limited}")]
    if not overcommit and requested != limited:
        return [field.invalid(path, str(requested), f"must be equal to {name} limit of {limited}")]
    return []


def check_amount(name: str, value: Any, path: Path) -> list[FieldError]:
    amount = quantity(value)
    if amount is None:
        return []
    if amount.milli_value() < 0:
        return [field.invalid(path, str(amount), NOT_NEGATIVE)]
    is_whole = name in _COUNTED or ("/" in name and "kubernetes.io/" not in name)
    return [field.invalid(path, str(amount), "must be an integer")] if is_whole and amount.milli_value() % 1000 else []


def resource_name(name: str, path: Path) -> list[FieldError]:
    errors = invalid_each(path, name, qualified_name(name))
    if not errors and "/" not in name and name not in _STANDARD and not name.startswith(HUGEPAGES):
        errors.append(field.invalid(path, name, "must be a standard resource type or fully qualified"))
    return errors


def container_resource_name(name: str, path: Path) -> list[FieldError]:
    errors = resource_name(name, path)
    if "/" not in name and name not in _CONTAINER and not name.startswith(HUGEPAGES):
        errors.append(field.invalid(path, name, "must be a standard resource for containers"))
    return errors
