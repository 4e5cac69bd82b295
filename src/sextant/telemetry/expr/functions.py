"""The built-in functions of the expression language whose arguments are plain values."""

import json
from collections.abc import Callable
from typing import Any, Final

from sextant.telemetry.expr.tokens import ExprError
from sextant.telemetry.ottl.values import to_json, to_text


def _length(value: Any) -> int:
    if not isinstance(value, str | list | dict):
        raise ExprError(f"invalid argument for len (type {type(value).__name__})")
    return len(value)


def _int(value: Any) -> int:
    try:
        return int(value)
    except (TypeError, ValueError) as error:
        raise ExprError(f"invalid operation: int({value})") from error


def _float(value: Any) -> float:
    try:
        return float(value)
    except (TypeError, ValueError) as error:
        raise ExprError(f"invalid operation: float({value})") from error


def _from_json(text: str) -> Any:
    try:
        return json.loads(text)
    except (ValueError, RecursionError) as error:
        raise ExprError(f"invalid JSON: {error}") from error


FUNCTIONS: Final[dict[str, Callable[..., Any]]] = {
    "len": _length,
    "int": _int,
    "float": _float,
    "string": to_text,
    "trim": lambda text, chars=None: text.strip(chars),
    "trimPrefix": lambda text, prefix=" ": text.removeprefix(prefix),
    "trimSuffix": lambda text, suffix=" ": text.removesuffix(suffix),
    "upper": lambda text: text.upper(),
    "lower": lambda text: text.lower(),
    "split": lambda text, between, count=-1: text.split(between, count - 1 if count > 0 else -1),
    "replace": lambda text, old, new: text.replace(old, new),
    "repeat": lambda text, count: text * min(count, 10_000),
    "indexOf": lambda text, part: text.find(part),
    "lastIndexOf": lambda text, part: text.rfind(part),
    "hasPrefix": str.startswith,
    "hasSuffix": str.endswith,
    "join": lambda items, between="": between.join(map(str, items)),
    "keys": list,
    "values": lambda items: list(items.values()),
    "first": lambda items: items[0] if items else None,
    "last": lambda items: items[-1] if items else None,
    "abs": abs,
    "max": max,
    "min": min,
    "toJSON": to_json,
    "fromJSON": _from_json,
    "type": lambda value: {
        type(None): "nil",
        bool: "bool",
        int: "int",
        float: "float",
        str: "string",
        list: "array",
        dict: "map",
    }.get(type(value), "unknown"),
}
