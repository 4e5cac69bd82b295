"""Cron schedule parsing: five fields, a named schedule or ``@every`` with a duration, in a time zone.

Times skipped by a daylight saving change do not run. In a repeated hour only the first occurrence runs, unless the
schedule matches every hour.
"""

import calendar
import re
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, timezone
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from sextant._shared.foundation.formats.go.durations import parse_seconds

_NAMED = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}
_MONTHS = {name.lower(): number for number, name in enumerate(calendar.month_abbr) if name}
_DAYS = {name: number for number, name in enumerate(("sun", "mon", "tue", "wed", "thu", "fri", "sat"))}
_HORIZON = timedelta(days=366 * 5)


class ScheduleError(ValueError):
    """The text is not a valid cron schedule."""


@dataclass(frozen=True, slots=True)
class Schedule:
    """A parsed cron schedule: the set of minutes at which it fires."""

    minutes: frozenset[int]
    hours: frozenset[int]
    days: frozenset[int]
    months: frozenset[int]
    weekdays: frozenset[int]
    # If both kinds of day are restricted, either suffices; else both must hold.
    is_either_day: bool
    zone: ZoneInfo | timezone = UTC

    def next_after(self, moment: datetime) -> datetime | None:
        """Return the next scheduled time after ``moment``, or None if there is none within five years."""
        found = moment.astimezone(UTC).replace(second=0, microsecond=0) + timedelta(minutes=1)
        end = found + _HORIZON
        while found < end:
            local = found.astimezone(self.zone)
            if local.month not in self.months or not self._is_day(local):
                # Midnight is approached hour by hour: this day may be a short one.
                found += timedelta(hours=max(0, 21 - local.hour), minutes=60 - local.minute)
            elif local.hour not in self.hours or (local.fold and len(self.hours) < 24):
                found += timedelta(minutes=60 - local.minute)
            elif local.minute not in self.minutes:
                found += timedelta(minutes=1)
            else:
                return found
        return None

    def between(self, after: datetime, until: datetime) -> Iterator[datetime]:
        """Yield the scheduled times after ``after``, up to and including ``until``."""
        moment = self.next_after(after)
        while moment is not None and moment <= until:
            yield moment
            moment = self.next_after(moment)

    def _is_day(self, local: datetime) -> bool:
        day, weekday = local.day in self.days, (local.weekday() + 1) % 7 in self.weekdays
        return day or weekday if self.is_either_day else day and weekday


@dataclass(frozen=True, slots=True)
class Interval:
    """An ``@every`` schedule, which fires a fixed number of seconds after the previous run."""

    seconds: int


def parse(text: str, zone: str | None = None) -> Schedule | Interval:
    """Parse a cron schedule.

    Raises:
        ScheduleError: it is invalid; the message names the field.

    """
    if text.startswith("@every "):
        try:
            return Interval(max(1, int(parse_seconds(text.removeprefix("@every ")))))
        except ValueError as exc:
            raise ScheduleError(f"failed to parse duration {text}: {exc}") from exc
    fields = _NAMED.get(text.strip().lower(), text).split()
    if len(fields) != 5:
        raise ScheduleError(f"expected exactly 5 fields, found {len(fields)}: {text!r}")
    try:
        where: ZoneInfo | timezone = ZoneInfo(zone) if zone else UTC
    except (ZoneInfoNotFoundError, ValueError) as exc:
        raise ScheduleError(f"unknown time zone {zone}") from exc
    minute, hour, day, month, weekday = fields
    weekdays = frozenset(number % 7 for number in _field(weekday, 0, 7, _DAYS))
    is_either = not _is_star(day) and not _is_star(weekday)
    return Schedule(
        _field(minute, 0, 59),
        _field(hour, 0, 23),
        _field(day, 1, 31),
        _field(month, 1, 12, _MONTHS),
        weekdays,
        is_either,
        where,
    )


def _is_star(text: str) -> bool:
    """Whether a cron day-of-month or day-of-week field is unrestricted (``*`` or ``?``, but not ``*/2``).

    If so, the other day field alone decides on which days the schedule fires.
    """
    return any(re.fullmatch(r"[*?](-[^/]*)?(/\+?0*1)?", part) for part in text.split(","))


def _field(text: str, low: int, high: int, names: dict[str, int] | None = None) -> frozenset[int]:
    found: set[int] = set()
    open_end = 6 if names is _DAYS else high  # 7 is Sunday only where it is written
    for part in filter(None, text.split(",")):
        span, _, step = part.partition("/")
        first, dash, last = span.partition("-")
        if first in {"*", "?"}:
            start, end = low, open_end
        else:
            start = _number(first, names, text)
            end = _number(last, names, text) if dash else (max(start, open_end) if step else start)
        size = _number(step, None, text) if step else 1
        if not low <= start <= end <= high or size < 1:
            raise ScheduleError(f"{part!r} is not within {low}-{high}: {text!r}")
        found.update(range(start, end + 1, size))
    if not found:
        raise ScheduleError(f"{text!r} has no values")
    return frozenset(found)


def _number(text: str, names: dict[str, int] | None, whole: str) -> int:
    if names and text.lower() in names:
        return names[text.lower()]
    if not re.fullmatch(r"\+?[0-9]{1,18}", text):
        raise ScheduleError(f"failed to parse number {text!r}: {whole!r}")
    return int(text)
