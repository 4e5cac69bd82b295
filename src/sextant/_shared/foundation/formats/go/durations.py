"""Durations as Go reads and writes them: ``1h30m``, ``-1.5s``, ``300ms``."""

import re
from typing import Final

SECOND: Final = 10**9
_UNITS: Final = {
    "ns": 1,
    "us": 10**3,
    "µs": 10**3,
    "μs": 10**3,
    "ms": 10**6,
    "s": SECOND,
    "m": 60 * SECOND,
    "h": 3600 * SECOND,
}
_PART: Final = re.compile(r"(?=.)([0-9]*)\.?([0-9]*)([^0-9.]*)", re.DOTALL)
_MAX_CHARACTERS: Final = 100


def parse_nanoseconds(text: str) -> int:
    """Parse a Go duration such as ``1h30m`` into an exact number of nanoseconds.

    Raises:
        ValueError: the text is not a duration, or exceeds 64 bits; the message is Go's.

    """
    invalid = f'time: invalid duration "{text}"'
    unsigned = text[1:] if text.startswith(("+", "-")) else text
    if unsigned == "0":
        return 0
    if not 0 < len(unsigned) <= _MAX_CHARACTERS:
        raise ValueError(invalid)
    total = 0
    for whole, fraction, unit in _PART.findall(unsigned):
        if not (whole or fraction):
            raise ValueError(invalid)
        if unit not in _UNITS:
            problem = f'unknown unit "{unit}"' if unit else "missing unit"
            raise ValueError(f'time: {problem} in duration "{text}"')
        total += int(whole + fraction) * _UNITS[unit] // 10 ** len(fraction)
    total = -total if text.startswith("-") else total
    if not -(1 << 63) <= total < 1 << 63:
        raise ValueError(invalid)
    return total


def parse_seconds(text: str) -> float:
    """Parse a Go duration such as ``1h30m`` into seconds.

    Raises:
        ValueError: the text is not a duration, or exceeds 64 bits of nanoseconds; the message is Go's.

    """
    return parse_nanoseconds(text) / SECOND


def format_nanoseconds(nanoseconds: int) -> str:
    if not nanoseconds:
        return "0s"
    sign, rest = ("-" if nanoseconds < 0 else ""), abs(nanoseconds)
    for unit in ("ns", "µs", "ms"):
        if rest < _UNITS[unit] * 1000:
            return f"{sign}{_decimal(rest, _UNITS[unit])}{unit}"
    minutes, rest = divmod(rest, 60 * SECOND)
    hours, minutes = divmod(minutes, 60)
    head = f"{hours}h{minutes}m" if hours else f"{minutes}m" if minutes else ""
    return f"{sign}{head}{_decimal(rest, SECOND)}s"


def format_seconds(seconds: float) -> str:
    return format_nanoseconds(round(seconds * SECOND))


def _decimal(number: int, unit: int) -> str:
    whole, rest = divmod(number, unit)
    digits = str(rest + unit)[1:].rstrip("0")
    return f"{whole}.{digits}" if digits else str(whole)
