"""The ``delta_to_cumulative`` processor, which keeps a running total of each delta series."""

from copy import copy
from functools import partial
from typing import Any, Final

from opentelemetry.proto.metrics.v1 import metrics_pb2

from sextant.foundation.component import Host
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
from sextant.telemetry.processors.grouping import metrics_of, remove_empty
from sextant.telemetry.processors.sums import add_point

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


class Accumulator(Processor, Sliced):
    """Replaces each delta point with its series' total. Points that are out of order are dropped and counted."""

    def __init__(self, _: Signal, config: DeltaToCumulativeConfig, settings: Settings, next_: Consumer) -> None:
        super().__init__(next_)
        self._config = config
        self._settings = settings
        self._totals: dict[bytes, Any] = {}
        self._seen_at: dict[bytes, float] = {}
        name, text = "otelcol_deltatocumulative_streams_tracked", "Number of streams tracked."
        settings.meter.gauge(name, text, callback=lambda: len(self._totals))

    async def start(self, host: Host) -> None:
        host.spawn(self._expire(), name="expiring series")

    async def consume(self, payload: Payload) -> None:
        await self._run_stateful(partial(self._accumulated, payload), self.next, is_long=self._is_long(payload))

    def _accumulated(self, payload: Payload) -> Payload | None:
        message = payload.editable()
        for key, metric in metrics_of(message):
            kind = metric.WhichOneof("data")
            data = getattr(metric, kind)
            if getattr(data, "aggregation_temporality", None) == metrics_pb2.AGGREGATION_TEMPORALITY_DELTA:
                self._accumulate(key, kind, data.data_points)
                data.aggregation_temporality = metrics_pb2.AGGREGATION_TEMPORALITY_CUMULATIVE
        remove_empty(message)
        return payload.replaced(message) if message.resource_metrics else None

    def _accumulate(self, key: bytes, kind: str, points: Any) -> None:
        def is_dropped(point: Any) -> bool:
            error = self._add(key + identity(point.attributes), kind, point)
            name, text = "otelcol_deltatocumulative_datapoints", "Number of data points processed."
            self._settings.meter.counter(name, text, **({"error": error} if error else {})).add()
            return bool(error)

        with Faults(self._settings.logger) as faults:
            remove_if(points, faults.or_faulty(is_dropped))

    def _add(self, key: bytes, kind: str, point: Any) -> str:
        """Turn a point into its series' total, or return the reason for dropping it."""
        total = self._totals.get(key)
        if total is None and len(self._totals) >= self._config.max_streams:
            return "limit"
        self._seen_at[key] = self._settings.clock.monotonic()
        if total is None:
            self._totals[key] = copy(point)
        elif point.start_time_unix_nano < total.start_time_unix_nano:
            return "delta.ErrOlderStart"
        elif point.time_unix_nano <= total.time_unix_nano:
            return "delta.ErrOutOfOrder"
        else:
            total = copy(total)  # protobuf frees a message's memory only with the whole message
            try:
                add_point(kind, total, point)
            except ValueError:
                return "overflow"
            del total.exemplars[:]
            self._totals[key] = total
            exemplars = [copy(exemplar) for exemplar in point.exemplars]
            point.CopyFrom(total)
            point.exemplars.extend(exemplars)
        return ""

    async def _expire(self) -> None:
        while True:
            await self._settings.clock.sleep(_SWEEP_SECONDS)
            await self._run_on_state(self._sweep, len(self._seen_at))

    def _sweep(self) -> None:
        oldest = self._settings.clock.monotonic() - self._config.max_stale
        for key in stale_keys(self._seen_at, lambda seen_at: seen_at < oldest):
            del self._seen_at[key], self._totals[key]


FACTORY = processor("delta_to_cumulative", DeltaToCumulativeConfig, Accumulator, {Signal.METRICS: Stability.ALPHA})
