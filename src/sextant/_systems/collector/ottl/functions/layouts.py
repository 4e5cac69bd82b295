"""Time layouts: a sequence of elements, compiled once into a regular expression that parses like Go's ``time.Parse``.

No element gives back what it has matched, so parsing takes linear time.
"""

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta, timezone, tzinfo
from functools import lru_cache
from typing import Any, Final

from sextant._systems.collector.ottl.errors import EvalError
from sextant._systems.collector.ottl.functions.zones import (
    abbreviation_offset,
    in_effect,
    wall_clock_offset,
    zone_named,
)
from sextant._systems.collector.ottl.values import SECOND, Time

MONTHS: Final = (
    "January", "February", "March", "April", "May", "June",
    "July", "August", "September", "October", "November", "December",
)  # fmt: skip
DAYS: Final = ("Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday")
_DAY: Final = 86_400
_CYCLE_YEARS: Final = 400
"""The calendar repeats after so many years, which brings Go's year 0 into ``date``'s range."""
_EPOCH_DAY: Final = date(1970 + _CYCLE_YEARS, 1, 1).toordinal()
_RANGES: Final = {"month": range(1, 13), "hour": range(24), "minute": range(60), "second": range(60)}


@dataclass(frozen=True, slots=True)
class Element:
    """A part of a layout. If it sets a ``field``, its ``pattern`` has one group, whose text goes to ``convert``.

    ``convert`` raises ``ValueError`` for a value that is out of range.
    """

    pattern: str
    field: str = ""
    convert: Callable[[str], Any] = int


def literal(text: str) -> Element:
    """Return the element for literal text, in which a run of spaces matches any run of spaces."""
    return Element(r"(?: ++|\Z)".join(map(re.escape, re.split(" +", text))))


def number(field: str, digits: str, valid: range | None = None) -> Element:
    """Return the element for a number that matches the pattern ``digits`` and is checked against its range."""
    allowed = valid or _RANGES.get(field)

    least, limit = (0, 0) if allowed is None else (allowed.start, allowed.stop)

    def checked(text: str) -> int:
        value = int(text)
        if least <= value < limit:
            return value
        raise ValueError(field)

    return Element(f"({digits})", field, int if allowed is None else checked)


def full_year(text: str) -> int:
    """Return the year for four digits, or for two, which mean 1969 to 2068."""
    year = int(text)
    return year if len(text.strip()) > 2 else year + (1900 if year >= 69 else 2000)


def fraction(pattern: str) -> Element:
    """Return the element for a fraction of a second, whose digits are the group of ``pattern``."""
    return Element(pattern, "nanosecond", lambda digits: int(digits[:9].ljust(9, "0")))


def offset(pattern: str) -> Element:
    """Return the element for a numeric zone offset or ``Z``, in the forms that ``pattern`` allows."""
    return Element(f"({pattern})", "offset", _offset_seconds)


def half_of_day(pattern: str) -> Element:
    return Element(f"({pattern})", "is_afternoon", lambda text: text[0] in "Pp")


@lru_cache(maxsize=256)
def _offset_seconds(text: str) -> int | str:
    if text == "Z":
        return text
    digits = text[1:].replace(":", "").ljust(6, "0")
    hours, minutes, seconds = int(digits[:2]), int(digits[2:4]), int(digits[4:])
    if hours > 24 or minutes > 60 or seconds > 60:
        raise ValueError("time zone offset")
    return (hours * 3_600 + minutes * 60 + seconds) * (-1 if text[0] == "-" else 1)


def _names(names: Sequence[str], field: str = "") -> Element:
    numbers = {name.lower(): position for position, name in enumerate(names, 1)}
    choice = f"(?i:{'|'.join(names)})"
    return Element(f"({choice})", field, lambda name: numbers[name.lower()]) if field else Element(choice)


_HOURS: Final = r"[+-]0*(?:2[0-3]|1?\d)(?!\d)"
LONG_MONTH: Final = _names(MONTHS, "month")
SHORT_MONTH: Final = _names([name[:3] for name in MONTHS], "month")
LONG_WEEKDAY: Final = _names(DAYS)
SHORT_WEEKDAY: Final = _names([name[:3] for name in DAYS])
OPTIONAL_FRACTION: Final = fraction(r"(?:[.,](\d+))?")
ABBREVIATION: Final = Element(
    rf"(UTC|ChST|MeST|GMT(?:{_HOURS})?|(?=...){_HOURS}|(?:[A-Z]{{3,4}}T|WITA|[A-Z]{{3}})(?![A-Z]))", "zone", str
)


