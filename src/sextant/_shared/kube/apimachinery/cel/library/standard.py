"""The CEL standard library: operators, conversions, time functions and the standard functions."""

import datetime as dt
import math
import re
from collections.abc import Mapping
from typing import Any, Final
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from sextant._shared.foundation.formats.go.floats import format_general
from sextant._shared.foundation.formats.regex import PatternError, Regex
from sextant._shared.kube.apimachinery.cel.functions import Library, no_overload
from sextant._shared.kube.apimachinery.cel.values import (
    EPOCH,
    INT64_MAX,
    INT64_MIN,
    NANOS,
    UINT64_MAX,
    Duration,
    EvaluationError,
    Optional,
    Timestamp,
    TypeValue,
    UInt,
    checked_duration,
    checked_timestamp,
    equal,
    parse_duration,
    parse_timestamp,
    type_name,
)

STANDARD: Final = Library()
define = STANDARD.define
Number = int | float
_SIZED: Final = (str, bytes, list, dict)


def text_cost(text: Any, *_: Any) -> int:
    """Return the cost of scanning a string: a tenth of its length."""
    return ((len(text) if isinstance(text, str | bytes) else 1) + 9) // 10


def rewriting_cost(text: Any, *_: Any) -> int:
    """Return the cost of scanning a string and building another."""
    return (_length(text) + 4) // 5


def both_cost(left: Any, right: Any) -> int:
    """Return the cost of an operator that scans both operands."""
    return (_length(left) + _length(right) + 9) // 10 or int(isinstance(left, list))


def comparison_cost(left: Any, right: Any) -> int:
    """Return the cost of a comparison, which depends on the shorter operand."""
    return (min(_length(left), _length(right)) + 9) // 10


def _length(value: Any) -> int:
    if isinstance(value, _SIZED):
        return len(value)
    return _length(value.value) if type(value) is Optional else 1


def pattern_cost(text: Any, pattern: Any, *_: Any) -> int:
    long = isinstance(text, str) and isinstance(pattern, str)
    return math.ceil((len(text) + 1) / 10) * math.ceil(len(pattern) / 4) if long else 1


def int64(value: int) -> int:
    if not INT64_MIN <= value <= INT64_MAX:
        raise EvaluationError("integer overflow")
    return value


def uint64(value: int) -> UInt:
    if not 0 <= value <= UINT64_MAX:
        raise EvaluationError("unsigned integer overflow")
    return UInt(value)


# ----------------------------------------------------------------------------------------------------------- arithmetic
@define(
    "_+_(int,int) int",
    "_+_(uint,uint) uint",
    "_+_(double,double) double",
    "_+_(string,string) string",
    "_+_(bytes,bytes) bytes",
    "_+_(list<A>,list<A>) list<A>",
    "_+_(duration,duration) duration",
    "_+_(timestamp,duration) timestamp",
    "_+_(duration,timestamp) timestamp",
    cost=lambda left, right: both_cost(left, right) if isinstance(left, str | bytes) else 1,
    work=both_cost,
)
def add(left: Any, right: Any) -> Any:
    kind, other = type(left), type(right)
    if kind is other:
        if kind is int:
            return int64(left + right)
        if kind is UInt:
            return uint64(int(left) + int(right))
        if kind in (str, float, bytes, list):
            return left + right
        if kind is Duration:
            return checked_duration(left.nanos + right.nanos)
    if {kind, other} == {Timestamp, Duration}:
        return checked_timestamp(left.nanos + right.nanos)
    raise no_overload("_+_", left, right)


@define(
    "_-_(int,int) int",
    "_-_(uint,uint) uint",
    "_-_(double,double) double",
    "_-_(duration,duration) duration",
    "_-_(timestamp,duration) timestamp",
    "_-_(timestamp,timestamp) duration",
)
def subtract(left: Any, right: Any) -> Any:
    kind, other = type(left), type(right)
    if kind is other:
        if kind is int:
            return int64(left - right)
        if kind is UInt:
            return uint64(int(left) - int(right))
        if kind is float:
            return left - right
        if kind in (Duration, Timestamp):
            return checked_duration(left.nanos - right.nanos)
    if kind is Timestamp and other is Duration:
        return checked_timestamp(left.nanos - right.nanos)
    raise no_overload("_-_", left, right)


