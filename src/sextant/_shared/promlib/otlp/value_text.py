"""Attribute values as text, like the collector's ``pcommon.Value.AsString``.

The text names stored series, so it must not change. That is why an infinity is ``+Inf``, not ``Infinity``.
"""

import json

from sextant._shared.foundation.formats.go.floats import format_json


def as_string(value: object) -> str:
    """Format a decoded attribute value. Lists and maps become JSON."""
    if value is None:
        return ""
    if isinstance(value, str):
        return value
    return _json(value)


def _json(value: object) -> str:
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, list):
        return "[" + ",".join(map(_json, value)) + "]"
    if isinstance(value, dict):
        members = [f"{_json(key)}:{_json(value[key])}" for key in sorted(value)]
        return "{" + ",".join(members) + "}"
    if isinstance(value, float):
        return format_json(value)
    return _ENCODER.encode(value)


_ENCODER = json.JSONEncoder(ensure_ascii=False)
