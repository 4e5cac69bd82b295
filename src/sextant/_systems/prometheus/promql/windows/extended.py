"""``rate``, ``increase`` and ``delta`` for ``anchored`` and ``smoothed`` ranges, which do not extrapolate."""

from bisect import bisect_left, bisect_right
from collections.abc import Callable
from dataclasses import replace
from typing import Final, NamedTuple

from sextant._shared.promlib.model.histogram import CounterResetHint, Histogram
from sextant._systems.prometheus.promql.histograms.arithmetic import divided, is_reset, scaled
from sextant._systems.prometheus.promql.histograms.buckets import is_custom
from sextant._systems.prometheus.promql.values.annotations import (
    mixed_samples,
    mixed_schemas,
    not_a_counter,
    not_a_gauge,
)
from sextant._systems.prometheus.promql.windows.window import (
    Floats,
    Points,
    Sample,
    Window,
    began_after,
    is_start_time_reset,
)


class Edge(NamedTuple):
    """The value at a window boundary, with its start timestamp."""

    value: float
    start: int


def extended_rate(window: Window) -> Sample | None:
    return _extended(window, is_counter=True, is_rate=True)


def extended_increase(window: Window) -> Sample | None:
    return _extended(window, is_counter=True, is_rate=False)


def extended_delta(window: Window) -> Sample | None:
    return _extended(window, is_counter=False, is_rate=False)


EXTENDED: Final[dict[str, Callable[[Window], Sample | None]]] = {
    "rate": extended_rate,
    "increase": extended_increase,
    "delta": extended_delta,
}


def _extended(window: Window, *, is_counter: bool, is_rate: bool) -> Sample | None:
    if window.is_mixed:
        window.warn(mixed_samples(window.metric))
        return None
    if window.histograms.values:
        result = _histogram_change(window, is_counter=is_counter)
        return divided(result, window.seconds) if is_rate and result is not None else result
    if not window.floats.values:
        return None
    change = _float_change(window, is_counter=is_counter)
    return change / window.seconds if is_rate and change is not None else change


def used_points(window: Window, points: Points) -> tuple[int, int] | None:
    """Return the indexes of the first and last of ``points`` that an anchored or smoothed window uses.

    They are at or next to the window boundaries. Return None if no sample lies after the window's start.
    """
    last = len(points.times) - 1
    first = max(0, min(bisect_right(points.times, window.start), last) - 1)
    if window.extension == "smoothed":
        last = min(bisect_left(points.times, window.end), last)
    return None if points.times[last] <= window.start else (first, last)


def _float_change(window: Window, *, is_counter: bool) -> float | None:
    points = window.floats
    used = used_points(window, points)
    if used is None:
        return None
    first, last = used
    if window.extension == "smoothed" and points.times[first] > window.end:
        began, time = points.start(first), points.times[first]
        oldest = window.start - window.lookback
        if not is_counter or not began_after(oldest, began, time) or began_after(window.end, began, time):
            return None
    left, right = left_edge(window, first, is_counter=is_counter), right_edge(window, last, is_counter=is_counter)
    change = right.value - left.value
    if not is_counter:
        return change
    first += points.times[first] <= window.start
    last -= points.times[last] >= window.end
    return change + _lost(window, left, right, range(first, last + 1))


def _lost(window: Window, left: Edge, right: Edge, inner: range) -> float:
    """Return the counter reset correction of an anchored or smoothed window.

    ``left`` and ``right`` are the values at its boundaries, and ``inner`` the indexes of the samples between them.
    """
    points = window.floats
    steps = [(points.values[index], points.times[index], points.start(index)) for index in inner]
    lost = 0.0
    before, before_time, before_start = left.value, window.start, left.start
    for value, time, start in [*steps, (right.value, window.end, right.start)]:
        if value < before or is_start_time_reset(before_start, before_time, start, time):
            lost += before
        before, before_time, before_start = value, time, start
    return lost


def left_edge(window: Window, index: int, *, is_counter: bool) -> Edge:
    """Return the value at the start of an anchored or smoothed window.

    It is derived from the sample at or before the start, or else from the first sample after it.
    """
    points, at = window.floats, window.start
    is_smoothed = window.extension == "smoothed"
    value, time, start = points.values[index], points.times[index], points.start(index)
    shown = 0 if start > at else start
    if time == at:
        return Edge(value, start)
    if time > at:
        if not is_counter or not began_after(at - window.lookback, start, time):
            return Edge(value, shown)
        is_between = is_smoothed and not began_after(at, start, time)
        return Edge(_between(start, 0.0, time, value, at) if is_between else 0.0, shown)
    next_value, next_time, next_start = points.values[index + 1], points.times[index + 1], points.start(index + 1)
    if is_counter and began_after(at, next_start, next_time):
        next_value, next_time = 0.0, next_start
    elif is_counter and is_start_time_reset(start, time, next_start, next_time):
        value, time, shown = 0.0, next_start, next_start
    if is_smoothed:
        value = _between(time, value, next_time, next_value, at, is_counter=is_counter)
    return Edge(value, shown)


