"""Per-kind REST strategies: server-set fields, immutability, validation and selectable fields.

`for_kind` never fails: kinds without rules of their own get the generic ones (metadata, generation, status, required
fields). The coverage per kind is published in docs/reference/validation.md. Order in a request: decode, defaults,
prepare_*, admission, validate*. `validate` reports missing required fields itself; built-in schemas carry none (see
`kinds.schemas`).
"""

from functools import cache

from sextant._shared.kube.kinds.kinds import Resource, catalog
from sextant._shared.kube.kinds.strategies import table
from sextant._shared.kube.kinds.strategies.generic import CustomResourceStrategy, Strategy

__all__ = ["CustomResourceStrategy", "Strategy", "for_custom", "for_kind", "for_resource"]


@cache
def for_kind(group: str, kind: str) -> Strategy:
    """Return the strategy of a built-in kind's storage version, or the custom resource strategy for other kinds."""
    rows = [row for row in catalog().resources() if (row.group, row.kind) == (group, kind)]
    if not rows:
        return for_custom(namespaced=True, has_status=True)
    return for_resource(next((row for row in rows if row.storage), rows[0]))


@cache
def for_resource(resource: Resource) -> Strategy:
    """Return the strategy of one served version of a resource."""
    chosen = table.STRATEGIES.get((resource.group, resource.kind), Strategy)
    return chosen(namespaced=resource.namespaced, has_status=resource.has_status, schema=resource.schema)


def for_custom(*, namespaced: bool, has_status: bool) -> Strategy:
    return CustomResourceStrategy(namespaced=namespaced, has_status=has_status)
