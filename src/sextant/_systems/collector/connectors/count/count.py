"""The ``count`` connector."""

from collections.abc import Mapping
from functools import partial
from typing import Any, Final

from opentelemetry.proto.metrics.v1.metrics_pb2 import AggregationTemporality, MetricsData, NumberDataPoint

from sextant._shared.foundation.concurrency.timeslices import with_checkpoints
from sextant._systems.collector.component import Level, Outlets, Payload, PermanentError, Settings, Signal
from sextant._systems.collector.connectors.base import Connector
from sextant._systems.collector.connectors.count.config import CONTEXTS, CountConfig, MetricInfo
from sextant._systems.collector.isolation import Faults
from sextant._systems.collector.ottl.context import Context
from sextant._systems.collector.ottl.errors import OttlError
from sextant._systems.collector.ottl.functions.standard import _is_extended
from sextant._systems.collector.ottl.paths.client_metadata import SENDER
from sextant._systems.collector.ottl.signature import Environment
from sextant._systems.collector.ottl.statements import DATA_ERRORS, ConditionSequence, ErrorMode
from sextant._systems.collector.ottl.values import Map, Value, get_value
from sextant._systems.collector.processors.filter.functions import functions_for
from sextant._systems.collector.processors.ottl_environment import environment
from sextant._systems.collector.slicing import Sliced
from sextant._systems.collector.wireplan.attributes import attributes_of
from sextant._systems.collector.wireplan.compiler import ROLES, Planner
from sextant._systems.collector.wireplan.nodes import ITEM, Closure, Cursor, Node
from sextant._systems.collector.wireplan.steps import Edit, Step, run_steps
from sextant._systems.collector.wireplan.views import METRIC_NAME, SPAN_END_TIME, SPAN_START_TIME, PayloadView, View
from sextant._systems.collector.wiresteps.counting import SeriesOf, Tally, encoded_points
from sextant._systems.collector.wiresteps.fallback import decoded_context, planned

_SCOPE: Final = "github.com/open-telemetry/opentelemetry-collector-contrib/connector/countconnector"
_DELTA: Final = AggregationTemporality.AGGREGATION_TEMPORALITY_DELTA
_KINDS: Final = {
    Signal.TRACES: ("spans", "spanevents"),
    Signal.METRICS: ("metrics", "datapoints"),
    Signal.LOGS: ("logs",),
}
_TIME_TAGS: Final[dict[str, list[int]]] = {
    "spans": [SPAN_START_TIME, SPAN_END_TIME],
    "spanevents": [0x09],
    "metrics": [],
    "datapoints": [0x19],
    "logs": [0x09],
}
_ITEMS: Final = {"spans": "span", "spanevents": "event", "metrics": "metric", "datapoints": "point", "logs": "log"}


class Definition:
    """A compiled count metric definition."""

    def __init__(self, name: str, info: MetricInfo, context: str, surroundings: Environment) -> None:
        self.name = name
        self.description = info.description
        self._attributes = info.attributes
        self._conditions = info.read(context, surroundings)

    def attributes(self, item: Any, context: Context) -> dict[str, Value] | None:
        """Return the attributes to count an item under, or None if it lacks one or matches no condition."""
        found: dict[str, Value] = {}
        for wanted in self._attributes:
            owners = (item.attributes, context.scope.attributes, context.resource.attributes)
            values = (Map(owner).find(wanted.key) for owner in owners)
            value = next((value for value in values if value is not None), None)
            if value is None and wanted.default_value is None:
                return None
            found[wanted.key] = wanted.default_value if value is None else get_value(value)
        if self._conditions and not any(condition.matches(context) for condition in self._conditions):
            return None
        return found


