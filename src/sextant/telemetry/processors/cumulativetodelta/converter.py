"""The ``cumulative_to_delta`` processor, which tracks the previous data point of each series to compute deltas."""

import math
from collections.abc import Callable
from functools import cache, partial
from typing import Any, Final

from opentelemetry.proto.metrics.v1.metrics_pb2 import AggregationTemporality, DataPointFlags

from sextant.foundation.component import Host
from sextant.telemetry._slicing import ENCODED_ITEMS_AT_ONCE, Sliced, stale_keys
from sextant.telemetry.component import Consumer, Level, Payload, Processor, Settings
from sextant.telemetry.isolation import Faults
from sextant.telemetry.ottl.walk import remove_if
from sextant.telemetry.pdata.engine import prefers_encoded
from sextant.telemetry.pdata.identity import identity
from sextant.telemetry.processors.cumulativetodelta import deltas
from sextant.telemetry.processors.cumulativetodelta.config import TYPES, CumulativeToDeltaConfig, MatchMetrics
from sextant.telemetry.processors.cumulativetodelta.deltas import DroppedError
from sextant.telemetry.processors.cumulativetodelta.encoded import EncodedDeltas
from sextant.telemetry.processors.matching import text_test
from sextant.telemetry.wireplan.nodes import ITEM, Matcher
from sextant.telemetry.wireplan.processor import edited_view
from sextant.telemetry.wireplan.steps import Drop

_CUMULATIVE: Final = AggregationTemporality.AGGREGATION_TEMPORALITY_CUMULATIVE
_DELTA: Final = AggregationTemporality.AGGREGATION_TEMPORALITY_DELTA
_UNRECORDED: Final = DataPointFlags.DATA_POINT_FLAGS_NO_RECORDED_VALUE_MASK
_CHANGES: Final[dict[str, Callable[[Any, Any], None]]] = {
    "sum": deltas.number,
    "histogram": deltas.histogram,
    "exponential_histogram": deltas.exponential_histogram,
}


