"""Pairs the items of two versions of a list by their content, so that one removed item is one difference."""

from collections.abc import Iterator
from difflib import SequenceMatcher
from typing import Final

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject

_MAX_MATCHED: Final = 300
"""Longer lists are compared by position, which keeps the time linear."""
_MAX_WEIGHED_PAIRS: Final = 400

type _Pair = tuple[int | None, int | None]
"""The positions of an item in the old and in the new list."""


def aligned(old: list[JSONObject], new: list[JSONObject]) -> tuple[dict[str, JSONObject], dict[str, JSONObject]]:
    """Index both lists by labels. An item has its old position as its label, and an added one its new position.

    An added item whose position is the label of another difference gets a suffix, as in ``2#2``.
    """
    before = {str(position): item for position, item in enumerate(old)}
    after: dict[str, JSONObject] = {}
    pairs = list(_pairs(old, new))
    unchanged = {str(one) for one, other in pairs if one is not None and other is not None and old[one] == new[other]}
    before = {label: item for label, item in before.items() if label not in unchanged}
    for one, other in pairs:
        if other is not None and one is None:
            after[f"{other}#2" if str(other) in before else str(other)] = new[other]
        elif other is not None and str(one) not in unchanged:
            after[str(one)] = new[other]
    return before, after


def _pairs(old: list[JSONObject], new: list[JSONObject]) -> Iterator[_Pair]:
    if not old or not new or len(old) + len(new) == 2 or max(len(old), len(new)) > _MAX_MATCHED:
        yield from _by_position(range(len(old)), range(len(new)))
        return
    matcher = SequenceMatcher(None, [_text(item) for item in old], [_text(item) for item in new], autojunk=False)
    for _, old_start, old_end, new_start, new_end in matcher.get_opcodes():
        ones, others = range(old_start, old_end), range(new_start, new_end)
        if len(ones) == len(others) or not 0 < len(ones) * len(others) <= _MAX_WEIGHED_PAIRS:
            yield from _by_position(ones, others)
        elif len(ones) < len(others):
            yield from _most_alike(ones, old, others, new)
        else:
            yield from ((one, other) for other, one in _most_alike(others, new, ones, old))


def _by_position(ones: range, others: range) -> Iterator[_Pair]:
    for offset in range(max(len(ones), len(others))):
        yield ones[offset] if offset < len(ones) else None, others[offset] if offset < len(others) else None


def _most_alike(few: range, short: list[JSONObject], many: range, long: list[JSONObject]) -> Iterator[_Pair]:
    """Give each of the few items, in their order, the one of the many with which it shares the most fields."""
    start = many.start
    for position in few:
        candidates = range(start, many.stop - (few.stop - position) + 1)
        likeness = [sum(long[one].get(key) == value for key, value in short[position].items()) for one in candidates]
        chosen = start + likeness.index(max(likeness))
        yield from ((None, skipped) for skipped in range(start, chosen))
        yield position, chosen
        start = chosen + 1
    yield from ((None, skipped) for skipped in range(start, many.stop))


def _text(item: JSONObject) -> bytes:
    try:
        return orjson.dumps(item, option=orjson.OPT_SORT_KEYS)
    except orjson.JSONEncodeError:  # an integer of more than 64 bits
        return repr(item).encode()
