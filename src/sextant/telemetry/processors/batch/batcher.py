"""The ``batch`` processor: collects payloads until the batch size or the timeout is reached."""

import asyncio
from collections.abc import Awaitable

from sextant.foundation.component import Host
from sextant.foundation.errors import one_sentence
from sextant.telemetry.component import DONE, Consumer, Level, Payload, PermanentError, Processor, Settings
from sextant.telemetry.pdata.batches import merged, split_items
from sextant.telemetry.pdata.payload import Client
from sextant.telemetry.processors.batch.config import BatchConfig


class Lane:
    """The pending batch of one combination of ``metadata_keys`` values."""

    def __init__(self, client: Client) -> None:
        self.client = client
        self.payloads: list[Payload] = []
        self.count = 0
        self.is_timed = False
        self.sending: asyncio.Event | None = None
        """Set when the batch in flight has been consumed."""


class Batcher(Processor):
    """The ``batch`` processor. As in the Collector, ``consume`` returns once the payload is added to a batch.

    The next batch can fill while a full one is in flight. After that, callers wait.
    """

    needs = Level.COUNT
    mutates = False

    def __init__(self, config: BatchConfig, settings: Settings, next_: Consumer) -> None:
        super().__init__(next_)
        self._config = config
        self._logger = settings.logger
        self._keys = [key.lower() for key in config.metadata_keys]
        self._lanes: dict[tuple[tuple[str, ...], ...], Lane] = {}
        self._host: Host | None = None
        name = "otelcol_processor_batch"
        meter = settings.meter
        self._sizes = meter.histogram(f"{name}_batch_send_size", "Number of units in the batch.", "{unit}")
        self._by_size = meter.counter(f"{name}_batch_size_trigger_send", "Batches sent for their size.", "{time}")
        self._by_time = meter.counter(f"{name}_timeout_trigger_send", "Batches sent for their age.", "{time}")
        text = "Number of distinct metadata value combinations being processed."
        meter.gauge(f"{name}_metadata_cardinality", text, "{combination}", lambda: float(len(self._lanes)))

    async def start(self, host: Host) -> None:
        self._host = host

    async def stop(self) -> None:
        for lane in self._lanes.values():
            while lane.sending is not None:
                await lane.sending.wait()
            if lane.payloads:
                await self._send(lane)

    def consume(self, payload: Payload) -> Awaitable[None]:
        lane = self._lane(payload)
        if lane.sending is not None and lane.count >= max(self._config.send_batch_size, 1):
            return self._join_later(lane, payload)
        self._join(lane, payload)
        return DONE

    async def _join_later(self, lane: Lane, payload: Payload) -> None:
        while lane.sending is not None and lane.count >= max(self._config.send_batch_size, 1):
            await lane.sending.wait()
        self._join(lane, payload)

    def _join(self, lane: Lane, payload: Payload) -> None:
        lane.payloads.append(payload.shared())
        lane.count += payload.item_count
        assert self._host is not None
        if lane.sending is not None:
            return
        size = self._config.send_batch_size
        if not self._config.timeout or lane.count >= size:
            self._by_size.add()
            self._begin(lane, self._host)
        elif not lane.is_timed:
            lane.is_timed = True
            self._host.spawn(self._wait(lane, self._host), name="timeout")

    def _lane(self, payload: Payload) -> Lane:
        metadata = payload.client.metadata
        key = tuple(metadata.get(name, ()) for name in self._keys)
        lane = self._lanes.get(key)
        if lane is None:
            limit = self._config.metadata_cardinality_limit
            if self._keys and limit and len(self._lanes) >= limit:
                raise PermanentError("too many batcher metadata-value combinations")
            kept = {name: metadata[name] for name in self._keys if name in metadata}
            lane = self._lanes[key] = Lane(Client(metadata=kept))
        return lane

    async def _wait(self, lane: Lane, host: Host) -> None:
        await host.clock.sleep(self._config.timeout)
        lane.is_timed = False
        if lane.payloads and lane.sending is None:
            self._by_time.add()
            self._begin(lane, host)

    def _begin(self, lane: Lane, host: Host) -> None:
        """Send in the processor's own task, so that a disconnecting client cannot cancel the batch."""
        lane.sending = asyncio.Event()
        host.spawn(self._run(lane, host), name="send")

    async def _run(self, lane: Lane, host: Host) -> None:
        done = lane.sending
        try:
            await self._send(lane)
        finally:
            lane.sending = None
            if done is not None:
                done.set()
        if lane.payloads and (not self._config.timeout or lane.count >= self._config.send_batch_size):
            self._begin(lane, host)
        elif lane.payloads and not lane.is_timed:
            lane.is_timed = True
            host.spawn(self._wait(lane, host), name="timeout")

    async def _send(self, lane: Lane) -> None:
        payloads, lane.payloads, lane.count = lane.payloads, [], 0
        batch = merged(payloads, lane.client)
        most = self._config.send_batch_max_size
        for piece in split_items(batch, most) if most else [batch]:
            self._sizes.record(piece.item_count)
            try:
                await self.next.consume(piece)
            except Exception as error:  # noqa: BLE001 - told below; those who sent it have their answer already
                self._logger.error(  # noqa: TRY400 - told in one sentence
                    "Sender failed", extra={"error": one_sentence(error), "dropped_items": piece.item_count}
                )
