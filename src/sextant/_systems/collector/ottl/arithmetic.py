"""OTTL math expressions on numbers, times and durations, with the ranges of Go's types."""

from typing import Final

from sextant._systems.collector.ottl.errors import EvalError
from sextant._systems.collector.ottl.values import Duration, Time, Value, to_text

_ONLY_SUMS: Final = "only addition and subtraction supported for time.Time and time.Duration"


def calculate(left: Value, sign: str, right: Value) -> Value:
    """Apply the arithmetic operator ``sign`` to two OTTL values. Integers wrap around at 64 bits, as in Go."""
    first, second = type(left), type(right)
    if first is int and second is int:
        return _wrap(_integers(left, sign, right))
    if first in {int, float}:
        if second not in {int, float}:
            raise EvalError(f"{_shown(right)} must be int64 or float64")
        return _floats(float(left), sign, float(right))
    if first is Time:
        return _with_time(left, sign, right)
    if first is Duration:
        return _with_duration(left, sign, right)
    raise EvalError(f"{_shown(left)} must be int64, float64, time.Time or time.Duration")


def negate(value: Value) -> Value:
    """Apply unary minus to an integer or a float."""
    if type(value) is int:
        return _wrap(-value)
    if type(value) is float:
        return -value
    raise EvalError(f"{_shown(value)} must be int64 or float64")


def _wrap(number: int) -> int:
    return number if -(1 << 63) <= number < 1 << 63 else (number + (1 << 63)) % (1 << 64) - (1 << 63)


def _integers(left: int, sign: str, right: int) -> int:
    match sign:
        case "+":
            return left + right
        case "-":
            return left - right
        case "*":
            return left * right
        case _:
            if not right:
                raise EvalError("attempted to divide by 0")
            quotient = abs(left) // abs(right)  # Go rounds towards zero
            return quotient if (left < 0) == (right < 0) else -quotient


def _floats(left: float, sign: str, right: float) -> float:
    match sign:
        case "+":
            return left + right
        case "-":
            return left - right
        case "*":
            return left * right
        case _:
            if not right:
                raise EvalError("attempted to divide by 0")
            return left / right


def _with_time(left: Time, sign: str, right: Value) -> Time | Duration:
    if sign not in {"+", "-"}:
        raise EvalError(_ONLY_SUMS)
    if isinstance(right, Duration):
        change = right.nanoseconds if sign == "+" else -right.nanoseconds
        return Time(left.nanoseconds + change, left.zone)
    if sign == "+":
        raise EvalError(f"time.Time must be added to time.Duration; found {_shown(right)} instead")
    if isinstance(right, Time):
        return Duration(left.nanoseconds - right.nanoseconds)
    raise EvalError(f"time.Time or time.Duration must be subtracted from time.Time; found {_shown(right)} instead")


def _with_duration(left: Duration, sign: str, right: Value) -> Time | Duration:
    if sign not in {"+", "-"}:
        raise EvalError(_ONLY_SUMS)
    if isinstance(right, Duration):
        change = right.nanoseconds if sign == "+" else -right.nanoseconds
        return Duration(left.nanoseconds + change)
    if sign == "+" and isinstance(right, Time):
        return Time(left.nanoseconds + right.nanoseconds, right.zone)
    if sign == "+":
        raise EvalError(f"time.Duration must be added to time.Duration or time.Time; found {_shown(right)} instead")
    raise EvalError(f"time.Duration must be subtracted from time.Duration; found {_shown(right)} instead")


def _shown(value: Value) -> str:
    return "<nil>" if value is None else to_text(value)
