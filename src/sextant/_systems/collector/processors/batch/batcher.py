"""The ``batch`` processor: collects payloads until the batch size or the timeout is reached."""

import asyncio
from collections.abc import Awaitable

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.timeslices import LONG_SLICE_SECONDS, TimeSlice
from sextant._shared.foundation.errors import one_sentence
from sextant._systems.collector.component import DONE, Consumer, Level, Payload, PermanentError, Processor, Settings
from sextant._systems.collector.errors import fault_in
from sextant._systems.collector.pdata.batches import merged, split_items
from sextant._systems.collector.pdata.payload import Client
from sextant._systems.collector.processors.batch.config import BatchConfig
from sextant._systems.collector.slicing import split_in_slices


class Shard:
    """The pending batch of one combination of ``metadata_keys`` values."""

    def __init__(self, client: Client) -> None:
        self.client = client
        self.payloads: list[Payload] = []
        self.count = 0
        self.is_timed = False
        self.sending: asyncio.Event | None = None
        """Set when the batch in flight has been consumed."""


class BatchProcessor(Processor):
    """The ``batch`` processor. As in the Collector, ``consume`` returns once the payload is added to a batch.

    The next batch can fill while a full one is in flight. After that, callers wait.
    """

    needs = Level.COUNT
    mutates = False

    def __init__(self, config: BatchConfig, settings: Settings, next_: Consumer) -> None:
        super().__init__(next_)
        self._config = config
        self._clock = settings.clock
        self._logger = settings.logger
        self._keys = [key.lower() for key in config.metadata_keys]
        self._shards: dict[tuple[tuple[str, ...], ...], Shard] = {}
        self._held_items = 0
        self._host: Host | None = None
        name = "otelcol_processor_batch"
        meter = settings.meter
        self._sizes = meter.histogram(f"{name}_batch_send_size", "Number of units in the batch.", "{unit}")
        self._by_size = meter.counter(f"{name}_batch_size_trigger_send", "Batches sent for their size.", "{time}")
        self._by_time = meter.counter(f"{name}_timeout_trigger_send", "Batches sent for their age.", "{time}")
        text = "Number of distinct metadata value combinations being processed."
        meter.gauge(f"{name}_metadata_cardinality", text, "{combination}", lambda: float(len(self._shards)))

    async def start(self, host: Host) -> None:
        self._host = host

    async def stop(self) -> None:
        try:
            await self._flush()
        except asyncio.CancelledError:
            self._logger.error("Stopping took too long. Dropping data.", extra={"dropped_items": self._held_items})  # noqa: TRY400 - no fault
            raise

    async def _flush(self) -> None:
        for shard in self._shards.values():
            while shard.sending is not None:
                await shard.sending.wait()
            if shard.payloads:
                await self._send(shard)

    def consume(self, payload: Payload) -> Awaitable[None]:
        shard = self._shard(payload)
        if shard.sending is not None and shard.count >= max(self._config.send_batch_size, 1):
            return self._join_later(shard, payload)
        self._join(shard, payload)
        return DONE

    async def _join_later(self, shard: Shard, payload: Payload) -> None:
        while shard.sending is not None and shard.count >= max(self._config.send_batch_size, 1):
            await shard.sending.wait()
        self._join(shard, payload)

    def _join(self, shard: Shard, payload: Payload) -> None:
        shard.payloads.append(payload.shared())
        shard.count += payload.item_count
        self._held_items += payload.item_count
        assert self._host is not None
        if shard.sending is not None:
            return
        size = self._config.send_batch_size
        if not self._config.timeout or shard.count >= size:
            self._by_size.add()
            self._begin(shard, self._host)
        elif not shard.is_timed:
            shard.is_timed = True
            self._host.spawn(self._wait(shard, self._host), name="timeout")

    def _shard(self, payload: Payload) -> Shard:
        metadata = payload.client.metadata
        key = tuple(metadata.get(name, ()) for name in self._keys) if self._keys else ()
        shard = self._shards.get(key)
        if shard is None:
            limit = self._config.metadata_cardinality_limit
            if self._keys and limit and len(self._shards) >= limit:
                raise PermanentError("too many batcher metadata-value combinations")
            kept = {name: metadata[name] for name in self._keys if name in metadata}
            shard = self._shards[key] = Shard(Client(metadata=kept))
        return shard

    async def _wait(self, shard: Shard, host: Host) -> None:
        await host.clock.sleep(self._config.timeout)
        shard.is_timed = False
        if shard.payloads and shard.sending is None:
            self._by_time.add()
            self._begin(shard, host)

    def _begin(self, shard: Shard, host: Host) -> None:
        """Start sending a shard's batch.

        It runs in the processor's own task, so a disconnecting client cannot cancel it.
        """
        shard.sending = asyncio.Event()
        host.spawn(self._run(shard, host), name="send")

    async def _run(self, shard: Shard, host: Host) -> None:
        done = shard.sending
        try:
            await self._send(shard)
        finally:
            shard.sending = None
            if done is not None:
                done.set()
        if shard.payloads and (not self._config.timeout or shard.count >= self._config.send_batch_size):
            self._begin(shard, host)
        elif shard.payloads and not shard.is_timed:
            shard.is_timed = True
            host.spawn(self._wait(shard, host), name="timeout")

    async def _send(self, shard: Shard) -> None:
        payloads, shard.payloads, shard.count = shard.payloads, [], 0
        batch = merged(payloads, shard.client)
        limit = self._config.send_batch_max_size
        pieces = await split_in_slices(split_items, batch, limit) if limit else [batch]
        time_slice = TimeSlice(self._clock, seconds=LONG_SLICE_SECONDS)
        for piece in pieces:
            await time_slice.next()
            items = piece.item_count
            self._sizes.record(items)
            try:
                await self.next.consume(piece)
            except Exception as error:
                self._logger.error(  # noqa: TRY400 - a traceback only for a fault
                    "Sender failed",
                    exc_info=fault_in(error),
                    extra={"error": one_sentence(error), "dropped_items": items},
                )
            self._held_items -= items
