"""Vectorized quantiles, fractions and variances for tables of native histograms.

They follow ``histograms.quantiles`` step by step, and leave its corner cases to it.
"""

from dataclasses import dataclass
from functools import lru_cache

import numpy as np

from sextant._systems.prometheus.model.histogram_table import (
    COUNT,
    FIRST_BUCKET,
    SUM,
    ZERO_COUNT,
    BucketSchema,
    HistogramTable,
)
from sextant._systems.prometheus.promql.columns.slices import kahan_sums
from sextant._systems.prometheus.promql.histograms.buckets import all_buckets
from sextant._systems.prometheus.promql.histograms.layouts import ignored_columns
from sextant._systems.prometheus.promql.values.frames import Bools, Floats, Ints


@lru_cache(maxsize=64)
def _bounds(schema: BucketSchema, positive: tuple[int, ...], negative: tuple[int, ...]) -> Floats:
    """Return the lower and the upper bounds of a layout's buckets, in ascending order."""
    numbers = np.ones((1, FIRST_BUCKET + len(positive) + len(negative)))
    (model,) = HistogramTable(schema, positive, negative, numbers, np.zeros(1, np.uint8)).histograms()
    return np.array([(bucket.lower, bucket.upper) for bucket in all_buckets(model)]).T


@dataclass(frozen=True, slots=True)
class _Buckets:
    """The buckets of a table's histograms in ascending order, the zero bucket among them."""

    table: HistogramTable
    counts: Floats
    lower: Floats
    upper: Floats

    @classmethod
    def of(cls, table: HistogramTable) -> _Buckets:
        width, middle = table.numbers.shape[1], FIRST_BUCKET + len(table.positive)
        lower, upper = _bounds(table.schema, table.positive, table.negative)
        columns = [*range(width - 1, middle - 1, -1), ZERO_COUNT, *range(FIRST_BUCKET, middle)]
        return cls(table, table.numbers.take(columns, axis=1), lower, upper)

    @property
    def is_custom(self) -> bool:
        return self.table.is_custom

    @property
    def is_ordinary(self) -> Bools:
        """A mask of the histograms that are no corner case."""
        numbers = self.table.numbers
        found: Bools = np.isfinite(self.counts.sum(axis=1) + numbers[:, COUNT])
        if ignored := ignored_columns(self.table):
            found &= ~numbers[:, ignored].any(axis=1)
        if not self.counts.min() >= 0:
            found &= (self.counts >= 0).all(axis=1)
        return found

    def bounds(self, places: Ints) -> tuple[Floats, Floats]:
        """Return the bounds of one bucket of each histogram. Observations on only one side of 0 make 0 a bound."""
        lower, upper = self.lower[places], self.upper[places]
        if self.is_custom:
            return np.where(np.isneginf(lower) & (upper > 0), 0.0, lower), upper
        rows = ((lower <= 0) & (upper >= 0)).nonzero()[0]
        zero = len(self.table.negative)
        has_negative, has_positive = self.counts[rows, :zero].any(axis=1), self.counts[rows, zero + 1 :].any(axis=1)
        lower[rows[has_positive & ~has_negative]] = 0.0
        upper[rows[has_negative & ~has_positive]] = 0.0
        return lower, upper


def table_quantiles(table: HistogramTable, q: Floats) -> tuple[Floats, Bools]:
    """Return the ``q``-quantile of each histogram, and a mask of those for which it was computed."""
    buckets = _Buckets.of(table)
    total, rows = table.numbers[:, COUNT], np.arange(len(table))
    has_nan = np.isnan(table.numbers[:, SUM])
    from_below = (q < 0.5) | has_nan
    rank = np.where(from_below, q, 1 - q) * total
    counts = buckets.counts
    if not from_below.all():
        counts = np.where(from_below[:, np.newaxis], counts, counts[:, ::-1]) if from_below.any() else counts[:, ::-1]
    running = counts.cumsum(axis=1)
    reaches = (running >= rank[:, np.newaxis]) & (counts != 0)
    position = reaches.argmax(axis=1)
    count, seen = counts[rows, position], np.minimum(running[rows, position], total)
    lower, upper = buckets.bounds(np.where(from_below, position, counts.shape[1] - 1 - position))
    part = np.where(from_below, rank - (seen - count), seen - rank) / count
    values = lower + (upper - lower) * part
    if buckets.is_custom:
        values = np.where(np.isneginf(lower), upper, np.where(np.isposinf(upper), lower, values))
        # A histogram without bounds has one bucket, which is open on both sides.
        is_settled = np.isfinite(buckets.upper[1:2]).any() & ~has_nan
    else:
        low, high = np.log2(np.abs(lower)), np.log2(np.abs(upper))
        exponent = np.where(lower > 0, low + (high - low) * part, high + (low - high) * (1 - part))
        values = np.where((lower <= 0) & (upper >= 0), values, np.copysign(np.power(2.0, exponent), lower))
        is_settled = np.ones(len(table), np.bool_)
    is_found = reaches[rows, position] & (seen >= rank) & is_settled
    is_nan = (total == 0) | (has_nan & (running[:, -1] < rank) & is_settled)
    values[is_nan] = np.nan
    return values, (is_found | is_nan) & (q >= 0) & (q <= 1) & buckets.is_ordinary


