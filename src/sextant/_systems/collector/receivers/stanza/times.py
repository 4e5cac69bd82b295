"""Parsers of log timestamps: strptime layouts, Go layouts and Unix epoch numbers."""

from collections.abc import Callable, Mapping
from datetime import tzinfo
from typing import Any, Final

from mypy_extensions import i64

from sextant._shared.foundation.formats.regex import Regex
from sextant._systems.collector.ottl.errors import EvalError
from sextant._systems.collector.ottl.functions.layouts import Layout, in_current_year
from sextant._systems.collector.ottl.functions.strptime import strptime_layout
from sextant._systems.collector.ottl.functions.zones import zone_named
from sextant._systems.collector.ottl.values import Time

_SECOND: Final = 1_000_000_000
_WHOLE_MINUTES_SINCE: Final = 100_000_000 * _SECOND
"""Since 1973, time zones have had offsets of whole minutes and have changed them between two minutes."""
_EPOCHS: Final = {"s": _SECOND, "ms": 10**6, "us": 10**3, "ns": 1}
_SPLIT_EPOCHS: Final = {"s.ms": 3, "s.us": 6, "s.ns": 9}
_ABBREVIATION: Final = Regex(r"\b[A-Z]{2,5}\b")
type ReadTime = Callable[[Any, int], int]
"""Parses a value into Unix nanoseconds, given the current time. Raises ``ValueError``."""


def zone(name: str, default: tzinfo) -> tzinfo:
    """Return a time zone by its IANA name. ``Local`` means this machine's zone, and "" means ``default``.

    Raises:
        ValueError: no time zone has that name.

    """
    try:
        return zone_named(name) if name else default
    except EvalError as error:
        raise ValueError(f"failed to load location {name}: {error}") from error


def by_layout(layout: str | Layout, location: tzinfo, others: Mapping[str, tzinfo]) -> ReadTime:
    """Return a timestamp parser for a compiled layout, or for the text of a strptime layout.

    ``location`` is the default time zone, and ``others`` maps zone abbreviations to time zones.

    Raises:
        ValueError: the layout has unknown directives.

    """
    try:
        return LayoutReader(strptime_layout(layout) if isinstance(layout, str) else layout, location, others).read
    except EvalError as error:
        raise ValueError(f"invalid strptime layout: {error}") from error


class LayoutReader:
    """Parses timestamps of one layout. It remembers the last minute, in which only the seconds need reading."""

    def __init__(self, layout: Layout, location: tzinfo, others: Mapping[str, tzinfo]) -> None:
        self._layout = layout
        self._location = location
        self._others = dict(others)
        self._last: _Minute | None = None
        self._previous = 0

    def read(self, value: Any, now: int) -> int:
        """Return the Unix nanoseconds of a text. ``now`` supplies a missing year. Raises ``ValueError``."""
        if not isinstance(value, str):
            if isinstance(value, bytes):
                return self.read(value.decode(), now)
            raise ValueError(f"type {type(value).__name__} cannot be parsed as a time")
        last = self._last
        if last is not None and (last.now is None or last.now == now):
            within = last.nanoseconds_in(value)
            if within >= 0:
                return last.start + within
        try:
            return self._parse(value, now)
        except EvalError as error:
            raise ValueError(str(error)) from error

    def _parse(self, text: str, now: int) -> int:
        location = self._location
        if self._others:
            names = [name for name in _ABBREVIATION.find_all(text) if name in self._others]
            location = self._others[names[0]] if names else location
        time = self._layout.parse_resolving(text, location)
        result = with_year(time, now)
        previous, self._previous = self._previous, result
        # remembering costs as much as parsing, and does not pay where lines are far apart
        is_worthwhile = abs(result - previous) < 10 * _SECOND and result >= _WHOLE_MINUTES_SINCE
        place = self._layout.seconds_in(text) if is_worthwhile else None
        if place is None:
            return result
        minute = _Minute(text, *place)
        within = minute.nanoseconds_in(text)
        minute.start = result - within
        if result != time.nanoseconds:
            minute.now = now
            # the inferred year changes somewhere, and that may be within this minute
            for edge in (0, 60 * _SECOND - 1):
                if with_year(Time(time.nanoseconds - within + edge, time.zone), now) != minute.start + edge:
                    return result
        self._last = minute
        return result


