"""The converters of times and durations."""

from typing import Final

from sextant._shared.foundation.formats.go.durations import parse_nanoseconds
from sextant._systems.collector.ottl.context import Expression, Getter
from sextant._systems.collector.ottl.errors import EvalError
from sextant._systems.collector.ottl.functions.layouts import in_current_year
from sextant._systems.collector.ottl.functions.strptime import directives, format_time, parse_time
from sextant._systems.collector.ottl.functions.zones import default_zone, zone_named
from sextant._systems.collector.ottl.signature import (
    DURATION,
    INT,
    STRING,
    TIME,
    Environment,
    Functions,
    Type,
    declare,
    declare_builder,
)
from sextant._systems.collector.ottl.values import SECOND, Duration, Time, Value, type_name

TIMES: Final[Functions] = {}
_TIME: Final = ("value", TIME)
_DURATION: Final = ("value", DURATION)
_YEAR_1: Final = -62_135_596_800 * SECOND  # the zero of Go's Truncate


def _layout(value: Value) -> str:
    if not isinstance(value, str):
        raise EvalError(f"expected string but got {type_name(value)}")
    if not value:
        raise EvalError("format cannot be nil")
    directives(value)
    return value


def _locale(value: Value) -> str:
    if not isinstance(value, str) or value.partition("-")[0] not in {"", "en"}:
        raise EvalError(f"unsupported locale: {value} (valid values: en, and its regions)")
    return value


_LAYOUT: Final = Type(_layout, is_strict=True)
_LOCATION: Final = Type(lambda value: zone_named(value) if STRING.convert(value) else None, is_strict=True)


def time_(target: str, layout: str, location: Value, _: str) -> Time:
    if not target:
        raise EvalError("time cannot be nil")
    return parse_time(target, layout, location or default_zone(layout))


@declare_builder(
    TIMES,
    "Time",
    ("target", STRING),
    ("format", _LAYOUT),
    ("location", _LOCATION, None),
    ("locale", Type(_locale, is_strict=True), ""),
)
def build_time(environment: Environment, *arguments: Expression) -> Getter:
    """Build ``Time``, which needs the clock for a time without a year."""
    target, layout, location, locale = (argument.get for argument in arguments)
    return lambda context: in_current_year(
        time_(target(context), layout(context), location(context), locale(context)), environment.now()
    )


@declare(TIMES, "FormatTime", ("time", TIME), ("format", _LAYOUT))
def format_time_(time: Time, layout: str) -> str:
    return format_time(time, layout)


@declare_builder(TIMES, "Now")
def build_now(environment: Environment, *_: Expression) -> Getter:
    return lambda _: Time(environment.now())


@declare(TIMES, "TruncateTime", ("time", TIME), ("duration", DURATION))
def truncate_time(time: Time, duration: Duration) -> Time:
    if duration.nanoseconds <= 0:
        return time
    return Time(time.nanoseconds - (time.nanoseconds - _YEAR_1) % duration.nanoseconds, time.zone)


@declare(TIMES, "Unix", ("seconds", INT), ("nanoseconds", INT, 0))
def unix(seconds: int, nanoseconds: int) -> Time:
    return Time(seconds * SECOND + nanoseconds)


@declare(TIMES, "UnixNano", _TIME)
def unix_nano(value: Time) -> int:
    return value.nanoseconds


@declare(TIMES, "UnixMicro", _TIME)
def unix_micro(value: Time) -> int:
    return value.nanoseconds // 1_000


@declare(TIMES, "UnixMilli", _TIME)
def unix_milli(value: Time) -> int:
    return value.nanoseconds // 1_000_000


@declare(TIMES, "UnixSeconds", _TIME)
def unix_seconds(value: Time) -> int:
    return value.nanoseconds // SECOND


@declare(TIMES, "Year", _TIME)
def year(value: Time) -> int:
    return value.year


@declare(TIMES, "Month", _TIME)
def month(value: Time) -> int:
    return value.local.month


@declare(TIMES, "Day", _TIME)
def day(value: Time) -> int:
    return value.local.day


@declare(TIMES, "Weekday", _TIME)
def weekday(value: Time) -> int:
    return value.local.isoweekday() % 7


@declare(TIMES, "Hour", _TIME)
def hour(value: Time) -> int:
    return value.local.hour


@declare(TIMES, "Minute", _TIME)
def minute(value: Time) -> int:
    return value.local.minute


@declare(TIMES, "Second", _TIME)
def second(value: Time) -> int:
    return value.local.second


@declare(TIMES, "Nanosecond", _TIME)
def nanosecond(value: Time) -> int:
    return value.nanoseconds % SECOND


@declare(TIMES, "Duration", ("duration", STRING))
def duration(text: str) -> Duration:
    try:
        return Duration(parse_nanoseconds(text))
    except ValueError as error:
        raise EvalError(str(error)) from error


def _whole(value: Duration, unit: int) -> int:
    quotient = abs(value.nanoseconds) // unit
    return quotient if value.nanoseconds >= 0 else -quotient


@declare(TIMES, "Nanoseconds", _DURATION)
def nanoseconds(value: Duration) -> int:
    return value.nanoseconds


@declare(TIMES, "Microseconds", _DURATION)
def microseconds(value: Duration) -> int:
    return _whole(value, 1_000)


@declare(TIMES, "Milliseconds", _DURATION)
def milliseconds(value: Duration) -> int:
    return _whole(value, 1_000_000)


@declare(TIMES, "Seconds", _DURATION)
def seconds(value: Duration) -> float:
    return value.nanoseconds / SECOND


@declare(TIMES, "Minutes", _DURATION)
def minutes(value: Duration) -> float:
    return value.nanoseconds / (60 * SECOND)


@declare(TIMES, "Hours", _DURATION)
def hours(value: Duration) -> float:
    return value.nanoseconds / (3_600 * SECOND)


@declare_builder(TIMES, "UUID")
def build_uuid(environment: Environment, *_: Expression) -> Getter:
    return lambda _: _uuid(environment.random(16), 4)


@declare_builder(TIMES, "UUIDv7")
def build_uuid_v7(environment: Environment, *_: Expression) -> Getter:
    return lambda _: _uuid((environment.now() // 1_000_000).to_bytes(6, "big") + environment.random(10), 7)


def _uuid(data: bytes, version: int) -> str:
    digits = bytearray(data)
    digits[6] = digits[6] & 0x0F | version << 4
    digits[8] = digits[8] & 0x3F | 0x80
    text = digits.hex()
    return "-".join((text[:8], text[8:12], text[12:16], text[16:20], text[20:]))
