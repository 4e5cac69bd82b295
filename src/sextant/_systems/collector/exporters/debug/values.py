"""Formats values, timestamps and attributes as the Collector's debug exporter does."""

from collections.abc import Iterable, Iterator
from datetime import UTC, datetime
from typing import Any, Final

import orjson

from sextant._systems.collector.pdata.items import read_value

_KINDS: Final = {
    None: "Empty",
    "string_value": "Str",
    "bool_value": "Bool",
    "int_value": "Int",
    "double_value": "Double",
    "array_value": "Slice",
    "kvlist_value": "Map",
    "bytes_value": "Bytes",
}


def text_of(value: Any) -> str:
    """Return an ``AnyValue`` as text, without its type."""
    found = read_value(value)
    if isinstance(found, bool):
        return str(found).lower()
    if isinstance(found, dict | list):
        return orjson.dumps(found, default=lambda item: item.hex(), option=orjson.OPT_SORT_KEYS).decode()
    if isinstance(found, bytes):
        return found.hex()
    return "" if found is None else number(found) if isinstance(found, float) else str(found)


def typed(value: Any) -> str:
    """Format an ``AnyValue`` with its type, such as ``Str(text)`` or ``Int(5)``."""
    return f"{_KINDS.get(value.WhichOneof('value'), 'Str')}({text_of(value)})"


def number(value: float) -> str:
    """Format a float as Go does, without a decimal point if it is a whole number."""
    return str(int(value)) if value == int(value) and abs(value) < 1e21 else repr(value)


def time_of(nanoseconds: int) -> str:
    moment = datetime.fromtimestamp(nanoseconds // 10**9, UTC).strftime("%Y-%m-%d %H:%M:%S")
    fraction = f"{nanoseconds % 10**9:09d}".rstrip("0")
    return f"{moment}{'.' if fraction else ''}{fraction} +0000 UTC"


def pairs(attributes: Iterable[Any]) -> list[str]:
    """Format each OTLP attribute as a ``key=value`` string."""
    return [f"{item.key}={text_of(item.value)}" for item in attributes]


def listed(title: str, attributes: Any, indent: str = "") -> Iterator[str]:
    """Yield a title line and one line per attribute, or nothing if there are no attributes."""
    if attributes:
        yield f"{indent}{title}:"
        for item in attributes:
            yield f"{indent}     -> {item.key}: {typed(item.value)}"
