"""Times and durations in the expression language, with the methods of Go's ``time.Time`` and ``time.Duration``."""

import contextlib
import operator
from collections.abc import Callable
from datetime import UTC
from typing import Any, Final

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.formats.go import time_layout
from sextant._shared.foundation.formats.go.durations import parse_nanoseconds
from sextant._systems.collector.expr.tokens import ExprError
from sextant._systems.collector.ottl.errors import EvalError
from sextant._systems.collector.ottl.functions.gotime import go_layout
from sextant._systems.collector.ottl.functions.zones import local_zone, zone_named
from sextant._systems.collector.ottl.values import SECOND, Duration, Time

_CLOCK: Final = SystemClock()
_LAYOUTS: Final = (
    "2006-01-02",
    "15:04:05",
    "2006-01-02 15:04:05",
    "2006-01-02T15:04:05Z07:00",
    "02 Jan 06 15:04 MST",
    "Monday, 02-Jan-06 15:04:05 MST",
    "Mon, 02 Jan 2006 15:04:05 MST",
)


def _date(text: str, layout: str = "", zone: str = "") -> Time:
    if not all(isinstance(argument, str) for argument in (text, layout, zone)):
        raise ExprError("expected strings")
    if layout:
        return go_layout(layout).parse(text, zone_named(zone))
    for candidate in _LAYOUTS:
        with contextlib.suppress(EvalError):  # the next layout may fit
            return go_layout(candidate).parse(text, UTC)
    raise ExprError(f"invalid date {text}")


def format_time(time: Time, layout: str) -> str:
    """Format a time in its own zone, like Go's ``Time.Format``."""
    pieces = time_layout.chunks(layout)
    pieces[1::2] = [_element(time, chunk) for chunk in pieces[1::2]]
    return "".join(pieces)


def _element(time: Time, chunk: str) -> str:
    if chunk[0] in ".,":
        fraction = f"{chunk[0]}{time.nanoseconds % SECOND:09}"[: len(chunk)]
        return fraction if chunk[1] == "0" else fraction.rstrip("0").rstrip(".,")
    local = time.local
    if not local.utcoffset() or (chunk != "MST" and chunk[0] not in "Z-"):
        return time_layout.format_time(local, chunk)
    name, offset = f"{local:%Z}", f"{local:%z}"
    if chunk == "MST":
        return name if name.isalpha() else offset
    return offset[:3] + chunk[3:].replace("00", offset[3:5], 1)


def arithmetic(function: Callable[[Any, Any], Any], left: Any, right: Any) -> Any:
    """Apply a binary operator, which also compares, adds and subtracts times and durations."""
    if not isinstance(left, Time | Duration) or not isinstance(right, Time | Duration):
        return function(left, right)
    result = function(left.nanoseconds, right.nanoseconds)
    times = [operand for operand in (left, right) if isinstance(operand, Time)]
    if isinstance(result, bool) and type(left) is type(right):
        return result
    if function is operator.sub and type(left) is type(right):
        return Duration(result)
    if (function is operator.add and len(times) < 2) or (function is operator.sub and isinstance(left, Time)):
        return Time(result, times[0].zone) if times else Duration(result)
    raise TypeError("the operator does not apply to these operands")


def _truncated(unit: int) -> Callable[[Any], int]:
    return lambda value: abs(value.nanoseconds) // unit * (-1 if value.nanoseconds < 0 else 1)


FUNCTIONS: Final[dict[str, Callable[..., Any]]] = {
    "now": lambda: Time(int(_CLOCK.now() * SECOND), local_zone()),
    "duration": lambda text: Duration(parse_nanoseconds(text)),
    "date": _date,
    "timezone": lambda name: zone_named(str.strip(name)),
}
METHODS: Final[dict[str, Callable[..., Any]]] = {
    "Unix": lambda time: time.nanoseconds // SECOND,
    "UnixMilli": lambda time: time.nanoseconds // 10**6,
    "UnixMicro": lambda time: time.nanoseconds // 10**3,
    "UnixNano": operator.attrgetter("nanoseconds"),
    "Year": operator.attrgetter("year"),
    **{name: operator.attrgetter(f"local.{name.lower()}") for name in ("Month", "Day", "Hour", "Minute", "Second")},
    "Weekday": lambda time: time.local.isoweekday() % 7,
    "YearDay": lambda time: time.local.timetuple().tm_yday,
    "Format": format_time,
    "In": lambda time, zone: Time(time.nanoseconds, zone),
    "UTC": lambda time: Time(time.nanoseconds),
    "Add": lambda time, duration: arithmetic(operator.add, time, duration),
    "Sub": lambda time, other: arithmetic(operator.sub, time, other),
    "Before": lambda time, other: arithmetic(operator.lt, time, other),
    "After": lambda time, other: arithmetic(operator.gt, time, other),
    "Hours": lambda duration: duration.nanoseconds / (3_600 * SECOND),
    "Minutes": lambda duration: duration.nanoseconds / (60 * SECOND),
    "Seconds": lambda duration: duration.nanoseconds / SECOND,
    "Milliseconds": _truncated(10**6),
    "Microseconds": _truncated(10**3),
    "Nanoseconds": operator.attrgetter("nanoseconds"),
}
