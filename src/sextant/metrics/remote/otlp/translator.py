"""Translation of OTLP metrics to samples."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

from sextant.metrics.config.sections import Otlp
from sextant.metrics.model.samples import STALE
from sextant.metrics.model.storage import Sample
from sextant.metrics.remote.otlp.exemplars import exemplars_of, in_order
from sextant.metrics.remote.otlp.histograms import custom, exponential
from sextant.metrics.remote.otlp.labels import LabelMaker, Resource
from sextant.metrics.remote.write_handler import DecodedRequest
from sextant.prometheus.model.batch import Exemplar, Metadata
from sextant.prometheus.model.histogram import Histogram
from sextant.prometheus.model.labels import NAME, Labels, labels_of
from sextant.prometheus.otlptranslator.names import TranslationError, unit_name
from sextant.prometheus.otlptranslator.points import (
    NANOSECONDS,
    NO_VALUE,
    ClassicSample,
    histogram_samples,
    is_cumulative,
    kind_of,
    summary_samples,
    type_of,
    value_of,
)

INFO_INTERVAL: Final = 150_000
"""Milliseconds between ``target_info`` samples, so that every data point has one within the lookback delta."""
MAX_INFOS: Final = 1000
"""Maximum ``target_info`` samples per resource. A data point with timestamp 0 would otherwise need them since 1970."""
_INFO: Final = Metadata("gauge", "Target metadata")


def translate(request: Any, settings: Otlp) -> DecodedRequest:
    """Translate an ``ExportMetricsServiceRequest`` to samples, with errors for what cannot be translated."""
    return _Request(settings).translated(request)


class _Request:
    def __init__(self, settings: Otlp) -> None:
        self._settings = settings
        self._labels = LabelMaker(settings)
        self._received = DecodedRequest()
        self._infos: set[tuple[Labels, int]] = set()

    def translated(self, request: Any) -> DecodedRequest:
        for resource_metrics in request.resource_metrics:
            try:
                resource = self._labels.resource(resource_metrics.resource)
                times = [
                    time
                    for scope_metrics in resource_metrics.scope_metrics
                    for time in self._scope(scope_metrics, resource)
                ]
                if times:
                    self._add_info(resource, min(times), max(times))
            except TranslationError as error:
                self._received.problems.append(str(error))
        return self._received

    def _scope(self, scope_metrics: Any, resource: Resource) -> Iterator[int]:
        """Add all metrics of a scope and yield the times of their data points."""
        try:
            scope = self._labels.scope(scope_metrics.scope, scope_metrics.schema_url)
        except TranslationError as error:
            self._received.problems.append(str(error))
            return
        for metric in scope_metrics.metrics:
            kind = metric.WhichOneof("data")
            if kind is None:
                self._received.problems.append(f'metric "{metric.name}": unsupported metric type')
                continue
            yield from {point.time_unix_nano // NANOSECONDS for point in getattr(metric, kind).data_points}
            try:
                self._add_metric(metric, kind, resource, scope)
            except ValueError as error:
                self._received.problems.append(f'metric "{metric.name}": {error}')

    def _add_metric(self, metric: Any, kind: str, resource: Resource, scope: Mapping[str, str]) -> None:
        data = getattr(metric, kind)
        if not is_cumulative(data):
            raise ValueError("invalid temporality and type combination; only cumulative ones are taken")
        name = self._labels.names.metric(metric.name, metric.unit, kind_of(metric))
        self._received.metadata[name] = Metadata(type_of(metric), metric.description, unit_name(metric.unit))
        for point in data.data_points:
            labels = self._labels.point(point.attributes, resource, scope)
            match kind:
                case "summary":
                    self._add_classic(name, labels, point, summary_samples(point))
                case "histogram" if not self._settings.convert_histograms_to_nhcb:
                    self._add_classic(name, labels, point, histogram_samples(point))
                case "histogram":
                    self._add(name, labels, point, custom(point), exemplars_of(point.exemplars))
                case "exponential_histogram":
                    self._add(name, labels, point, exponential(point), exemplars_of(point.exemplars))
                case _:
                    found = exemplars_of(point.exemplars) if kind == "sum" else []
                    self._add(name, labels, point, value_of(point), found)

    def _add(
        self, name: str, labels: Mapping[str, str], point: Any, value: float | Histogram, exemplars: list[Exemplar]
    ) -> None:
        if point.flags & NO_VALUE:
            value = STALE
        self._received.samples.append(
            Sample(
                labels_of({**labels, NAME: name}),
                point.time_unix_nano // NANOSECONDS,
                value,
                point.start_time_unix_nano // NANOSECONDS,
                in_order(exemplars),
            )
        )

    def _add_classic(self, name: str, labels: Mapping[str, str], point: Any, samples: Iterable[ClassicSample]) -> None:
        for suffix, own_labels, value, exemplars in samples:
            self._add(name + suffix, {**labels, **own_labels}, point, value, exemplars_of(exemplars))

    def _add_info(self, resource: Resource, first: int, last: int) -> None:
        labels = self._labels.target_info(resource)
        if labels is None:
            return
        self._received.metadata["target_info"] = _INFO
        first = max(first, last - INFO_INTERVAL * MAX_INFOS)
        for time in (*range(first, last, INFO_INTERVAL), last):
            if (labels, time) not in self._infos:
                self._infos.add((labels, time))
                self._received.samples.append(Sample(labels, time, 1.0))
