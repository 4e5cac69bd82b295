"""Parsers of log timestamps: strptime layouts, Go layouts and Unix epoch numbers."""

from collections.abc import Callable, Mapping
from datetime import UTC, datetime, tzinfo
from functools import cache
from pathlib import Path
from typing import Any, Final
from zoneinfo import ZoneInfo

from sextant.foundation.regex import Regex
from sextant.telemetry.ottl.errors import EvalError
from sextant.telemetry.ottl.functions.strptime import directives, parse_time, zone_named
from sextant.telemetry.ottl.values import Time

_SECOND: Final = 10**9
_WEEK: Final = 7 * 86_400 * _SECOND
_GO: Final = (
    ("January", "%B"),
    ("Monday", "%A"),
    ("2006", "%Y"),
    ("Z07:00:00", "%k"),
    ("-07:00:00", "%k"),
    ("Z070000", "%w"),
    ("-070000", "%w"),
    ("Z07:00", "%j"),
    ("-07:00", "%j"),
    ("Z0700", "%z"),
    ("-0700", "%z"),
    ("Z07", "%i"),
    ("-07", "%i"),
    ("Jan", "%b"),
    ("Mon", "%a"),
    ("MST", "%Z"),
    ("PM", "%p"),
    ("pm", "%p"),
    ("01", "%m"),
    ("02", "%d"),
    ("_2", "%e"),
    ("03", "%I"),
    ("04", "%M"),
    ("05", "%S"),
    ("06", "%y"),
    ("15", "%H"),
    ("1", "%q"),
    ("2", "%g"),
    ("3", "%l"),
    ("4", "%M"),
    ("5", "%S"),
)
_FRACTION: Final = Regex(r"[.,](0+|9+)")
_EPOCHS: Final = {"s": _SECOND, "ms": 10**6, "us": 10**3, "ns": 1}
_SPLIT_EPOCHS: Final = {"s.ms": 3, "s.us": 6, "s.ns": 9}
_ABBREVIATION: Final = Regex(r"\b[A-Z]{2,5}\b")
ReadTime = Callable[[Any, int], int]
"""Parses a value into Unix nanoseconds, given the current time. Raises ``ValueError``."""


def layout_of_go(layout: str) -> str:
    """Convert a Go time layout to a strptime layout."""
    parts: list[str] = []
    position = 0
    while position < len(layout):
        rest = layout[position:]
        found = next((pair for pair in _GO if rest.startswith(pair[0])), None)
        fraction = next(_FRACTION.find_all(rest), "") if rest[0] in ".," else ""
        if found is not None:
            parts.append(found[1])
            position += len(found[0])
        elif fraction and rest.startswith(fraction):
            # the fraction is taken with the seconds before it, whatever its length
            position += len(fraction)
        else:
            parts.append("%%" if rest[0] == "%" else rest[0])
            position += 1
    return "".join(parts)


@cache
def local_zone() -> tzinfo:
    """Return the time zone of this machine."""
    try:
        with Path("/etc/localtime").open("rb") as file:
            return ZoneInfo.from_file(file, "Local")
    except (OSError, ValueError):
        return UTC


def zone(name: str, default: tzinfo) -> tzinfo:
    """Return a time zone by its IANA name. ``Local`` means this machine's zone, and "" means ``default``.

    Raises:
        ValueError: no time zone has that name.

    """
    if name in {"", "Local"}:
        return local_zone() if name else default
    try:
        return zone_named(name)
    except EvalError as error:
        raise ValueError(f"failed to load location {name}: {error}") from error


def by_layout(layout: str, location: tzinfo, others: Mapping[str, tzinfo]) -> ReadTime:
    """Return a timestamp parser for a strptime layout.

    ``location`` is the default time zone, and ``others`` maps zone abbreviations to time zones.

    Raises:
        ValueError: the layout has unknown directives.

    """
    try:
        directives(layout)
    except EvalError as error:
        raise ValueError(f"invalid strptime layout: {error}") from error

    def read(value: Any, now: int) -> int:
        if not isinstance(value, str):
            raise ValueError(f"type {type(value).__name__} cannot be parsed as a time")  # noqa: TRY004 - data, not code
        used = location
        if others:
            used = next((others[name] for name in _ABBREVIATION.find_all(value) if name in others), location)
        try:
            return with_year(parse_time(value, layout, used), now)
        except EvalError as error:
            raise ValueError(str(error)) from error

    return read


def with_year(time: Time, now: int) -> int:
    """Convert a time to Unix nanoseconds, inferring a missing year.

    That is the current year, or the previous one if the time would be over a week ahead.
    """
    if time.year > 0:
        return time.nanoseconds
    today = datetime.fromtimestamp(now / _SECOND, UTC)
    naive = time.local
    for year in (today.year, today.year - 1):
        try:
            moved = datetime(year, naive.month, naive.day, naive.hour, naive.minute, naive.second, tzinfo=naive.tzinfo)
        except ValueError:
            continue  # 29 February
        found = int(moved.timestamp()) * _SECOND + time.nanoseconds % _SECOND
        if found <= now + _WEEK:
            return found
    return time.nanoseconds


def by_epoch(layout: str) -> ReadTime:
    """Return a parser for epoch times: ``s``, ``ms``, ``us``, ``ns``, ``s.ms``, ``s.us`` or ``s.ns``.

    Raises:
        ValueError: the layout is unknown.

    """
    if layout not in _EPOCHS and layout not in _SPLIT_EPOCHS:
        raise ValueError("invalid `layout` for `epoch` type: specify 's', 'ms', 'us', 'ns', 's.ms', 's.us', or 's.ns'")

    def read(value: Any, _: int) -> int:
        if isinstance(value, bool) or not isinstance(value, str | int | float):
            raise ValueError(f"type {type(value).__name__} cannot be parsed as a time")  # noqa: TRY004 - data, not code
        digits = _SPLIT_EPOCHS.get(layout, 0)
        if isinstance(value, float):
            value = f"{value:.{digits}f}" if digits else str(int(value))
        elif isinstance(value, int):
            value = f"{value}.0" if digits else str(value)
        whole, dot, fraction = str(value).strip().partition(".")
        if bool(dot) != bool(digits) or not whole.lstrip("-").isdecimal() or (digits and not fraction.isdecimal()):
            raise ValueError(f"invalid value '{value}' for layout '{layout}'")
        if not digits:
            return int(whole) * _EPOCHS[layout]
        return int(whole) * _SECOND + int(fraction.ljust(digits, "0")[:digits].ljust(9, "0"))

    return read
