"""The ``metric_start_time`` processor, which tracks cumulative series to learn when each began or was reset."""

from copy import copy
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, Literal

from opentelemetry.proto.metrics.v1 import metrics_pb2

from sextant.foundation._timeslices import CHEAP_ITEMS, with_checkpoints
from sextant.foundation.component import Host
from sextant.foundation.regex import PatternError, Regex
from sextant.telemetry._slicing import Sliced, stale_keys
from sextant.telemetry.component import (
    Config,
    Consumer,
    Duration,
    Payload,
    Processor,
    Settings,
    Signal,
    Stability,
    processor,
)
from sextant.telemetry.isolation import Faults
from sextant.telemetry.ottl.walk import remove_if
from sextant.telemetry.pdata.identity import identity
from sextant.telemetry.processors.cumulativetodelta import deltas
from sextant.telemetry.processors.grouping import metrics_of, points_of, remove_empty

_MILLISECOND: Final = 10**6
_UNRECORDED: Final = metrics_pb2.DATA_POINT_FLAGS_NO_RECORDED_VALUE_MASK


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


@dataclass(slots=True)
class _Series:
    start: int
    previous: Any
    initial: Any = None
    """The point to subtract, until the first reset."""
    is_fresh: bool = True


def _subtract(kind: str, point: Any, earlier: Any) -> None:
    """Subtract an earlier point in place. Raises ``DroppedError`` if the series was reset in between."""
    if kind != "summary":
        extremes = {name: getattr(point, name) for name in ("min", "max") if kind != "sum" and point.HasField(name)}
        (deltas.number if kind == "sum" else getattr(deltas, kind))(point, earlier)
        for name, value in extremes.items():
            setattr(point, name, value)
    elif point.count < earlier.count:
        raise deltas.DroppedError(deltas.RESET)
    else:
        point.count -= earlier.count
        point.sum -= earlier.sum


def _is_cumulative(kind: str, data: Any) -> bool:
    return kind == "summary" or (
        kind != "gauge" and data.aggregation_temporality == metrics_pb2.AGGREGATION_TEMPORALITY_CUMULATIVE
    )


class StartTimeAdjuster(Processor, Sliced):
    """Sets the start time of cumulative points that have none. After a reset it is a millisecond before the point."""

    def __init__(self, _: Signal, config: StartTimeConfig, settings: Settings, next_: Consumer) -> None:
        super().__init__(next_)
        self._config = config
        self._clock = settings.clock
        self._logger = settings.logger
        self._started_at = settings.clock.now()
        self._start_metric = Regex(config.start_time_metric_regex or "^process_start_time_seconds$")
        self._series: dict[bytes, _Series] = {}

    async def start(self, host: Host) -> None:
        host.spawn(self._expire(), name="expiring series")

    async def consume(self, payload: Payload) -> None:
        await self._run_stateful(partial(self._adjusted, payload), self.next, is_long=self._is_long(payload))

    def _adjusted(self, payload: Payload) -> Payload | None:
        message = payload.editable()
        metrics = list(metrics_of(message))
        start = self._process_start(metrics) if self._config.strategy == "start_time_metric" else 0
        for key, metric in metrics:
            kind = metric.WhichOneof("data")
            if _is_cumulative(kind, getattr(metric, kind)):
                self._adjust_all(key, kind, getattr(metric, kind), start)
        remove_empty(message)
        return payload.replaced(message) if message.resource_metrics else None

    def _process_start(self, metrics: list[tuple[bytes, Any]]) -> int:
        """Return the value of the payload's start time metric, or else the collector's own start, in nanoseconds."""
        for _, metric in metrics:
            if metric.WhichOneof("data") in {"gauge", "sum"} and self._start_metric.search(metric.name):
                for point in points_of(metric):
                    if 0 < (seconds := point.as_int or point.as_double) < 2**63 / 1e9:
                        return int(seconds * 1e9)
        return int(self._started_at * 1e9)

    def _adjust_all(self, key: bytes, kind: str, data: Any, start: int) -> None:
        def is_dropped(point: Any) -> bool:
            if point.start_time_unix_nano not in {0, point.time_unix_nano}:
                return False
            series_key = key + identity(point.attributes)
            if (series := self._series.get(series_key)) is not None:
                self._continue(series, kind, point)
                return False
            point.start_time_unix_nano = start or point.time_unix_nano
            subtracts = self._config.strategy == "subtract_initial_point"
            if not point.flags & _UNRECORDED:
                first = copy(point)
                self._series[series_key] = _Series(point.start_time_unix_nano, first, first if subtracts else None)
            return subtracts

        with Faults(self._logger) as faults:
            remove_if(data.data_points, faults.or_faulty(is_dropped))

    @staticmethod
    def _continue(series: _Series, kind: str, point: Any) -> None:
        series.is_fresh = True
        if not point.flags & _UNRECORDED:
            previous, series.previous = series.previous, copy(point)
            try:
                _subtract(kind, copy(point), previous)
                if series.initial is not None:
                    _subtract(kind, point, series.initial)
            except deltas.DroppedError:
                series.start, series.initial = max(point.time_unix_nano - _MILLISECOND, 0), None
        point.start_time_unix_nano = series.start

    async def _expire(self) -> None:
        while True:
            await self._clock.sleep(self._config.gc_interval)
            await self._run_on_state(self._sweep, len(self._series))

    def _sweep(self) -> None:
        for key in stale_keys(self._series, lambda series: not series.is_fresh):
            del self._series[key]
        for series in with_checkpoints(self._series.values(), CHEAP_ITEMS):
            series.is_fresh = False


FACTORY = processor("metric_start_time", StartTimeConfig, StartTimeAdjuster, {Signal.METRICS: Stability.BETA})
