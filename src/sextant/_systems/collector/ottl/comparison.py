"""OTTL's comparison rules. Comparing never fails, and values that have no order compare as false."""

import operator
from collections.abc import Callable
from typing import Final

from sextant._systems.collector.ottl.values import Duration, Map, Slice, Time, Value, raw

OPERATORS: Final[dict[str, Callable[[Value, Value], bool]]] = {
    "==": operator.eq,
    "!=": operator.ne,
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}
_ORDERED: Final = {bool, int, float, str, bytes}


def compare(left: Value, sign: str, right: Value) -> bool:
    """Compare two OTTL values with the operator ``sign``.

    Integers and floats compare with each other, other values only with their own type, and two nils are equal.
    """
    first, second = type(left), type(right)
    if first is second and first in _ORDERED:
        return OPERATORS[sign](left, right)
    if left is None and right is None:
        return sign in {"==", "<=", ">="}
    if (first is int and second is float) or (first is float and second is int):
        return OPERATORS[sign](float(left), float(right))
    if first is Time and second is Time:
        return OPERATORS[sign](left.nanoseconds, right.nanoseconds)
    if first is Duration and second is Duration:
        return OPERATORS[sign](left, right)
    if sign not in {"==", "!="}:
        return False
    return _equal(left, right) == (sign == "==")


def _equal(left: Value, right: Value) -> bool:
    for kinds in ((Map, dict), (Slice, list)):
        if isinstance(left, kinds) or isinstance(right, kinds):
            return isinstance(left, kinds) and isinstance(right, kinds) and _same(raw(left), raw(right))
    return type(left) is type(right) and bool(left == right)


def _same(left: Value, right: Value) -> bool:
    """Whether two plain values are deeply equal, with identical types at every level."""
    if type(left) is not type(right):
        return False
    if isinstance(left, dict):
        return left.keys() == right.keys() and all(_same(value, right[key]) for key, value in left.items())
    if isinstance(left, list):
        return len(left) == len(right) and all(map(_same, left, right, strict=False))
    return bool(left == right)
