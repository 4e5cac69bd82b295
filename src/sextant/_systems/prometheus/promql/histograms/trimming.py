"""The histogram trim operators ``</`` and ``>/``, which remove the observations above or below a value."""

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from sextant._shared.promlib.model.histogram import Histogram
from sextant._systems.prometheus.model.histogram_table import COUNT, FIRST_BUCKET, SUM, ZERO_COUNT, HistogramTable
from sextant._systems.prometheus.promql.histograms.buckets import bound

type _Floats = NDArray[np.float64]


@np.errstate(all="ignore")
def trimmed(histogram: Histogram, limit: float, *, keeps_lower: bool) -> Histogram:
    """Trim a native histogram at ``limit``, and re-estimate its count and sum.

    The observations below ``limit`` are kept if ``keeps_lower``, and otherwise those above it.
    """
    return next(trimmed_table(HistogramTable.of([histogram]), np.array([limit]), keeps_lower=keeps_lower).histograms())


def trimmed_table(table: HistogramTable, limits: _Floats, *, keeps_lower: bool) -> HistogramTable:
    """Do as ``trimmed`` does, with a limit for each histogram. One that loses nothing keeps its count and sum."""
    counts, limit = table.numbers[:, FIRST_BUCKET:], limits[:, np.newaxis]
    lower, upper = _bounds(table)
    kept = np.where(upper <= limit if keeps_lower else lower >= limit, counts, 0.0)
    sums = np.where(kept == 0, 0.0, kept * _middles(lower, upper, is_linear=table.is_custom))
    rows, columns = ((lower < limit) & (limit < upper) & (counts != 0)).nonzero()
    cut = _Cut(counts[rows, columns], lower[columns], upper[columns], limits[rows])
    is_open = np.isinf(cut.lower) | np.isinf(cut.upper)
    closed_parts = _closed_parts(cut, keeps_lower=keeps_lower, is_linear=table.is_custom)
    parts, middles = np.where(is_open, _open_parts(cut, keeps_lower=keeps_lower), closed_parts)
    kept[rows, columns], sums[rows, columns] = parts, parts * middles

    zero_counts, zero_middles = _zero_parts(table, limits, keeps_lower=keeps_lower)
    numbers = np.empty(table.numbers.shape)
    numbers[:, ZERO_COUNT], numbers[:, FIRST_BUCKET:] = zero_counts, kept
    # Unlike sum, cumsum adds in order. As in Prometheus, the result is never -0.
    numbers[:, COUNT] = np.column_stack((kept, np.maximum(zero_counts, 0.0))).cumsum(axis=1)[:, -1] + 0.0
    numbers[:, SUM] = np.column_stack((sums, zero_counts * zero_middles)).cumsum(axis=1)[:, -1] + 0.0
    is_whole = (numbers[:, ZERO_COUNT:] == table.numbers[:, ZERO_COUNT:]).all(axis=1)
    numbers[is_whole] = table.numbers[is_whole]
    return table.holding(numbers, table.hints)


def _bounds(table: HistogramTable) -> tuple[_Floats, _Floats]:
    """Return the lower and the upper bound of each bucket column."""
    model = Histogram(table.schema.schema, custom_values=table.schema.custom_values)
    pairs = [(bound(model, index - 1), bound(model, index)) for index in table.positive]
    pairs += [(-bound(model, index), -bound(model, index - 1)) for index in table.negative]
    lower, upper = np.array(pairs).reshape(-1, 2).T
    return lower, upper


class _Cut(NamedTuple):
    """Buckets that have a limit between their bounds."""

    counts: _Floats
    lower: _Floats
    upper: _Floats
    limit: _Floats


def _closed_parts(cut: _Cut, *, keeps_lower: bool, is_linear: bool) -> tuple[_Floats, _Floats]:
    """Return how many observations of buckets with finite bounds are kept, and their estimated midpoint."""
    count, lower, upper, limit = cut
    if is_linear:
        share = (limit - lower) / (upper - lower)
    else:
        low, high, at = np.log2(np.abs((lower, upper, limit)))
        share = np.where(limit > 0, (at - low) / (high - low), 1 - (at - high) / (low - high))
    if keeps_lower:
        return count * share, _middles(lower, limit, is_linear=is_linear)
    return count - count * share, _middles(limit, upper, is_linear=is_linear)


def _open_parts(cut: _Cut, *, keeps_lower: bool) -> tuple[_Floats, _Floats]:
    """Do the same for buckets with an infinite bound. One is treated as starting at zero, kept whole, or dropped."""
    count, lower, upper, limit = cut
    if keeps_lower:
        cases = [(limit > 0) & (upper < np.inf), upper <= 0]
        return np.select(cases, [count * limit / upper, count]), np.select(cases, [limit / 2, limit])
    cases = [(limit >= 0) & (upper < np.inf), lower > -np.inf]
    return np.select(cases, [count * (1 - limit / upper), count]), np.select(cases, [(limit + upper) / 2, limit])


def _middles(lower: _Floats, upper: _Floats, *, is_linear: bool) -> _Floats:
    closed = (lower + upper) / 2 if is_linear else np.copysign(np.sqrt(np.abs(lower * upper)), lower + upper)
    without_lower = np.where(np.isinf(upper), 0.0, np.where(upper > 0, upper / 2, upper))
    return np.where(np.isinf(lower), without_lower, np.where(np.isinf(upper), lower, closed))


def _zero_parts(table: HistogramTable, limit: _Floats, *, keeps_lower: bool) -> tuple[_Floats, _Floats]:
    """Do the same for the zero buckets. Observations on only one side of 0 make 0 a bound."""
    count, first_negative = table.numbers[:, ZERO_COUNT], FIRST_BUCKET + len(table.positive)
    has_positive = table.numbers[:, FIRST_BUCKET:first_negative].any(axis=1)
    has_negative = table.numbers[:, first_negative:].any(axis=1)
    lower = np.where(has_positive & ~has_negative, 0.0, -table.schema.zero_threshold)
    upper = np.where(has_negative & ~has_positive, 0.0, table.schema.zero_threshold)
    start, end = (lower, limit) if keeps_lower else (limit, upper)
    is_cut = ~((limit <= lower) | (limit >= upper))  # which a limit of NaN does, too
    cases = [count <= 0, is_cut, (limit > lower) == keeps_lower]
    parts = np.select(cases, [count, count * ((end - start) / (upper - lower)), count])
    return parts, np.select(cases, [0.0, (start + end) / 2, (lower + upper) / 2])
