"""Go's ``fmt.Sprintf`` for OTTL values, including its ``%!`` error markers."""

from typing import Final

from sextant._shared.foundation.formats.go.durations import format_nanoseconds
from sextant._shared.foundation.formats.go.floats import format_general
from sextant._shared.foundation.formats.go.printf import Printer
from sextant._systems.collector.ottl.values import Duration, Time, Value, raw, rfc3339, to_json, type_name

MAX_WIDTH: Final = 10_000


def _type(value: Value) -> str:
    return "<nil>" if value is None else type_name(value)


def _plain(value: Value) -> str:
    """Write a value as the verb %v does."""
    value = raw(value)
    match value:
        case None:
            return "<nil>"
        case str():
            return value
        case bool():
            return "true" if value else "false"
        case float():
            return format_general(value)
        case bytes():
            return "[" + " ".join(map(str, value)) + "]"
        case list():
            return "[" + " ".join(map(_plain, value)) + "]"
        case dict():
            return "map[" + " ".join(f"{key}:{_plain(value[key])}" for key in sorted(value)) + "]"
        case Time():
            return rfc3339(value)
        case Duration():
            return format_nanoseconds(value.nanoseconds)
        case _:
            return to_json(value)


_PRINTER: Final = Printer(_plain, _type, MAX_WIDTH)


def sprintf(template: str, values: list[Value]) -> str:
    return _PRINTER.sprintf(template, values)
