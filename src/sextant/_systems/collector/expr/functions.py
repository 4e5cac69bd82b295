"""The built-in functions of the expression language. Each raises on an argument of the wrong type."""

import base64
import json
import math
import operator
import re
import statistics
from collections.abc import Callable, Iterable, Iterator
from functools import cmp_to_key, partial, reduce
from itertools import compress
from typing import Any, Final

import msgspec

from sextant._shared.foundation.formats.go.casing import to_lower, to_upper
from sextant._systems.collector.expr import times
from sextant._systems.collector.expr.runtime import (
    MEMORY_BUDGET,
    NUMBERS,
    calculate,
    expect,
    fetch,
    number,
    to_int,
    to_string,
    wrapped,
)
from sextant._systems.collector.expr.tokens import ExprError
from sextant._systems.collector.ottl.signature import parse_float
from sextant._systems.collector.ottl.values import Duration, Time, to_json

_INTEGER: Final = re.compile(r"[+-]?[0-9]+")
_TYPES: Final = {
    type(None): "nil",
    bool: "bool",
    int: "int",
    float: "float",
    str: "string",
    list: "array",
    bytes: "array",
    dict: "map",
    Time: "time.Time",
    Duration: "time.Duration",
}


def _int(value: Any) -> int:
    if not isinstance(value, str):
        return value.nanoseconds if isinstance(value, Duration) else to_int(value)
    if len(value) < 19 and value.isascii() and value.isdigit():
        return int(value)
    if not _INTEGER.fullmatch(value) or not -(1 << 63) <= (parsed := int(value)) < 1 << 63:
        raise ExprError(f"invalid operation: int({value})")
    return parsed


def _rounded(function: Callable[[float], int], value: Any) -> float:
    return math.copysign(function(value), value) if math.isfinite(number(value)) else float(value)


def _split(text: str, separator: str, count: Any = -1) -> list[str]:
    if count == -1 and separator:
        return str.split(text, separator)
    text, separator, count = expect(str, text), expect(str, separator), to_int(count)
    if not count:
        return []
    if separator:
        return text.split(separator, max(count - 1, -1))
    return [*text[: count - 1], text[count - 1 :]] if 0 < count < len(text) else list(text)


def _split_after(text: str, separator: str, count: Any = -1) -> list[str]:
    parts = _split(text, separator, count)
    return [part + separator for part in parts[:-1]] + parts[-1:]


def _repeat(text: str, count: Any) -> str:
    if not 0 <= to_int(count) <= MEMORY_BUDGET or len(str.encode(text)) * to_int(count) >= MEMORY_BUDGET:
        raise ExprError(f"the count {count} is negative or exceeds the memory budget")
    return text * to_int(count)


def _flatten(items: Iterable[Any]) -> list[Any]:
    return [inner for item in items for inner in (_flatten(item) if isinstance(item, list) else [item])]


def _numbers(values: Iterable[Any]) -> list[Any]:
    return list(map(number, _flatten(values)))


def _extreme(choose: Callable[..., Any], *values: Any) -> Any:
    return values[0] if len(values) == 1 and not isinstance(values[0], list) else choose(_numbers(values), default=None)


def _get(whole: Any, key: Any) -> Any:
    try:
        return fetch(whole, key) if isinstance(whole, dict | list | str | bytes) else None
    except IndexError:
        return None


def _take(items: Any, count: Any) -> list[Any]:
    if expect(int, count) < 0:
        raise ExprError(f"cannot take {count} elements")
    return expect(list, items)[:count]


def _unique(items: Any) -> list[Any]:
    firsts: dict[Any, Any] = {}
    for item in expect(list, items):
        firsts.setdefault(item if type(item) in NUMBERS else to_json(item), item)
    return list(firsts.values())


def _sorted_by(items: list[Any], keys: Iterable[Any], order: str = "asc") -> list[Any]:
    if order not in {"asc", "desc"}:
        raise ExprError(f"invalid order {order}, expected asc or desc")
    ranks = list(map(cmp_to_key(lambda left, right: -calculate("<", left, right)), keys))
    return [items[index] for index in sorted(range(len(items)), key=ranks.__getitem__, reverse=order == "desc")]


def _sort(value: Any, order: str = "asc") -> list[Any]:
    items = value if isinstance(value, list) else []
    return _sorted_by(items, items, order)


def _grouped(items: list[Any], keys: Iterable[Any]) -> dict[Any, list[Any]]:
    groups: dict[Any, list[Any]] = {}
    for item, key in zip(items, keys, strict=True):
        groups.setdefault(key, []).append(item)
    return groups


def _truths(results: Iterable[Any]) -> Iterator[bool]:
    return (expect(bool, result) for result in results)


