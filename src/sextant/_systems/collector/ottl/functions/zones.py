"""Time zones as Go's ``time`` package resolves them: the local zone, wall-clock times and abbreviations."""

import os
from datetime import UTC, datetime, tzinfo
from functools import cache, lru_cache
from pathlib import Path
from typing import Final
from zoneinfo import ZoneInfo

from sextant._systems.collector.ottl.errors import EvalError

_DAY: Final = 86_400
_FIRST: Final = int(datetime(2, 1, 1, tzinfo=UTC).timestamp())
_LAST: Final = int(datetime(9998, 1, 1, tzinfo=UTC).timestamp())


@cache
def local_zone() -> tzinfo:
    """Return the zone that ``TZ`` names, or else the machine's. As in Go, one that cannot be loaded is UTC."""
    name = os.environ.get("TZ", "/etc/localtime").removeprefix(":")
    try:
        if not name.startswith("/"):
            return ZoneInfo(name) if name else UTC
        with Path(name).open("rb") as file:
            return ZoneInfo.from_file(file, "Local")
    except OSError, ValueError, KeyError:
        return UTC


@lru_cache(maxsize=512)
def zone_named(name: str) -> tzinfo:
    """Return a time zone by its IANA name, or the local one for ``Local``. Raises ``EvalError`` for an unknown name."""
    if name in {"", "UTC"}:
        return UTC
    try:
        return local_zone() if name == "Local" else ZoneInfo(name)
    except (OSError, ValueError, KeyError) as error:
        raise EvalError(f"unknown time zone {name}") from error


def default_zone(layout: str) -> tzinfo:
    """Return the zone of times that name none: UTC if their layout ends in a literal ``Z``, else the local one."""
    return UTC if layout.endswith("Z") and not layout.endswith("%Z") else local_zone()


def in_effect(zone: tzinfo, unix: int) -> tuple[str, int]:
    """Return the abbreviation and the offset in seconds that ``zone`` uses at the Unix time ``unix``."""
    moment = datetime.fromtimestamp(min(max(unix, _FIRST), _LAST), zone)
    offset = moment.utcoffset()
    return moment.tzname() or "", int(offset.total_seconds()) if offset else 0


def wall_clock_offset(zone: tzinfo, wall_clock: int) -> int:
    """Return the offset of a wall-clock time in ``zone``. A skipped or repeated hour gets Go's choice."""
    if zone is UTC:
        return 0
    steady: int | None = _steady_offset(zone, wall_clock // _DAY)
    return in_effect(zone, wall_clock - in_effect(zone, wall_clock)[1])[1] if steady is None else steady


@lru_cache(maxsize=1024)
def _steady_offset(zone: tzinfo, day: int) -> int | None:
    """Return the offset that ``zone`` has on a day and the two around it, or None if it changes then.

    No zone has changed its offset and changed it back within a day.
    """
    offsets = {in_effect(zone, (day + step) * _DAY)[1] for step in range(-1, 3)}
    return offsets.pop() if len(offsets) == 1 else None


def abbreviation_offset(zone: tzinfo, name: str, wall_clock: int) -> int | None:
    """Return the offset that the abbreviation ``name`` has in ``zone``, or None if the zone never uses it."""
    offsets = _abbreviations(zone).get(name, [])
    current = (found[1] for offset in offsets if (found := in_effect(zone, wall_clock - offset))[0] == name)
    return next(current, offsets[0] if offsets else None)


@lru_cache(maxsize=64)
def _abbreviations(zone: tzinfo) -> dict[str, list[int]]:
    """Return each abbreviation's offsets, oldest first. ``zoneinfo`` hides its table, so it is sampled by quarters."""
    found: dict[str, list[int]] = {}
    for year in range(1880, 2040):
        for month in (1, 4, 7, 10):
            name, offset = in_effect(zone, int(datetime(year, month, 15, tzinfo=UTC).timestamp()))
            if offset not in found.setdefault(name, []):
                found[name].append(offset)
    return found
