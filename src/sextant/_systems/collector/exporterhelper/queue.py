"""The sending queue. Entries are kept in order, and count towards the capacity until they are finished."""

import asyncio
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Final, Protocol

from sextant._systems.collector.errors import PermanentError, RefusedError
from sextant._systems.collector.exporterhelper.config import QueueConfig, Sizer
from sextant._systems.collector.pdata.payload import Payload

SIZERS: Final[dict[Sizer, Callable[[Payload], int]]] = {
    "requests": lambda _: 1,
    "items": lambda payload: payload.item_count,
    "bytes": lambda payload: payload.size,
}


@dataclass(eq=False, slots=True)
class Entry:
    """A queued payload. In a persistent queue, ``number`` identifies it and ``payload`` may be loaded lazily."""

    payload: Payload | None
    size: int
    entered: float
    weight: int = 0
    """The entry's size in the batch sizer's unit."""
    key: tuple[str, ...] = ()
    """The partition key. Payloads with different keys are not batched together."""
    number: int = 0
    result: asyncio.Future[None] | None = None


def entry_of(payload: Payload, config: QueueConfig, entered: float) -> Entry:
    """Create a queue entry, measuring the payload with the configured sizers.

    ``entered`` is the monotonic time of enqueueing, from which the batch's flush timeout runs.
    """
    entry = Entry(payload, SIZERS[config.sizer](payload), entered)
    if config.batch is not None:
        metadata = payload.client.metadata
        entry.weight = SIZERS[config.batch.sizer](payload)
        entry.key = tuple(",".join(metadata.get(key.lower(), ())) for key in config.batch.partition.metadata_keys)
    return entry


class Store(Protocol):
    """The persistent storage of a queue."""

    def add(self, entry: Entry) -> asyncio.Future[None] | None:
        """Persist an entry. Return a future that completes when it is safe, or None if it already is.

        Raises:
            RefusedError: it cannot be stored. The future may raise this too.

        """
        ...

    def load(self, entry: Entry) -> Payload | None:
        """Return the payload of an entry, None if it has become unreadable."""
        ...

    def finish(self, entries: Iterable[Entry]) -> None:
        """Remove entries that were sent or dropped."""
        ...

    def recovered(self) -> Sequence[Entry]:
        """Return the unfinished entries of the previous run."""
        ...

    async def close(self) -> None: ...


class Partition:
    """The queue entries that share a partition key and so may be batched together, oldest first."""

    __slots__ = ("entries", "weight")

    def __init__(self) -> None:
        self.entries: deque[Entry] = deque()
        self.weight = 0


class Queue:
    """A sending queue. Both waiting and in-flight entries count towards ``capacity``.

    The callbacks in ``listeners`` are called when there is work for a consumer.
    """

    def __init__(self, capacity: int, store: Store | None = None) -> None:
        self.capacity = capacity
        self.size = 0
        self.partitions: dict[tuple[str, ...], Partition] = {}
        self.listeners: list[Callable[[], None]] = []
        self._waiting_producers: deque[asyncio.Future[None]] = deque()
        self._store = store
        for entry in store.recovered() if store is not None else ():
            self.size += entry.size
            self._partition(entry).entries.append(entry)

    @property
    def store(self) -> Store | None:
        return self._store

    @property
    def is_persistent(self) -> bool:
        return self._store is not None

    def put_now(self, entry: Entry) -> bool:
        """Enqueue an entry without waiting, if the queue is in memory and has room. Return whether it was enqueued."""
        if self._store is not None or self.size + entry.size > self.capacity:
            return False
        self.size += entry.size
        self._partition(entry).entries.append(entry)
        self.notify()
        return True

    async def put(self, entry: Entry, *, blocks: bool = False) -> None:
        """Enqueue an entry. In a persistent queue, it is stored when this returns.

        With ``blocks``, wait for room if the queue is full.

        Raises:
            RefusedError: the queue is full, and ``blocks`` is false.
            PermanentError: the entry is larger than the queue's capacity.

        """
        if entry.size > self.capacity:
            raise PermanentError("element size too large")
        while self.size + entry.size > self.capacity:
            if not blocks:
                raise RefusedError("sending queue is full")
            await self._wait_for_room()
        self.size += entry.size
        if self._store is not None:
            try:
                written = self._store.add(entry)
            except RefusedError:
                self._release_capacity(entry)
                raise
            if written is not None:
                # The producer may be cancelled while it waits. The entry is stored anyway, so it must still be sent.
                written.add_done_callback(lambda done: self._enqueue_stored(entry, done))
                await asyncio.shield(written)
                return
        self._partition(entry).entries.append(entry)
        self.notify()

    def take(self, key: tuple[str, ...], count: int) -> list[Entry]:
        """Dequeue the ``count`` oldest entries of the partition ``key``.

        They count towards the capacity until they are passed to ``finish``; ``give_back`` requeues them.
        """
        partition = self.partitions[key]
        taken = [partition.entries.popleft() for _ in range(count)]
        partition.weight -= sum(entry.weight for entry in taken)
        if not partition.entries:
            del self.partitions[key]
        return taken

    def load(self, entry: Entry) -> Payload | None:
        """Return an entry's payload, None if it was damaged on disk meanwhile."""
        if entry.payload is None and self._store is not None:
            return self._store.load(entry)
        return entry.payload

    def finish(self, entries: Sequence[Entry]) -> None:
        """Remove entries that were sent or dropped."""
        for entry in entries:
            self._release_capacity(entry)
        if self._store is not None:
            self._store.finish(entries)

    def give_back(self, entries: Sequence[Entry]) -> None:
        """Requeue dequeued entries at the front of their partitions."""
        for entry in reversed(entries):
            self._partition(entry).entries.appendleft(entry)
        self.notify()

    def notify(self) -> None:
        for listener in list(self.listeners):
            listener()

    async def close(self) -> None:
        if self._store is not None:
            await self._store.close()

    def _enqueue_stored(self, entry: Entry, written: asyncio.Future[None]) -> None:
        if written.cancelled() or written.exception() is not None:
            self._release_capacity(entry)
            return
        self._partition(entry).entries.append(entry)
        self.notify()

    def _partition(self, entry: Entry) -> Partition:
        """Add an entry's weight to its partition, creating that if needed. The caller inserts the entry."""
        partition = self.partitions.get(entry.key)
        if partition is None:
            partition = self.partitions[entry.key] = Partition()
        partition.weight += entry.weight
        return partition

    async def _wait_for_room(self) -> None:
        waiter = asyncio.get_running_loop().create_future()
        self._waiting_producers.append(waiter)
        try:
            await waiter
        except asyncio.CancelledError:
            if waiter.done() and not waiter.cancelled():
                self._wake_producer()
            raise

    def _release_capacity(self, entry: Entry) -> None:
        self.size -= entry.size
        self._wake_producer()

    def _wake_producer(self) -> None:
        """Wake one producer that is waiting for room."""
        while self._waiting_producers:
            waiter = self._waiting_producers.popleft()
            if not waiter.done():
                waiter.set_result(None)
                return
