"""A limit on concurrent work that no single tenant or server can use up."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from weakref import WeakValueDictionary


class FairLimiter:
    """Admits ``total`` holders at a time in the order of arrival, and at most ``per_key`` of them with one key."""

    def __init__(self, total: int, per_key: int) -> None:
        self._all = asyncio.Semaphore(total)
        self._per_key = per_key
        self._by_key: WeakValueDictionary[str, asyncio.Semaphore] = WeakValueDictionary()

    @asynccontextmanager
    async def hold(self, key: str) -> AsyncIterator[None]:
        async with self._by_key.setdefault(key, asyncio.Semaphore(self._per_key)), self._all:
            yield
