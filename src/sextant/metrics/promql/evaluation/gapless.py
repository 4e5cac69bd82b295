"""Selectors and rates of a small matrix of finite samples that has a result at every step, as on a host's dashboard.

Such queries spend their time in the number of array operations, not in their size. So no masks are computed, and the
positions of the windows are shared by all series with the same timestamps and steps: all metrics of one target in one
refresh. The functions return None where that does not apply, and otherwise exactly what the general evaluation does.
"""

from functools import lru_cache
from typing import Final, NamedTuple

import numpy as np

from sextant.metrics.model.samples import SeriesGroup
from sextant.metrics.promql.columns.rates import Extrapolation, extrapolation, limited_factors
from sextant.metrics.promql.values.frames import SHARED_MASK_CELLS, Frame, Ints, empty_frame, full_mask

RATES: Final = frozenset(("rate", "increase", "irate"))
MAX_STEPS: Final = 2500


class _RateWindows(NamedTuple):
    """The indexes of the first and last sample of each window, and how the change between them is extrapolated."""

    first: Ints
    last: Ints
    extrapolation: Extrapolation


def last_values(matrix: SeriesGroup, moments: Ints, lookback: int) -> Frame | None:
    """Evaluate an instant selector."""
    if not matrix.labels:
        return empty_frame(len(moments))
    if not _is_small(matrix, moments):
        return None
    last = _last_positions(matrix.times.tobytes(), moments.tobytes(), lookback)
    if last is None:
        return None
    values = matrix.values.take(last, axis=1)
    return Frame(list(matrix.labels), values, full_mask(values.shape))


def rates(name: str, matrix: SeriesGroup, moments: Ints, length: int) -> Frame | None:
    """Evaluate one of ``RATES`` over windows of ``length`` milliseconds, if no counter is reset."""
    if not matrix.labels:
        return empty_frame(len(moments))
    samples, times = matrix.values, matrix.times
    if not _is_small(matrix, moments) or np.count_nonzero(samples[:, 1:] < samples[:, :-1]):
        return None
    windows = _rate_windows(times.tobytes(), moments.tobytes(), length)
    if windows is None:
        return None
    first = windows.last - 1 if name == "irate" else windows.first
    first_values = samples.take(first, axis=1)
    values = samples.take(windows.last, axis=1) - first_values
    if name == "irate":
        values /= (times.take(windows.last) - times.take(first)) / 1000
    else:
        values += 0.0  # the correction for resets, which turns -0 into 0
        values *= limited_factors(windows.extrapolation, first_values, values) / (
            length / 1000 if name == "rate" else 1.0
        )
    return Frame(list(matrix.labels), values, full_mask(values.shape))


def _is_small(matrix: SeriesGroup, moments: Ints) -> bool:
    return len(moments) <= MAX_STEPS and len(matrix.labels) * len(moments) <= SHARED_MASK_CELLS


@lru_cache(maxsize=16)
def _last_positions(time_bytes: bytes, moment_bytes: bytes, lookback: int) -> Ints | None:
    """Return the index of the latest sample at each step, or None if a step has none within ``lookback``."""
    times, moments = np.frombuffer(time_bytes, np.int64), np.frombuffer(moment_bytes, np.int64)
    last = times.searchsorted(moments, side="right") - 1
    return None if last[0] < 0 or np.count_nonzero(times.take(last) <= moments - lookback) else last


@lru_cache(maxsize=16)
def _rate_windows(time_bytes: bytes, moment_bytes: bytes, length: int) -> _RateWindows | None:
    """Return the windows of the steps, or None if one has fewer than two samples."""
    times, moments = np.frombuffer(time_bytes, np.int64), np.frombuffer(moment_bytes, np.int64)
    first = times.searchsorted(moments - length, side="right")
    last = times.searchsorted(moments, side="right") - 1
    if np.count_nonzero(last <= first):
        return None
    return _RateWindows(first, last, extrapolation(times[first], times[last], last - first + 1, moments, length))
