"""Operations on the values of expressions, with Go's types: a bool is no number, and strings are indexed by byte."""

import math
import operator
from collections.abc import Callable
from typing import Any, Final

from sextant._shared.foundation.formats.go.durations import format_nanoseconds
from sextant._shared.foundation.formats.go.floats import format_general
from sextant._systems.collector.expr import times
from sextant._systems.collector.expr.tokens import ExprError
from sextant._systems.collector.ottl.values import Duration, Time

MEMORY_BUDGET: Final = 1_000_000
"""A range or a repeated string must be shorter than this."""
NUMBERS: Final = (int, float)
ORDERINGS: Final[dict[str, Callable[[Any, Any], Any]]] = {
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}


def expect[T](kind: type[T], value: Any) -> T:
    """Return ``value``, or raise ``ExprError`` if it is not exactly of that type."""
    if type(value) is not kind:
        raise ExprError(f"expected {kind.__name__}, but got {type(value).__name__}")
    return value


def number(value: Any) -> Any:
    """Return ``value``, or raise ``ExprError`` if it is not a number."""
    if type(value) not in NUMBERS:
        raise ExprError(f"expected a number, but got {type(value).__name__}")
    return value


def wrapped(value: Any) -> Any:
    """Wrap an integer around at 64 bits. Other values stay as they are."""
    return (value + (1 << 63)) % (1 << 64) - (1 << 63) if type(value) is int else value


def to_int(value: Any) -> int:
    """Truncate a number. One that has no 64-bit integer becomes the lowest, as in Go on amd64."""
    return int(value) if abs(number(value)) < 1 << 63 else -(1 << 63)


def to_string(value: Any) -> str:
    """Format a value like Go's ``%v``."""
    if type(value) is str or type(value) is int:
        return str(value)
    match value:
        case None:
            return "<nil>"
        case bool():
            return "true" if value else "false"
        case float():
            return format_general(value)
        case list() | bytes():
            return f"[{' '.join(map(to_string, value))}]"
        case dict():
            keys = sorted(value, key=lambda key: (type(key).__name__, key if type(key) in NUMBERS else str(key)))
            return "map[" + " ".join(f"{to_string(key)}:{to_string(value[key])}" for key in keys) + "]"
        case Time():
            return times.format_time(value, "2006-01-02 15:04:05.999999999 -0700 MST")
        case Duration():
            return format_nanoseconds(value.nanoseconds)
    return str(value)


def equal(left: Any, right: Any) -> bool:
    """Whether two values are equal. Of different types, only numbers can be."""
    if type(left) is not type(right):
        return type(left) in NUMBERS and type(right) in NUMBERS and float(left) == float(right)
    if isinstance(left, list):
        return len(left) == len(right) and all(map(equal, left, right, strict=False))
    if isinstance(left, dict):
        return left == right and all(type(item) is type(right[key]) for key, item in left.items())
    return bool(left.nanoseconds == right.nanoseconds if isinstance(left, Time) else left == right)


def map_key(items: dict[Any, Any], key: Any) -> Any:
    """Return the key to look up. In a map of strings, nil is the empty string and other types are errors."""
    if isinstance(key, str) or not all(isinstance(known, str) for known in items):
        return key
    return "" if key is None else expect(str, key)


def fetch(whole: Any, key: Any) -> Any:
    """Return a map's member (nil if absent), an array's item or a string's byte. May raise ``IndexError``."""
    if isinstance(whole, dict):
        return whole.get(map_key(whole, key))
    if not isinstance(whole, list | str | bytes) or type(key) not in NUMBERS:
        raise ExprError(f"cannot fetch {key} from {type(whole).__name__}")
    return (whole.encode() if isinstance(whole, str) else whole)[to_int(key)]


def sliced(whole: Any, start: Any, end: Any) -> Any:
    """Return a part of an array or of a string's bytes. The remains of a split character become U+FFFD."""
    if isinstance(whole, str):
        return whole.encode()[to_int(start) : to_int(end)].decode(errors="replace")
    if not isinstance(whole, list | bytes):
        raise ExprError(f"cannot slice {type(whole).__name__}")
    return whole[to_int(start) : to_int(end)]


def items_of(value: Any) -> list[Any]:
    """Return the items that a predicate is applied to: those of an array, or the bytes of a string."""
    if isinstance(value, str):
        return list(value.encode())
    return list(value) if isinstance(value, bytes) or value == {} else expect(list, value)


def _divide(left: float, right: float) -> float:
    return float(left) / right if right else left * math.copysign(math.inf, right)


def _remainder(left: Any, right: Any) -> int:
    return abs(expect(int, left)) % abs(expect(int, right)) * (-1 if left < 0 else 1)


def _power(base: float, exponent: float) -> float:
    try:
        return math.pow(base, exponent)
    except OverflowError, ValueError:
        if base < 0 and exponent % 1:
            return math.nan
        return math.copysign(math.inf, base if float(exponent) % 2 == 1 else 1)


def _range(first: float, last: float) -> list[int]:
    if to_int(last) - to_int(first) + 1 >= MEMORY_BUDGET:
        raise ExprError("memory budget exceeded")
    return list(range(to_int(first), to_int(last) + 1))


OPERATORS: Final[dict[str, Callable[[Any, Any], Any]]] = {
    **ORDERINGS,
    "+": operator.add,
    "-": operator.sub,
    "*": operator.mul,
    "/": _divide,
    "%": _remainder,
    "**": _power,
    "^": _power,
    "..": _range,
}
"""The binary operators on numbers."""


def calculate(sign: str, left: Any, right: Any) -> Any:
    """Apply one of ``OPERATORS``, or raise ``ExprError`` if it is not defined on these types."""
    function, kinds = OPERATORS[sign], (type(left), type(right))
    if kinds[0] in NUMBERS and kinds[1] in NUMBERS:
        return wrapped(function(left, right))
    if kinds == (str, str) and (sign == "+" or sign in ORDERINGS):
        return function(left, right)
    if isinstance(left, Time | Duration) and isinstance(right, Time | Duration):
        return times.arithmetic(function, left, right)
    if sign == "*" and Duration in kinds:
        duration, factor = (left, right) if kinds[0] is Duration else (right, left)
        product = wrapped(duration.nanoseconds * number(factor))
        return product if isinstance(product, float) else Duration(product)
    raise ExprError(f"invalid operation: {sign} (mismatched types {kinds[0].__name__} and {kinds[1].__name__})")
