"""Sanitizes external values so that they are valid in OTLP."""

import json
from typing import Any, Final

from sextant._systems.collector.ottl.values import MAX_DEPTH

_INT64: Final = range(-(2**63), 2**63)


def sanitize_value(value: Any, depth: int = 1) -> Any:
    """Replace lone surrogates, and convert values that are too large or too deeply nested to strings."""
    match value:
        case str() if not value.isascii():
            return value.encode("utf-16", "surrogatepass").decode("utf-16", "replace")
        case int() if int(value) not in _INT64:
            return str(value)
        case dict() | list() if depth >= MAX_DEPTH:
            try:
                return json.dumps(value, default=str)
            except RecursionError:
                return "(nested too deep)"
        case dict():
            return {sanitize_value(str(key)): sanitize_value(inner, depth + 1) for key, inner in value.items()}
        case list():
            return [sanitize_value(inner, depth + 1) for inner in value]
    return value
