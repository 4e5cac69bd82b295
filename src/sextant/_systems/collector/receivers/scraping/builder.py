"""The metrics recorder, which assembles recorded values into OTLP metrics."""

from collections.abc import Mapping
from typing import Any, Final

from opentelemetry.proto.metrics.v1.metrics_pb2 import AggregationTemporality, Metric

from sextant._shared.foundation.formats.regex import Regex
from sextant._systems.collector.receivers.scraping.catalog import Catalog, MetricDefinition
from sextant._systems.collector.receivers.scraping.settings import AttributeSettings, MetricSettings

_CUMULATIVE: Final = AggregationTemporality.AGGREGATION_TEMPORALITY_CUMULATIVE
_NO_SETTINGS: Final = MetricSettings()

type AttributeValue = str | int | tuple[str, ...]
type Values = dict[tuple[tuple[str, AttributeValue], ...], list[float]]


class _Recorded:
    """The values of one metric by their attributes."""

    def __init__(self, measure: MetricDefinition, settings: MetricSettings) -> None:
        self._measure = measure
        wanted = measure.attributes if settings.attributes is None else settings.attributes
        self._attributes = [name for name in measure.possible if name in wanted]
        self._strategy = settings.aggregation_strategy or ("avg" if measure.kind == "gauge" else "sum")
        self._values: Values = {}

    def add(self, value: float, attributes: Mapping[str, AttributeValue]) -> None:
        key = tuple((name, attributes[name]) for name in self._attributes if name in attributes)
        self._values.setdefault(key, []).append(value)

    def take(self, start: int, now: int) -> Metric | None:
        """Return the metric with the data points added since the last call, or None if there are none."""
        if not self._values:
            return None
        measure = self._measure
        metric = Metric(name=measure.name, unit=measure.unit, description=measure.description)
        data: Any = metric.gauge if measure.kind == "gauge" else metric.sum
        if measure.kind != "gauge":
            data.aggregation_temporality = _CUMULATIVE
            data.is_monotonic = measure.kind == "counter"
        for key, values in self._values.items():
            point = data.data_points.add(time_unix_nano=now)
            if start:
                point.start_time_unix_nano = start
            for name, given in key:
                _set(point.attributes.add(key=name).value, given)
            value = self._together(values)
            if measure.is_int:
                point.as_int = int(value)
            else:
                point.as_double = value
        self._values = {}
        return metric

    def _together(self, values: list[float]) -> float:
        if self._strategy == "avg":
            return sum(values) / len(values)
        if self._strategy == "sum":
            return sum(values)
        return min(values) if self._strategy == "min" else max(values)


class MetricsRecorder:
    """Records values by metric name. Disabled metrics are skipped."""

    def __init__(
        self,
        catalog: Catalog,
        metrics: Mapping[str, MetricSettings],
        resource: Mapping[str, AttributeSettings] | None = None,
    ) -> None:
        self._scope = catalog.scope
        self._metrics: dict[str, _Recorded] = {}
        for name, measure in catalog.measures.items():
            settings = metrics.get(name, _NO_SETTINGS)
            if measure.is_enabled if settings.enabled is None else settings.enabled:
                self._metrics[name] = _Recorded(measure, settings)
        given = resource or {}
        self._resource = {
            name
            for name, is_default in catalog.resource.items()
            if (is_default if name not in given or given[name].enabled is None else given[name].enabled)
        }
        self._included = {name: _matchers(one.metrics_include) for name, one in given.items() if one.metrics_include}
        self._excluded = {name: _matchers(one.metrics_exclude) for name, one in given.items() if one.metrics_exclude}

    def is_enabled(self, *names: str) -> bool:
        """Whether any of these metrics is enabled."""
        return any(name in self._metrics for name in names)

    def add(self, name: str, value: float, **attributes: AttributeValue) -> None:
        """Record a value for the metric ``name``, unless that metric is disabled."""
        recorded = self._metrics.get(name)
        if recorded is not None:
            recorded.add(value, attributes)

    def emit(self, message: Any, now: int, start: int = 0, resource: Mapping[str, str | int] | None = None) -> None:
        """Write the recorded data points to ``message``, as metrics of a resource with the attributes ``resource``.

        ``now`` and ``start`` are the points' timestamp and start time, in nanoseconds.
        """
        metrics = [
            found for found in (metric.take(start, now) for metric in self._metrics.values()) if found is not None
        ]
        given = resource or {}
        if not metrics or not self._is_wanted(given):
            return
        holder = message.resource_metrics.add()
        for name, value in given.items():
            if name in self._resource and value != "":
                _set(holder.resource.attributes.add(key=name).value, value)
        scope = holder.scope_metrics.add()
        scope.scope.name = self._scope
        scope.metrics.extend(metrics)

    def _is_wanted(self, resource: Mapping[str, str | int]) -> bool:
        return all(
            name not in resource or _matches(str(resource[name]), matchers) for name, matchers in self._included.items()
        ) and not any(
            name in resource and _matches(str(resource[name]), matchers) for name, matchers in self._excluded.items()
        )


def _set(target: Any, value: AttributeValue) -> None:
    if isinstance(value, str):
        target.string_value = value
    elif isinstance(value, tuple):
        target.array_value.SetInParent()
        for text in value:
            target.array_value.values.add(string_value=text)
    else:
        target.int_value = value


def _matchers(filters: list[dict[str, Any]]) -> list[str | Regex]:
    """Compile attribute filters of the forms ``{strict: value}`` and ``{regexp: pattern}``."""
    return [Regex(rule["regexp"]) if "regexp" in rule else str(rule.get("strict", "")) for rule in filters]


def _matches(value: str, matchers: list[str | Regex]) -> bool:
    return any(matcher == value if isinstance(matcher, str) else matcher.fullmatch(value) for matcher in matchers)