class Converter(Processor, Sliced):
    """The ``cumulative_to_delta`` processor. Metrics that it does not convert pass through unchanged."""

    def __init__(self, config: CumulativeToDeltaConfig, settings: Settings, next_: Consumer) -> None:
        super().__init__(next_)
        self._config = config
        self._settings = settings
        self._started_at = int(settings.clock.now() * 1e9)
        self._previous: dict[bytes, Any] = {}
        self._included = _test(config.include, default=True)
        self._excluded = _test(config.exclude, default=False)
        self._counter = cache(self._outcome_counter)
        sums = Matcher(lambda name: self._selects(name, "sum"))
        self._encoded = EncodedDeltas(sums, config.initial_value, self._started_at, self._empties_metric)
        self.takes_views = prefers_encoded()
        self.needs = Level.COUNT if self.takes_views else Level.FULL
        settings.meter.gauge(
            "otelcol_cumulativetodelta_streams_tracked",
            "Number of metric streams currently tracked in memory for cumulative-to-delta conversion.",
            callback=lambda: len(self._previous) + self._encoded.streams(),
        )

    async def start(self, host: Host) -> None:
        if self._config.max_staleness:
            host.spawn(self._forget_on(), name="forgetting series")

    async def consume(self, payload: Payload) -> None:
        convert = self._convert_encoded if self.takes_views else self._convert_decoded
        await self._run_stateful(partial(convert, payload), self.next, is_long=self._is_long(payload))

    def _items_at_once(self) -> int:
        return super()._items_at_once() if self.needs is Level.FULL else ENCODED_ITEMS_AT_ONCE

    def _convert_encoded(self, payload: Payload) -> Payload | None:
        view = edited_view([Drop({ITEM: self._encoded})], payload)
        errors, self._encoded.errors = self._encoded.errors, []
        with Faults(self._settings.logger) as faults:
            for error in errors:
                faults.add(error)
        for reason, count in self._encoded.finish().items():
            if count:
                self._counter("sum", reason).add(count)
        return Payload(payload.signal, view.parts(), payload.client, counts=view.counts()) if view.requests else None

    def _convert_decoded(self, payload: Payload) -> Payload | None:
        message = payload.editable()
        remove_if(message.resource_metrics, self._empties_resource)
        return payload.replaced(message) if message.resource_metrics else None

    def _outcome_counter(self, kind: str, reason: str) -> Any:
        """Return the counter of the points that were dropped for a ``reason`` or, without one, converted."""
        name, meter = "otelcol_cumulativetodelta_datapoints", self._settings.meter
        if reason:
            text = "Number of datapoints dropped instead of being converted."
            return meter.counter(f"{name}_dropped", text, metric_type=kind, reason=reason)
        text = "Number of datapoints converted from cumulative to delta temporality."
        return meter.counter(name, text, metric_type=kind)

    def _selects(self, name: str, kind: str) -> bool:
        return self._included(name, kind) and not self._excluded(name, kind)

    async def _forget_on(self) -> None:
        while True:
            await self._settings.clock.sleep(self._config.max_staleness)
            await self._run_on_state(self._sweep, len(self._previous) + self._encoded.streams())

    def _sweep(self) -> None:
        oldest = int((self._settings.clock.now() - self._config.max_staleness) * 1e9)
        self._encoded.forget(oldest)
        for key in stale_keys(self._previous, lambda point: point.time_unix_nano < oldest):
            del self._previous[key]

    def _empties_resource(self, holder: Any) -> bool:
        key = identity(holder.resource.attributes)
        remove_if(holder.scope_metrics, lambda scope: self._empties_scope(key, scope))
        return not holder.scope_metrics

    def _empties_scope(self, outer: bytes, holder: Any) -> bool:
        key = outer + identity(holder.scope.attributes, holder.scope.name, holder.scope.version)
        remove_if(holder.metrics, lambda metric: self._empties_metric(key, metric))
        return not holder.metrics

    def _empties_metric(self, outer: bytes, metric: Any) -> bool:
        kind = metric.WhichOneof("data")
        if kind not in _CHANGES or not self._selects(metric.name, kind):
            return False
        data = getattr(metric, kind)
        if data.aggregation_temporality != _CUMULATIVE:
            return False
        if not data.is_monotonic if kind == "sum" else not data.data_points:
            return False
        with Faults(self._settings.logger) as faults:
            remove_if(data.data_points, faults.or_faulty(lambda point: self._drops(outer, metric, kind, point)))
        data.aggregation_temporality = _DELTA
        return not data.data_points

    def _drops(self, outer: bytes, metric: Any, kind: str, point: Any) -> bool:
        """Convert a cumulative data point of ``metric`` to a delta in place, and return whether to drop the point."""
        if point.flags & _UNRECORDED:
            return True
        value = point.WhichOneof("value") if kind == "sum" else ""
        if value == "as_double" and math.isnan(point.as_double):
            return False
        about = metric.name, metric.unit, kind, value or "", point.start_time_unix_nano
        key = outer + identity(point.attributes, *about)
        kept = _without_attributes(point)
        previous, self._previous[key] = self._previous.get(key), kept
        try:
            if previous is None:
                self._begin(point)
            else:
                _CHANGES[kind](point, previous)
                point.start_time_unix_nano = previous.time_unix_nano
                if kind != "sum" and math.isnan(kept.sum):
                    kept.sum = previous.sum
        except DroppedError as reason:
            self._counter(kind, str(reason)).add()
            return True
        self._counter(kind, "").add()
        return False

    def _begin(self, point: Any) -> None:
        """Apply the ``initial_value`` setting to the first data point seen of a series.

        That point is a valid delta only if the series has just started.

        Raises:
            DroppedError: the setting says to drop the point.

        """
        start, mode = point.start_time_unix_nano, self._config.initial_value
        if mode == "drop" or (mode == "auto" and (start < self._started_at or start == point.time_unix_nano)):
            raise DroppedError("initial")
        if mode == "keep":
            point.start_time_unix_nano = 0
        if hasattr(point, "min"):
            point.ClearField("min")
            point.ClearField("max")


def _without_attributes(point: Any) -> Any:
    copy = type(point)()
    copy.CopyFrom(point)
    copy.ClearField("attributes")
    copy.ClearField("exemplars")
    return copy


def _test(wanted: MatchMetrics, *, default: bool) -> Callable[[str, str], bool]:
    """Return a predicate on metric name and type. ``default`` applies to criteria that are not set."""
    has_name = text_test(wanted.metrics, wanted.match_type) if wanted.metrics else None
    kinds = {TYPES[kind.lower()] for kind in wanted.metric_types}

    def test(name: str, kind: str) -> bool:
        answers = [has_name(name)] if has_name is not None else []
        if kinds:
            answers.append(kind in kinds)
        return (all(answers) if default else any(answers)) if answers else default

    return test
