"""How earlier releases' ``count`` connector kept its counts."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from opentelemetry.proto.metrics.v1.metrics_pb2 import Metric

from sextant.telemetry.ottl.values import Map, Value
from sextant.telemetry.pdata.identity import identity


@dataclass(slots=True)
class Counts:
    """The ``count`` connector's counts for one resource and item type, by metric and attributes.

    It also tracks the time range of the counted items.
    """

    points: dict[str, dict[bytes, Any]] = field(default_factory=dict)
    first: int = 0
    last: int = 0

    def see(self, time: int) -> None:
        if time:
            self.first = min(self.first or time, time)
            self.last = max(self.last, time)

    def add(self, name: str, attributes: Mapping[str, Value]) -> None:
        point = Metric().sum.data_points.add()
        for key, value in attributes.items():
            Map(point.attributes).put(key, value)
        kept = self.points.setdefault(name, {}).setdefault(identity(point.attributes), point)
        kept.as_int += 1
