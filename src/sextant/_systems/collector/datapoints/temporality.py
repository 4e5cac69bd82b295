"""Conversions between cumulative points, deltas and rates."""

import logging
import math
from typing import Final, final

from librt.strings import BytesWriter
from mypy_extensions import i64

from sextant._systems.collector.datapoints.histograms import Explicit, Histogram
from sextant._systems.collector.datapoints.metric import (
    CUMULATIVE,
    DELTA,
    EXPONENTIAL_HISTOGRAM,
    GAUGE,
    HISTOGRAM,
    SUM,
    Metric,
    metric_of,
)
from sextant._systems.collector.datapoints.points import Number, Point
from sextant._systems.collector.datapoints.scalars import signed
from sextant._systems.collector.datapoints.tracker import (
    CONVERTED,
    INITIAL,
    MISMATCH,
    OLDER_START,
    OUT_OF_ORDER,
    OVERFLOW,
    RESET,
    Tracker,
)
from sextant._systems.collector.pdata.wire_writer import write_fixed64
from sextant._systems.collector.wireplan.nodes import Cursor, Matcher, Node
from sextant._systems.collector.wireplan.views import METRIC_NAME

_SECOND: Final = 1_000_000_000


@final
class ToDelta(Tracker):
    """``cumulative_to_delta``. ``names`` selects the metrics of each kind. Streams age by their points' times."""

    def __init__(self, names: dict[int, Matcher], initial_value: str, started_at: int) -> None:
        super().__init__(list(names), CUMULATIVE, drops_empty=False)
        self._names = names
        self._initial_value = initial_value
        self._started_at = started_at

    def selects(self, metric: Metric) -> bool:
        if not self._names[metric.kind].matches(metric.name):
            return False
        return metric.is_monotonic if metric.kind == SUM else bool(metric.points())

    def end_metric(self, metric: Metric) -> None:
        metric.temporality = DELTA

    def convert(self, point: Point) -> bool:
        if not point.is_recorded():
            return False
        if isinstance(point, Number) and math.isnan(point.double):
            return True
        stream = self.stream(point, _variant(point))
        if stream is None:
            return False
        previous, values = stream.last, point.copy_values()
        stream.seen_at = values.time = point.time
        stream.last = values
        if previous is None:
            return self.counted(self._begin_stream(point))
        outcome = to_delta(point, previous)
        point.start_time = previous.time
        if outcome == CONVERTED and isinstance(values, Histogram) and math.isnan(values.sum):
            assert isinstance(previous, Histogram)
            values.sum = previous.sum
        return self.counted(outcome)

    def _begin_stream(self, point: Point) -> i64:
        """Apply ``initial_value`` to a stream's first point, which is a delta only if the stream has just started."""
        mode, start = self._initial_value, point.start_time
        if mode == "drop" or (mode == "auto" and (start < self._started_at or start == point.time)):
            return INITIAL
        if mode == "keep":
            point.start_time = 0
        if isinstance(point, Histogram):
            point.has_min = point.has_max = False
        elif isinstance(point, Number) and not point.value_tag:
            point.set_integer(0)
        return CONVERTED


def _variant(point: Point) -> bytes:
    """Return the type of value and the start time. A change of either begins a new stream."""
    out = BytesWriter()
    write_fixed64(out, point.value_tag if isinstance(point, Number) else i64(0), signed(point.start_time))
    return out.getvalue()


def to_delta(point: Point, previous: Point) -> i64:
    """Replace a point's values with their increase since the ``previous`` point, and return the outcome."""
    if not point.subtract(previous):
        if isinstance(point, Explicit) and not point.has_layout_of(previous):
            return MISMATCH
        return RESET
    if isinstance(point, Histogram):
        point.has_min = point.has_max = False
    return CONVERTED


@final
class ToCumulative(Tracker):
    """``delta_to_cumulative``. Each point becomes its stream's total, and keeps its own exemplars."""

    def __init__(self, max_streams: int) -> None:
        super().__init__([SUM, HISTOGRAM, EXPONENTIAL_HISTOGRAM], DELTA, drops_empty=True, limit=max_streams)

    def end_metric(self, metric: Metric) -> None:
        metric.temporality = CUMULATIVE

    def convert(self, point: Point) -> bool:
        stream = self.stream(point)
        if stream is None:
            return False
        total = stream.last
        if total is not None:
            if point.start_time < total.start_time:
                return self.counted(OLDER_START)
            if point.time <= total.time:
                return self.counted(OUT_OF_ORDER)
            try:
                continues = point.add(total)
            except ValueError:
                return self.counted(OVERFLOW)
            if continues:
                point.attributes = total.attributes
                point.start_time = total.start_time
                point.flags = total.flags
        stream.last = point
        return self.counted(CONVERTED)


@final
class ToRate(Node):
    """``delta_to_rate``, as an edit of each metric."""

    def __init__(self, names: list[str], logger: logging.Logger) -> None:
        self._names = set(names)
        self._logger = logger

    def get(self, cursor: Cursor) -> object:
        view = cursor.item.settled()
        if view.text(METRIC_NAME) not in self._names:
            return None
        metric = metric_of(view)
        if metric.kind != SUM or metric.temporality != DELTA:
            self._logger.info("Configured metric for rate calculation %s is not a delta sum", metric.name)
            return None
        for point in metric.points():
            assert isinstance(point, Number)
            duration = point.time - point.start_time
            seconds = float(duration // _SECOND) + float(duration % _SECOND) / 1e9  # rounds as Go does
            point.set_double(point.as_float() / seconds if duration > 0 else 0.0)
        if metric.unit:
            metric.unit += b"/s"
        metric.set_kind(GAUGE)
        view.set_encoded(metric.encoded())
        return None
