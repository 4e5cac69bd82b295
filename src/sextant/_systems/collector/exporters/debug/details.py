"""The ``detailed`` verbosity: every field of each span, data point and log record."""

import math
from collections.abc import Iterator
from typing import Any, Final

from sextant._shared.foundation.concurrency.timeslices import with_checkpoints
from sextant._systems.collector.exporters.debug.values import listed, time_of, typed
from sextant._systems.collector.pdata.signal import Signal

_SPAN_KINDS: Final = ("Unspecified", "Internal", "Server", "Client", "Producer", "Consumer")
_STATUSES: Final = ("Unset", "Ok", "Error")
_TEMPORALITIES: Final = ("Unspecified", "Delta", "Cumulative")
_SEVERITIES: Final = ("Trace", "Debug", "Info", "Warn", "Error", "Fatal")
_DATA: Final = {
    "gauge": ("Gauge", "NumberDataPoints"),
    "sum": ("Sum", "NumberDataPoints"),
    "histogram": ("Histogram", "HistogramDataPoints"),
    "exponential_histogram": ("ExponentialHistogram", "ExponentialHistogramDataPoints"),
    "summary": ("Summary", "SummaryDataPoints"),
    None: ("Empty", ""),
}
_GROUPS: Final = {
    Signal.TRACES: ("resource_spans", "scope_spans", "spans", "ResourceSpans", "ScopeSpans"),
    Signal.METRICS: ("resource_metrics", "scope_metrics", "metrics", "ResourceMetrics", "ScopeMetrics"),
    Signal.LOGS: ("resource_logs", "scope_logs", "log_records", "ResourceLog", "ScopeLogs"),
}


def details(signal: Signal, message: Any) -> Iterator[str]:
    groups, scopes, items, resource_title, scope_title = _GROUPS[signal]
    write = {Signal.TRACES: _span, Signal.METRICS: _metric, Signal.LOGS: _record}[signal]
    for number, resource in enumerate(getattr(message, groups)):
        yield f"{resource_title} #{number}"
        yield f"Resource SchemaURL: {resource.schema_url}"
        yield from listed("Resource attributes", resource.resource.attributes)
        for place, scope in enumerate(getattr(resource, scopes)):
            yield f"{scope_title} #{place}"
            yield f"{scope_title} SchemaURL: {scope.schema_url}"
            yield f"InstrumentationScope {scope.scope.name} {scope.scope.version}"
            yield from listed("InstrumentationScope attributes", scope.scope.attributes)
            for count, item in with_checkpoints(enumerate(getattr(scope, items))):
                yield from write(count, item)


def _span(number: int, span: Any) -> Iterator[str]:
    yield f"Span #{number}"
    fields = {
        "Trace ID": span.trace_id.hex(),
        "Parent ID": span.parent_span_id.hex(),
        "ID": span.span_id.hex(),
        "Name": span.name,
        "Kind": _named(_SPAN_KINDS, span.kind),
        **({"TraceState": span.trace_state} if span.trace_state else {}),
        "Start time": time_of(span.start_time_unix_nano),
        "End time": time_of(span.end_time_unix_nano),
        "Status code": _named(_STATUSES, span.status.code),
        "Status message": span.status.message,
    }
    for name, value in fields.items():
        yield f"    {name:15}: {value}"
    dropped = [span.dropped_attributes_count, span.dropped_events_count, span.dropped_links_count]
    if any(dropped):
        for name, value in zip(("Attributes", "Events", "Links"), dropped, strict=True):
            yield f"    Dropped{name}Count: {value}"
    yield from listed("Attributes", span.attributes)
    for title, kind, entries in (("Events", "SpanEvent", span.events), ("Links", "SpanLink", span.links)):
        if entries:
            yield f"{title}:"
        for place, entry in enumerate(entries):
            yield f"{kind} #{place}"
            if kind == "SpanEvent":
                yield f"     -> Name: {entry.name}"
                yield f"     -> Timestamp: {time_of(entry.time_unix_nano)}"
            else:
                yield f"     -> Trace ID: {entry.trace_id.hex()}"
                yield f"     -> ID: {entry.span_id.hex()}"
                yield f"     -> TraceState: {entry.trace_state}"
            yield f"     -> DroppedAttributesCount: {entry.dropped_attributes_count}"
            yield from listed("-> Attributes:", entry.attributes, "     ")


