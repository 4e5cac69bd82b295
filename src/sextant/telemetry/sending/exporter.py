"""The exporter around a client: what arrives is queued, sent by a bounded number of senders, and told of when it is lost."""

import asyncio
from collections.abc import Awaitable, Callable, Hashable
from typing import Protocol

from sextant.foundation.component import Host
from sextant.telemetry.component import Level, Payload, Settings, Signal
from sextant.telemetry.errors import RefusedError
from sextant.telemetry.interfaces import Storage
from sextant.telemetry.reload_state import Kept
from sextant.telemetry.sending.config import QueueConfig, RetryConfig
from sextant.telemetry.sending.persistent_queue import LogStore
from sextant.telemetry.sending.queue import Queue
from sextant.telemetry.sending.queue_sender import Channel, Counters
from sextant.telemetry.sending.retry_sender import Attempts


class Sending(Protocol):
    """What an exporter has of its own."""

    async def start(self, host: Host) -> None: ...

    async def stop(self) -> None: ...

    async def push(self, payload: Payload) -> None:
        """Send once, without a time limit of its own.

        Raises:
            RefusedError, ThrottledError: a later attempt may succeed; so it may after any ``OSError`` or ``TimeoutError``.
            PermanentError, PoisonError, OversizedError: this payload will never be taken as it is.

        """
        ...


class SendingExporter:
    """A ``Stage`` that sends by ``client``. Without a queue whoever brings telemetry waits for the outcome."""

    needs = Level.COUNT
    mutates = False

    def __init__(
        self,
        client: Sending,
        settings: Settings,
        queue: QueueConfig | None,
        retry: RetryConfig,
        timeout_seconds: float,
    ) -> None:
        self._client = client
        self._settings = settings
        self._queue = queue if queue is not None and queue.enabled else None
        self._attempts = Attempts(client.push, retry, timeout_seconds, settings.clock, settings.logger)
        self._channels: dict[Signal, Channel] = {}
        self._is_started = False
        self._is_stopping = False

    async def start(self, host: Host) -> None:
        await self._client.start(host)
        self._is_started = True
        for signal in sorted(self._settings.signals):
            counters = Counters(self._settings.meter, signal)
            held = None if self._queue is None else HeldQueue(self._settings, self._queue, signal, host)
            self._channels[signal] = Channel(self._attempts, self._queue, held, counters, host)

    async def stop(self) -> None:
        if not self._is_started or self._is_stopping:
            return
        self._is_stopping = True
        self._attempts.stop()
        try:
            await asyncio.gather(*(channel.stop() for channel in self._channels.values()))
        finally:
            await self._client.stop()

    def consume(self, payload: Payload) -> Awaitable[None]:
        channel = self._channels.get(payload.signal)
        if channel is None or self._is_stopping:
            raise RefusedError(f'exporter "{self._settings.id}" is not running')
        return channel.send(payload)


class HeldQueue:
    """The queue of one exporter and signal; a successor takes over the same one."""

    def __init__(self, settings: Settings, config: QueueConfig, signal: Signal, host: Host) -> None:
        self._kept: Kept = settings.kept
        make: Callable[[], Queue]
        self._key: Hashable
        if config.storage is None:
            self._key = ("queue", str(settings.id), signal, config.sizer, None)
            make = lambda: Queue(config.queue_size)  # noqa: E731 - one of two
        else:
            storage = settings.extensions.get(config.storage, Storage)  # type: ignore[type-abstract]
            directory = storage.directory("exporter", str(settings.id), str(signal))
            self._key = ("queue", str(settings.id), signal, config.sizer, directory)
            make = lambda: Queue(  # noqa: E731 - one of two
                config.queue_size,
                LogStore(directory, signal, config, host.clock, host.logger, is_durable=storage.is_durable),
            )
        self.queue = self._kept.take(self._key, make)
        self.queue.capacity = config.queue_size

    @property
    def has_successor(self) -> bool:
        """Whether another exporter goes on with the queue."""
        return self._kept.users(self._key) > 1

    async def close(self) -> None:
        if self._kept.give_back(self._key):
            await self.queue.close()
