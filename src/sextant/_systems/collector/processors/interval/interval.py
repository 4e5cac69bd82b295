"""The ``interval`` processor."""

import asyncio

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.periodic import every
from sextant._systems.collector.component import Consumer, Payload, Settings, Signal
from sextant._systems.collector.datapoints.held import HeldPoints
from sextant._systems.collector.datapoints.metric import KINDS
from sextant._systems.collector.datapoints.processor import StreamProcessor
from sextant._systems.collector.isolation import send_detached
from sextant._systems.collector.processors.interval.config import IntervalConfig


class Interval(StreamProcessor):
    """The ``interval`` processor. It holds back metrics other than non-monotonic sums, and adds up deltas."""

    def __init__(self, config: IntervalConfig, settings: Settings, next_: Consumer) -> None:
        passing = {name for name in ("gauge", "summary") if getattr(config.pass_through, name)}
        self._held = HeldPoints([kind for name, kind in KINDS.items() if name not in passing])
        super().__init__(self._held, settings, next_)
        self._config = config
        self._flushing = asyncio.Lock()
        """Makes a stop wait for the periodic flush, which would be cancelled with its data."""

    async def start(self, host: Host) -> None:
        host.spawn(self._export_on(), name="interval")

    async def stop(self) -> None:
        async with self._flushing:
            await self._export()

    async def _export_on(self) -> None:
        async for attempt in every(
            self._config.interval, "interval export", self._settings.clock, self._settings.logger
        ):
            with attempt:
                async with self._flushing:
                    await self._export()

    async def _export(self) -> None:
        payload = await self._run_on_state(self._take_held, self._held.table.size)
        if payload.size:
            await send_detached(self.next, payload, self._settings.logger, "Metrics export failed")

    def _take_held(self) -> Payload:
        points = self._held.table.size
        return Payload(Signal.METRICS, [self._held.take()], counts=[points])
