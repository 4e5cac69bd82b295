"""The ``span_metrics`` connector."""

import asyncio
import math
import random
import uuid
from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import lru_cache, partial
from typing import Any, Final

from opentelemetry.proto.common.v1.common_pb2 import AnyValue, KeyValue
from opentelemetry.proto.metrics.v1.metrics_pb2 import AggregationTemporality, MetricsData
from opentelemetry.proto.trace.v1.trace_pb2 import Span, Status

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.concurrency.timeslices import LONG_SLICE_SECONDS, run_in_slices, with_checkpoints
from sextant._systems.collector.component import Level, Outlets, Payload, Settings, Signal
from sextant._systems.collector.connectors.base import Connector
from sextant._systems.collector.connectors.histograms import ExplicitHistogram, ExponentialHistogram, histogram_maker
from sextant._systems.collector.connectors.span_metrics.config import SpanMetricsConfig
from sextant._systems.collector.connectors.span_metrics.dimensions import Dimensions
from sextant._systems.collector.connectors.span_metrics.selftime import self_times
from sextant._systems.collector.connectors.span_metrics.series import Counter, Key, Series, Table
from sextant._systems.collector.connectors.span_metrics.series_keys import (
    EncodedSeriesKey,
    duration_of,
    sampling_threshold,
)
from sextant._systems.collector.isolation import Faults, send_detached
from sextant._systems.collector.ottl.values import Map, get_value, to_text
from sextant._systems.collector.pdata.engine import prefers_encoded
from sextant._systems.collector.pdata.identity import identity
from sextant._systems.collector.processors.probabilistic_sampler.decision import threshold_in
from sextant._systems.collector.processors.probabilistic_sampler.thresholds import probability_of
from sextant._systems.collector.slicing import DECODED_ITEMS_AT_ONCE, ENCODED_ITEMS_AT_ONCE, Sliced
from sextant._systems.collector.wireplan.processor import NOT_COMPILED, log_engine
from sextant._systems.collector.wireplan.views import SPAN_ID, SPAN_TRACE_ID, PayloadView, View

_TEMPORALITIES: Final = {
    True: AggregationTemporality.AGGREGATION_TEMPORALITY_DELTA,
    False: AggregationTemporality.AGGREGATION_TEMPORALITY_CUMULATIVE,
}
_KINDS: Final = {number: name for name, number in Span.SpanKind.items()}
_CODES: Final = {number: name for name, number in Status.StatusCode.items()}
type AnyHistogram = ExplicitHistogram | ExponentialHistogram
type _Resource = tuple[Any, object, bytes, list[object]]
"""A decoded resource with its service name, its identity and its dimensions."""
type _Shortcuts = dict[EncodedSeriesKey, tuple[Series[Counter], Series[AnyHistogram] | None]]

_SPANS_A_CHECKPOINT: Final = 64


class ResourceSeries:
    """The span metrics of one resource."""

    def __init__(self, config: SpanMetricsConfig, attributes: Any) -> None:
        self.attributes = [KeyValue.FromString(pair.SerializeToString()) for pair in attributes]
        self.seen_at = 0.0
        make = histogram_maker(config.histogram.bounds, config.histogram.most)
        sizes = config.aggregation_cardinality_limit, config.exemplars.max_per_data_point * config.exemplars.enabled
        self.calls: Table[Counter] = Table(Counter, *sizes)
        self.duration: Table[AnyHistogram] = Table(make, *sizes)
        self.events: Table[Counter] = Table(Counter, *sizes)
        self.self_time: Table[AnyHistogram] = Table(make, *sizes)
        self.shortcuts: dict[EncodedSeriesKey, _Shortcuts] = {}
        """The series of calls and durations, or of events, until one expires; by the keys of scope and item."""
        self.shortcut_count = 0

    @property
    def tables(self) -> tuple[Table[Counter] | Table[AnyHistogram], ...]:
        return self.calls, self.duration, self.events, self.self_time

    @property
    def has_new(self) -> bool:
        """Whether any series has not been exported yet."""
        return any(one.is_new for table in self.tables for _, one in table.items())