@define("_*_(int,int) int", "_*_(uint,uint) uint", "_*_(double,double) double")
def multiply(left: Any, right: Any) -> Any:
    kind = type(left)
    if kind is not type(right) or kind not in (int, UInt, float):
        raise no_overload("_*_", left, right)
    return int64(left * right) if kind is int else uint64(int(left) * int(right)) if kind is UInt else left * right


@define("_/_(int,int) int", "_/_(uint,uint) uint", "_/_(double,double) double")
def divide(left: Any, right: Any) -> Any:
    """Divide. Integers truncate towards zero; a double divided by zero is infinite."""
    kind = type(left)
    if kind is not type(right) or kind not in (int, UInt, float):
        raise no_overload("_/_", left, right)
    if kind is float:
        if right:
            return left / right
        return math.nan if left == 0 or math.isnan(left) else math.copysign(math.inf, left) * math.copysign(1, right)
    if not right:
        raise EvaluationError("division by zero")
    whole = abs(left) // abs(right)
    return UInt(whole) if kind is UInt else int64(whole if (left < 0) == (right < 0) else -whole)


@define("_%_(int,int) int", "_%_(uint,uint) uint")
def modulo(left: Any, right: Any) -> Any:
    """Return the remainder, which has the sign of the dividend."""
    kind = type(left)
    if kind is not type(right) or kind not in (int, UInt):
        raise no_overload("_%_", left, right)
    if not right:
        raise EvaluationError("modulus by zero")
    rest = abs(left) % abs(right)
    return UInt(rest) if kind is UInt else -rest if left < 0 else rest


@define("-_(int) int", "-_(double) double")
def negate(value: Any) -> Any:
    if type(value) not in (int, float):
        raise no_overload("-_", value)
    return int64(-value) if type(value) is int else -value


@define("!_(bool) bool")
def invert(value: Any) -> bool:
    if type(value) is not bool:
        raise no_overload("!_", value)
    return not value


# ----------------------------------------------------------------------------------------------------------- comparison
@define("_==_(A,A) bool", cost=comparison_cost)
def same(left: Any, right: Any) -> bool:
    return equal(left, right)


@define("_!=_(A,A) bool", cost=comparison_cost)
def different(left: Any, right: Any) -> bool:
    return not equal(left, right)


_ORDERED: Final = (str, bytes, bool, Duration, Timestamp)
_NUMBERS: Final = ("int", "uint", "double")
_COMPARED: Final = [
    *((number, other) for number in _NUMBERS for other in _NUMBERS),
    *((type_name, type_name) for type_name in ("string", "bytes", "bool", "duration", "timestamp")),
]


def _comparisons(operator: str) -> list[str]:
    return [f"{operator}({one},{other}) bool" for one, other in _COMPARED]


def check_comparable(name: str, left: Any, right: Any) -> None:
    """Raise unless two CEL values can be ordered: both must be numbers, or of the same ordered type."""
    kind, other = type(left), type(right)
    if kind is other and (kind in _ORDERED or kind in (int, float, UInt)):
        return
    if kind is bool or other is bool or not (isinstance(left, Number) and isinstance(right, Number)):
        raise no_overload(name, left, right)


@define(*_comparisons("_<_"), cost=comparison_cost)
def less(left: Any, right: Any) -> bool:
    check_comparable("_<_", left, right)
    return bool(left < right)


@define(*_comparisons("_<=_"), cost=comparison_cost)
def at_most(left: Any, right: Any) -> bool:
    check_comparable("_<=_", left, right)
    return bool(left <= right)


@define(*_comparisons("_>_"), cost=comparison_cost)
def greater(left: Any, right: Any) -> bool:
    check_comparable("_>_", left, right)
    return bool(left > right)


@define(*_comparisons("_>=_"), cost=comparison_cost)
def at_least(left: Any, right: Any) -> bool:
    check_comparable("_>=_", left, right)
    return bool(left >= right)


