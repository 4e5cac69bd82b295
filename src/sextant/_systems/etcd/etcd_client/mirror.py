"""A local mirror of the keys under a prefix.

It reads all keys, watches from the next revision, and reads them again if the watch is compacted.
"""

from collections.abc import Coroutine, Iterator, Mapping
from dataclasses import replace
from types import TracebackType
from typing import Any, Protocol, Self

from sextant._systems.etcd.engine import (
    CompactedError,
    Event,
    EventType,
    KeyValue,
    RangeRequest,
    RangeResponse,
    WatchClosedError,
    WatchRequest,
    prefix_end,
)
from sextant._systems.etcd.etcd_client.watches import ClientWatch

PAGE_KEYS = 1000


class Readable(Protocol):
    async def range(self, request: RangeRequest) -> RangeResponse: ...


class Source(Readable, Protocol):
    """The client methods that a mirror needs."""

    def watch(self, request: WatchRequest) -> Coroutine[Any, Any, ClientWatch]: ...


async def read_all(source: Readable, prefix: bytes) -> RangeResponse:
    """Return every key under ``prefix``. All pages are read at the revision of the first page."""
    while True:
        try:
            return await _read_pages(source, RangeRequest(prefix or b"\0", prefix_end(prefix), limit=PAGE_KEYS))
        except CompactedError:
            continue  # between two pages: the next ones begin at a newer revision


async def _read_pages(source: Readable, request: RangeRequest) -> RangeResponse:
    page = first = await source.range(request)
    kvs = list(first.kvs)
    while page.more:
        page = await source.range(replace(request, key=kvs[-1].key + b"\0", revision=first.revision))
        kvs += page.kvs
    return RangeResponse(first.revision, kvs, len(kvs))


class Mirror(Mapping[bytes, bytes]):
    """A mapping of mirrored keys. ``async for changes in mirror`` waits for changes, applies and yields them.

    It survives store restarts and compactions. Changes may then be coalesced to the last write of each key.
    """

    def __init__(self, source: Source, prefix: bytes) -> None:
        self._source = source
        self._prefix = prefix
        self._watch: ClientWatch | None = None
        self.kvs: dict[bytes, KeyValue] = {}
        self.revision = 0
        """The store revision that the mirror reflects."""

    def __getitem__(self, key: bytes) -> bytes:
        return self.kvs[key].value

    def __iter__(self) -> Iterator[bytes]:
        return iter(self.kvs)

    def __len__(self) -> int:
        return len(self.kvs)

    async def __aenter__(self) -> Self:
        await self._read()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._watch is not None:
            self._watch.cancel()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> list[Event]:
        try:
            while True:
                if events := await self.next():
                    return events
        except WatchClosedError:
            raise StopAsyncIteration from None

    async def next(self) -> list[Event]:
        """Wait for and return the next changes. The list is empty for a progress notification.

        Raises:
            WatchClosedError: the client was closed.

        """
        if self._watch is None:
            raise RuntimeError("a mirror is read within its `async with` block")
        try:
            batch = await self._watch.next()
        except CompactedError:
            return await self._read()
        for event in batch.events:
            if event.type is EventType.DELETE:
                self.kvs.pop(event.kv.key, None)
            else:
                self.kvs[event.kv.key] = event.kv
        self.revision = batch.revision
        return batch.events

    async def _read(self) -> list[Event]:
        """Relist the keys and restart the watch. Returns the differences from the previous contents as events."""
        found = await read_all(self._source, self._prefix)
        old, self.kvs = self.kvs, {kv.key: kv for kv in found.kvs}
        self.revision = found.revision
        request = WatchRequest(self._prefix or b"\0", prefix_end(self._prefix), found.revision + 1)
        self._watch = await self._source.watch(request)
        gone = [KeyValue(key, b"", 0, found.revision, 0) for key in old if key not in self.kvs]
        changed = [kv for kv in found.kvs if kv != old.get(kv.key)]
        return [Event(EventType.DELETE, kv) for kv in gone] + [Event(EventType.PUT, kv) for kv in changed]
