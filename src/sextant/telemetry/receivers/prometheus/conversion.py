"""Converts one target's scrape batches to OTLP metrics."""

from collections.abc import Callable, Mapping
from typing import Any, Final

from opentelemetry.proto.metrics.v1.metrics_pb2 import AggregationTemporality, MetricsData

from sextant.foundation._timeslices import with_checkpoints
from sextant.prometheus.model.batch import Batch, Metadata
from sextant.prometheus.model.histogram import CUSTOM_BUCKETS
from sextant.prometheus.model.labels import Labels
from sextant.telemetry.receivers.prometheus.layout import SCOPE, Family, Layout, Planner, Scope
from sextant.telemetry.receivers.prometheus.names import trimmed, unit_symbol
from sextant.telemetry.receivers.prometheus.points import (
    Scrape,
    Writer,
    add_counted,
    add_exponential,
    add_histogram,
    add_number,
    add_summary,
)
from sextant.telemetry.receivers.prometheus.resource import resource_attributes

_SCOPE_NAME: Final = "github.com/open-telemetry/opentelemetry-collector-contrib/receiver/prometheusreceiver"
_CUMULATIVE: Final = AggregationTemporality.AGGREGATION_TEMPORALITY_CUMULATIVE
_WRITERS: Final[Mapping[str, Writer]] = {
    "gauge": add_number,
    "sum": add_counted,
    "summary": add_summary,
    "histogram": add_histogram,
    "exponential_histogram": add_exponential,
}


class Conversion:
    """Converts one target's scrapes to OTLP metrics, caching how its series group into data points.

    ``discovered`` returns the target's labels before relabeling.
    """

    def __init__(
        self,
        labels: Mapping[str, str],
        external: Mapping[str, str],
        discovered: Callable[[], Mapping[str, str]],
        *,
        trims_suffixes: bool,
    ) -> None:
        self._planner = Planner(labels, external)
        self._discovered = discovered
        self._trims_suffixes = trims_suffixes
        self._new_metadata: dict[str, Metadata] = {}
        self._series: Any = None
        self._forms: tuple[frozenset[int], frozenset[int]] = (frozenset(), frozenset())
        self._layout = Layout()
        self._native: list[set[Labels]] = [set(), set()]
        """The last batch's native histograms, exponential and with custom buckets: a stale marker has no type."""

    def set_metadata(self, metric: str, metadata: Metadata) -> None:
        """Update a metric's metadata. A conversion that is under way in time slices keeps the earlier one."""
        self._new_metadata[metric] = metadata

    def _adopt_metadata(self) -> None:
        new, self._new_metadata = self._new_metadata, {}
        if not new.items() <= self._planner.metadata.items():
            self._planner.metadata |= new
            self._series = None

    def metrics(self, batch: Batch) -> MetricsData:
        """Convert one scrape's batch of samples, including its stale markers, to OTLP metrics."""
        self._adopt_metadata()
        custom = frozenset(at for at, one in batch.histograms.items() if one.schema == CUSTOM_BUCKETS)
        forms = (frozenset(batch.histograms) - custom, custom)
        if batch.vanished:
            stale = list(enumerate(batch.vanished, len(batch.series)))
            with_stale = [
                form | {at for at, labels in stale if labels in before}
                for form, before in zip(forms, self._native, strict=True)
            ]
            layout = self._planner.layout([*batch.series, *batch.vanished], *with_stale)
        else:
            if self._series is not batch.series or self._forms != forms:
                self._layout = self._planner.layout(batch.series, *forms)
                self._series, self._forms = batch.series, forms
            layout = self._layout
        self._native = [{batch.series[at] for at in form} for form in forms]
        values = batch.values.tolist() + [float("nan")] * len(batch.vanished)
        return self._message(layout, Scrape(batch, values, len(batch.series)))

    def _message(self, layout: Layout, scrape: Scrape) -> MetricsData:
        message = MetricsData()
        for (job, instance), scopes in layout.families.items():
            resource = message.resource_metrics.add()
            attributes = resource_attributes(job, instance, self._discovered())
            for key, value in (attributes | layout.targets.get((job, instance), {})).items():
                resource.resource.attributes.add(key=key).value.string_value = value
            for scope, families in scopes.items():
                target = resource.scope_metrics.add()
                _describe_scope(target, scope)
                for family in families.values():
                    self._add_metric(target.metrics, family, scrape)
        return message

    def _add_metric(self, metrics: Any, family: Family, scrape: Scrape) -> None:
        """Append a metric family as an OTLP metric, unless it has no valid data points."""
        metric = metrics.add(description=family.metadata.help, unit=unit_symbol(family.metadata.unit))
        is_sum = family.kind == "sum"
        metric.name = trimmed(family.name, family.metadata.unit, is_sum=is_sum) if self._trims_suffixes else family.name
        metric.metadata.add(key="prometheus.type").value.string_value = family.metadata.type
        data = getattr(metric, family.kind)
        data.SetInParent()
        if family.kind in ("sum", "histogram", "exponential_histogram"):
            data.aggregation_temporality = _CUMULATIVE
        if is_sum:
            data.is_monotonic = family.metadata.type == "counter"
        write = _WRITERS[family.kind]
        for group in with_checkpoints(family.groups.values()):
            write(data.data_points, group, scrape)
        if not data.data_points:
            del metrics[-1]


def _describe_scope(target: Any, scope: Scope) -> None:
    labels = {name.removeprefix(SCOPE): value for name, value in scope}
    target.scope.name = labels.pop("name", "" if scope else _SCOPE_NAME)
    target.scope.version = labels.pop("version", "")
    target.schema_url = labels.pop("schema_url", "")
    for key, value in labels.items():
        target.scope.attributes.add(key=key).value.string_value = value