class Count(Connector, Sliced):
    """The ``count`` connector, which emits counts of the items in each payload."""

    needs = Level.COUNT

    def __init__(self, signal: Signal, config: CountConfig, settings: Settings, next_: Outlets) -> None:
        super().__init__(next_)
        self._signal = signal
        self._clock = settings.clock
        self._logger = settings.logger
        self._environment = environment(settings.clock)
        self._metrics: dict[str, dict[str, MetricInfo]] = {kind: getattr(config, kind) for kind in _KINDS[signal]}
        self._series = {
            kind: [self._series_node(kind, name, info) for name, info in metrics.items()]
            for kind, metrics in self._metrics.items()
            if metrics
        }

    def _series_node(self, kind: str, name: str, info: MetricInfo) -> Node:
        context = CONTEXTS[kind]
        conditions = ConditionSequence(info.read(context, self._environment), ErrorMode.PROPAGATE, self._logger)
        condition = planned(Planner(functions_for, self._environment), context, conditions, self._logger)
        if condition is None:
            return Closure(partial(_decoded_series, kind, Definition(name, info, context, self._environment)))
        defaults = attributes_of({attribute.key: attribute.default_value for attribute in info.attributes})
        return SeriesOf(defaults.pairs(), condition if conditions else None)

    async def consume(self, payload: Payload) -> None:
        message = await self._run_stateless(partial(self._counted, payload), is_long=self._is_long(payload))
        if message.resource_metrics:
            await self.next.consume(Payload.of(Signal.METRICS, message, payload.client))

    def _may_run_user_code(self) -> bool:
        return super()._may_run_user_code() or _is_extended()

    def _counted(self, payload: Payload) -> MetricsData:
        SENDER.set(payload.client)
        view = PayloadView(self._signal.value, payload.parts)
        with Faults(self._logger) as faults:
            on_error = partial(_fail, faults)
            tallies = {kind: Tally(nodes, _TIME_TAGS[kind], on_error) for kind, nodes in self._series.items()}
            steps: list[Step] = [Edit(ITEM, None, [Closure(_require_type)])] if view.is_metrics else []
            steps += [Edit(ROLES[CONTEXTS[kind]], None, [tally]) for kind, tally in tallies.items()]
            run_steps(steps, view, payload.client)
        message = MetricsData()
        for resource in with_checkpoints(view.resources()):
            self._add_resource(message, resource, tallies)
        return message

    def _add_resource(self, message: MetricsData, resource: View, tallies: Mapping[str, Tally]) -> None:
        holder = message.resource_metrics.add()
        holder.resource.MergeFromString(resource.head().attributes().encoded())
        scope = holder.scope_metrics.add()
        scope.scope.name = _SCOPE
        now = int(self._clock.now() * 1e9)
        for kind, tally in tallies.items():
            counts = tally.by_resource.get(resource)
            if counts is None:
                continue
            times = NumberDataPoint(
                start_time_unix_nano=counts.first_time or now, time_unix_nano=counts.last_time or now
            )
            for (name, info), by_series in zip(self._metrics[kind].items(), counts.metrics, strict=True):
                if by_series:
                    total = scope.metrics.add(name=name, description=info.description).sum
                    total.is_monotonic = True
                    total.aggregation_temporality = _DELTA
                    total.MergeFromString(encoded_points(by_series, times.SerializeToString()))
        if not scope.metrics:
            del message.resource_metrics[-1]


def _decoded_series(kind: str, definition: Definition, cursor: Cursor) -> bytes | None:
    """Do the work of ``SeriesOf`` on the decoded item."""
    context = decoded_context(cursor, CONTEXTS[kind])
    attributes = definition.attributes(getattr(context, _ITEMS[kind]), context)
    if attributes is None:
        return None
    point = NumberDataPoint()
    for key, value in attributes.items():
        Map(point.attributes).put(key, value)
    return point.SerializeToString()


def _require_type(cursor: Cursor) -> None:
    if not cursor.item.has_data():
        raise PermanentError(f'metric "{cursor.item.text(METRIC_NAME)}": invalid metric type: Empty')


def _fail(faults: Faults, error: Exception) -> None:
    """Refuse the payload for the error of a condition. Any other costs only its item."""
    if isinstance(error, (OttlError, *DATA_ERRORS)):
        raise PermanentError(str(error)) from error
    faults.add(error)
