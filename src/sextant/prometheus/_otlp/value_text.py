"""Attribute values as text, like the collector's ``pcommon.Value.AsString``."""

import json
import math

from sextant.foundation.go.floats import format_json


def as_string(value: object) -> str:
    """Format a decoded attribute value. Lists and maps become JSON, or empty if they hold a number that JSON lacks."""
    if value is None:
        return ""
    if isinstance(value, str):
        return value
    if isinstance(value, float) and not math.isfinite(value):
        return json.dumps(value)  # NaN, Infinity or -Infinity
    try:
        return _json(value).replace("\u2028", r"\u2028").replace("\u2029", r"\u2029")
    except ValueError:
        return ""


def _json(value: object) -> str:
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, list):
        return "[" + ",".join(map(_json, value)) + "]"
    if isinstance(value, dict):
        members = [f"{_json(key)}:{_json(value[key])}" for key in sorted(value)]
        return "{" + ",".join(members) + "}"
    if isinstance(value, float) and math.isfinite(value):
        return format_json(value)
    return _ENCODER.encode(value)


_ENCODER = json.JSONEncoder(ensure_ascii=False, allow_nan=False)