class _Minute:
    """A timestamp whose seconds and their fraction, from ``begin`` to ``end``, may be replaced."""

    def __init__(self, text: str, begin: int, end: int, has_any_length: bool) -> None:
        self._before = text[:begin]
        self._after = text[end:]
        self._length = len(text)
        self._has_any_length = has_any_length
        self._separator = ord(text[begin + 2]) if end > begin + 2 else 0
        self.start = 0
        self.now: int | None = None
        """The time from which the year was inferred, if it was."""

    def nanoseconds_in(self, text: str) -> int:
        """Return the nanoseconds since the start of the minute, or -1 if ``text`` differs in more than those."""
        begin: i64 = len(self._before)
        end: i64 = len(text) - len(self._after)
        if len(text) != self._length and not (self._has_any_length and end > begin + 3):
            return -1
        if not text.startswith(self._before) or not text.endswith(self._after):
            return -1
        tens: i64 = ord(text[begin]) - 48
        ones: i64 = ord(text[begin + 1]) - 48
        if not (0 <= tens <= 5 and 0 <= ones <= 9):
            return -1
        if end > begin + 2 and ord(text[begin + 2]) != self._separator:
            return -1
        total: i64 = (tens * 10 + ones) * 1_000_000_000
        unit: i64 = 1_000_000_000
        for index in range(begin + 3, end):
            digit: i64 = ord(text[index]) - 48
            if not 0 <= digit <= 9:
                return -1
            unit //= 10
            total += digit * unit
        return total


def with_year(time: Time, now: int) -> int:
    """Convert a time to Unix nanoseconds, inferring a missing year from ``now``."""
    return time.nanoseconds if time.nanoseconds > 0 else in_current_year(time, now).nanoseconds


def read_native(value: Any, now: int) -> int:
    """Return the Unix nanoseconds of a time that an expression made. Raises ``ValueError``."""
    if isinstance(value, Time):
        return with_year(value, now)
    raise ValueError(f"native time.Time field required, but found type {type(value).__name__}")


def by_epoch(layout: str) -> ReadTime:
    """Return a parser for epoch times: ``s``, ``ms``, ``us``, ``ns``, ``s.ms``, ``s.us`` or ``s.ns``.

    Raises:
        ValueError: the layout is unknown.

    """
    if layout not in _EPOCHS and layout not in _SPLIT_EPOCHS:
        raise ValueError("invalid `layout` for `epoch` type: specify 's', 'ms', 'us', 'ns', 's.ms', 's.us', or 's.ns'")

    def read(value: Any, _: int) -> int:
        if isinstance(value, bool) or not isinstance(value, (str, int, float)):
            raise ValueError(f"type {type(value).__name__} cannot be parsed as a time")  # noqa: TRY004 - data, not code
        digits = _SPLIT_EPOCHS.get(layout, 0)
        if isinstance(value, float):
            value = f"{value:.{digits}f}" if digits else str(int(value))
        elif isinstance(value, int):
            value = f"{value}.0" if digits else str(value)
        whole, dot, fraction = str(value).partition(".")
        if bool(dot) != bool(digits) or not whole.lstrip("+-").isdecimal() or (digits and not fraction.isdecimal()):
            raise ValueError(f"invalid value '{value}' for layout '{layout}'")
        if len(whole) > 18 and abs(int(whole)) >> 63:
            raise ValueError(f"value '{value}' is out of range")
        if not digits:
            return int(whole) * _EPOCHS[layout]
        return int(whole) * _SECOND + int(fraction.ljust(digits, "0")[:digits].ljust(9, "0"))

    return read
