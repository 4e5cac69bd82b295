"""Lets an OTTL function work on a ``Metric`` or ``Point`` with either engine.

Its getter is given a wire plan's ``Cursor`` or a ``Context`` of decoded messages. It reads a copy from there and writes
the result back, so a statement that fails leaves the metric as it was.
"""

from typing import Any

from sextant._systems.collector.datapoints.metric import (
    KINDS,
    Metric,
    metric_of,
    parse_metric,
    parse_point,
)
from sextant._systems.collector.datapoints.points import Point
from sextant._systems.collector.wireplan.nodes import Cursor


def current_kind(context: Any) -> int:
    if isinstance(context, Cursor):
        return context.item.head_tag if context.item.has_data() else 0
    return KINDS.get(context.metric.WhichOneof("data"), 0)


def current_metric(context: Any) -> Metric:
    if isinstance(context, Cursor):
        return metric_of(context.item)
    return parse_metric(context.metric.SerializeToString())


def replace_metric(context: Any, metric: Metric) -> None:
    if isinstance(context, Cursor):
        context.item.set_encoded(metric.encoded())
    else:
        context.metric.ParseFromString(metric.encoded())


def append_metric(context: Any, metric: Metric) -> None:
    """Append a metric to the current scope, where later statements see it. A metric without points is skipped."""
    if not metric.points():
        return
    if isinstance(context, Cursor):
        context.scope_group.add_child(metric.encoded())
    else:
        context.metrics.add().ParseFromString(metric.encoded())


def current_point(context: Any, kind: int) -> Point:
    if isinstance(context, Cursor):
        return parse_point(kind, context.inner.encoded())
    return parse_point(kind, context.point.SerializeToString())


def replace_point(context: Any, point: Point) -> None:
    if isinstance(context, Cursor):
        context.inner.set_encoded(point.encoded())
    else:
        context.point.ParseFromString(point.encoded())
