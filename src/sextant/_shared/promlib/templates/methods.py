"""The Go methods that templates can call on times, durations and native histograms. Times are in UTC."""

from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Any, Final

from sextant._shared.foundation.formats.go.time_layout import NanoTime, format_time, nanosecond_of
from sextant._shared.promlib.model.histogram import Histogram
from sextant._shared.promlib.templates.printf import text_of

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_ZERO_TIME: Final = datetime(1, 1, 1, tzinfo=UTC)


def _duration(value: timedelta | int) -> timedelta:
    """Convert an argument to a duration. As in Go, an integer constant counts nanoseconds."""
    return timedelta(microseconds=value // 1000) if isinstance(value, int) else value


def _rounded(duration: timedelta, unit: timedelta | int, threshold: float) -> timedelta:
    """Round to a multiple of ``unit``: away from zero if the remainder is at least the fraction ``threshold`` of it."""
    step = _duration(unit)
    if step <= timedelta():
        return duration
    count, rest = divmod(abs(duration), step)
    return step * (count + (rest / step >= threshold)) * (-1 if duration < timedelta() else 1)


type _Methods = dict[str, Callable[..., Any]]
_TIME_METHODS: Final[_Methods] = {
    "Add": lambda time, duration: time + _duration(duration),
    "After": lambda time, other: time > other,
    "Before": lambda time, other: time < other,
    "Day": lambda time: time.day,
    "Equal": lambda time, other: time == other,
    "Format": format_time,
    "Hour": lambda time: time.hour,
    "IsZero": lambda time: time == _ZERO_TIME,
    "Local": lambda time: time,
    "Minute": lambda time: time.minute,
    "Month": lambda time: f"{time:%B}",
    "Nanosecond": nanosecond_of,
    "Round": lambda time, unit: _ZERO_TIME + _rounded(time - _ZERO_TIME, unit, 0.5),
    "Second": lambda time: time.second,
    "String": text_of,
    "Sub": lambda time, other: time - other,
    "Truncate": lambda time, unit: _ZERO_TIME + _rounded(time - _ZERO_TIME, unit, 1),
    "UTC": lambda time: time,
    "Unix": lambda time: (time - _EPOCH) // timedelta(seconds=1),
    "UnixMicro": lambda time: (time - _EPOCH) // timedelta(microseconds=1),
    "UnixMilli": lambda time: (time - _EPOCH) // timedelta(milliseconds=1),
    "UnixNano": lambda time: (time - _EPOCH) // timedelta(seconds=1) * 10**9 + nanosecond_of(time),
    "Weekday": lambda time: f"{time:%A}",
    "Year": lambda time: time.year,
    "YearDay": lambda time: time.timetuple().tm_yday,
}
_DURATION_METHODS: Final[_Methods] = {
    "Abs": abs,
    "Hours": lambda duration: duration / timedelta(hours=1),
    "Microseconds": lambda duration: duration // timedelta(microseconds=1),
    "Milliseconds": lambda duration: int(duration / timedelta(milliseconds=1)),
    "Minutes": lambda duration: duration / timedelta(minutes=1),
    "Nanoseconds": lambda duration: duration // timedelta(microseconds=1) * 1000,
    "Round": lambda duration, unit: _rounded(duration, unit, 0.5),
    "Seconds": timedelta.total_seconds,
    "String": text_of,
    "Truncate": lambda duration, unit: _rounded(duration, unit, 1),
}
_HISTOGRAM_METHODS: Final[_Methods] = {
    "Count": lambda histogram: histogram.count,
    "Schema": lambda histogram: histogram.schema,
    "String": text_of,
    "Sum": lambda histogram: histogram.sum,
    "ZeroCount": lambda histogram: histogram.zero_count,
}
_METHODS: Final[dict[type, _Methods]] = {
    NanoTime: _TIME_METHODS,
    datetime: _TIME_METHODS,
    timedelta: _DURATION_METHODS,
    Histogram: _HISTOGRAM_METHODS,
}


def method_of(value: object, name: str) -> Callable[..., Any] | None:
    method = _METHODS.get(type(value), {}).get(name)
    return None if method is None else partial(method, value)
