"""The ``count`` connector's work on each item. A series is known by the encoded attributes of its data point."""

from collections.abc import Callable
from typing import Final, final

from librt.strings import BytesWriter
from mypy_extensions import i64

from sextant._systems.collector.pdata.wire_writer import write_bytes, write_fixed64
from sextant._systems.collector.wireplan.attributes import Pair
from sextant._systems.collector.wireplan.nodes import RESOURCE, SCOPE, Cursor, Node
from sextant._systems.collector.wireplan.views import View

_POINT_ATTRIBUTES: Final = 0x3A
_AS_INT: Final = 0x31
_DATA_POINTS: Final = 0x0A


@final
class SeriesOf(Node):
    """An item's series, or None if the item lacks an attribute or fails the ``condition``.

    ``defaults`` has the attributes, each with its default or with an empty value.
    """

    def __init__(self, defaults: list[Pair], condition: Node | None) -> None:
        self._defaults = defaults
        self._condition = condition

    def get(self, cursor: Cursor) -> object:
        out = BytesWriter()
        for default in self._defaults:
            pair = cursor.view(cursor.role).lookup(default.key)
            if pair is None:
                pair = cursor.view(SCOPE).lookup(default.key)
            if pair is None:
                pair = cursor.view(RESOURCE).lookup(default.key)
            if pair is None:
                if default.is_nil():
                    return None
                pair = default
            pair.write(out, _POINT_ATTRIBUTES)
        return out.getvalue() if self._condition is None or self._condition.test(cursor) else None


@final
class ResourceCounts:
    """The counts of one resource by metric and series, and the time range of its items."""

    def __init__(self, metric_count: int) -> None:
        self.metrics: list[dict[bytes, int]] = [{} for _ in range(metric_count)]
        self.first_time = 0
        self.last_time = 0

    def see_time(self, time: int) -> None:
        if time:
            self.first_time = min(self.first_time or time, time)
            self.last_time = max(self.last_time, time)


@final
class Tally(Node):
    """Counts the visited items of one payload. ``metrics`` has a node like ``SeriesOf`` for each metric."""

    def __init__(self, metrics: list[Node], time_tags: list[int], on_error: Callable[[Exception], None]) -> None:
        self.by_resource: dict[View, ResourceCounts] = {}
        self._metrics = metrics
        self._time_tags = time_tags
        self._on_error = on_error

    def get(self, cursor: Cursor) -> object:
        try:
            all_series = [metric.get(cursor) for metric in self._metrics]
        except Exception as error:  # noqa: BLE001 - the connector decides
            self._on_error(error)
            return None
        counts = self.by_resource.get(cursor.resource_group)
        if counts is None:
            counts = self.by_resource[cursor.resource_group] = ResourceCounts(len(self._metrics))
        for tag in self._time_tags:
            counts.see_time(cursor.view(cursor.role).fixed64(tag))
        for index, series in enumerate(all_series):
            if isinstance(series, bytes):
                by_series = counts.metrics[index]
                by_series[series] = by_series.get(series, 0) + 1
        return None


def encoded_points(by_series: dict[bytes, int], times: bytes) -> bytes:
    """Return the ``data_points`` of a ``Sum``. ``times`` are the encoded fields that all points share."""
    out = BytesWriter()
    for attributes, count in by_series.items():
        point = BytesWriter()
        point.write(times)
        write_fixed64(point, _AS_INT, i64(count))
        point.write(attributes)
        write_bytes(out, _DATA_POINTS, point.getvalue())
    return out.getvalue()
