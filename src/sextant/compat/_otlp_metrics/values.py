"""Conversion of OTLP attribute values to Prometheus label values."""

import base64
import json
import sys
from collections.abc import Iterable, Mapping
from typing import Any

from sextant.compat import add_old_names
from sextant.foundation.go.floats import format_json


def text_of(value: Any) -> str:
    """Convert an OTLP ``AnyValue`` to a label value. Arrays and maps are encoded as JSON."""
    kind = value.WhichOneof("value")
    if kind == "string_value":
        return str(value.string_value)
    plain = _plain(value)
    if isinstance(plain, str):
        return plain
    return "" if plain is None else _json(plain)


def texts(attributes: Iterable[Any]) -> Mapping[str, str]:
    """Convert OTLP attributes to a mapping of strings, sorted by key."""
    return {one.key: text_of(one.value) for one in sorted(attributes, key=lambda one: str(one.key))}


def _plain(value: Any) -> Any:
    """Convert a value to JSON-compatible Python types."""
    match value.WhichOneof("value"):
        case "array_value":
            return [_plain(item) for item in value.array_value.values]
        case "kvlist_value":
            return {item.key: _plain(item.value) for item in value.kvlist_value.values}
        case "bytes_value":
            return base64.b64encode(value.bytes_value).decode()
        case None:
            return None
        case kind:
            return getattr(value, kind)


def _json(value: Any) -> str:
    """Encode a value as JSON with sorted keys, formatting numbers as Go does."""
    if isinstance(value, list):
        return f"[{','.join(map(_json, value))}]"
    if isinstance(value, dict):
        return f"{{{','.join(f'{_json(key)}:{_json(item)}' for key, item in sorted(value.items()))}}}"
    return format_json(value) if isinstance(value, float) else json.dumps(value, ensure_ascii=False)


add_old_names(sys.modules[__name__])  # the import hook leaves this package out
