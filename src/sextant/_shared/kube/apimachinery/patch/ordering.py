"""The order of list elements after a strategic merge."""

from collections.abc import Iterable
from typing import Any

import orjson


def identity(item: Any, key: str) -> Any:
    """Return the key that identifies a list element in a merge: an object's merge key value, or else the element."""
    value = item.get(key) if key and isinstance(item, dict) else item
    # 1 and true are equal to Python, but not in JSON.
    return value if isinstance(value, str) else orjson.dumps(value, option=orjson.OPT_SORT_KEYS)


def positions(items: Iterable[Any], key: str) -> dict[Any, int]:
    """Map each list element's identity to its first index in ``items``.

    An object is identified by the value of its merge key ``key``, any other element by its own value.
    """
    found: dict[Any, int] = {}
    for position, item in enumerate(items):
        found.setdefault(identity(item, key), position)
    return found


def normalize_order(merged: list[Any], wanted: list[Any], server: list[Any], key: str) -> list[Any]:
    """Order a merged list: elements in ``wanted`` follow that order, and the others keep their order in ``server``.

    ``wanted`` comes from the patch, ``server`` is the live list, and ``key`` is the merge key that identifies elements.

    If the relative order of two elements is undetermined, the one in ``wanted`` comes first, as upstream.
    """
    order, before = positions(wanted, key), positions(server, key)
    ours = [item for item in merged if identity(item, key) in order]
    ours.sort(key=lambda item: order[identity(item, key)])
    theirs = [item for item in merged if identity(item, key) not in order]
    theirs.sort(key=lambda item: before.get(identity(item, key), len(server)))
    out: list[Any] = []
    left, right = 0, 0
    while left < len(theirs) and right < len(ours):
        there = before.get(identity(theirs[left], key), -1)
        here = before.get(identity(ours[right], key), -1)
        if 0 <= there < here:
            out.append(theirs[left])
            left += 1
        else:
            out.append(ours[right])
            right += 1
    return [*out, *theirs[left:], *ours[right:]]
