"""Pages of a range at a revision that only the log has.

Reading such a range scans the whole log. So what a limit cuts off is kept for a moment, for the next page.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from sextant.store.engine import KeyValue, RangeRequest

_KEPT_SECONDS: Final = 10.0
_MOST_RANGES: Final = 8


class LogPages:
    """Wraps ``read``, which returns all keys of a range whatever its limit. The caller checks the revision first."""

    def __init__(self, read: Callable[[RangeRequest], Awaitable[list[KeyValue]]]) -> None:
        self._read = read
        self._rests: dict[tuple[bytes, bytes, int], tuple[list[KeyValue], asyncio.TimerHandle]] = {}

    async def read(self, request: RangeRequest) -> list[KeyValue]:
        if kept := self._rests.pop((request.key, request.range_end, request.revision), None):
            kvs, expiry = kept
            expiry.cancel()
        else:
            kvs = await self._read(request)
        if 0 < request.limit < len(kvs):
            following = (kvs[request.limit - 1].key + b"\0", request.range_end, request.revision)
            if following not in self._rests and len(self._rests) < _MOST_RANGES:
                expiry = asyncio.get_running_loop().call_later(_KEPT_SECONDS, self._forget, following)
                self._rests[following] = (kvs[request.limit :], expiry)
        return kvs

    def _forget(self, rest: tuple[bytes, bytes, int]) -> None:
        del self._rests[rest]
