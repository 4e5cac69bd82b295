"""Validation of resource names and quantities in requests, limits, quotas and capacities."""

from typing import TYPE_CHECKING, Any

from sextant._shared.kube.apimachinery import field
from sextant._shared.kube.apimachinery.validation import invalid_each, qualified_name
from sextant._shared.kube.kinds.strategies import checks
from sextant._shared.kube.kinds.strategies.checks import quantity

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator

    from sextant._shared.foundation.formats.jsonio import JSONObject
    from sextant._shared.kube.apimachinery.field import FieldError, Path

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
POD_LEVEL = ("cpu", "memory")


def check_requirements(
    resources: JSONObject, path: Path, check_name: Callable[[str, Path], list[FieldError]] | None = None
) -> list[FieldError]:
    """Validate a container's resources: names, non-negative and integer values, and requests within limits."""
    limits, requests = resources.get("limits") or {}, resources.get("requests") or {}
    errors: list[FieldError] = []
    for kind, values in (("limits", limits), ("requests", requests)):
        for name, value in values.items():
            if name in POD_LEVEL and str(value)[0] != "-":
                continue
            where = path.child(kind).key(name)
            errors += (check_name or container_resource_name)(name, where) + check_amount(name, value, where)
            if name.startswith(HUGEPAGES):
                errors += _check_pages(name, value, where)
    for name, value in requests.items():
        if value != (limit := limits.get(name)):
            errors += _check_within(name, value, limit, path)
    names = limits.keys() | requests.keys()
    if names.isdisjoint(POD_LEVEL) and any(name.startswith(HUGEPAGES) for name in names):
        errors.append(field.forbidden(path, "HugePages require cpu or memory"))
    return errors


def _check_pages(name: str, value: Any, path: Path) -> list[FieldError]:
    size, amount = quantity(name.removeprefix(HUGEPAGES)), quantity(value)
    if size and size.nanos > 0 and not size.milli_value() % 1000 and not (amount and amount.value() % size.value()):
        return []
    return [field.invalid(path, str(amount), f"{amount} is not positive integer multiple of {name}")]


def _check_within(name: str, value: Any, limit: Any, path: Path) -> list[FieldError]:
    if limit is None:
        text = "Limit must be set for non overcommitable resources"
        return [] if can_overcommit(name) else [field.required(path.child("limits"), text)]
    requested, limited = quantity(value), quantity(limit)
    if requested is None or limited is None or requested == limited or (requested < limited and can_overcommit(name)):
        return []
    relation = "less than or equal" if can_overcommit(name) else "equal"
    return [field.invalid(path.child("requests"), str(requested), f"must be {relation} to {name} limit of {limited}")]


def check_claim_names(claims: list[JSONObject], known: Collection[str], path: Path) -> Iterator[FieldError]:
    """Check that a container's ``resources.claims`` name claims of the pod, and no request twice."""
    seen: set[tuple[str, str]] = set()
    for position, claim in enumerate(claims):
        name, request, where = claim.get("name") or "", claim.get("request") or "", path.index(position)
        if not name:
            yield field.required(where)
            continue
        yield from checks.label(request, where.child("request"))
        if any(name == other and (request == part or not request or not part) for other, part in seen):
            yield field.duplicate(where, name)
        seen.add((name, request))
        if name not in known:
            listed = f": {', '.join(sorted(known))}" if known else " which is empty"
            yield field.FieldError(
                field.NOT_FOUND, str(where), name, f"must be one of the names in pod.spec.resourceClaims{listed}"
            )


def is_native(name: str) -> bool:
    return "/" not in name or "kubernetes.io/" in name


def is_extended(name: str) -> bool:
    return not (is_native(name) or name.startswith("requests.") or qualified_name(f"requests.{name}"))


def can_overcommit(name: str) -> bool:
    return is_native(name) and not name.startswith(HUGEPAGES)


def is_standard_for_quota(name: str) -> bool:
    return _is_standard(name) and name != "storage"


def _is_standard(name: str) -> bool:
    return name in _STANDARD or name.startswith((HUGEPAGES, f"requests.{HUGEPAGES}"))


def check_amount(name: str, value: Any, path: Path) -> list[FieldError]:
    amount, errors = quantity(value), checks.not_negative_quantity(value, path)
    if amount and amount.milli_value() % 1000 and (name in _COUNTED or is_extended(name)):
        errors.append(field.invalid(path, str(amount), "must be an integer"))
    return errors


def resource_name(name: str, path: Path) -> list[FieldError]:
    errors = invalid_each(path, name, qualified_name(name))
    if not errors and "/" not in name and not _is_standard(name):
        errors.append(field.invalid(path, name, "must be a standard resource type or fully qualified"))
    return errors


def container_resource_name(name: str, path: Path) -> list[FieldError]:
    errors = resource_name(name, path)
    if "/" not in name and name not in _CONTAINER and not name.startswith(HUGEPAGES):
        errors.append(field.invalid(path, name, "must be a standard resource for containers"))
    elif not is_native(name) and not is_extended(name):
        errors.append(field.invalid(path, name, "doesn't follow extended resource name standard"))
    return errors


def pod_resource_name(name: str, path: Path) -> list[FieldError]:
    if (errors := resource_name(name, path)) or name in POD_LEVEL or name.startswith(HUGEPAGES):
        return errors
    return [field.not_supported(path, name, ("cpu", HUGEPAGES, "memory"))]


def check_quota_amounts(amounts: JSONObject, path: Path) -> Iterator[FieldError]:
    for name, value in amounts.items():
        yield from resource_name(name, path.key(name))
        if "/" not in name and not is_standard_for_quota(name):
            yield field.invalid(path.key(name), name, "must be a standard resource for quota")
        yield from check_amount(name, value, path.key(name))