class SpanMetrics(Connector, Sliced):
    """The ``span_metrics`` connector, which aggregates spans and flushes metrics at an interval."""

    def __init__(
        self, config: SpanMetricsConfig, settings: Settings, next_: Outlets, rng: random.Random | None = None
    ) -> None:
        super().__init__(next_)
        self._config = config
        self._settings = settings
        self._rng = rng or random.Random()  # noqa: S311 - rounds numbers, guards no secret
        self._instance = str(uuid.uuid4())
        self._is_over = False
        self._flushing = asyncio.Lock()
        """Makes a stop wait for the periodic flush, which would be cancelled with its data."""
        self._common = Dimensions(config.dimensions)
        self._of_calls = Dimensions(config.calls_dimensions)
        self._of_durations = Dimensions(config.histogram.dimensions)
        self._of_events = Dimensions(config.events.dimensions)
        self._resources: OrderedDict[bytes, ResourceSeries] = OrderedDict()
        self._evicted: dict[bytes, ResourceSeries] = {}
        self._last_times: OrderedDict[tuple[bytes, Key], int] = OrderedDict()
        of_events = config.events.dimensions if config.events.enabled else []
        every = Dimensions([*config.dimensions, *config.calls_dimensions, *config.histogram.dimensions, *of_events])
        self._key_reader = every.key_reader(counts_events=config.events.enabled)
        # overflowing spans can have any number of keys
        self._max_shortcuts = 2 * config.aggregation_cardinality_limit or math.inf
        reasons = ["self times need the decoded spans"] if config.histogram.self_time else []
        reasons += [] if prefers_encoded() else [NOT_COMPILED]
        log_engine(settings.logger, reasons)
        self.needs = Level.FULL if reasons else Level.COUNT

    async def start(self, host: Host) -> None:
        host.spawn(self._flush_on(), name="span metrics")

    async def stop(self) -> None:
        """Flush the current interval, so that a reload loses no counts."""
        if not self._is_over:
            self._is_over = True
            async with self._flushing:
                await self._flush()

    async def consume(self, payload: Payload) -> None:
        await self._run_stateful(partial(self._count_payload, payload), is_long=self._is_long(payload))

    def _items_at_once(self) -> int:
        return super()._items_at_once() if self.needs is Level.FULL else ENCODED_ITEMS_AT_ONCE

    def _count_payload(self, payload: Payload) -> None:
        now = self._settings.clock.now()
        with Faults(self._settings.logger) as faults:
            if self.needs is Level.FULL:
                message = payload.message()
                own_times = self_times(message) if self._config.histogram.self_time else {}
                faults.each(partial(self._count_decoded, own_times, now, faults), message.resource_spans)
            else:
                groups = PayloadView(Signal.TRACES.value, payload.parts).resources()
                faults.each(partial(self._count_encoded, {}, now, faults), groups)

    def _count_encoded(self, known: dict[bytes, _Resource], now: float, faults: Faults, group: View) -> None:
        """Count the spans of a resource. ``known`` has the payload's resources, which a batch repeats many times."""
        head = group.head()
        encoded = head.data[head.start : head.end]
        if encoded not in known:
            message = head.decoded()
            name = Map(message.attributes).get("service.name")
            known[encoded] = message, name, self._identity(message.attributes), self._key_reader.dimensions(head)
        resource, service, key, dimensions = known[encoded]
        if service is not None:
            series = self._series(key, resource, now)
            for scope in group.children():
                around = _Span(None, scope.head().decoded(), resource, service if isinstance(service, str) else "")
                self._count_scope(series, around, dimensions, scope, now, faults)

    def _count_scope(
        self,
        series: ResourceSeries,
        around: _Span,
        of_resource: list[object],
        scope: View,
        now: float,
        faults: Faults,
    ) -> None:
        """Count the spans of a scope. Only those with a new series key are decoded."""
        config, reader = self._config, self._key_reader
        is_named = around.scope.name in config.include_instrumentation_scope
        scope_key = (around.service, (around.scope.name, around.scope.version) if is_named else None, *of_resource)
        shortcuts = series.shortcuts.get(scope_key, {})
        unit, counts_events = config.histogram.nanoseconds, config.events.enabled
        has_exemplars = config.exemplars.enabled
        for span in with_checkpoints(scope.children(), _SPANS_A_CHECKPOINT):
            try:
                span_key = reader.of_span(span)
                event_keys = reader.of_events(span, span_key) if counts_events else ()
                shortcut = shortcuts.get(span_key)
                if shortcut is not None and (not event_keys or shortcuts.keys() >= set(event_keys)):
                    (calls, duration), taken = shortcut, duration_of(span) / unit
                    times = self._weight(sampling_threshold(span)) if span_key[-1] else 1
                    calls.value.value += times
                    calls.seen_at = now
                    if duration is not None:
                        duration.value.observe(taken, times)
                        duration.seen_at = now
                    if has_exemplars:
                        _add_exemplars(shortcut, span, taken)
                    for key in event_keys:
                        events, _ = shortcuts[key]
                        events.value.value += times
                        events.seen_at = now
                        _add_exemplars([events], span, taken)
                    continue
                around.span = span.decoded()
                of_calls, of_durations, of_events = self._count(series, around, now, None)
            except Exception as error:  # noqa: BLE001 - raised again unless it is a fault
                faults.add(error)
                continue
            if series.shortcut_count < self._max_shortcuts:
                known = len(shortcuts)
                duration = None if of_durations is None else series.duration.used(of_durations)
                shortcuts[span_key] = series.calls.used(of_calls), duration
                for key, of_event in zip(event_keys, of_events, strict=True):
                    shortcuts[key] = series.events.used(of_event), None
                series.shortcuts[scope_key] = shortcuts
                series.shortcut_count += len(shortcuts) - known

    def _count_decoded(self, own_times: Mapping[bytes, int], now: float, faults: Faults, holder: Any) -> None:
        service = Map(holder.resource.attributes).get("service.name")
        if service is not None:
            series = self._series(self._identity(holder.resource.attributes), holder.resource, now)
            name = service if isinstance(service, str) else ""
            spans = (_Span(span, one.scope, holder.resource, name) for one in holder.scope_spans for span in one.spans)
            faults.each(lambda around: self._count(series, around, now, own_times.get(around.span.span_id)), spans)

    def _identity(self, attributes: Any) -> bytes:
        keys = self._config.resource_metrics_key_attributes
        return identity([pair for pair in attributes if pair.key in keys] if keys else attributes)

    def _series(self, key: bytes, resource: Any, now: float) -> ResourceSeries:
        series = self._resources.get(key) or self._evicted.pop(key, None)
        if series is None:
            series = ResourceSeries(self._config, resource.attributes)
        series.seen_at = now
        self._resources[key] = series
        self._resources.move_to_end(key)
        if len(self._resources) > self._config.resource_metrics_cache_size:
            old, gone = self._resources.popitem(last=False)
            self._evicted[old] = gone
        return series

    def _count(
        self, series: ResourceSeries, around: _Span, now: float, own_time: int | None
    ) -> tuple[Key, Key | None, list[Key]]:
        """Count a span, and return the keys of its series of calls and, where enabled, of durations and events."""
        span, histogram = around.span, self._config.histogram
        times, is_adjusted = self._adjusted(span)
        taken = max(0, span.end_time_unix_nano - span.start_time_unix_nano) / histogram.nanoseconds

        def about(dimensions: Dimensions, event: Any = None) -> tuple[Key, Callable[[], list[KeyValue]]]:
            return self._described(around, dimensions, event, is_adjusted=is_adjusted)

        of_calls, of_durations = about(self._of_calls), None
        series.calls.get(*of_calls, now, span, taken).value += times
        if not histogram.disable:
            of_durations = (
                about(self._of_durations) if histogram.dimensions or self._config.calls_dimensions else of_calls
            )
            series.duration.get(*of_durations, now, span, taken).observe(taken, times)
            if own_time is not None:
                value = own_time / histogram.nanoseconds
                series.self_time.get(*of_durations, now, span, value).observe(value, times)
        of_events = [about(self._of_events, event) for event in span.events] if self._config.events.enabled else []
        for of_event in of_events:
            series.events.get(*of_event, now, span, taken).value += times
        return of_calls[0], None if of_durations is None else of_durations[0], [key for key, _ in of_events]

    def _adjusted(self, span: Any) -> tuple[int, bool]:
        """Return how many spans a sampled span represents, and whether that came from a sampling threshold."""
        threshold = threshold_in(span.trace_state)
        return self._weight(threshold), threshold is not None

    def _weight(self, threshold: int | None) -> int:
        """Return the inverse of the sampling probability, rounded randomly, or 1 without a threshold."""
        if threshold is None:
            return 1
        exact = 1 / probability_of(threshold)
        return int(exact) + (self._rng.random() < exact % 1)

    def _described(
        self, around: _Span, dimensions: Dimensions, event: Any, *, is_adjusted: bool
    ) -> tuple[Key, Callable[[], list[KeyValue]]]:
        """Return a series' key, and a function that builds its attributes."""
        excluded = self._config.exclude_dimensions
        own = [(name, value) for name, value in around.own() if name not in excluded]
        if "collector.instance.id" not in excluded:
            own.append(("collector.instance.id", self._instance))
        if around.scope.name and around.scope.name in self._config.include_instrumentation_scope:
            own.append(("span.instrumentation.scope.name", around.scope.name))
            if around.scope.version:
                own.append(("span.instrumentation.scope.version", around.scope.version))
        if self._config.enable_metrics_sampling_method:
            own.append(("sampling.method", "extrapolated" if is_adjusted else "counted"))
        owners = [around.span.attributes, *([event.attributes] if event is not None else [])]
        owners.append(around.resource.attributes)
        others = [*self._common.read(*owners), *dimensions.read(*owners)]

        pairs: dict[str, KeyValue] = {}

        def attributes() -> list[KeyValue]:
            if not pairs:
                pairs.update({name: _text_attribute(name, value) for name, value in own})
                pairs.update({name: KeyValue(key=name, value=value) for name, value in others})
            return list(pairs.values())

        key = [part for pair in own for part in pair]
        return (*key, *(f"{name}:{to_text(get_value(value))}" for name, value in others)), attributes

    # what is sent

    async def _flush_on(self) -> None:
        async for attempt in every(
            self._config.metrics_flush_interval, "span metrics flush", self._settings.clock, self._settings.logger
        ):
            with attempt:
                async with self._flushing:
                    await self._flush()

    async def _flush(self) -> None:
        async with self._in_turn():
            if sum(series.calls.size for series in self._resources.values()) > DECODED_ITEMS_AT_ONCE:
                message = await run_in_slices(self._message, is_repeatable=False, seconds=LONG_SLICE_SECONDS)
            else:
                message = self._message()
            self._reset()
        if not message.resource_metrics:
            return
        await send_detached(
            self.next, Payload.of(Signal.METRICS, message), self._settings.logger, "Failed ConsumeMetrics"
        )

    def _message(self) -> MetricsData:
        now = int(self._settings.clock.now() * 1e9)
        message = MetricsData()
        for key, series in [*self._resources.items(), *self._evicted.items()]:
            holder = message.resource_metrics.add()
            holder.resource.attributes.extend(series.attributes)
            scope = holder.scope_metrics.add()
            scope.scope.name = "spanmetricsconnector"
            told: set[Key] = set()
            for name, unit, table in self._metrics(series):
                metric = scope.metrics.add(name=f"{self._config.namespace}.{name}".lstrip("."), unit=unit)
                told |= self._write(metric, table, key, now)
            if self._config.is_delta:
                for data_point in told:
                    self._last_times[key, data_point] = now
                    self._last_times.move_to_end((key, data_point))
        while len(self._last_times) > self._config.timestamps:
            self._last_times.popitem(last=False)
        return message

    def _metrics(self, series: ResourceSeries) -> Iterator[tuple[str, str, Any]]:
        histogram = self._config.histogram
        yield "calls", "", series.calls
        if not histogram.disable:
            yield "duration", histogram.unit, series.duration
        if self._config.events.enabled:
            yield "events", "", series.events
        if histogram.self_time and not histogram.disable:
            yield "duration_self_time", histogram.unit, series.self_time

    def _write(self, metric: Any, table: Table[Any], resource: bytes, now: int) -> set[Key]:
        """Write the series in ``table`` to ``metric`` as data points.

        A cumulative series begins with 0, so that its first calls can be seen as an increase.
        """
        is_delta = self._config.is_delta
        empty = table.make()
        data = metric.sum if isinstance(empty, Counter) else getattr(metric, empty.field)
        data.aggregation_temporality = _TEMPORALITIES[is_delta]
        if isinstance(empty, Counter):
            data.is_monotonic = True
        told: set[Key] = set()
        for key, series in with_checkpoints(table.items()):
            point = data.data_points.add(time_unix_nano=now, start_time_unix_nano=series.started_at)
            series.write_attributes(point)
            told.add(key)
            if series.is_new and not is_delta and not self._is_over:
                empty.write(point)
                continue
            series.value.write(point)
            for trace_id, span_id, value in series.exemplars:
                point.exemplars.add(trace_id=trace_id, span_id=span_id, as_double=value, time_unix_nano=now)
            if is_delta:
                point.start_time_unix_nano = self._last_times.get((resource, key), series.started_at)
        return told

    def _reset(self) -> None:
        """Forget what has expired or was evicted. A resource with a new series, sent as 0, stays for one more flush."""
        if self._config.is_delta:
            self._evicted.clear()
            self._resources.clear()
            return
        now, expiration = self._settings.clock.now(), self._config.metrics_expiration
        for key, series in [*self._resources.items(), *self._evicted.items()]:
            is_due = key in self._evicted or 0 < expiration <= now - series.seen_at
            if is_due and not series.has_new:
                self._evicted.pop(key, None)
                self._resources.pop(key, None)
                continue
            expired = [table.finish(now, self._config.series_expiration) for table in series.tables]
            # where the names of spans are no dimension, any number of keys can lead to one series
            if any(expired) or series.shortcut_count >= 2 * (series.calls.size + series.events.size):
                series.shortcuts.clear()
                series.shortcut_count = 0


@lru_cache(maxsize=256)
def _text_attribute(key: str, value: str) -> KeyValue:
    """Return an attribute that series can share, as none changes it."""
    return KeyValue(key=key, value=AnyValue(string_value=value))


class _Span:
    """A span with its resource and scope."""

    __slots__ = ("resource", "scope", "service", "span")

    def __init__(self, span: Any, scope: Any, resource: Any, service: str) -> None:
        self.span = span
        self.scope = scope
        self.resource = resource
        self.service = service

    def own(self) -> list[tuple[str, str]]:
        return [
            ("service.name", self.service),
            ("span.name", self.span.name),
            ("span.kind", _KINDS.get(self.span.kind, "SPAN_KIND_UNSPECIFIED")),
            ("status.code", _CODES.get(self.span.status.code, "STATUS_CODE_UNSET")),
        ]


def _add_exemplars(all_series: Iterable[Any], span: View, value: float) -> None:
    for series in all_series:
        if series is not None and len(series.exemplars) < series.max_exemplars:
            series.add_exemplar(span.binary(SPAN_TRACE_ID), span.binary(SPAN_ID), value)