def has_nan_observations(table: HistogramTable) -> Bools:
    """Return a mask of the histograms that have observed NaN, which is counted but lies in no bucket."""
    found: Bools = np.isnan(table.numbers[:, SUM])
    if len(rows := found.nonzero()[0]):
        found[rows] = _Buckets.of(table.take(rows)).counts.cumsum(axis=1)[:, -1] < table.numbers[rows, COUNT]
    return found


def table_variances(table: HistogramTable) -> Floats:
    """Return the estimated variance of each histogram's observations."""
    buckets, total = _Buckets.of(table), table.numbers[:, COUNT]
    lower, upper, counts = buckets.lower, buckets.upper, buckets.counts
    geometric = np.where((lower <= 0) & (upper >= 0), 0.0, np.copysign(np.sqrt(upper * lower), upper))
    middles = (upper + lower) / 2 if table.is_custom else geometric
    distances = middles - (table.numbers[:, SUM] / total)[:, np.newaxis]
    is_used = counts != 0
    is_used[:, len(table.negative)] = table.numbers[:, ZERO_COUNT] > 0
    squares = np.add(*kahan_sums(np.where(is_used, counts * distances * distances, 0.0)))
    return np.where(total == 0, np.nan, squares / total)


def table_fractions(table: HistogramTable, lower: Floats, upper: Floats) -> tuple[Floats, Bools]:
    """Return each histogram's fraction of observations between two limits, and a mask of where it was computed."""
    buckets = _Buckets.of(table)
    total = table.numbers[:, COUNT]
    before = np.zeros_like(buckets.counts)
    buckets.counts[:, :-1].cumsum(axis=1, out=before[:, 1:])
    counted = np.where(np.isnan(table.numbers[:, SUM]), before[:, -1] + buckets.counts[:, -1], total)
    low, high = (np.minimum(_ranks(buckets, before, limit), counted) for limit in (lower, upper))
    return np.where(total == 0, np.nan, (high - low) / total), (lower < upper) & buckets.is_ordinary


def _ranks(buckets: _Buckets, before: Floats, value: Floats) -> Floats:
    """Estimate how many observations of each histogram are below ``value``. ``before`` is that for each bucket."""
    rows, column = np.arange(len(value)), value[:, np.newaxis]
    reaches = (buckets.lower >= column) | (buckets.upper > column)
    if not buckets.is_custom:
        zero = len(buckets.table.negative)
        lower, upper = buckets.bounds(np.full(len(value), zero))
        reaches[:, zero] = (lower >= value) | (upper > value)
    reaches &= buckets.counts != 0
    place = reaches.argmax(axis=1)
    lower, upper = buckets.bounds(place)
    count, below = buckets.counts[rows, place], before[rows, place]
    part = (value - lower) / (upper - lower)
    if not buckets.is_custom:
        low, high, at = (np.log2(np.abs(bound)) for bound in (lower, upper, value))
        exponential = np.where(value > 0, (at - low) / (high - low), 1 - (at - high) / (low - high))
        part = np.where((lower <= 0) & (upper >= 0), part, exponential)
    inside = np.where(np.isneginf(lower), count, below + count * part)
    return np.where(reaches[rows, place], np.where(lower >= value, below, inside), np.inf)
