"""``rate``, ``increase``, ``delta``, ``irate`` and ``idelta`` of one window."""

from dataclasses import replace

from sextant._shared.promlib.model.histogram import CounterResetHint, Histogram
from sextant._systems.prometheus.promql.histograms.arithmetic import divided, is_reset, scaled, with_schema
from sextant._systems.prometheus.promql.histograms.buckets import is_custom
from sextant._systems.prometheus.promql.values.annotations import (
    mixed_samples,
    mixed_schemas,
    not_a_counter,
    not_a_gauge,
)
from sextant._systems.prometheus.promql.windows.window import Histograms, Sample, Window, is_start_time_reset, overlaps


def rate(window: Window) -> Sample | None:
    return _extrapolated(window, is_counter=True, is_rate=True)


def increase(window: Window) -> Sample | None:
    return _extrapolated(window, is_counter=True, is_rate=False)


def delta(window: Window) -> Sample | None:
    return _extrapolated(window, is_counter=False, is_rate=False)


def _extrapolated(window: Window, *, is_counter: bool, is_rate: bool) -> Sample | None:
    """Return the change in a window, extrapolated to its boundaries if samples are near them."""
    if window.is_mixed:
        window.warn(mixed_samples(window.metric))
        return None
    points = window.histograms if window.histograms.values else window.floats
    if not points.times:
        return None
    result = _change(window, is_counter=is_counter)
    count, first, last = len(points.times) - 1, points.times[0], points.times[-1]
    began = points.start(0) if is_counter else 0
    if began and window.start < began < first:
        result = _from_zero(window, result)
        to_start, sampled = 0.0, (last - began) / 1000
    elif count == 0:
        return None
    else:
        sampled = (last - first) / 1000
        to_start = _to_start(window, result, (first - window.start) / 1000, sampled, count, is_counter=is_counter)
    if result is None:
        return None
    average = (last - first) / 1000 / count if count else 0.0
    to_end = (window.end - last) / 1000
    if to_end >= average * 1.1:
        to_end = average / 2
    factor = (sampled + to_start + to_end) / sampled if sampled else 1.0
    if is_rate:
        factor /= window.seconds
    return scaled(result, factor) if isinstance(result, Histogram) else result * factor


def _to_start(
    window: Window, result: Sample | None, to_start: float, sampled: float, count: int, *, is_counter: bool
) -> float:
    """Return how far ``rate`` and its relatives extrapolate before a window's first sample.

    ``to_start`` is the time from the window's start to that sample. ``result`` is the change over the time ``sampled``,
    which spans ``count`` sample intervals. A counter is not extrapolated below zero.
    """
    if to_start >= sampled / count * 1.1:
        to_start = sampled / count / 2
    if not is_counter or result is None:
        return to_start
    if isinstance(result, Histogram):
        first, growth = window.histograms.values[0].count, result.count
    else:
        first, growth = window.floats.values[0], result
    return min(sampled * (first / growth), to_start) if growth > 0 and first >= 0 else to_start


def _from_zero(window: Window, result: Sample | None) -> Sample | None:
    """Add the window's first sample to the increase ``result``, for a counter that started at zero in the window."""
    if window.floats.values:
        return window.floats.values[0] + (result if isinstance(result, float) else 0.0)
    first = window.histograms.values[0]
    if len(window.histograms.values) == 1:
        return first
    return window.added(result, first) if isinstance(result, Histogram) else None


def _change(window: Window, *, is_counter: bool) -> Sample | None:
    """Return a window's last sample minus its first, corrected for counter resets if ``is_counter``.

    A single float gives 0, and a single histogram None.
    """
    if window.histograms.values:
        return _histogram_change(window, is_counter=is_counter) if len(window.histograms.values) > 1 else None
    points = window.floats
    result = points.values[-1] - points.values[0]
    if not is_counter:
        return result
    has_overlap = False
    for index in range(1, len(points.values)):
        before, value = points.values[index - 1], points.values[index]
        times = (points.start(index - 1), points.times[index - 1], points.start(index))
        if not has_overlap and points.starts and overlaps(*times):
            window.notes.overlap(window.metric, window.span)
            has_overlap = True
        if value < before or is_start_time_reset(*times, points.times[index]):
            result += before
    return result


