"""The paths of log records."""

from typing import Final

from sextant._systems.collector.ottl.context import Context, Expression
from sextant._systems.collector.ottl.paths import fields
from sextant._systems.collector.ottl.paths.fields import Entry, expect
from sextant._systems.collector.ottl.paths.indexing import indexed_value
from sextant._systems.collector.ottl.values import Value, get_value, set_value, to_text

_LEVELS: Final = ("TRACE", "DEBUG", "INFO", "WARN", "ERROR", "FATAL")

LOG_ENUMS: Final = {
    "SEVERITY_NUMBER_UNSPECIFIED": 0,
    **{
        f"SEVERITY_NUMBER_{level}{step or ''}": 4 * index + (step or 1)
        for index, level in enumerate(_LEVELS)
        for step in (0, 2, 3, 4)
    },
}


def _set_text(context: Context, value: Value) -> None:
    expect(value, str, "string")
    context.log.body.string_value = value


_BODY: Final = Entry(
    Expression(lambda context: get_value(context.log.body), lambda context, value: set_value(context.log.body, value)),
    lambda keys: indexed_value(lambda context: context.log.body, keys),
    {"string": Entry(Expression(lambda context: to_text(get_value(context.log.body)), _set_text))},
)

LOG: Final[dict[str, Entry]] = {
    "time_unix_nano": fields.unix_nano("log", "time_unix_nano"),
    "observed_time_unix_nano": fields.unix_nano("log", "observed_time_unix_nano"),
    "time": fields.instant("log", "time_unix_nano"),
    "observed_time": fields.instant("log", "observed_time_unix_nano"),
    "severity_number": fields.number("log", "severity_number"),
    "severity_text": fields.text("log", "severity_text"),
    "body": _BODY,
    "attributes": fields.attributes("log.attributes"),
    "dropped_attributes_count": fields.number("log", "dropped_attributes_count"),
    "flags": fields.number("log", "flags"),
    "trace_id": fields.identifier("log", "trace_id", "TraceID"),
    "span_id": fields.identifier("log", "span_id", "SpanID"),
    "event_name": fields.text("log", "event_name"),
}
