"""Vectorized ``sum_over_time``, ``avg_over_time`` and ``integral``, rounded as in Prometheus."""

import math
from dataclasses import replace
from typing import Final

import numpy as np

from sextant._systems.prometheus.promql.columns.slices import kahan_quotients, running_sums
from sextant._systems.prometheus.promql.columns.windows import ColumnWindows
from sextant._systems.prometheus.promql.summation.kahan import KahanSums, incremented, ordered_sums, split
from sextant._systems.prometheus.promql.values.frames import Bools, Floats, Ints, is_full

_SAMPLES_PER_STEP: Final = 8
"""Up to here, a sum from every sample on takes less time than copying the samples of each window."""


def sum_over_time(windows: ColumnWindows, _: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    return _sums(windows, is_mean=False), windows.has(1)


def avg_over_time(windows: ColumnWindows, _: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    return _sums(windows, is_mean=True), windows.has(1)


def _sums(windows: ColumnWindows, *, is_mean: bool) -> Floats:
    """Return each window's sum or mean, from exact prefix sums. A window that these cannot hold is added by itself."""
    values = windows.block.values
    is_finite = np.isfinite(values)
    finite = values if is_full(is_finite) else np.where(is_finite, values, 0.0)
    high, low, is_inexact = split(finite, np.abs(finite).sum(axis=1, keepdims=True), values.shape[1])
    result: Floats = windows.total(high)
    if is_mean and low is not None:
        totals = _plain_sums(windows)
        rests = (result - totals) + windows.total(low)
        result = totals / windows.counts + rests / windows.counts
    elif is_mean:
        result /= windows.counts
    elif low is not None:
        result += windows.total(low)
    if finite is not values:
        rows = np.flatnonzero(~is_finite.all(axis=1))
        result[rows] = _with_infinities(windows.of_rows(rows), result[rows])
    if is_inexact is not None:
        for batch in windows.batches(windows.total(is_inexact) > 0):
            divisors = batch.counts if is_mean else np.ones_like(batch.counts)
            result.put(batch.places, kahan_quotients(batch.pad(batch.rows(values.ravel())), divisors))
    return result


def _plain_sums(windows: ColumnWindows) -> Floats:
    """Add the samples of each window one after another, without compensation."""
    values = windows.block.values.ravel()
    if len(values) <= _SAMPLES_PER_STEP * math.prod(windows.shape):
        return _sliding_sums(values, *windows.slices()).reshape(windows.shape)
    totals = np.zeros(windows.shape)
    for batch in windows.batches():
        totals.put(batch.places, ordered_sums(batch.pad(batch.rows(values)), axis=1))
    return totals


def _sliding_sums(values: Floats, firsts: Ints, counts: Ints) -> Floats:
    """Return the plain sums of slices of ``values``, by growing a sum from each of its items."""
    totals, running = np.zeros(len(firsts)), np.zeros(len(values))
    for place, is_last in enumerate(np.bincount(counts)[1:].tolist()):
        running[: len(values) - place] += values[place:]
        if is_last:
            ending = (counts == place + 1).nonzero()[0]
            totals[ending] = running[firsts[ending]]
    return totals


def _with_infinities(windows: ColumnWindows, sums: Floats) -> Floats:
    """Add the samples that are not finite to the ``sums`` of the others. NaN acts like both infinities together."""
    values = windows.block.values
    is_high, is_low = windows.total(~(values < np.inf)) > 0, windows.total(~(values > -np.inf)) > 0
    return np.where(is_high, np.where(is_low, np.nan, np.inf), np.where(is_low, -np.inf, sums))


def integral(windows: ColumnWindows, parameters: tuple[Floats, ...]) -> tuple[Floats, Bools]:
    """Sum left rectangles, right rectangles or trapezoids, for the strategy 0, 1 or any other. NaN counts as 0."""
    strategy = parameters[0] if parameters else np.full(windows.shape[1], 2.0)
    left = np.where(np.isnan(windows.block.values), 0.0, windows.block.values)
    right, zeros = np.roll(left, -1, axis=1), np.zeros(left.shape)
    seconds = np.diff(windows.block.times, append=0) / 1000  # no window uses the interval after the last sample
    intervals = replace(windows, counts=np.maximum(windows.counts - 1, 0))
    result = np.zeros(windows.shape)
    for steps, heights in (
        (strategy == 0, KahanSums(left, zeros)),
        (strategy == 1, KahanSums(right, zeros)),
        ((strategy != 0) & (strategy != 1), _midpoints(left, right)),
    ):
        if steps.any():
            areas, area_rests = (heights.totals * seconds).ravel(), (heights.rests * seconds).ravel()
            for batch in intervals.batches(steps):
                result.put(batch.places, _total_areas(batch.pad(batch.rows(areas)), batch.pad(batch.rows(area_rests))))
    return result, windows.has(1)


def _midpoints(left: Floats, right: Floats) -> KahanSums:
    """Return the means of two arrays with their rounding errors. Numbers whose sum overflows are halved first."""
    early = np.where(np.isinf(left + right), 0.5, 1.0)
    late = 0.5 / early
    totals, rests = incremented(KahanSums(left * early, np.zeros(left.shape)), right * early)
    return KahanSums(totals * late, rests * late)


def _total_areas(areas: Floats, area_rests: Floats) -> Floats:
    """Return the Kahan sum of each row. Before an area is added, its own rest goes into the compensation term."""
    totals, errors = running_sums(areas)
    rests = ordered_sums(np.stack((area_rests, errors), axis=2).reshape(len(areas), -1), axis=1)
    return np.where(np.isinf(totals[:, -1]), totals[:, -1], totals[:, -1] + rests)