def _histogram_change(window: Window, *, is_counter: bool) -> Histogram | None:
    points = window.histograms
    first, last = points.values[0], points.values[-1]
    if is_counter and _is_reset_at(points, 1):
        second = points.values[1]
        first = Histogram(schema=second.schema, custom_values=second.custom_values)
    inner = points.values[1:-1] if is_counter else []
    if any(is_custom(histogram) != is_custom(first) for histogram in (last, *inner)):
        ends = (points.values[0].reset_hint, last.reset_hint)
        if is_counter and CounterResetHint.GAUGE in ends and is_custom(last) != is_custom(first):
            window.warn(not_a_counter(window.metric))
        window.warn(mixed_schemas(window.metric))
        return None
    _note_hints(window, first, last, is_counter=is_counter)
    schema = min(histogram.schema for histogram in (first, last, *inner))
    result = window.subtracted(with_schema(last, schema), first)
    if is_counter and result is not None:
        result = _with_lost(window, result, first)
    return None if result is None else replace(result, reset_hint=CounterResetHint.GAUGE)


def _note_hints(window: Window, first: Histogram, last: Histogram, *, is_counter: bool) -> None:
    if is_counter:
        if any(histogram.reset_hint is CounterResetHint.GAUGE for histogram in window.histograms.values):
            window.warn(not_a_counter(window.metric))
    elif CounterResetHint.GAUGE is not first.reset_hint or CounterResetHint.GAUGE is not last.reset_hint:
        window.warn(not_a_gauge(window.metric))


def _is_reset_at(points: Histograms, index: int) -> bool:
    starts = (points.start(index - 1), points.times[index - 1], points.start(index), points.times[index])
    return is_start_time_reset(*starts) or is_reset(points.values[index], points.values[index - 1])


def _with_lost(window: Window, result: Histogram | None, first: Histogram) -> Histogram | None:
    """Add the counter reset corrections to ``result``, a window's last histogram minus the histogram ``first``.

    Return None if the histograms' buckets are incompatible.
    """
    points = window.histograms
    has_overlap = False
    previous = first
    for index in range(1, len(points.values)):
        current = points.values[index]
        times = (points.start(index - 1), points.times[index - 1], points.start(index))
        if not has_overlap and points.starts and overlaps(*times):
            window.notes.overlap(window.metric, window.span)
            has_overlap = True
        if result is not None and (is_start_time_reset(*times, points.times[index]) or is_reset(current, previous)):
            result = window.added(result, previous)
        previous = current
    return result


def irate(window: Window) -> Sample | None:
    return _last_change(window, is_rate=True)


def idelta(window: Window) -> Sample | None:
    return _last_change(window, is_rate=False)


def _last_change(window: Window, *, is_rate: bool) -> Sample | None:
    """Evaluate ``irate`` (if ``is_rate``) or ``idelta`` from a window's last two samples. None means no result."""
    points = [
        (time, kind.start(index), kind.values[index])
        for kind in (window.floats, window.histograms)
        for index, time in list(enumerate(kind.times))[-2:]
    ]
    if len(points) < 2:
        return None
    (before_time, before_start, before), (time, start, value) = sorted(points, key=lambda point: point[0])[-2:]
    if time == before_time:
        return None
    is_anew = is_rate and is_start_time_reset(before_start, before_time, start, time)
    seconds = (time - before_time) / 1000
    if isinstance(value, Histogram) and isinstance(before, Histogram):
        found = _last_histogram_change(window, before, value, is_rate=is_rate, is_anew=is_anew)
        return divided(found, seconds) if is_rate and found is not None else found
    if isinstance(value, Histogram) or isinstance(before, Histogram):
        window.warn(mixed_samples(window.metric))
        return None
    result = value if is_rate and (value < before or is_anew) else value - before
    return result / seconds if is_rate else result


def _last_histogram_change(
    window: Window, before: Histogram, value: Histogram, *, is_rate: bool, is_anew: bool
) -> Histogram | None:
    hints = (before.reset_hint, value.reset_hint)
    if is_rate and CounterResetHint.GAUGE in hints:
        window.warn(not_a_counter(window.metric))
    if not is_rate and set(hints) != {CounterResetHint.GAUGE}:
        window.warn(not_a_gauge(window.metric))
    result: Histogram | None = value
    if not is_rate or not (is_anew or is_reset(value, before)):
        result = window.subtracted(value, before)
    return None if result is None else replace(result, reset_hint=CounterResetHint.GAUGE)
