"""Duplicate detection for lists with ``x-kubernetes-list-type`` ``set`` or ``map``."""

from collections.abc import Callable
from typing import Any

import orjson

from sextant._shared.kube.apimachinery import field
from sextant._shared.kube.apimachinery.field import FieldError
from sextant._shared.kube.apimachinery.steps import count_step

type Problem = tuple[str, Callable[[str], FieldError]]


def _duplicates(keys: list[Any]) -> list[int]:
    """Return the index of the second occurrence of each duplicated value. Further occurrences are not reported."""
    seen: dict[bytes, int] = {}
    found = []
    for position, key in enumerate(keys):
        count_step()
        identity = orjson.dumps(key, option=orjson.OPT_SORT_KEYS)
        seen[identity] = seen.get(identity, 0) + 1
        if seen[identity] == 2:
            found.append(position)
    return found


def _duplicate(position: int, value: Any) -> Problem:
    return f"[{position}]", lambda path: field.duplicate(path, value)


def list_set_problems(value: list[Any]) -> list[Problem] | None:
    if len(value) < 2:
        return None
    return [_duplicate(position, value[position]) for position in _duplicates(value)] or None


def list_map_problems(keys: tuple[str, ...]) -> Callable[[list[Any]], list[Problem] | None]:
    """Build the check that no two items of a list-map have the same values for ``keys``.

    Two items that both omit a key are equal in that key.
    """

    def check(value: list[Any]) -> list[Problem] | None:
        for position, item in enumerate(value):
            count_step()
            if item is not None and not isinstance(item, dict):
                return [_not_object(position, item)]
        found = [{key: item[key] for key in keys if key in item} if item else {} for item in value]
        return [_duplicate(position, found[position]) for position in _duplicates(found)] or None

    return check


def _not_object(position: int, item: Any) -> Problem:
    text = "must be an object for an array of list-type map"
    return f"[{position}]", lambda path: field.invalid(path, item, text)
