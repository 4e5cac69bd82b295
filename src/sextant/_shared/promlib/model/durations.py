"""Prometheus durations such as ``1h30m``, in milliseconds: the syntax of PromQL, flags and configuration files."""

import re
from typing import Final

from sextant._shared.foundation.formats.go.quoting import quote

_UNITS: Final = {
    "y": 31_536_000_000,
    "w": 604_800_000,
    "d": 86_400_000,
    "h": 3_600_000,
    "m": 60_000,
    "s": 1_000,
    "ms": 1,
}
_ONLY_WHOLE: Final = ("y", "w")
_DURATION_PART: Final = re.compile(r"([0-9]+)([^0-9]+)")
MAX_DURATION: Final = (1 << 63) // 1_000_000
"""The longest duration, in milliseconds: Go counts nanoseconds in 64 bits."""


def parse_duration(text: str) -> int:
    """Parse a Prometheus duration such as ``1h30m`` into milliseconds.

    Raises:
        ValueError: the text is not a valid duration; the message is Prometheus'.

    """
    if text == "0":
        return 0
    if not text:
        raise ValueError("empty duration string")
    total, position, units = 0, 0, list(_UNITS)
    for part in _DURATION_PART.finditer(text):
        if part.start() != position:
            break
        count, unit = int(part[1]), part[2]
        if unit not in _UNITS:
            raise ValueError(f"unknown unit {quote(unit)} in duration {quote(text)}")
        if unit not in units:
            break
        units = units[units.index(unit) + 1 :]
        total += count * _UNITS[unit]
        if total > MAX_DURATION:
            raise ValueError("duration out of range")
        position = part.end()
    if position != len(text):
        raise ValueError(f"not a valid duration string: {quote(text)}")
    return total


def format_duration(milliseconds: int) -> str:
    if milliseconds == 0:
        return "0s"
    rest, pieces = abs(milliseconds), ["-" if milliseconds < 0 else ""]
    for unit, size in _UNITS.items():
        if rest >= size and (unit not in _ONLY_WHOLE or rest % size == 0):
            pieces.append(f"{rest // size}{unit}")
            rest %= size
    return "".join(pieces)
