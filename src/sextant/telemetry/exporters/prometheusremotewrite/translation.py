"""Metrics of OpenTelemetry as series of Prometheus. Pure."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final

from opentelemetry.proto.metrics.v1.metrics_pb2 import AggregationTemporality, DataPointFlags

from sextant.foundation.go.floats import format_float
from sextant.prometheus.otlptranslator.names import TranslationError, unit_name
from sextant.telemetry.exporters.prometheus.naming import IDENTIFYING, Names, identifying_labels, texts
from sextant.telemetry.exporters.prometheusremotewrite.config import PrometheusRemoteWriteConfig
from sextant.telemetry.exporters.prometheusremotewrite.histograms import custom, exponential
from sextant.telemetry.exporters.prometheusremotewrite.series import (
    STALE,
    TYPES,
    AllSeries,
    Description,
    Exemplar,
    Labels,
    Series,
)

_CUMULATIVE: Final = AggregationTemporality.AGGREGATION_TEMPORALITY_CUMULATIVE
_NO_VALUE: Final = DataPointFlags.DATA_POINT_FLAGS_NO_RECORDED_VALUE_MASK
_MILLISECOND: Final = 1_000_000
_MOST_EXEMPLAR_CHARACTERS: Final = 128


@dataclass(frozen=True, slots=True)
class _Origin:
    """Labels that all series of a resource and scope have, and attributes that become such."""

    attributes: Mapping[str, str]
    own: Mapping[str, str]


class Translator:
    """Translates OTLP metrics to series, and reports the metrics that Prometheus cannot represent."""

    def __init__(self, config: PrometheusRemoteWriteConfig) -> None:
        self._config = config
        self._names = Names(config.strategy, config.namespace)
        self._external = {self._names.label(name): value for name, value in config.external_labels.items()}

    def series(self, resources: Iterable[Any]) -> tuple[AllSeries, list[str]]:
        """Return the series by their labels, and what could not become any."""
        found: dict[Labels, Series] = {}
        errors: list[str] = []
        for resource in resources:
            attributes = texts(resource.resource.attributes)
            chosen = self._config.resource_labels.chosen(attributes)
            names = identifying_labels(attributes)
            latest = 0
            for scope in resource.scope_metrics:
                own = {} if self._config.disable_scope_info else self._names.scope_labels(scope.scope, scope.schema_url)
                origin = _Origin(chosen, names | own)
                for metric in scope.metrics:
                    try:
                        latest = max(latest, self._add_metric(found, metric, origin))
                    except (TranslationError, ValueError) as error:
                        errors.append(str(error))
            self._add_target(found, attributes, names, latest)
        return found, errors

    def _add_metric(self, found: dict[Labels, Series], metric: Any, origin: _Origin) -> int:
        """Add the series of a metric and return the latest time among its data points."""
        kind = metric.WhichOneof("data")
        data = getattr(metric, kind) if kind else None
        if data is None or getattr(data, "aggregation_temporality", _CUMULATIVE) != _CUMULATIVE:
            raise ValueError(f'invalid temporality and type combination for metric "{metric.name}"')
        if not data.data_points:
            raise ValueError(f"empty data points. {metric.name} is dropped")
        name = self._names.metric(metric)
        type_ = "histogram" if kind == "exponential_histogram" else kind
        if kind == "sum":
            type_ = "counter" if metric.sum.is_monotonic else "gauge"
        description = Description(name, TYPES[type_], metric.description, unit_name(metric.unit))
        latest = 0
        for point in data.data_points:
            writer = _Point(found, description, self._labels(texts(point.attributes), origin), point)
            latest = max(latest, point.time_unix_nano)
            if kind == "exponential_histogram":
                writer.add_native(exponential(point, is_stale=writer.is_stale))
            elif kind == "histogram":
                if self._config.convert_explicit_histograms_to_nhcb:
                    writer.add_native(custom(point, is_stale=writer.is_stale))
                if not self._config.convert_explicit_histograms_to_nhcb or self._config.keep_classic_histograms:
                    writer.add_buckets()
            elif kind == "summary":
                writer.add_summary()
            else:
                writer.add_number()
        return latest

    def _labels(self, attributes: Mapping[str, str], origin: _Origin) -> dict[str, str]:
        labels = self._names.labels({**attributes, **origin.attributes})
        return {**self._external, **labels, **origin.own}

    def _add_target(
        self, found: dict[Labels, Series], attributes: Mapping[str, str], names: Mapping[str, str], time: int
    ) -> None:
        """Add ``target_info``, unless it would say nothing."""
        others = {key: value for key, value in attributes.items() if key not in IDENTIFYING}
        if not self._config.target_info.enabled or not time or not others or not names:
            return
        name = self._names.target_info
        labels = self._labels(others, _Origin({}, names)) | {"__name__": name}
        series = found.setdefault(_sorted(labels), Series(Description(name, TYPES["gauge"], "Target metadata", "")))
        series.samples.append((time // _MILLISECOND, 1.0, 0))


class _Point:
    """Adds the series of one data point."""

    def __init__(
        self, found: dict[Labels, Series], description: Description, labels: Mapping[str, str], point: Any
    ) -> None:
        self._found = found
        self._description = description
        self._labels = labels
        self._point = point
        self.is_stale = bool(point.flags & _NO_VALUE)

    def add_number(self) -> None:
        point = self._point
        series = self._add("", float(getattr(point, point.WhichOneof("value") or "as_int")))
        if self._description.type == TYPES["counter"]:
            series.exemplars.extend(_exemplars(point))

    def add_summary(self) -> None:
        self._add("_sum", self._point.sum)
        self._add("_count", self._point.count)
        for quantile_value in self._point.quantile_values:
            self._add("", quantile_value.value, quantile=format_float(quantile_value.quantile))

    def add_buckets(self) -> None:
        point = self._point
        if point.HasField("sum"):
            self._add("_sum", point.sum)
        self._add("_count", point.count)
        total = 0
        buckets: list[tuple[float, Series]] = []
        for bound, count in zip(point.explicit_bounds, point.bucket_counts, strict=False):
            total += count
            buckets.append((bound, self._add("_bucket", total, le=format_float(bound))))
        buckets.append((float("inf"), self._add("_bucket", point.count, le="+Inf")))
        buckets.sort(key=lambda bucket: bucket[0])
        for exemplar in _exemplars(point):
            next((series for bound, series in buckets if exemplar.value <= bound), buckets[-1][1]).exemplars.append(
                exemplar
            )

    def add_native(self, histogram: Any) -> None:
        series = self._series("", {})
        times = [time // _MILLISECOND for time in (self._point.time_unix_nano, self._point.start_time_unix_nano)]
        series.histograms.append((times[0], histogram, times[1]))
        series.exemplars.extend(_exemplars(self._point))

    def _add(self, suffix: str, value: float, **more: str) -> Series:
        series = self._series(suffix, more)
        start = 0 if self._description.type == TYPES["gauge"] else self._point.start_time_unix_nano // _MILLISECOND
        shown = STALE if self.is_stale else float(value)
        series.samples.append((self._point.time_unix_nano // _MILLISECOND, shown, start))
        return series

    def _series(self, suffix: str, more: Mapping[str, str]) -> Series:
        labels = {**self._labels, **more, "__name__": f"{self._description.name}{suffix}"}
        return self._found.setdefault(_sorted(labels), Series(self._description))


def _sorted(labels: Mapping[str, str]) -> Labels:
    return tuple(sorted((name, value) for name, value in labels.items() if value))


def _exemplars(point: Any) -> Iterator[Exemplar]:
    for exemplar in point.exemplars:
        ids = [
            (name, getattr(exemplar, name).hex()) for name in ("trace_id", "span_id") if any(getattr(exemplar, name))
        ]
        more = list(texts(exemplar.filtered_attributes).items())
        if sum(len(name) + len(value) for name, value in ids + more) <= _MOST_EXEMPLAR_CHARACTERS:
            ids += more
        value = float(getattr(exemplar, exemplar.WhichOneof("value") or "as_int"))
        yield Exemplar(tuple(ids), value, exemplar.time_unix_nano // _MILLISECOND)
