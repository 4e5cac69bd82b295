"""The usual names of some attributes, and how values are read as numbers and durations."""

import re
from typing import Final

from sextant._shared.foundation.formats.go.durations import parse_seconds

SPELLINGS: Final = {
    "status": (
        "status",
        "http.response.status_code",
        "http.status_code",
        "status_code",
        "statusCode",
        "res.statusCode",
    ),
    "method": ("method", "http.request.method", "http.method", "req.method"),
    "path": ("path", "url.path", "http.target", "req.url"),
}
_MAX_CHARACTERS: Final = 40
_NUMBER: Final = re.compile(r"[-+]?(?:\d+\.?\d*|\.\d+)(?:[eE][-+]?\d+)?", re.ASCII)
_MILLISECONDS: Final = re.compile(r"\d{1,15}(?:\.\d{1,15})?ms", re.ASCII)


def as_number(value: object) -> float | None:
    if isinstance(value, str):
        return float(value) if len(value) <= _MAX_CHARACTERS and _NUMBER.fullmatch(value) else None
    return float(value) if isinstance(value, (int, float)) else None


def as_seconds(value: object, unit: float) -> float | None:
    """Read a duration such as ``1.5s``, or a number of ``unit`` seconds."""
    if isinstance(value, str) and _MILLISECONDS.fullmatch(value):
        return float(value[:-2]) / 1000
    if (number := as_number(value)) is not None:
        return number / (1 / unit)
    if not isinstance(value, str) or len(value) > _MAX_CHARACTERS:
        return None
    try:
        return parse_seconds(value)
    except ValueError:
        return None