def _record(number: int, record: Any) -> Iterator[str]:
    yield f"LogRecord #{number}"
    yield f"ObservedTimestamp: {time_of(record.observed_time_unix_nano)}"
    yield f"Timestamp: {time_of(record.time_unix_nano)}"
    yield f"SeverityText: {record.severity_text}"
    yield f"SeverityNumber: {_severity(record.severity_number)}({record.severity_number})"
    if record.event_name:
        yield f"EventName: {record.event_name}"
    yield f"Body: {typed(record.body)}"
    yield from listed("Attributes", record.attributes)
    if record.dropped_attributes_count:
        yield f"DroppedAttributesCount: {record.dropped_attributes_count}"
    yield f"Trace ID: {record.trace_id.hex()}"
    yield f"Span ID: {record.span_id.hex()}"
    yield f"Flags: {record.flags}"


def _metric(number: int, metric: Any) -> Iterator[str]:
    kind = metric.WhichOneof("data")
    title, points = _DATA[kind]
    yield f"Metric #{number}"
    yield "Descriptor:"
    yield f"     -> Name: {metric.name}"
    yield f"     -> Description: {metric.description}"
    yield f"     -> Unit: {metric.unit}"
    yield f"     -> DataType: {title}"
    yield from listed("-> Metadata", metric.metadata, "     ")
    if kind is None:
        return
    data = getattr(metric, kind)
    if kind == "sum":
        yield f"     -> IsMonotonic: {str(data.is_monotonic).lower()}"
    if kind not in ("gauge", "summary"):
        yield f"     -> AggregationTemporality: {_named(_TEMPORALITIES, data.aggregation_temporality)}"
    for place, point in with_checkpoints(enumerate(data.data_points)):
        yield f"{points} #{place}"
        yield from listed("Data point attributes", point.attributes)
        yield f"StartTimestamp: {time_of(point.start_time_unix_nano)}"
        yield f"Timestamp: {time_of(point.time_unix_nano)}"
        yield from _values(kind, point)
        yield from _exemplars(getattr(point, "exemplars", ()))


def _values(kind: str, point: Any) -> Iterator[str]:
    if kind in ("gauge", "sum"):
        yield from _number(point, "Value")
        return
    yield f"Count: {point.count}"
    if kind == "summary":
        yield f"Sum: {point.sum:f}"
        for place, entry in enumerate(point.quantile_values):
            yield f"QuantileValue #{place}: Quantile {entry.quantile:f}, Value {entry.value:f}"
        return
    for name in ("sum", "min", "max"):
        if point.HasField(name):
            yield f"{name.capitalize()}: {getattr(point, name):f}"
    if kind == "histogram":
        yield from (f"ExplicitBounds #{place}: {bound:f}" for place, bound in enumerate(point.explicit_bounds))
        yield from (f"Buckets #{place}, Count: {count}" for place, count in enumerate(point.bucket_counts))
        return
    factor = math.ldexp(math.log(2), -point.scale)
    negative, positive = point.negative, point.positive
    for place in range(len(negative.bucket_counts) - 1, -1, -1):
        high, low = (-math.exp((negative.offset + place + step) * factor) for step in (0, 1))
        yield f"Bucket [{low:f}, {high:f}), Count: {negative.bucket_counts[place]}"
    if point.zero_count:
        yield f"Bucket [0, 0], Count: {point.zero_count}"
    for place, count in enumerate(positive.bucket_counts):
        low, high = (math.exp((positive.offset + place + step) * factor) for step in (0, 1))
        yield f"Bucket ({low:f}, {high:f}], Count: {count}"


def _number(point: Any, title: str) -> Iterator[str]:
    given = point.WhichOneof("value")
    if given == "as_int":
        yield f"{title}: {point.as_int}"
    elif given:
        yield f"{title}: {point.as_double:f}"


def _exemplars(exemplars: Any) -> Iterator[str]:
    if exemplars:
        yield "Exemplars:"
    for place, exemplar in enumerate(exemplars):
        yield f"Exemplar #{place}"
        yield f"     -> Trace ID: {exemplar.trace_id.hex()}"
        yield f"     -> Span ID: {exemplar.span_id.hex()}"
        yield f"     -> Timestamp: {time_of(exemplar.time_unix_nano)}"
        yield from _number(exemplar, "     -> Value")
        yield from listed("-> FilteredAttributes", exemplar.filtered_attributes, "     ")


def _named(names: tuple[str, ...], value: int) -> str:
    return names[value] if 0 <= value < len(names) else ""


def _severity(number: int) -> str:
    if not 1 <= number <= 24:
        return "Unspecified"
    rank, step = divmod(number - 1, 4)
    return f"{_SEVERITIES[rank]}{step + 1 if step else ''}"
