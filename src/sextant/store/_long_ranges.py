"""Reads a range with too many keys for one turn of the event loop: page by page, at one revision."""

from dataclasses import replace
from typing import Final

from sextant.foundation._timeslices import TimeSlice
from sextant.store.engine import KeyValue, RangeRequest, RangeResponse
from sextant.store.mvcc import State
from sextant.store.ranges import finish

_PAGE_KEYS: Final = 500


async def read_range(state: State, request: RangeRequest) -> RangeResponse | None:
    """Answer a range as of now, while writes go on. None if its revision is not in memory until the end."""
    piece = TimeSlice()
    await piece.wait()
    current = state.revision
    revision = request.revision if request.revision > 0 else current
    kvs: list[KeyValue] = []
    key: bytes | None = request.key
    while key is not None:
        if not max(state.floor, state.compact_revision) <= revision <= current:
            return None
        page, key = state.page(key, request.range_end, revision, _PAGE_KEYS)
        kvs += page
        await piece.next()
    response = finish(replace(request, keys_only=False), kvs, len(kvs), current)
    if request.keys_only:
        for index, kv in enumerate(response.kvs):
            response.kvs[index] = kv._replace(value=b"")
            await piece.next()
    return response
