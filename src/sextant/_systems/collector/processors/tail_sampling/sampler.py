"""The tail sampler: buffers traces, decides once per second, and applies decisions to late spans."""

import asyncio
from functools import partial
from typing import Final

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.concurrency.timeslices import LONG_SLICE_SECONDS, TimeSlice, urgent
from sextant._systems.collector.component import Consumer, Level, Payload, Processor, Settings
from sextant._systems.collector.isolation import send_detached
from sextant._systems.collector.pdata.engine import prefers_encoded
from sextant._systems.collector.processors.tail_sampling.buffer import TraceBuffer
from sextant._systems.collector.processors.tail_sampling.config import TailSamplingConfig
from sextant._systems.collector.processors.tail_sampling.fragments import Arrival, split, split_encoded
from sextant._systems.collector.slicing import ENCODED_ITEMS_AT_ONCE, Sliced

_TICK: Final = 1.0


class TailSampler(Processor, Sliced):
    """The ``tail_sampling`` processor. It forwards each sampled trace as a separate payload."""

    mutates = False

    def __init__(self, config: TailSamplingConfig, settings: Settings, next_: Consumer) -> None:
        super().__init__(next_)
        self._config = config
        self._settings = settings
        self._buffer = TraceBuffer(config, settings)
        self._has_room = asyncio.Event()
        self._flushing = asyncio.Lock()
        """Makes a stop wait for the periodic flush, which would be cancelled with its data."""
        self._is_between_slices = False
        self.needs = Level.COUNT if prefers_encoded() else Level.FULL

    async def start(self, host: Host) -> None:
        host.spawn(self._tick_on(), name="sampling decisions")

    async def stop(self) -> None:
        """Decide on the pending traces, unless ``drop_pending_traces_on_shutdown`` is set."""
        async with self._flushing:
            if self._config.drop_pending_traces_on_shutdown:
                return
            for tick in self._buffer.waiting.ticks:
                await self._decide_due(tick)

    async def consume(self, payload: Payload) -> None:
        buffer = self._buffer
        arrivals = await self._run_stateless(partial(self._split, payload), is_long=self._is_long(payload))
        if self._is_between_slices:
            # until the decisions are made, new traces would push those that are due out of a full buffer
            async with self._in_turn(), self._flushing:
                pass
        for id_, arrival in arrivals.items():
            while not buffer.admits(id_):
                self._has_room.clear()
                await self._has_room.wait()
            sampled = buffer.take(id_, arrival)
            if sampled is not None:
                await self._release(sampled)

    def _items_at_once(self) -> int:
        return super()._items_at_once() if self.needs is Level.FULL else ENCODED_ITEMS_AT_ONCE

    def _split(self, payload: Payload) -> dict[bytes, Arrival]:
        return split(payload.message()) if self.needs is Level.FULL else split_encoded(payload.parts)

    async def _tick_on(self) -> None:
        async for attempt in every(_TICK, "sampling decisions", self._settings.clock, self._settings.logger):
            with attempt:
                async with self._flushing:
                    self._buffer.tick += 1
                    await self._decide_due(self._buffer.tick - 1)
            self._has_room.set()

    async def _decide_due(self, tick: int) -> None:
        piece = TimeSlice(self._settings.clock, seconds=LONG_SLICE_SECONDS)
        for sampled in self._buffer.decide_each(tick):
            if sampled is not None:
                await self._release(sampled)
            if piece.is_used_up():
                self._is_between_slices = True
                with urgent():
                    await piece.wait()
                self._is_between_slices = False

    async def _release(self, sampled: Payload) -> None:
        """Forward sampled spans. Errors are only logged, as the senders were already acknowledged."""
        await send_detached(self.next, sampled, self._settings.logger, "Error sending spans to destination")
