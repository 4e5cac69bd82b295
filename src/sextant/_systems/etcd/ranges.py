"""etcd's range semantics: key selection, sorting and limits."""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final

from sextant._shared.foundation.tuples import maker
from sextant._systems.etcd.engine import KeyValue, RangeRequest, RangeResponse, SortOrder, SortTarget

TO_THE_END: Final = b"\0"
_key_value: Final = maker(KeyValue)

_SORT_KEYS: Final[dict[SortTarget, Callable[[KeyValue], Any]]] = {
    SortTarget.KEY: lambda kv: kv.key,
    SortTarget.VERSION: lambda kv: kv.version,
    SortTarget.CREATE: lambda kv: kv.create_revision,
    SortTarget.MOD: lambda kv: kv.mod_revision,
    SortTarget.VALUE: lambda kv: kv.value,
}


def bounds(keys: list[bytes], key: bytes, range_end: bytes) -> tuple[int, int]:
    """Return the start and end index of the slice of sorted ``keys`` from ``key`` up to ``range_end``, exclusive.

    The indexes are equal if the range ends before it starts.
    """
    low = bisect_left(keys, key)
    high = len(keys) if range_end == TO_THE_END else bisect_left(keys, range_end, low)
    return low, high


def is_in_range(candidate: bytes, key: bytes, range_end: bytes) -> bool:
    if not range_end:
        return candidate == key
    return candidate >= key and (range_end == TO_THE_END or candidate < range_end)


class KeyRanges:
    """A union of key ranges, with a containment test that stays fast for many ranges."""

    def __init__(self, ranges: Iterable[tuple[bytes, bytes]] = ()) -> None:
        # sorted, and apart from each other
        self._starts: list[bytes] = []
        self._ends: list[bytes] = []
        # from here on every key is in the union
        self._endless: bytes | None = None
        for key, range_end in ranges:
            self.add(key, range_end)

    def add(self, key: bytes, range_end: bytes) -> None:
        if range_end == TO_THE_END:
            self._endless = key if self._endless is None else min(self._endless, key)
            return
        end = range_end or key + b"\0"
        if end <= key:
            return
        low, high = bisect_left(self._ends, key), bisect_right(self._starts, end)
        if low < high:
            key, end = min(key, self._starts[low]), max(end, self._ends[high - 1])
        self._starts[low:high] = [key]
        self._ends[low:high] = [end]

    def __iter__(self) -> Iterator[tuple[bytes, bytes]]:
        """Yield ranges that make up the union."""
        yield from zip(self._starts, self._ends, strict=True)
        if self._endless is not None:
            yield self._endless, TO_THE_END

    def contains(self, key: bytes, range_end: bytes = b"") -> bool:
        """Whether every key from ``key`` to ``range_end`` is in the union."""
        index = bisect_right(self._starts, key) - 1
        reach = max(key, self._ends[index]) if index >= 0 else key
        if self._endless is not None and reach >= self._endless:
            return True
        return reach > key and range_end != TO_THE_END and (range_end or key + b"\0") <= reach


def wants_all(request: RangeRequest) -> bool:
    """Whether a range request sorts or filters, so that all keys must be read before its limit is applied."""
    return request.sort_order is not SortOrder.NONE or has_filters(request)


def has_filters(request: RangeRequest) -> bool:
    """Whether a range request selects keys by their revisions."""
    return bool(
        request.min_mod_revision
        or request.max_mod_revision
        or request.min_create_revision
        or request.max_create_revision
    )


def finish(request: RangeRequest, kvs: list[KeyValue], count: int, revision: int) -> RangeResponse:
    """Build a range response by applying the request's filters, sort order and limit to ``kvs``.

    ``kvs`` must be in key order. ``count`` is the number of keys before filtering and limiting.
    """
    if request.count_only:
        return RangeResponse(revision, [], count)
    if wants_all(request):
        kvs = _sorted(request, _filtered(request, kvs))
    elif request.sort_target is not SortTarget.KEY:
        # a target without an order: etcd sorts upwards, but only what the limit lets through, and one more
        kvs = _sorted(request, kvs[: request.limit + 1] if request.limit > 0 else kvs)
    more = 0 < request.limit < len(kvs)
    if more:
        kvs = kvs[: request.limit]
    if request.keys_only:
        kvs = without_values(kvs)
    return RangeResponse(revision, kvs, count, more)


def without_values(kvs: Iterable[KeyValue]) -> list[KeyValue]:
    return [_key_value((kv[0], b"", kv[2], kv[3], kv[4], kv[5])) for kv in kvs]


def _filtered(request: RangeRequest, kvs: list[KeyValue]) -> list[KeyValue]:
    if request.max_mod_revision:
        kvs = [kv for kv in kvs if kv.mod_revision <= request.max_mod_revision]
    if request.min_mod_revision:
        kvs = [kv for kv in kvs if kv.mod_revision >= request.min_mod_revision]
    if request.max_create_revision:
        kvs = [kv for kv in kvs if kv.create_revision <= request.max_create_revision]
    if request.min_create_revision:
        kvs = [kv for kv in kvs if kv.create_revision >= request.min_create_revision]
    return kvs


def _sorted(request: RangeRequest, kvs: list[KeyValue]) -> list[KeyValue]:
    return sorted(kvs, key=_SORT_KEYS[request.sort_target], reverse=request.sort_order is SortOrder.DESCEND)
