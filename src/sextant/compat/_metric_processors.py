"""Earlier releases' functions on decoded metrics. The arithmetic is that of ``telemetry._datapoints``."""

from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final

from opentelemetry.proto.metrics.v1.metrics_pb2 import Metric, MetricsData

from sextant.foundation._timeslices import with_checkpoints
from sextant.telemetry._datapoints import aggregation, operations, tracker
from sextant.telemetry._datapoints.held import add_delta
from sextant.telemetry._datapoints.identity import resource_identity, scope_identity
from sextant.telemetry._datapoints.metric import EXPONENTIAL_HISTOGRAM, HISTOGRAM, KINDS, SUM, parse_metric, parse_point
from sextant.telemetry._datapoints.temporality import ToDelta, to_delta
from sextant.telemetry.collector import VERSION
from sextant.telemetry.ottl.context import Context
from sextant.telemetry.ottl.walk import remove_if
from sextant.telemetry.pdata.identity import identity
from sextant.telemetry.processors.grouping import add_empty_copy
from sextant.telemetry.processors.metricstransform.config import Operation
from sextant.telemetry.wireplan.nodes import Cursor, Matcher

RESET: Final = "reset"
MISMATCH: Final = "bucket_mismatch"
ON_WHOLE_METRIC: Final = operations.ON_WHOLE_METRIC


class DroppedError(Exception):
    """No delta can be computed. The message is the reason."""


def _to_delta(kind: int, point: Any, previous: Any) -> None:
    delta = parse_point(kind, point.SerializeToString())
    outcome = to_delta(delta, parse_point(kind, previous.SerializeToString()))
    if outcome != tracker.CONVERTED:
        raise DroppedError(RESET if outcome == tracker.RESET else MISMATCH)
    point.ParseFromString(delta.encoded())


def number(point: Any, previous: Any) -> None:
    _to_delta(SUM, point, previous)


def histogram(point: Any, previous: Any) -> None:
    _to_delta(HISTOGRAM, point, previous)


def exponential_histogram(point: Any, previous: Any) -> None:
    _to_delta(EXPONENTIAL_HISTOGRAM, point, previous)


class EncodedDeltas:
    """Converts the sums that ``sums`` selects to deltas, and gives histograms to ``empties_decoded``."""

    def __init__(
        self, sums: Matcher, initial_value: str, started_at: int, empties_decoded: Callable[[bytes, Any], bool]
    ) -> None:
        self._sums = ToDelta({SUM: sums}, initial_value, started_at)
        self._empties_decoded = empties_decoded
        self.errors: list[Exception] = []

    def streams(self) -> int:
        return self._sums.table.size

    def forget(self, oldest: int) -> None:
        self._sums.table.forget(oldest)

    def finish(self) -> dict[str, int]:
        return {"": 0, "initial": 0, RESET: 0} | {reason: count for _, reason, count in self._sums.finish()}

    def test(self, cursor: Cursor) -> bool:
        if not cursor.item.has_data() or cursor.item.head_tag not in (HISTOGRAM, EXPONENTIAL_HISTOGRAM):
            self._sums.errors = self.errors
            return self._sums.test(cursor)
        scope = scope_identity(resource_identity(cursor.resource_group.head()), cursor.scope_group.head())
        message = cursor.item.to_message()
        is_empty = self._empties_decoded(scope, message)
        cursor.item.set_message(message)
        return is_empty


def apply(operation: Operation, metric: Any, points: Sequence[Any]) -> None:
    """Apply an operation of ``metrics_transform`` to the matching ``points`` of a metric."""
    changed, compiled = parse_metric(metric.SerializeToString()), operations.Operation(operation, VERSION)
    if operation.action in ON_WHOLE_METRIC - {"add_label"}:
        compiled.apply(changed, changed.points())
        metric.ParseFromString(changed.encoded())
        return
    for point in points:
        copy = parse_point(changed.kind, point.SerializeToString())
        compiled.apply(changed, [copy])
        point.ParseFromString(copy.encoded())


def aggregate(metric: Any, function: str) -> None:
    """Merge a metric's data points that have the same attributes and time."""
    changed = parse_metric(metric.SerializeToString())
    aggregation.aggregate(changed, function)
    metric.ParseFromString(changed.encoded())


