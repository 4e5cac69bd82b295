"""``interval``: holds one point of each stream until it is exported."""

from typing import Final, final

from librt.strings import BytesWriter

from sextant._systems.collector.datapoints.metric import (
    CUMULATIVE,
    GAUGE,
    SUM,
    SUMMARY,
    Metric,
)
from sextant._systems.collector.datapoints.points import Point
from sextant._systems.collector.datapoints.tracker import Tracker
from sextant._systems.collector.pdata.wire_writer import write_bytes
from sextant._systems.collector.wireplan.nodes import Cursor

_RESOURCES: Final = 0x0A
_SCOPES: Final = 0x12
_METRICS: Final = 0x12


@final
class _Group:
    """A resource with its scopes, or a scope with its metrics, each by identity and as it was first seen."""

    def __init__(self, empty: bytes) -> None:
        self.empty = empty
        self.scopes: dict[bytes, _Group] = {}
        self.metrics: dict[bytes, Metric] = {}


@final
class HeldPoints(Tracker):
    """Takes the metrics of these ``kinds`` out of payloads. Deltas are added up; of other points, the latest stays."""

    def __init__(self, kinds: list[int]) -> None:
        super().__init__(kinds, temporality=0, drops_empty=False)
        self._resources: dict[bytes, _Group] = {}
        self._is_delta = False

    def selects(self, metric: Metric) -> bool:
        return metric.kind != SUM or metric.is_monotonic

    def enter(self, cursor: Cursor, metric: Metric) -> None:
        super().enter(cursor, metric)
        self._is_delta = metric.kind not in (GAUGE, SUMMARY) and metric.temporality != CUMULATIVE
        if self.streams.streams:
            return
        if self.resource_identity not in self._resources:
            self._resources[self.resource_identity] = _Group(cursor.resource_group.frame())
        scopes = self._resources[self.resource_identity].scopes
        if self.scope_identity not in scopes:
            scopes[self.scope_identity] = _Group(cursor.scope_group.frame())
        scopes[self.scope_identity].metrics.setdefault(self.streams.key, metric.without_points())

    def convert(self, point: Point) -> bool:
        stream = self.stream(point)
        if stream is None:
            return False
        held = stream.last
        if held is not None and self._is_delta:
            add_delta(point, held)
        if held is None or self._is_delta or point.time > held.time:
            stream.last = point
        return False

    def take(self) -> bytes:
        """Return all that is held as one request, and forget it."""
        out = BytesWriter()
        for key in list(self._resources):
            resource, group = self._resources.pop(key), BytesWriter()
            group.write(resource.empty)
            for identity, scope in resource.scopes.items():
                write_bytes(group, _SCOPES, self._encoded_scope(identity, scope))
            write_bytes(out, _RESOURCES, group.getvalue())
        self.table.forget(self.now + 1)
        return out.getvalue()

    def _encoded_scope(self, identity: bytes, scope: _Group) -> bytes:
        out = BytesWriter()
        out.write(scope.empty)
        for key in list(scope.metrics):
            metric = scope.metrics.pop(key)
            for stream in self.table.of_metric(identity, metric).streams:
                if stream.last is not None:
                    metric.points().append(stream.last)
            write_bytes(out, _METRICS, metric.encoded())
        return out.getvalue()


def add_delta(point: Point, held: Point) -> None:
    """Make a delta cover the ``held`` one too, unless their buckets do not match."""
    if point.add(held):
        point.extend_interval(held)
        point.attributes = held.attributes
        point.exemplars = held.exemplars
        point.flags = held.flags
