"""The ``service_graph`` connector."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from opentelemetry.proto.common.v1.common_pb2 import KeyValue
from opentelemetry.proto.metrics.v1.metrics_pb2 import AggregationTemporality, MetricsData

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.concurrency.timeslices import checkpoint
from sextant._systems.collector.component import Level, Outlets, Payload, Settings, Signal
from sextant._systems.collector.connectors.base import Connector
from sextant._systems.collector.connectors.histograms import ExplicitHistogram, ExponentialHistogram, histogram_maker
from sextant._systems.collector.connectors.service_graph.config import ServiceGraphConfig
from sextant._systems.collector.connectors.service_graph.edges import Edge, EdgeKey, EdgeStore, FullError
from sextant._systems.collector.isolation import Faults, send_detached
from sextant._systems.collector.ottl.values import as_map
from sextant._systems.collector.pdata.engine import prefers_encoded
from sextant._systems.collector.slicing import Sliced, stale_keys
from sextant._systems.collector.wireplan.nodes import ITEM
from sextant._systems.collector.wireplan.steps import Edit, run_steps
from sextant._systems.collector.wireplan.views import PayloadView
from sextant._systems.collector.wiresteps.calls import CallReader, seconds_of

_CUMULATIVE: Final = AggregationTemporality.AGGREGATION_TEMPORALITY_CUMULATIVE
_POINTS_PER_SERIES: Final = 4
_STALE_SECONDS: Final = 900.0


@dataclass(slots=True)
class EdgeMetrics:
    """The request counts and latency histograms for one pair of services."""

    attributes: list[KeyValue]
    client: ExplicitHistogram | ExponentialHistogram
    server: ExplicitHistogram | ExponentialHistogram
    seen_at: float = 0.0
    total: int = 0
    failed: int = 0


class ServiceGraph(Connector, Sliced):
    """The ``service_graph`` connector, which periodically emits counts and histograms for each pair of services."""

    needs = Level.COUNT

    def __init__(self, config: ServiceGraphConfig, settings: Settings, next_: Outlets) -> None:
        super().__init__(next_)
        self._config = config
        self._settings = settings
        self._clock = settings.clock
        self._started_at = int(settings.clock.now() * 1e9)
        self._edges = EdgeStore(config.store.max_items, config.store.ttl, self._complete, self._expire)
        self._calls: dict[tuple[object, ...], EdgeMetrics] = {}
        self._now = 0.0  # when the payload or the expiry that is being worked on began
        self._seconds = seconds_of if prefers_encoded() else lambda span: _seconds(span.decoded())
        self._histogram = histogram_maker(config.bounds, config.exponential_histogram_max_size)
        name, meter = "otelcol_connector_servicegraph", settings.meter
        self._dropped = meter.counter(
            f"{name}_dropped_spans", "Number of spans dropped when trying to add edges", "{spans}"
        )
        self._total = meter.counter(f"{name}_total_edges", "Total number of unique edges", "{edges}")
        self._expired = meter.counter(
            f"{name}_expired_edges", "Number of edges that expired before finding its matching span", "{edges}"
        )

    async def start(self, host: Host) -> None:
        host.spawn(self._repeat(self._config.store_expiration_loop or 2.0, self._expire_edges), name="edges")
        host.spawn(self._repeat(self._config.cache_loop or 60.0, self._forget), name="stale series")
        if self._config.metrics_flush_interval > 0:
            host.spawn(self._flush_on(), name="service graph")

    async def consume(self, payload: Payload) -> None:
        await self._run_stateful(partial(self._see_payload, payload), is_long=self._is_long(payload))
        if self._config.metrics_flush_interval <= 0:
            await self._flush()

    async def _repeat(self, seconds: float, work: Callable[[], None]) -> None:
        async for attempt in every(seconds, "service graph expiry", self._clock, self._settings.logger):
            with attempt:
                await self._run_on_state(work, len(self._calls) + self._edges.size)

    async def _flush_on(self) -> None:
        async for attempt in every(
            self._config.metrics_flush_interval, "service graph flush", self._clock, self._settings.logger
        ):
            with attempt:
                await self._flush()

    # spans become edges

    def _see_payload(self, payload: Payload) -> None:
        self._now = self._clock.monotonic()
        with Faults(self._settings.logger) as faults:
            reader = CallReader(self._config, self._seconds, self._put, faults.add)
            run_steps([Edit(ITEM, None, [reader])], PayloadView("traces", payload.parts), payload.client)

    def _put(self, key: EdgeKey, update: Callable[[Edge], None]) -> None:
        try:
            self._total.value += self._edges.put(key, update, self._now)
        except FullError:
            self._dropped.add()

    # edges become metrics

    def _expire_edges(self) -> None:
        self._now = self._clock.monotonic()
        self._edges.expire(self._now)

    def _expire(self, edge: Edge) -> None:
        """Handle an expired edge, whose other side is uninstrumented or whose span was lost."""
        checkpoint()
        if not edge.is_matched:
            self._expired.add()
        peers = self._config.virtual_node_peer_attributes
        if edge.connection == "messaging_system" or not peers:
            return
        edge.connection = "virtual_node"
        has_label = self._config.virtual_node_extra_label
        if not edge.client and not any(edge.key[1]):
            edge.client, edge.virtual = "user", "client" * has_label
            self._complete(edge)
        if not edge.server:
            edge.server = next((edge.peer[name] for name in peers if name in edge.peer), "unknown")
            edge.virtual = "server" * has_label
            self._complete(edge)

    def _complete(self, edge: Edge) -> None:
        dimensions = frozenset(edge.dimensions.items())
        key = (edge.client, edge.server, edge.connection, edge.virtual, edge.is_failed, dimensions)
        calls = self._calls.get(key)
        if calls is None:
            calls = self._calls[key] = EdgeMetrics(self._attributes(edge), self._histogram(), self._histogram())
        calls.seen_at = self._now
        calls.total += 1
        calls.failed += edge.is_failed
        calls.client.observe(edge.client_seconds)
        calls.server.observe(edge.server_seconds)

    def _attributes(self, edge: Edge) -> list[KeyValue]:
        texts = {"client": edge.client, "server": edge.server, "connection_type": edge.connection}
        if self._config.virtual_node_extra_label:
            texts["virtual_node"] = edge.virtual
        return list(as_map({**texts, **edge.dimensions, "failed": edge.is_failed}))

    def _forget(self) -> None:
        oldest = self._clock.monotonic() - _STALE_SECONDS
        for key in stale_keys(self._calls, lambda calls: calls.seen_at < oldest):
            del self._calls[key]

    async def _flush(self) -> None:
        if self._calls:
            await self._see_through(self._send_metrics())

    async def _send_metrics(self) -> None:
        message = await self._run_on_state(self._message, _POINTS_PER_SERIES * len(self._calls))
        await send_detached(
            self._outlet(self.next),
            Payload.of(Signal.METRICS, message),
            self._settings.logger,
            "failed to flush metrics",
        )

    def _message(self) -> MetricsData:
        message = MetricsData()
        scope = message.resource_metrics.add().scope_metrics.add()
        scope.scope.name = "traces_service_graph"
        now = int((self._clock.now() - self._config.metrics_timestamp_offset) * 1e9)
        for name, field in (("request_total", "total"), ("request_failed_total", "failed")):
            counted = [calls for calls in self._calls.values() if getattr(calls, field)]
            if counted:
                metric = scope.metrics.add(name=f"traces_service_graph_{name}")
                metric.sum.is_monotonic, metric.sum.aggregation_temporality = True, _CUMULATIVE
                for calls in counted:
                    self._point(metric.sum, calls, now).as_int = getattr(calls, field)
        for side in ("server", "client"):
            metric = scope.metrics.add(name=f"traces_service_graph_request_{side}", unit="s")
            data = getattr(metric, self._histogram().field)
            data.aggregation_temporality = _CUMULATIVE
            for calls in self._calls.values():
                getattr(calls, side).write(self._point(data, calls, now))
        return message

    def _point(self, data: Any, calls: EdgeMetrics, now: int) -> Any:
        checkpoint()
        point = data.data_points.add(start_time_unix_nano=self._started_at, time_unix_nano=now)
        point.attributes.extend(calls.attributes)
        return point


def _seconds(span: Any) -> float:
    return float(max(0, span.end_time_unix_nano - span.start_time_unix_nano) / 1e9)
