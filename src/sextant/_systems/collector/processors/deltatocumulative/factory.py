"""The ``delta_to_cumulative`` processor, which keeps a running total of each delta series."""

from functools import cache
from typing import Any, Final

from sextant._shared.foundation.component import Host
from sextant._systems.collector.component import (
    Config,
    Consumer,
    Duration,
    Payload,
    Settings,
    Signal,
    Stability,
    processor,
)
from sextant._systems.collector.datapoints.processor import StreamProcessor
from sextant._systems.collector.datapoints.temporality import ToCumulative

_SWEEP_SECONDS: Final = 60


class DeltaToCumulativeConfig(Config, frozen=True):
    """A series is forgotten after ``max_stale`` without a point. Series beyond ``max_streams`` are dropped."""

    max_stale: Duration = Duration(300)
    max_streams: int = (1 << 63) - 1

    def __post_init__(self) -> None:
        if self.max_stale <= 0:
            raise ValueError("max_stale must be a positive duration")
        if self.max_streams < 0:
            raise ValueError("max_streams must be a positive number")


class Accumulator(StreamProcessor):
    """Replaces each delta point with its series' total. Points that are out of order are dropped and counted."""

    def __init__(self, _: Signal, config: DeltaToCumulativeConfig, settings: Settings, next_: Consumer) -> None:
        super().__init__(ToCumulative(config.max_streams), settings, next_)
        self._max_stale = config.max_stale
        self._counter = cache(self._outcome_counter)
        name, text = "otelcol_deltatocumulative_streams_tracked", "Number of streams tracked."
        settings.meter.gauge(name, text, callback=lambda: self._tracker.table.size)

    async def start(self, host: Host) -> None:
        host.spawn(self._sweep_every(_SWEEP_SECONDS, self._oldest), name="expiring series")

    def _converted(self, payload: Payload) -> Payload | None:
        self._tracker.now = int(self._settings.clock.monotonic() * 1e9)
        return super()._converted(payload)

    def _oldest(self) -> int:
        return int((self._settings.clock.monotonic() - self._max_stale) * 1e9)

    def _count(self, _: str, reason: str, points: int, /) -> None:
        self._counter(reason).add(points)

    def _outcome_counter(self, error: str) -> Any:
        name, text = "otelcol_deltatocumulative_datapoints", "Number of data points processed."
        return self._settings.meter.counter(name, text, **({"error": error} if error else {}))


FACTORY = processor("delta_to_cumulative", DeltaToCumulativeConfig, Accumulator, {Signal.METRICS: Stability.ALPHA})
