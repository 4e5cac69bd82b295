"""Wraps an exporter's client with a sending queue, a bounded number of consumers, retries and self-metrics."""

import asyncio
from collections.abc import Awaitable, Callable, Hashable
from typing import Protocol

from msgspec import structs

from sextant._shared.foundation.component import Host
from sextant._systems.collector.component import Level, Payload, Settings, Signal
from sextant._systems.collector.errors import RefusedError
from sextant._systems.collector.exporterhelper.config import QueueConfig, RetryConfig
from sextant._systems.collector.exporterhelper.persistent_queue import PersistentQueueStore
from sextant._systems.collector.exporterhelper.queue import Queue
from sextant._systems.collector.exporterhelper.queue_sender import Counters, QueueSender
from sextant._systems.collector.exporterhelper.retry_sender import RetrySender
from sextant._systems.collector.interfaces import BoundedStorage, CollectorStorage, Storage
from sextant._systems.collector.reload_state import ReloadState


class ExportClient(Protocol):
    """The protocol-specific client that an exporter provides."""

    async def start(self, host: Host) -> None: ...

    async def stop(self) -> None: ...

    async def push(self, payload: Payload) -> int | None:
        """Make one attempt to send the payload. The caller enforces the timeout.

        Return the number of items that were left out, if any: see ``isolation.encoded``. An unexpected exception is
        not retried, as the backend may have the data already.

        Raises:
            RefusedError: a retry may succeed, as after any ``OSError`` or ``TimeoutError``.
            ThrottledError: a retry may succeed after a delay.
            PermanentError: this payload will never be accepted as it is; also ``PoisonError`` and ``OversizedError``.

        """
        ...


class SendingExporter:
    """An exporter that sends through ``client``. Without a queue, ``consume`` waits for the outcome."""

    needs = Level.COUNT
    mutates = False

    def __init__(
        self,
        client: ExportClient,
        settings: Settings,
        queue: QueueConfig | None,
        retry: RetryConfig,
        timeout_seconds: float,
    ) -> None:
        self._client = client
        self._settings = settings
        self._queue = queue if queue is not None and queue.enabled else None
        self._retry_sender = RetrySender(client.push, retry, timeout_seconds, settings.clock, settings.logger)
        self._queue_senders: dict[Signal, QueueSender] = {}
        self._is_started = False
        self._is_stopping = False

    async def start(self, host: Host) -> None:
        await self._client.start(host)
        self._is_started = True
        for signal in sorted(self._settings.signals):
            counters = Counters(self._settings.meter, signal)
            queue = self._queue
            if signal is Signal.PROFILES and queue is not None and queue.batch is not None:
                self._settings.logger.warning("'sending_queue::batch' has no effect on profiles")
                queue = structs.replace(queue, batch=None)
            handle = None if queue is None else SharedQueue(self._settings, queue, signal, host)
            self._queue_senders[signal] = QueueSender(self._retry_sender, queue, handle, counters, host)

    async def stop(self) -> None:
        if not self._is_started or self._is_stopping:
            return
        self._is_stopping = True
        self._retry_sender.stop()
        try:
            await asyncio.gather(*(sender.stop() for sender in self._queue_senders.values()))
        finally:
            await self._client.stop()

    def consume(self, payload: Payload) -> Awaitable[None]:
        sender = self._queue_senders.get(payload.signal)
        if sender is None or self._is_stopping:
            raise RefusedError(f'exporter "{self._settings.id}" is not running')
        return sender.send(payload)


class SharedQueue:
    """A handle on the queue of one exporter and signal. After a reload, the new exporter takes over the same queue."""

    def __init__(self, settings: Settings, config: QueueConfig, signal: Signal, host: Host) -> None:
        self._reload_state: ReloadState = settings.kept
        create_queue: Callable[[], Queue]
        self._key: Hashable
        is_durable, max_size = False, 0
        if config.storage is None:
            self._key = ("queue", str(settings.id), signal, config.sizer, None)
            create_queue = lambda: Queue(config.queue_size)  # noqa: E731 - each branch defines one
        else:
            storage = settings.extensions.get(config.storage, Storage)  # type: ignore[type-abstract]
            directory = storage.directory("exporter", str(settings.id), str(signal))
            is_durable, max_size = storage.is_durable, storage.max_size if isinstance(storage, BoundedStorage) else 0
            collector_file = None
            if isinstance(storage, CollectorStorage):
                collector_file = storage.collector_file("exporter", str(settings.id), str(signal))
            self._key = ("queue", str(settings.id), signal, config.sizer, directory)
            create_queue = lambda: Queue(  # noqa: E731 - each branch defines one
                config.queue_size,
                PersistentQueueStore(
                    directory,
                    signal,
                    config,
                    host.clock,
                    host.logger,
                    is_durable=is_durable,
                    original=collector_file,
                    max_size=max_size,
                ),
            )
        self.queue = self._reload_state.take(self._key, create_queue)
        self.queue.capacity = config.queue_size
        if isinstance(store := self.queue.store, PersistentQueueStore):
            store.reconfigure(is_durable=is_durable, max_size=max_size)

    @property
    def has_successor(self) -> bool:
        """Whether another exporter has taken over the queue."""
        return self._reload_state.users(self._key) > 1

    async def close(self) -> None:
        if self._reload_state.give_back(self._key):
            await self.queue.close()