def right_edge(window: Window, index: int, *, is_counter: bool) -> Edge:
    """Return the value at the end of an anchored or smoothed window.

    It is taken from the sample at or before the end, or interpolated between the samples around it.
    """
    points, at = window.floats, window.end
    is_smoothed = window.extension == "smoothed"
    value, time, start = points.values[index], points.times[index], points.start(index)
    shown = 0 if start > at else start
    if time <= at:
        return Edge(value, shown)
    if index == 0:
        if not is_counter or not began_after(window.start - window.lookback, start, time):
            return Edge(value, shown)
        is_between = is_smoothed and not began_after(at, start, time)
        return Edge(_between(start, 0.0, time, value, at) if is_between else 0.0, shown)
    before, before_time, before_start = points.values[index - 1], points.times[index - 1], points.start(index - 1)
    if is_counter and began_after(at, start, time):
        value, time, shown = 0.0, start, before_start
    elif is_counter and is_start_time_reset(before_start, before_time, start, time):
        before, before_time = 0.0, start
    if is_smoothed:
        before = _between(before_time, before, time, value, at, is_counter=is_counter)
    return Edge(before, shown)


def _between(time: int, value: float, later: int, later_value: float, at: int, *, is_counter: bool = False) -> float:
    """Interpolate linearly between two samples. A counter that decreased is taken to restart from zero."""
    if is_counter and later_value < value:
        value = 0.0
    return value + (later_value - value) * (at - time) / (later - time)


def float_between(points: Floats, index: int, at: int) -> float:
    """Interpolate the value at ``at`` between samples ``index - 1`` and ``index``."""
    before = index - 1
    return _between(points.times[before], points.values[before], points.times[index], points.values[index], at)


def histogram_between(window: Window, index: int, at: int, *, is_counter: bool) -> Histogram | None:
    """Interpolate the value at time ``at`` between the window's histograms ``index - 1`` and ``index``.

    ``is_counter`` takes a counter reset between them into account. Warn and return None if their buckets are
    incompatible.
    """
    points = window.histograms
    (time, earlier), (later_time, later) = ((points.times[i], points.values[i]) for i in (index - 1, index))
    if at in (time, later_time):
        return earlier if at == time else later
    part = (at - time) / (later_time - time)
    if is_counter and is_reset(later, earlier):
        return scaled(later, part)
    difference = window.subtracted(later, earlier)
    return None if difference is None else window.added(scaled(difference, part), earlier)


def _histogram_change(window: Window, *, is_counter: bool) -> Histogram | None:
    points = window.histograms
    used = used_points(window, points)
    is_smoothed = window.extension == "smoothed"
    if used is None or (is_smoothed and points.times[used[0]] > window.end):
        return None
    first, last = used
    if not _is_valid(window, points.values[first : last + 1], is_counter=is_counter):
        return None
    left: Histogram | None = points.values[first]
    right: Histogram | None = points.values[last]
    if is_smoothed and points.times[first] < window.start:
        left = histogram_between(window, first + 1, window.start, is_counter=is_counter)
    if is_smoothed and last > 0 and points.times[last] > window.end:
        right = histogram_between(window, last, window.end, is_counter=is_counter)
    if left is None or right is None:
        return None
    if not is_counter and {left.reset_hint, right.reset_hint} != {CounterResetHint.GAUGE}:
        window.warn(not_a_gauge(window.metric))
    result = window.subtracted(right, left)
    if is_counter and (lost := _lost_histograms(window, used, left, right)):
        # summed apart, as Prometheus does: the order shows in rounding and overflow
        correction: Histogram | None = lost[0]
        for more in lost[1:]:
            correction = None if correction is None else window.added(correction, more)
        result = None if result is None or correction is None else window.added(result, correction)
    return None if result is None else replace(result, reset_hint=CounterResetHint.GAUGE)


def _is_valid(window: Window, histograms: list[Histogram], *, is_counter: bool) -> bool:
    if len({is_custom(histogram) for histogram in histograms}) > 1:
        window.warn(mixed_schemas(window.metric))
        return False
    if is_counter and any(histogram.reset_hint is CounterResetHint.GAUGE for histogram in histograms):
        window.warn(not_a_counter(window.metric))
    return True


def _lost_histograms(window: Window, used: tuple[int, int], left: Histogram, right: Histogram) -> list[Histogram]:
    """Return the counter reset corrections of an anchored or smoothed window of native histograms.

    ``used`` has the indexes of its first and last sample, and ``left`` and ``right`` are the values at its boundaries.
    A reset already applied to ``left`` is omitted.
    """
    points = window.histograms
    first, last = used[0] + 1, used[1] - 1
    previous = left
    if window.extension == "smoothed" and points.times[used[0]] < window.start:
        second = points.values[first]
        if is_reset(second, points.values[used[0]]):
            previous, first = second, first + 1
    if first > last + 1:
        return []
    lost: list[Histogram] = []
    for histogram in (*points.values[first : last + 1], right):
        if is_reset(histogram, previous):
            lost.append(previous)
        previous = histogram
    return lost
