"""The ``metric_start_time`` processor, which tracks cumulative series to learn when each began or was reset."""

from typing import Literal

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.formats.regex import PatternError, Regex
from sextant._systems.collector.component import (
    Config,
    Consumer,
    Duration,
    Settings,
    Signal,
    Stability,
    processor,
)
from sextant._systems.collector.datapoints.processor import StreamProcessor
from sextant._systems.collector.datapoints.start_times import StartTimes
from sextant._systems.collector.wireplan.nodes import Matcher


class StartTimeConfig(Config, frozen=True):
    """Configuration of ``metric_start_time``. A series is forgotten after ``gc_interval`` without a point."""

    strategy: Literal["true_reset_point", "subtract_initial_point", "start_time_metric"] = "true_reset_point"
    gc_interval: Duration = Duration(600)
    start_time_metric_regex: str = ""

    def __post_init__(self) -> None:
        if self.gc_interval <= 0:
            raise ValueError("gc_interval must be positive")
        if self.start_time_metric_regex and self.strategy != "start_time_metric":
            raise ValueError("start_time_metric_regex can only be used with the start_time_metric strategy")
        try:
            Regex(self.start_time_metric_regex)
        except PatternError as error:
            raise ValueError(f"start_time_metric_regex: {error}") from error


class StartTimeAdjuster(StreamProcessor):
    """Sets the start time of cumulative points that have none. After a reset it is a millisecond before the point."""

    def __init__(self, _: Signal, config: StartTimeConfig, settings: Settings, next_: Consumer) -> None:
        start_metric = Matcher(Regex(config.start_time_metric_regex or "^process_start_time_seconds$").search)
        super().__init__(StartTimes(config.strategy, start_metric, int(settings.clock.now() * 1e9)), settings, next_)
        self._gc_interval = config.gc_interval

    async def start(self, host: Host) -> None:
        host.spawn(self._sweep_every(self._gc_interval, self._end_interval), name="expiring series")

    def _end_interval(self) -> int:
        """Streams are marked with the number of a ``gc_interval``. Return that of the one that ends now."""
        self._tracker.now += 1
        return self._tracker.now - 1


FACTORY = processor("metric_start_time", StartTimeConfig, StartTimeAdjuster, {Signal.METRICS: Stability.BETA})
