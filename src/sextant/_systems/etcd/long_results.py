"""Filters, sorts and limits the keys of a long range, with checkpoints."""

from typing import Final

from sextant._shared.foundation.concurrency.timeslices import CHEAP_ITEMS, sorted_with_checkpoints, with_checkpoints
from sextant._systems.etcd.engine import KeyValue, RangeRequest, RangeResponse, SortOrder, SortTarget
from sextant._systems.etcd.ranges import _SORT_KEYS, _filtered, finish, wants_all, without_values

_KEYS_AT_ONCE: Final = 2000


def finish_with_checkpoints(request: RangeRequest, kvs: list[KeyValue], revision: int) -> RangeResponse:
    """Return what ``ranges.finish`` does for all keys of a range."""
    count = len(kvs)
    if count <= _KEYS_AT_ONCE or request.count_only:
        return finish(request, kvs, count, revision)
    # one key beyond the limit tells that there are more
    needed = request.limit + 1 if 0 < request.limit < count else None
    is_descending = request.sort_order is SortOrder.DESCEND
    if wants_all(request):
        starts = with_checkpoints(range(0, count, _KEYS_AT_ONCE))
        kvs = [kv for start in starts for kv in _filtered(request, kvs[start : start + _KEYS_AT_ONCE])]
    elif needed:
        kvs = kvs[:needed]
    if request.sort_target is not SortTarget.KEY:
        kvs = sorted_with_checkpoints(kvs, _SORT_KEYS[request.sort_target], reverse=is_descending, limit=needed)
    elif is_descending:
        kvs.reverse()  # the filter's copy
    more = 0 < request.limit < len(kvs)
    if more:
        kvs = kvs[: request.limit]
    if request.keys_only:
        kvs = without_values(with_checkpoints(kvs, CHEAP_ITEMS))
    return RangeResponse(revision, kvs, count, more)
