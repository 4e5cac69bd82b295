"""The ``interval`` processor."""

import asyncio
from functools import partial
from typing import Any, Final

from opentelemetry.proto.metrics.v1.metrics_pb2 import AggregationTemporality

from sextant.foundation.component import Host
from sextant.telemetry._slicing import Sliced, clear_with_checkpoints
from sextant.telemetry.component import Consumer, Payload, Processor, Settings, Signal
from sextant.telemetry.isolation import Faults, send_detached
from sextant.telemetry.ottl.walk import remove_if
from sextant.telemetry.pdata.identity import identity
from sextant.telemetry.processors.grouping import MetricGroups
from sextant.telemetry.processors.interval.config import IntervalConfig
from sextant.telemetry.processors.sums import add_point

_CUMULATIVE: Final = AggregationTemporality.AGGREGATION_TEMPORALITY_CUMULATIVE


class Interval(Processor, Sliced):
    """The ``interval`` processor. It holds back metrics other than non-monotonic sums, and adds up deltas."""

    def __init__(self, config: IntervalConfig, settings: Settings, next_: Consumer) -> None:
        super().__init__(next_)
        self._config = config
        self._settings = settings
        self._passing = {name for name in ("gauge", "summary") if getattr(config.pass_through, name)}
        self._groups = MetricGroups()
        self._points: dict[bytes, Any] = {}
        self._flushing = asyncio.Lock()
        """Makes a stop wait for the periodic flush, which would be cancelled with its data."""

    async def start(self, host: Host) -> None:
        host.spawn(self._export_on(), name="interval")

    async def stop(self) -> None:
        async with self._flushing:
            await self._export()

    async def consume(self, payload: Payload) -> None:
        await self._run_stateful(partial(self._hold_back, payload), self.next, is_long=self._is_long(payload))

    def _hold_back(self, payload: Payload) -> Payload | None:
        message = payload.editable()
        remove_if(message.resource_metrics, self._takes_resource)
        return payload.replaced(message) if message.resource_metrics else None

    async def _export_on(self) -> None:
        while True:
            await self._settings.clock.sleep(self._config.interval)
            async with self._flushing:
                await self._export()

    async def _export(self) -> None:
        message = await self._run_on_state(self._take_held, len(self._points))
        if not message.resource_metrics:
            return
        await send_detached(
            self.next, Payload.of(Signal.METRICS, message), self._settings.logger, "Metrics export failed"
        )

    def _take_held(self) -> Any:
        clear_with_checkpoints(self._points)
        message, self._groups = self._groups.message, MetricGroups()
        return message

    def _takes_resource(self, holder: Any) -> bool:
        remove_if(holder.scope_metrics, lambda scope: self._takes_scope(holder, scope))
        return not holder.scope_metrics

    def _takes_scope(self, outer: Any, holder: Any) -> bool:
        remove_if(holder.metrics, lambda metric: self._takes(outer, holder, metric))
        return not holder.metrics

    def _takes(self, outer: Any, holder: Any, metric: Any) -> bool:
        kind = metric.WhichOneof("data")
        if kind is None or kind in self._passing or (kind == "sum" and not metric.sum.is_monotonic):
            return False
        resource = self._groups.resource(outer.resource, outer.schema_url)
        scope = self._groups.scope(resource, holder.scope, holder.schema_url)
        key, target = self._groups.metric(scope, metric)
        data = getattr(metric, kind)
        is_delta = getattr(data, "aggregation_temporality", _CUMULATIVE) != _CUMULATIVE

        def takes(point: Any) -> bool:
            stream = key + identity(point.attributes)
            held = self._points.get(stream)
            if held is None:
                held = self._points[stream] = getattr(target, kind).data_points.add()
                held.CopyFrom(point)
            elif is_delta:
                add_point(kind, held, point)
            elif point.time_unix_nano > held.time_unix_nano:
                held.CopyFrom(point)
            return True

        with Faults(self._settings.logger) as faults:
            remove_if(data.data_points, faults.or_faulty(takes))
        return True