def _first(items: Iterable[Any], results: Iterable[Any]) -> Any:
    return next(compress(items, _truths(results)), None)


def _bitwise(function: Callable[..., int]) -> Callable[..., int]:
    return lambda *values: wrapped(function(*(expect(int, value) for value in values)))


def _from_base64(text: str) -> str:
    return base64.b64decode(text.replace("\r", "").replace("\n", ""), validate=True).decode(errors="replace")


METHODS: Final = times.METHODS
ITEMWISE: Final[dict[str, Callable[..., Any]]] = {
    "all": lambda _, results: all(_truths(results)),
    "any": lambda _, results: any(_truths(results)),
    "none": lambda _, results: not any(_truths(results)),
    "one": lambda _, results: sum(_truths(results)) == 1,
    "count": lambda _, results: sum(_truths(results)),
    "sum": lambda _, results: reduce(partial(calculate, "+"), results, 0),
    "map": lambda _, results: list(results),
    "filter": lambda items, results: list(compress(items, _truths(results))),
    "find": _first,
    "findLast": lambda items, results: _first(reversed(items), results),
    "findIndex": lambda items, results: _first(range(len(items)), results),
    "findLastIndex": lambda items, results: _first(reversed(range(len(items))), results),
    "groupBy": _grouped,
    "sortBy": _sorted_by,
}
"""The functions that take a predicate. They get the items, and an iterator that evaluates it for each."""
BACKWARDS: Final = ("findLast", "findLastIndex")
"""Those of ``ITEMWISE`` whose iterator starts at the last item."""
FUNCTIONS: Final[dict[str, Callable[..., Any]]] = {
    "len": len,
    "int": _int,
    "float": lambda value: parse_float(value) if isinstance(value, str) else float(number(value)),
    "string": to_string,
    "trim": lambda text, *chars: str.strip(text, expect(str, *chars) if chars else None),
    "trimPrefix": lambda text, prefix=" ": str.removeprefix(text, prefix),
    "trimSuffix": lambda text, suffix=" ": str.removesuffix(text, suffix),
    "upper": to_upper,
    "lower": to_lower,
    "split": _split,
    "splitAfter": _split_after,
    "replace": lambda text, old, new, *count: str.replace(text, old, new, to_int(*count) if count else -1),
    "repeat": _repeat,
    "indexOf": lambda text, part: text.encode().find(part.encode()),
    "lastIndexOf": lambda text, part: text.encode().rfind(part.encode()),
    "hasPrefix": str.startswith,
    "hasSuffix": str.endswith,
    "join": lambda items, between="": str.join(between, expect(list, items)),
    "keys": lambda items: list(items.keys()),
    "values": lambda items: list(items.values()),
    "first": lambda items: None if isinstance(items, dict) else _get(items, 0),
    "last": lambda items: None if isinstance(items, dict) else _get(items, -1),
    "concat": lambda *arrays: [item for array in arrays for item in expect(list, array)],
    "flatten": lambda items: _flatten(expect(list, items)),
    "uniq": _unique,
    "take": _take,
    "reverse": lambda items: expect(list, items)[::-1],
    "sort": _sort,
    "mean": lambda *values: statistics.fmean(_numbers(values) or [0]),
    "median": lambda *values: statistics.median(map(float, _numbers(values) or [0])),
    "get": _get,
    "toPairs": lambda items: [list(pair) for pair in items.items()],
    "fromPairs": lambda pairs: dict(expect(list, pair) for pair in expect(list, pairs)),
    "toBase64": lambda text: base64.b64encode(text.encode()).decode(),
    "fromBase64": _from_base64,
    "ceil": partial(_rounded, math.ceil),
    "floor": partial(_rounded, math.floor),
    "round": partial(_rounded, lambda value: int(abs(value)) + (abs(value) % 1 >= 0.5)),
    "bitand": _bitwise(operator.and_),
    "bitor": _bitwise(operator.or_),
    "bitxor": _bitwise(operator.xor),
    "bitnand": _bitwise(lambda left, right: left & ~right),
    "bitnot": _bitwise(operator.invert),
    "bitshl": _bitwise(lambda value, count: value << min(count, 64)),
    "bitshr": _bitwise(operator.rshift),
    "bitushr": _bitwise(lambda value, count: value % (1 << 64) >> count),
    **times.FUNCTIONS,
    "abs": lambda value: wrapped(abs(number(value))),
    "max": partial(_extreme, max),
    "min": partial(_extreme, min),
    "toJSON": lambda value: msgspec.json.format(to_json(value, escapes_html=True), indent=2),
    "fromJSON": json.JSONDecoder(parse_int=float, parse_constant=number).decode,
    "type": lambda value: _TYPES.get(type(value), "unknown"),
}
