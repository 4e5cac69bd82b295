"""Times as the Engine API writes and reads them. In the engine they are nanoseconds since 1970."""

import re
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from sextant._shared.foundation.formats.go.durations import parse_seconds
from sextant._systems.containers.docker.errors import InvalidParameterError

if TYPE_CHECKING:  # it imports asyncio, which Compose's quick commands do without
    from sextant._shared.foundation.clock import Clock

SECOND = 1_000_000_000
_UNITS = (("years", 365 * 24), ("months", 30 * 24), ("weeks", 7 * 24), ("days", 24), ("hours", 1))
_UNIX_TIME = re.compile(r"([-+]?[0-9]{1,19})(?:\.([0-9]{1,9})[0-9]*)?")
_DATE_BEFORE_ZONE = re.compile(r"\A[0-9]{4}-[0-9]{2}-[0-9]{2}(?=[-+Z])")


def nanoseconds_now(clock: Clock) -> int:
    return int(clock.now() * SECOND)


def format_time(nanoseconds: int) -> str:
    """Return a time as Go's ``RFC3339Nano``. 0 becomes Go's zero time."""
    if not nanoseconds:
        return "0001-01-01T00:00:00Z"
    seconds, rest = divmod(nanoseconds, SECOND)
    fraction = f".{rest:09d}".rstrip("0") if rest else ""
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%dT%H:%M:%S}{fraction}Z"


def human_duration(seconds: int) -> str:
    """Word a duration as Docker does."""
    if seconds < 60:
        return "Less than a second" if seconds < 1 else "1 second" if seconds == 1 else f"{seconds} seconds"
    if seconds < 3600:
        return "About a minute" if seconds < 120 else f"{seconds // 60} minutes"
    hours = (seconds + 1800) // 3600
    return next((f"{hours // size} {unit}" for unit, size in _UNITS if hours >= 2 * size), "About an hour")


def parse_unix_time(text: str) -> int:
    """Read ``SECONDS[.FRACTION]``, as in the parameters ``since`` and ``until``. An empty text is 0."""
    match = _UNIX_TIME.fullmatch(text or "0")
    if match is None:
        raise InvalidParameterError(f'invalid timestamp "{text}": expected seconds since 1970')
    return int(match[1]) * SECOND + int((match[2] or "").ljust(9, "0"))


def parse_log_end(text: str) -> int | None:
    """Read a log's ``until``. Only "" and "0" set no limit: to Docker, "0.0" is the start of 1970."""
    return None if text in ("", "0") else parse_unix_time(text)


def parse_events_end(text: str) -> int | None:
    """Read the ``until`` of a stream of events. Only "" and "-1" set no limit."""
    return None if text in ("", "-1") else parse_unix_time(text)


def parse_time(text: str, now: int) -> int:
    """Read the value of the filter ``until``: a Unix time, a date, or a duration before ``now``."""
    if _UNIX_TIME.fullmatch(text):
        return parse_unix_time(text)
    try:
        if text.endswith(("h", "m", "s")):
            return now - int(parse_seconds(text) * SECOND)
        moment = datetime.fromisoformat(_DATE_BEFORE_ZONE.sub(r"\g<0>T00", text))
        return int(moment.timestamp() * SECOND)
    except ValueError, OverflowError:
        raise InvalidParameterError(f'failed to parse value as time or duration: "{text}"') from None
