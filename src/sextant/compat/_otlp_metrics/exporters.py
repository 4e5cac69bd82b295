"""The removed classes and methods of the two Prometheus exporters, on top of today's."""

import struct
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from opentelemetry.proto.common.v1.common_pb2 import InstrumentationScope
from opentelemetry.proto.metrics.v1.metrics_pb2 import Metric, MetricsData

from sextant.compat._otlp_metrics import write_series
from sextant.compat._otlp_metrics.points import NANOSECONDS, kind_of
from sextant.prometheus._columns.keys import decode_key
from sextant.prometheus._otlp.points import read_point
from sextant.prometheus._otlp.protobuf_page import encode_family
from sextant.prometheus._otlp.rules import Descriptor, Scope
from sextant.prometheus.prompb import V1
from sextant.prometheus.textparse.protobuf import MESSAGES
from sextant.telemetry.exporters.prometheus.accumulator import Accumulator, Each, Latest, Stream
from sextant.telemetry.exporters.prometheus.families import Families, sorted_rows
from sextant.telemetry.exporters.prometheus.naming import Names
from sextant.telemetry.exporters.prometheusremotewrite.translation import Translator
from sextant.telemetry.ottl.values import Map, get_value, to_text


@dataclass(frozen=True, slots=True)
class Origin:
    """The resource attributes and instrumentation scope of a series."""

    resource: Mapping[str, str]
    scope: Any
    schema_url: str


@dataclass(slots=True)
class Series:
    """An accumulated time series: its metric's metadata, its attributes and its latest data point."""

    metric: Any
    origin: Origin
    attributes: Mapping[str, str]
    point: Any
    updated: float


def texts(attributes: Any) -> dict[str, str]:
    """Convert OTLP attributes to a dict of strings."""
    return {pair.key: to_text(get_value(pair.value)) for pair in Map(attributes)}


def _key_values(attributes: Mapping[str, str]) -> list[Any]:
    return [{"key": key, "value": {"string_value": value}} for key, value in attributes.items()]


def _scope(message: Any, schema_url: str) -> Scope:
    return Scope(message.name, message.version, schema_url, texts(message.attributes))


def metric_name(self: Names, metric: Any) -> str:
    return self.family(metric.name, metric.unit, kind_of(metric))


def scope_labels(self: Names, scope: Any, schema_url: str) -> dict[str, str]:
    return self.of_scope(_scope(scope, schema_url))


def _unguarded(step: Callable[[Any], None], items: Iterable[Any]) -> None:
    for item in items:
        step(item)


def accumulate(self: Accumulator, resources: Iterable[Any], now: float, each: Each = _unguarded) -> None:
    self.add_request(MetricsData(resource_metrics=resources).SerializeToString(), now, each)


def accumulated_series(self: Accumulator, now: float) -> Iterable[Series]:
    return [_decoded(latest) for latest in self.latest(now)]


def _decoded(latest: Latest) -> Series:
    described, scope = latest.metric, latest.stream.scope
    metadata = _key_values(described.metadata)
    metric = Metric(name=described.name, description=described.description, unit=described.unit, metadata=metadata)
    getattr(metric, described.data).SetInParent()
    if described.is_monotonic:
        metric.sum.is_monotonic = True
    point = getattr(Metric(), described.data).data_points.add()
    point.ParseFromString(latest.point.data)
    message = InstrumentationScope(name=scope.name, version=scope.version, attributes=_key_values(scope.attributes))
    origin = Origin(latest.resource, message, scope.schema_url)
    return Series(metric, origin, latest.stream.attributes, point, latest.updated)


def made_families(self: Families, series: Iterable[Series], now: float) -> list[Any]:
    families = self.gathered([_encoded(one) for one in series], now)
    return [MESSAGES["MetricFamily"].FromString(encode_family(family, sorted_rows(family))) for family in families]


def _encoded(series: Series) -> Latest:
    metric, origin = series.metric, series.origin
    data = metric.WhichOneof("data")
    metadata = texts(metric.metadata)
    described = Descriptor(metric.name, metric.description, metric.unit, data, 2, metric.sum.is_monotonic, metadata)
    point = read_point(series.point.SerializeToString(), metric.DESCRIPTOR.fields_by_name[data].number << 3 | 2)
    stream = Stream(_scope(origin.scope, origin.schema_url), dict(series.attributes))
    return Latest(stream, described, dict(origin.resource), point, series.updated)


def translated_series(self: Translator, resources: Iterable[Any]) -> tuple[write_series.AllSeries, list[str]]:
    samples = self.samples([MetricsData(resource_metrics=resources).SerializeToString()])
    times = struct.unpack(f"<{len(samples.keys)}q", samples.times.getvalue())
    starts = struct.unpack(f"<{len(samples.keys)}q", samples.starts.getvalue())
    values = struct.unpack(f"<{len(samples.keys)}d", samples.values.getvalue())
    found: dict[write_series.Labels, write_series.Series] = {}
    for place, (key, family) in enumerate(zip(samples.keys, samples.families, strict=True)):
        kind = family.descriptor.type
        described = write_series.Description(
            family.name, write_series.TYPES[kind], family.metadata.help, family.metadata.unit
        )
        series = found.setdefault(decode_key(key), write_series.Series(described))
        if place in samples.histograms:
            series.histograms.append((times[place], _native(samples.histograms[place]), starts[place]))
        else:
            series.samples.append((times[place], values[place], 0 if kind == "gauge" else starts[place]))
    for place, one in zip(samples.exemplar_places, samples.exemplars, strict=True):
        exemplar = write_series.Exemplar(tuple(one.labels().items()), one.value, one.time // NANOSECONDS)
        found[decode_key(samples.keys[place])].exemplars.append(exemplar)
    return found, samples.problems


def _native(encoded: bytes) -> write_series.NativeHistogram:
    message = V1["Histogram"].FromString(encoded)
    return write_series.NativeHistogram(
        message.schema,
        message.count_int,
        message.sum,
        message.zero_count_int,
        message.zero_threshold,
        ([(span.offset, span.length) for span in message.positive_spans], list(message.positive_deltas)),
        ([(span.offset, span.length) for span in message.negative_spans], list(message.negative_deltas)),
        tuple(message.custom_values),
    )