@define("@in(A,list<A>) bool", "@in(A,map<A,B>) bool", cost=lambda _, many: len(many) if type(many) is list else 1)
def contained(value: Any, many: Any) -> bool:
    if isinstance(many, Mapping):
        return key_in(many, value)
    if not isinstance(many, list):
        raise no_overload("@in", value, many)
    return any(equal(value, element) for element in many)


def key_in(many: Mapping[Any, Any], key: Any) -> bool:
    """The CEL ``in`` operator for maps. Numeric keys match across numeric types, but true does not match 1."""
    if isinstance(key, list | dict):
        raise no_overload("@in", key, many)
    return key in many and (type(key) is str or any(equal(key, element) for element in many))


# ----------------------------------------------------------------------------------------------------- text and regexes
@define("size(string) int", "size(bytes) int", "size(list<A>) int", "size(map<A,B>) int")
@define("(string).size() int", "(bytes).size() int", "(list<A>).size() int", "(map<A,B>).size() int")
def size(value: Any) -> int:
    """Return a value's size. Strings are measured in code points, not bytes."""
    if not isinstance(value, str | bytes | list | Mapping):
        raise no_overload("size", value)
    return len(value)


@define("(string).contains(string) bool", cost=lambda text, part: text_cost(text) * text_cost(part))
def contains(text: str, part: str) -> bool:
    return part in text


@define("(string).startsWith(string) bool", cost=lambda _, part: text_cost(part))
def starts_with(text: str, part: str) -> bool:
    return text.startswith(part)


@define("(string).endsWith(string) bool", cost=lambda _, part: text_cost(part))
def ends_with(text: str, part: str) -> bool:
    return text.endswith(part)


@define("(string).matches(string) bool", "matches(string,string) bool", cost=pattern_cost)
def matches(text: str, pattern: str) -> bool:
    return regex(pattern).search(text)


def regex(pattern: str) -> Regex:
    try:
        return Regex(pattern)
    except PatternError as error:
        raise EvaluationError(str(error)) from error


# ---------------------------------------------------------------------------------------------------------- conversions
@define(
    "int(int) int", "int(uint) int", "int(double) int", "int(string) int", "int(timestamp) int", "int(duration) int"
)
def to_int(value: Any) -> int:
    if isinstance(value, str):
        return int64(_whole(value, "int"))
    if isinstance(value, Timestamp):
        return value.nanos // NANOS
    if isinstance(value, Duration):
        return value.nanos
    if isinstance(value, float) and not math.isfinite(value):
        raise EvaluationError("integer overflow")
    return int64(int(value))


@define("uint(uint) uint", "uint(int) uint", "uint(double) uint", "uint(string) uint")
def to_uint(value: Any) -> UInt:
    if isinstance(value, str):
        return uint64(_whole(value, "uint"))
    if isinstance(value, float) and not math.isfinite(value):
        raise EvaluationError("unsigned integer overflow")
    return uint64(int(value))


def _no_conversion(kind: str) -> EvaluationError:
    return EvaluationError(f"type conversion error from 'string' to '{kind}'")


def _whole(text: str, kind: str) -> int:
    if len(text) > 20 or not re.fullmatch(r"[+-]?[0-9]+", text):
        raise _no_conversion(kind)
    return int(text)


@define("double(double) double", "double(int) double", "double(uint) double", "double(string) double")
def to_double(value: Any) -> float:
    try:
        if isinstance(value, str) and ("_" in value or value != value.strip()):
            raise ValueError  # noqa: TRY301 - Python reads more than Go
        return float(value)
    except ValueError as error:
        raise _no_conversion("double") from error


@define(
    *(
        f"string({type_name}) string"
        for type_name in ("string", "int", "uint", "double", "bool", "bytes", "timestamp", "duration")
    ),
    cost=lambda value: text_cost(value) if type(value) is bytes else 1,
)
def to_string(value: Any) -> str:
    if isinstance(value, bytes):
        try:
            return value.decode()
        except UnicodeDecodeError as error:
            raise EvaluationError("invalid UTF-8 in bytes, cannot convert to string") from error
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, float):
        return format_general(value)
    if isinstance(value, str | int | Timestamp | Duration):
        return str(value)
    own = getattr(value, "cel_text", None)
    if own is None:
        raise no_overload("string", value)
    return str(own())