class Layout:
    """A compiled time layout. ``parts`` pairs each element with the text that stands for it in the layout."""

    def __init__(self, parts: Sequence[tuple[str, Element]]) -> None:
        self.text = "".join(text for text, _ in parts)
        self.has_abbreviation = any(element is ABBREVIATION for _, element in parts)
        self._parts = parts
        self._match = _compiled("".join(f"(?>{element.pattern})" for _, element in parts)).fullmatch
        self._fields = [(element.field, element.convert) for _, element in parts if element.field]
        self._second_group, self._fraction = _seconds_of([element for _, element in parts if element.field])

    def parse(self, text: str, zone: tzinfo) -> Time:
        """Parse like Go's ``time.ParseInLocation``. Omitted fields default to the start of year 0.

        Raises:
            EvalError: the text does not fit the layout, or a value is out of range.

        """
        found = self._match(text)
        if found is None:
            raise self._mismatch(text)
        try:
            fields: dict[str, Any] = {}
            for index, group in enumerate(found.groups()):
                if group is not None:
                    name, convert = self._fields[index]
                    fields[name] = convert(group)
            seconds, zone = _in_zone(_wall_clock(fields), fields, zone)
        except ValueError as error:
            raise EvalError(f'parsing time "{text}": {error} out of range') from error
        return Time(seconds * SECOND + fields.get("nanosecond", 0), zone)

    def parse_resolving(self, text: str, zone: tzinfo) -> Time:
        """Parse like the Collector: an abbreviation that ``zone`` does not use must be the name of a zone itself.

        Go alone would take such a time for UTC.
        """
        time = self.parse(text, zone)
        if not self.has_abbreviation or not isinstance(time.zone, timezone) or time.zone.utcoffset(None):
            return time
        name = time.zone.tzname(None)
        try:
            named = zone_named(name)
        except EvalError as error:
            raise EvalError(f"failed to load location {name}: {error}") from error
        return time if named is UTC else self.parse(text, named)

    def seconds_in(self, text: str) -> tuple[int, int, bool] | None:
        """Locate the two digits of a text's seconds, with a fraction that follows after one separator.

        Return their start and end, and whether the fraction may have any number of digits. Other digits in their place
        change nothing else in how the text is read. Return None if the text has no such place.
        """
        found = self._match(text) if self._second_group else None
        if found is None:
            return None
        begin, end = found.span(self._second_group)
        if end != begin + 2 or text[begin] == " ":
            return None
        if self._fraction is None or found.start(self._second_group + 1) != end + 1:
            return begin, end, False
        return begin, found.end(self._second_group + 1), self._fraction is OPTIONAL_FRACTION

    def _mismatch(self, text: str) -> EvalError:
        position = 0
        for written, element in self._parts:
            found = _compiled(element.pattern).match(text, position)
            if found is None:
                rest = text[position:]
                return EvalError(f'parsing time "{text}" as "{self.text}": cannot parse "{rest}" as "{written}"')
            position = found.end()
        return EvalError(f'parsing time "{text}": extra text: "{text[position:]}"')


def _seconds_of(fields: Sequence[Element]) -> tuple[int, Element | None]:
    """Return the number of the seconds' group, or 0 if their digits may matter to others, and the fraction after it."""
    names = [element.field for element in fields]
    if names.count("second") != 1 or names.count("nanosecond") > 1:
        return 0, None
    group = names.index("second") + 1
    if "zone" in names[:group]:  # how far an abbreviation such as GMT+1 reaches depends on the digits after it
        return 0, None
    return group, fields[group] if names[group : group + 1] == ["nanosecond"] else None


def _compiled(pattern: str) -> re.Pattern[str]:
    return re.compile(pattern, re.ASCII | re.DOTALL)


def _wall_clock(fields: dict[str, Any]) -> int:
    """Return the seconds from the Unix epoch to the parsed date and time of day, without regard to the zone."""
    hour: int = fields.get("hour", 0)
    if "is_afternoon" in fields and hour <= 12:
        hour = hour % 12 + 12 * fields["is_afternoon"]
    days = _days(fields.get("year", 0), fields.get("month"), fields.get("day"), fields.get("day-of-year"))
    return int(days * _DAY + hour * 3_600 + fields.get("minute", 0) * 60 + fields.get("second", 0))


@lru_cache(maxsize=256)
def _days(year: int, month: int | None, day: int | None, day_of_year: int | None) -> int:
    cycles, year = divmod(year, _CYCLE_YEARS)
    if day_of_year is None:
        try:
            found = date(year + _CYCLE_YEARS, month or 1, 1 if day is None else day)
        except ValueError:
            raise ValueError("day") from None
    else:
        found = date(year + _CYCLE_YEARS, 1, 1) + timedelta(day_of_year - 1)
        if found.year != year + _CYCLE_YEARS or month not in {None, found.month} or day not in {None, found.day}:
            raise ValueError("day-of-year")
    return found.toordinal() + cycles * 146_097 - _EPOCH_DAY


def _in_zone(wall_clock: int, fields: dict[str, Any], zone: tzinfo) -> tuple[int, tzinfo]:
    """Return the Unix time and the zone of a wall-clock time, from its parsed offset and abbreviation, if any."""
    seconds, name = fields.get("offset"), fields.get("zone", "")
    if seconds == "Z" or name == "UTC":
        return wall_clock, UTC
    if seconds is not None:
        is_local = bool(name) and in_effect(zone, wall_clock - seconds) == (name, seconds)
        return wall_clock - seconds, zone if is_local else _fixed(seconds, name)
    if not name:
        return wall_clock - wall_clock_offset(zone, wall_clock), zone
    if (known := abbreviation_offset(zone, name, wall_clock)) is not None:
        return wall_clock - known, zone
    return wall_clock, _fixed(int(name[3:] or 0) * 3_600 if re.fullmatch(r"GMT[+\-\d]*", name) else 0, name)


@lru_cache(maxsize=256)
def _fixed(seconds: int, name: str) -> tzinfo:
    if abs(seconds) >= _DAY:  # beyond Python's zones; the instant is right all the same
        return UTC
    return timezone(timedelta(seconds=seconds), name) if name else timezone(timedelta(seconds=seconds))


def in_current_year(time: Time, now: int) -> Time:
    """Give a time without a year the current one, or the previous one if it would be over a week after ``now``."""
    if time.nanoseconds > 0 or time.year > 0:
        return time
    this_year, local = datetime.fromtimestamp(now / SECOND, UTC).year, time.local
    for year in (this_year, this_year - 1):
        try:
            wall_clock = int(local.replace(year=year, microsecond=0, tzinfo=UTC).timestamp())
        except ValueError:
            continue  # 29 February
        found = (wall_clock - wall_clock_offset(time.zone, wall_clock)) * SECOND + time.nanoseconds % SECOND
        if found <= now + 7 * _DAY * SECOND:
            return Time(found, time.zone)
    return time
