"""The paths of metrics, data points and exemplars."""

from operator import attrgetter
from typing import Any, Final

from sextant._systems.collector.ottl.context import Context, Expression
from sextant._systems.collector.ottl.errors import EvalError
from sextant._systems.collector.ottl.paths import fields
from sextant._systems.collector.ottl.paths.fields import Entry, expect, replace_messages
from sextant._systems.collector.ottl.values import Slice, Time, Value, raw, type_name

TYPES: Final = {None: 0, "gauge": 1, "sum": 2, "histogram": 3, "exponential_histogram": 4, "summary": 5}

METRIC_ENUMS: Final = {
    "AGGREGATION_TEMPORALITY_UNSPECIFIED": 0,
    "AGGREGATION_TEMPORALITY_DELTA": 1,
    "AGGREGATION_TEMPORALITY_CUMULATIVE": 2,
    **{f"METRIC_DATA_TYPE_{(name or 'none').upper()}": number for name, number in TYPES.items()},
}
POINT_ENUMS: Final = {"FLAG_NONE": 0, "FLAG_NO_RECORDED_VALUE": 1, **METRIC_ENUMS}


def _data(context: Context) -> Any:
    """Return the metric's typed data (gauge, sum and so on), or None if the metric has no type."""
    kind = context.metric.WhichOneof("data")
    return None if kind is None else getattr(context.metric, kind)


def _of_data(name: str, kind: type, type_: str) -> Entry:
    """Return the OTTL getter and setter of the field ``name``, which only some metric types have.

    The setter requires the Python type ``kind``, which its error message calls ``type_``.
    """

    def set_(context: Context, value: Value) -> None:
        expect(value, kind, type_)
        data = _data(context)
        if hasattr(data, name):
            setattr(data, name, value)

    return Entry(Expression(lambda context: getattr(_data(context), name, None), set_))


def _set_points(context: Context, value: Value) -> None:
    data = _data(context)
    if data is not None:
        replace_messages(data.data_points, value)


def _keep_type(_: Context, value: Value) -> None:
    """The setter of a metric's ``type``, which changes nothing, as in the Collector. Only functions convert types."""
    expect(value, int, "int64")


METRIC: Final[dict[str, Entry]] = {
    "name": fields.text("metric", "name"),
    "description": fields.text("metric", "description"),
    "unit": fields.text("metric", "unit"),
    "type": Entry(Expression(lambda context: TYPES[context.metric.WhichOneof("data")], _keep_type)),
    "aggregation_temporality": _of_data("aggregation_temporality", int, "int64"),
    "is_monotonic": _of_data("is_monotonic", bool, "bool"),
    "data_points": Entry(Expression(lambda context: getattr(_data(context), "data_points", None), _set_points)),
    "metadata": fields.attributes("metric.metadata"),
}


def _of_point(name: str, kind: type, mask: int = 0) -> Entry:
    """Return the OTTL getter and setter of the field ``name``, which only some data point types have.

    As in the Collector, setting a value of the wrong type is ignored.
    """

    def set_(context: Context, value: Value) -> None:
        if type(value) is kind and hasattr(context.point, name):
            number: Any = value
            setattr(context.point, name, number & mask if mask else number)

    return Entry(Expression(lambda context: getattr(context.point, name, None), set_))


def _point_time(name: str) -> Entry:
    get = attrgetter(f"point.{name}")

    def set_(context: Context, value: Value) -> None:
        if isinstance(value, Time):
            setattr(context.point, name, value.nanoseconds & (1 << 64) - 1)

    return Entry(Expression(lambda context: Time(get(context)), set_))


def _numbers(owner: str, name: str, kind: type) -> Entry:
    """Return the path accessors for a numeric list, such as bucket counts, that only some data point types have."""

    def holder(context: Context) -> Any:
        return getattr(context.point, owner, None) if owner else context.point

    def get(context: Context) -> Value:
        found = getattr(holder(context), name, None)
        return None if found is None else list(found)

    def set_(context: Context, value: Value) -> None:
        target = getattr(holder(context), name, None)
        if target is None:
            return
        if not isinstance(value, Slice | list) or any(type(item) is not kind for item in raw(value)):
            raise EvalError(f"cannot set a list of numbers from a value type: {type_name(value)}")
        target[:] = raw(value)

    return Entry(Expression(get, set_))


def _buckets(name: str) -> Entry:
    def get(context: Context) -> Value:
        return getattr(context.point, name, None)

    def set_(context: Context, value: Value) -> None:
        target = get(context)
        if target is not None and type(value) is type(target):
            target.CopyFrom(value)

    def set_offset(context: Context, value: Value) -> None:
        target = get(context)
        if target is not None and type(value) is int:
            target.offset = value

    offset = Expression(lambda context: getattr(get(context), "offset", None), set_offset)
    return Entry(
        Expression(get, set_), fields={"offset": Entry(offset), "bucket_counts": _numbers(name, "bucket_counts", int)}
    )


def _list_of_point(name: str) -> Entry:
    def set_(context: Context, value: Value) -> None:
        target = getattr(context.point, name, None)
        if target is not None:
            replace_messages(target, value)

    return Entry(Expression(lambda context: getattr(context.point, name, None), set_))


DATA_POINT: Final[dict[str, Entry]] = {
    "attributes": fields.attributes("point.attributes"),
    "start_time_unix_nano": _of_point("start_time_unix_nano", int, (1 << 64) - 1),
    "time_unix_nano": _of_point("time_unix_nano", int, (1 << 64) - 1),
    "start_time": _point_time("start_time_unix_nano"),
    "time": _point_time("time_unix_nano"),
    "value_double": _of_point("as_double", float),
    "value_int": _of_point("as_int", int),
    "exemplars": _list_of_point("exemplars"),
    "flags": _of_point("flags", int, (1 << 32) - 1),
    "count": _of_point("count", int, (1 << 64) - 1),
    "sum": _of_point("sum", float),
    "bucket_counts": _numbers("", "bucket_counts", int),
    "explicit_bounds": _numbers("", "explicit_bounds", float),
    "scale": _of_point("scale", int),
    "zero_count": _of_point("zero_count", int, (1 << 64) - 1),
    "positive": _buckets("positive"),
    "negative": _buckets("negative"),
    "quantile_values": _list_of_point("quantile_values"),
}


def _number(name: str, kind: type) -> Entry:
    """Return the path accessors for an exemplar's int or double value.

    As in the Collector, it reads as zero if the exemplar holds the other type.
    """

    def set_(context: Context, value: Value) -> None:
        if type(value) is kind:
            setattr(context.exemplar, name, value)

    return Entry(Expression(attrgetter(f"exemplar.{name}"), set_))


EXEMPLAR: Final[dict[str, Entry]] = {
    "filtered_attributes": fields.attributes("exemplar.filtered_attributes"),
    "time_unix_nano": fields.unix_nano("exemplar", "time_unix_nano"),
    "time": fields.instant("exemplar", "time_unix_nano"),
    "double_value": _number("as_double", float),
    "int_value": _number("as_int", int),
    "trace_id": fields.identifier("exemplar", "trace_id", "TraceID"),
    "span_id": fields.identifier("exemplar", "span_id", "SpanID"),
}