@define("bytes(bytes) bytes", "bytes(string) bytes", cost=lambda one: 1 if type(one) is bytes else text_cost(one))
def to_bytes(value: str | bytes) -> bytes:
    return value.encode() if isinstance(value, str) else value


@define("bool(bool) bool", "bool(string) bool")
def to_bool(value: str | bool) -> bool:
    if isinstance(value, bool):
        return value
    if value in ("1", "t", "T", "TRUE", "true", "True"):
        return True
    if value in ("0", "f", "F", "FALSE", "false", "False"):
        return False
    raise _no_conversion("bool")


@define("dyn(A) dyn")
def to_dyn(value: Any) -> Any:
    return value


@define("type(A) type")
def type_of(value: Any) -> TypeValue:
    return TypeValue(type_name(value))


# ---------------------------------------------------------------------------------------------------------------- times
@define("duration(string) duration", "duration(duration) duration")
def to_duration(value: str | Duration) -> Duration:
    try:
        return parse_duration(value) if isinstance(value, str) else value
    except EvaluationError as error:
        raise _no_conversion("google.protobuf.Duration") from error


@define("timestamp(string) timestamp", "timestamp(timestamp) timestamp", "timestamp(int) timestamp")
def to_timestamp(value: Any) -> Timestamp:
    if isinstance(value, str):
        return parse_timestamp(value)
    return value if isinstance(value, Timestamp) else checked_timestamp(value * NANOS)


def _local(value: Timestamp, zone: str) -> dt.datetime:
    moment = EPOCH + dt.timedelta(microseconds=value.nanos // 1000)
    if not zone or zone == "UTC":
        return moment
    if ":" in zone:
        sign, text = (-1 if zone.startswith("-") else 1), zone.lstrip("+-")
        hours, _, minutes = text.partition(":")
        if not (hours.isdecimal() and minutes.isdecimal()):
            raise EvaluationError(f"unknown time zone {zone}")
        return moment + sign * dt.timedelta(hours=int(hours), minutes=int(minutes))
    try:
        return moment.replace(tzinfo=dt.UTC).astimezone(ZoneInfo(zone))
    except (ZoneInfoNotFoundError, ValueError) as error:
        raise EvaluationError(f"unknown time zone {zone}") from error


def _part(name: str, of_time: Any, of_duration: Any = None) -> None:
    """Declare a CEL timestamp accessor such as ``getHours``; ``of_time`` extracts its value from the time.

    ``of_duration``, if given, extracts it from a duration's nanoseconds, and adds the overload for durations.

    For durations, hours, minutes and seconds are totals; milliseconds are those within the second.
    """

    def part(value: Any, zone: str = "") -> int:
        if isinstance(value, Duration) and of_duration is not None:
            return int(of_duration(value.nanos))
        if not isinstance(value, Timestamp):
            raise no_overload(name, value)
        return int(of_time(_local(value, zone)))

    forms = [f"(timestamp).{name}() int", f"(timestamp).{name}(string) int"]
    define(*forms, *([f"(duration).{name}() int"] if of_duration is not None else []))(part)


_part("getFullYear", lambda moment: moment.year)
_part("getMonth", lambda moment: moment.month - 1)
_part("getDayOfYear", lambda moment: moment.timetuple().tm_yday - 1)
_part("getDayOfMonth", lambda moment: moment.day - 1)
_part("getDate", lambda moment: moment.day)
_part("getDayOfWeek", lambda moment: moment.isoweekday() % 7)
_part("getHours", lambda moment: moment.hour, lambda nanos: math.trunc(nanos / (3600 * NANOS)))
_part("getMinutes", lambda moment: moment.minute, lambda nanos: math.trunc(nanos / (60 * NANOS)))
_part("getSeconds", lambda moment: moment.second, lambda nanos: math.trunc(nanos / NANOS))
_part("getMilliseconds", lambda moment: moment.microsecond // 1000, lambda nanos: math.fmod(nanos, NANOS) // 1_000_000)