def metrics_of(message: Any) -> Iterator[tuple[bytes, Any]]:
    """Yield each metric of a message that has a type, with an identity key of the metric, its scope and resource."""
    for holder in message.resource_metrics:
        resource_key = identity(holder.resource.attributes)
        for scoped in with_checkpoints(holder.scope_metrics):
            scope_key = resource_key + identity(scoped.scope.attributes, scoped.scope.name, scoped.scope.version)
            for metric in with_checkpoints(scoped.metrics):
                if kind := metric.WhichOneof("data"):
                    yield scope_key + identity((), metric.name, metric.unit, kind), metric


def points_of(metric: Any) -> Any:
    """Return a metric's list of data points, whatever its type."""
    kind = metric.WhichOneof("data")
    return [] if kind is None else getattr(metric, kind).data_points


def remove_empty(message: Any) -> None:
    """Remove the metrics without data points, and the scopes and resources that are then empty."""
    for holder in message.resource_metrics:
        for scoped in with_checkpoints(holder.scope_metrics):
            remove_if(scoped.metrics, lambda metric: not points_of(metric))
        remove_if(holder.scope_metrics, lambda scoped: not scoped.metrics)
    remove_if(message.resource_metrics, lambda holder: not holder.scope_metrics)


def derived(source: Any, suffix: str) -> Any:
    """Return an empty metric with the source's unit and description, and its name plus ``suffix``."""
    return Metric(name=source.name + suffix, description=source.description, unit=source.unit)


def copy_point(source: Any, target: Any) -> Any:
    """Copy the attributes and timestamps of the data point ``source`` to the new ``target``, and return ``target``."""
    target.attributes.extend(source.attributes)
    target.start_time_unix_nano = source.start_time_unix_nano
    target.time_unix_nano = source.time_unix_nano
    return target


def add_metric(context: Context, metric: Any) -> None:
    """Append a metric to the current scope, where later statements see it. A metric without data points is skipped."""
    if getattr(metric, metric.WhichOneof("data")).data_points:
        context.metrics.add().CopyFrom(metric)


class MetricGroups:
    """Builds ``message``, deduplicating resources, scopes and metrics by their identity keys."""

    def __init__(self) -> None:
        self.message = MetricsData()
        self._resources: dict[bytes, Any] = {}
        self._scopes: dict[bytes, Any] = {}
        self._metrics: dict[bytes, Any] = {}

    def resource(self, resource: Any, schema_url: str = "") -> tuple[bytes, Any]:
        """Find or add a resource's ``ResourceMetrics``, and return its identity key with it."""
        key = identity(resource.attributes)
        if key not in self._resources:
            holder = self.message.resource_metrics.add(schema_url=schema_url)
            holder.resource.CopyFrom(resource)
            self._resources[key] = holder
        return key, self._resources[key]

    def scope(self, outer: tuple[bytes, Any], scope: Any, schema_url: str = "") -> tuple[bytes, Any]:
        """Find or add a scope's ``ScopeMetrics``, and return (identity key, ``ScopeMetrics``).

        ``outer`` is the (identity key, ``ResourceMetrics``) pair of the resource that the scope belongs to.
        """
        key = outer[0] + identity(scope.attributes, scope.name, scope.version)
        if key not in self._scopes:
            holder = outer[1].scope_metrics.add(schema_url=schema_url)
            holder.scope.CopyFrom(scope)
            self._scopes[key] = holder
        return key, self._scopes[key]

    def metric(self, outer: tuple[bytes, Any], metric: Any) -> tuple[bytes, Any]:
        """Find or add the metric with this name, unit and type, and return (identity key, ``Metric``).

        ``outer`` is the (identity key, ``ScopeMetrics``) pair of the scope that the metric belongs to.
        """
        kind = metric.WhichOneof("data") or ""
        data = getattr(metric, kind) if kind else None
        settings = [int(getattr(data, name, 0)) for name in ("aggregation_temporality", "is_monotonic")]
        key = outer[0] + identity((), metric.name, metric.unit, kind, *settings)
        if key not in self._metrics:
            self._metrics[key] = add_empty_copy(outer[1].metrics, metric)
        return key, self._metrics[key]


def add_point(kind: str, total: Any, point: Any) -> None:
    """Add the delta ``point`` to ``total``. ``kind`` is the metric's data type."""
    result = parse_point(KINDS[kind], point.SerializeToString())
    add_delta(result, parse_point(KINDS[kind], total.SerializeToString()))
    total.ParseFromString(result.encoded())
