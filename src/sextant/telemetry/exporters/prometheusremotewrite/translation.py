"""Translates OpenTelemetry metrics to Prometheus time series."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from sextant.foundation._timeslices import checkpoint
from sextant.prometheus.otlptranslator.names import TranslationError, unit_name
from sextant.prometheus.otlptranslator.points import (
    NANOSECONDS,
    NO_VALUE,
    ClassicSample,
    exemplar_labels,
    histogram_samples,
    is_cumulative,
    summary_samples,
    type_of,
    value_of,
)
from sextant.prometheus.otlptranslator.resources import IDENTIFYING, identifying_labels
from sextant.telemetry.exporters.prometheus.naming import Names, texts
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


@dataclass(frozen=True, slots=True)
class _Origin:
    """The labels, and the attributes to convert to labels, shared by all series of one resource and scope."""

    attributes: Mapping[str, str]
    own: Mapping[str, str]


class Translator:
    """Translates OTLP metrics to series, and reports the metrics that Prometheus cannot represent."""

    def __init__(self, config: PrometheusRemoteWriteConfig) -> None:
        self._config = config
        self._names = Names(config.strategy, config.namespace)
        self._external = {self._names.label(name): value for name, value in config.external_labels.items()}

    def series(self, resources: Iterable[Any]) -> tuple[AllSeries, list[str]]:
        """Translate OTLP ``ResourceMetrics`` to Prometheus series.

        Return the series by label set, and an error message for each failed translation.
        """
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
        """Add an OTLP metric's series to ``found``, and return the latest timestamp among its data points.

        ``origin`` has the labels from the metric's resource and scope.
        """
        kind = metric.WhichOneof("data")
        data = getattr(metric, kind) if kind else None
        if data is None or not is_cumulative(data):
            raise ValueError(f'invalid temporality and type combination for metric "{metric.name}"')
        if not data.data_points:
            raise ValueError(f"empty data points. {metric.name} is dropped")
        name = self._names.metric(metric)
        description = Description(name, TYPES[type_of(metric)], metric.description, unit_name(metric.unit))
        latest = 0
        for point in data.data_points:
            checkpoint()
            writer = _Point(found, description, self._labels(texts(point.attributes), origin), point)
            latest = max(latest, point.time_unix_nano)
            if kind == "exponential_histogram":
                writer.add_native(exponential(point, is_stale=writer.is_stale))
            elif kind == "histogram":
                if self._config.convert_explicit_histograms_to_nhcb:
                    writer.add_native(custom(point, is_stale=writer.is_stale))
                if not self._config.convert_explicit_histograms_to_nhcb or self._config.keep_classic_histograms:
                    writer.add_classic(histogram_samples(point))
            elif kind == "summary":
                writer.add_classic(summary_samples(point))
            else:
                writer.add_number()
        return latest

    def _labels(self, attributes: Mapping[str, str], origin: _Origin) -> dict[str, str]:
        labels = self._names.labels({**attributes, **origin.attributes})
        return {**self._external, **labels, **origin.own}

    def _add_target(
        self, found: dict[Labels, Series], attributes: Mapping[str, str], names: Mapping[str, str], time: int
    ) -> None:
        """Add a resource's ``target_info`` series to ``found``. ``names`` has its ``job`` and ``instance`` labels.

        Nothing is added if the resource has neither of these labels, or no other attributes.
        """
        others = {key: value for key, value in attributes.items() if key not in IDENTIFYING}
        if not self._config.target_info.enabled or not time or not others or not names:
            return
        name = self._names.target_info
        labels = self._labels(others, _Origin({}, names)) | {"__name__": name}
        series = found.setdefault(_sorted(labels), Series(Description(name, TYPES["gauge"], "Target metadata", "")))
        series.samples.append((time // NANOSECONDS, 1.0, 0))


class _Point:
    """Converts one data point to Prometheus series, and adds them to the result."""

    def __init__(
        self, found: dict[Labels, Series], description: Description, labels: Mapping[str, str], point: Any
    ) -> None:
        self._found = found
        self._description = description
        self._labels = labels
        self._point = point
        self.is_stale = bool(point.flags & NO_VALUE)

    def add_number(self) -> None:
        point = self._point
        series = self._add("", value_of(point))
        if self._description.type == TYPES["counter"]:
            series.exemplars.extend(_exemplars(point.exemplars))

    def add_classic(self, samples: Iterable[ClassicSample]) -> None:
        for suffix, labels, value, exemplars in samples:
            self._add(suffix, value, **labels).exemplars.extend(_exemplars(exemplars))

    def add_native(self, histogram: Any) -> None:
        series = self._series("", {})
        times = [time // NANOSECONDS for time in (self._point.time_unix_nano, self._point.start_time_unix_nano)]
        series.histograms.append((times[0], histogram, times[1]))
        series.exemplars.extend(_exemplars(self._point.exemplars))

    def _add(self, suffix: str, value: float, **more: str) -> Series:
        series = self._series(suffix, more)
        start = 0 if self._description.type == TYPES["gauge"] else self._point.start_time_unix_nano // NANOSECONDS
        shown = STALE if self.is_stale else float(value)
        series.samples.append((self._point.time_unix_nano // NANOSECONDS, shown, start))
        return series

    def _series(self, suffix: str, more: Mapping[str, str]) -> Series:
        labels = {**self._labels, **more, "__name__": f"{self._description.name}{suffix}"}
        return self._found.setdefault(_sorted(labels), Series(self._description))


def _sorted(labels: Mapping[str, str]) -> Labels:
    return tuple(sorted((name, value) for name, value in labels.items() if value))


def _exemplars(messages: Iterable[Any]) -> Iterator[Exemplar]:
    for message in messages:
        labels = exemplar_labels(message, texts(message.filtered_attributes))
        yield Exemplar(tuple(labels.items()), value_of(message), message.time_unix_nano // NANOSECONDS)
