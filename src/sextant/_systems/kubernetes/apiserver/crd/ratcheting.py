"""Validation ratcheting: an update may keep unchanged invalid fields, so a stricter schema blocks no object."""

from collections.abc import Iterator, Mapping
from typing import Any, Final

from sextant._shared.kube.apimachinery.field import FieldError
from sextant._shared.kube.apimachinery.patch.merge import differs

ABSENT: Final = object()


def predecessors(items: list[Any], old: Any, schema: Mapping[str, Any]) -> list[Any]:
    """For each of a list's new ``items``, return the item with the same key in the ``old`` list, or ABSENT.

    The keys are the x-kubernetes-list-map-keys of the list's ``schema``. Without them, every result is ABSENT.
    """
    names = schema.get("x-kubernetes-list-map-keys")
    if not names or not isinstance(old, list):
        return [ABSENT] * len(items)

    def key(item: Any) -> tuple[str, ...]:
        return tuple(repr(item.get(name)) for name in names) if isinstance(item, Mapping) else ()

    known = {key(element): element for element in old}
    return [known.get(key(item), ABSENT) for item in items]


def ratcheted(errors: list[FieldError], schema: Mapping[str, Any], new: Any, old: Any) -> list[FieldError]:
    """Apply validation ratcheting: keep only the ``errors`` in fields that differ between ``old`` and ``new``."""
    changed: dict[str, bool] = {}
    for path, is_changed in _changes(schema, new, old, ""):
        changed[path] = is_changed or changed.get(path, False)  # keys with dots may spell the same path
    return [error for error in errors if changed[_nearest(error.field, changed)]]


def _changes(schema: Mapping[str, Any], new: Any, old: Any, path: str) -> Iterator[tuple[str, bool]]:
    is_changed = old is ABSENT or differs(new, old)
    yield path, is_changed
    if is_changed and isinstance(new, dict) and isinstance(old, dict):
        for name, value in new.items():
            below = (schema.get("properties") or {}).get(name) or schema.get("additionalProperties")
            if isinstance(below, dict):
                yield from _changes(below, value, old.get(name, ABSENT), f"{path}.{name}" if path else name)
    elif is_changed and isinstance(new, list):
        for position, before in enumerate(predecessors(new, old, schema)):
            yield from _changes(schema.get("items") or {}, new[position], before, f"{path}[{position}]")


def _nearest(path: str, known: Mapping[str, bool]) -> str:
    while path not in known:
        path = path[: max(path.rfind("."), path.rfind("["), 0)]
    return path
