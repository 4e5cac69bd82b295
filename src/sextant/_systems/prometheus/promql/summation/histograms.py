"""Kahan sums and means of groups of native histograms, in the order of their terms.

As in Prometheus, a sum starts with the bucket layout of its first term. A term with a finer layout is converted to
that of the sum. Before a coarser term, the sum itself is converted, which happens only a few times.

Sums that have the same layout advance together, as a ``_Batch``. A round adds the terms up to the next coarser one, and
then regroups the unfinished sums by their new layouts.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Final

import numpy as np
from numpy.typing import NDArray

from sextant._shared.promlib.model.histogram import CUSTOM_BUCKETS
from sextant._systems.prometheus.model.histogram_cells import HistogramCells, Part
from sextant._systems.prometheus.model.histogram_table import (
    FIRST_BUCKET,
    BucketSchema,
    HistogramTable,
    united_buckets,
    widened,
)
from sextant._systems.prometheus.promql.histograms.layouts import Conversion, conversion, outside_zero, zero_thresholds
from sextant._systems.prometheus.promql.summation.kahan import KahanSums, added, incremented
from sextant._systems.prometheus.promql.values.frames import Bools, Floats, Ints

_NUMBERS_PER_ROUND: Final = 1 << 18
_NUMBERS_PER_BATCH: Final = 1 << 14


@dataclass(frozen=True, slots=True)
class _Batch:
    """Unfinished sums that have the same bucket layout."""

    groups: Ints
    totals: HistogramTable
    rests: Floats

    def take(self, rows: Ints) -> _Batch:
        return _Batch(self.groups[rows], self.totals.take(rows), self.rests[rows])

    def converted(self, schema: BucketSchema) -> Iterator[_Batch]:
        """Yield the sums in a coarser layout. Some may need a wider zero bucket than that of ``schema``."""
        thresholds = zero_thresholds(self.totals, schema.zero_threshold)
        for threshold in np.unique(thresholds).tolist():
            part = self.take((thresholds == threshold).nonzero()[0])
            plan = conversion(part.totals, schema._replace(zero_threshold=threshold))
            totals, rests = _merged(KahanSums(part.totals.numbers, part.rests), plan)
            yield _Batch(part.groups, plan.table(totals, part.totals.hints), rests)


class HistogramSummation:
    """Adds up ``terms``, which has the groups one after another, with ``sizes`` of at least 1."""

    def __init__(self, terms: HistogramCells, sizes: Ints, *, is_mean: bool) -> None:
        self._terms, self._sizes, self._is_mean = terms, sizes, is_mean
        self._starts = sizes.cumsum() - sizes
        self._counts = np.ones_like(sizes)
        """How many terms each sum has taken."""
        self._is_incremental = np.zeros(len(sizes), np.bool_)
        """Where a total became infinite, and was replaced by the mean so far."""
        self.is_reconciled = np.zeros(len(sizes), np.bool_)
        """Where custom bounds differed, so that the result uses their intersection."""

    def results(self, hints: NDArray[np.uint8]) -> Iterator[Part]:
        """Yield the sums or means, with the reset ``hints``. A group with exponential and custom buckets has none."""
        firsts = self._terms[self._starts]
        for groups, table in firsts.by_table(firsts.index >= 0, _NUMBERS_PER_BATCH):
            waiting = [_Batch(groups, table, np.zeros(table.numbers.shape))]
            while waiting:
                batch = waiting.pop()
                is_done = self._counts[batch.groups] == self._sizes[batch.groups]
                if len(rows := is_done.nonzero()[0]):
                    done = batch.take(rows)
                    yield done.groups, done.totals.holding(self._final_numbers(done), hints[done.groups])
                if len(rows := (~is_done).nonzero()[0]):
                    waiting += self._round(batch.take(rows))

    def _final_numbers(self, batch: _Batch) -> Floats:
        sizes, totals = self._sizes[batch.groups, np.newaxis], batch.totals.numbers
        divisors = np.where(self._is_incremental[batch.groups, np.newaxis] | (not self._is_mean), 1.0, sizes)
        return np.where(sizes == 1, totals, totals / divisors + batch.rests / divisors)

    def _round(self, batch: _Batch) -> Iterator[_Batch]:
        """Add some terms to each sum, and yield the sums in the layouts that their next terms need."""
        groups, schema = batch.groups, batch.totals.schema
        counts, sizes = self._counts[groups], self._sizes[groups]
        depth = min(max(_NUMBERS_PER_ROUND // batch.totals.size, 1), int((sizes - counts).max()))
        positions = counts + np.arange(depth)[:, np.newaxis]
        is_term = positions < sizes
        terms = self._terms[self._starts[groups] + np.minimum(positions, sizes - 1)]

        layouts = {schema: 0}
        needed = np.zeros(is_term.shape, np.intp)  # for each term, the number of the layout that the sum must have
        is_other = np.array([table.schema != schema for table in terms.tables])[terms.locations()[0]]
        for cells, table in terms.by_table(is_term & is_other):
            for rows, layout in _needed_layouts(schema, table):
                needed.flat[cells[rows]] = -1 if layout is None else layouts.setdefault(layout, len(layouts))
        if schema.schema == CUSTOM_BUCKETS:
            self.is_reconciled[groups] |= is_other.any(axis=0)

        is_blocked = np.logical_or.accumulate(needed != 0, axis=0)
        batch = self._added(batch, terms, is_term & ~is_blocked)
        next_layouts = needed[is_blocked.argmax(axis=0), np.arange(len(groups))]
        for layout, number in layouts.items():
            if len(chosen := (next_layouts == number).nonzero()[0]):
                yield from batch.take(chosen).converted(layout) if number else [batch.take(chosen)]

    def _added(self, batch: _Batch, terms: HistogramCells, is_added: Bools) -> _Batch:
        """Add a matrix of terms, which has a column for each sum."""
        depth = int(np.count_nonzero(is_added.any(axis=1)))
        if not depth:
            return batch
        is_added = is_added[:depth]
        totals, addends = _in_same_columns(batch.totals, terms[:depth], is_added)
        rests = widened([replace(batch.totals, numbers=batch.rests)], totals.positive, totals.negative)
        before = KahanSums(totals.numbers, rests.numbers)
        after = added(before, addends.reshape(-1, *totals.numbers.shape))
        if self._is_mean and len(rows := self._overflowing(batch.groups, before.totals, addends, after.totals)):
            own = KahanSums(before.totals[rows], before.rests[rows])
            means = self._incremental_means(batch.groups[rows], own, addends[:, :, rows], is_added[:, rows])
            after.totals[rows], after.rests[rows] = means
        self._counts[batch.groups] += is_added.sum(axis=0)
        return _Batch(batch.groups, replace(totals, numbers=after.totals), after.rests)

    def _overflowing(self, groups: Ints, before: Floats, addends: Floats, after: Floats) -> Ints:
        """Return the sums of a batch that have been infinite, even if they are NaN by now."""
        has_overflow = self._is_incremental[groups]
        rows, columns = (~np.isfinite(after)).nonzero()
        if len(rows):
            terms = np.vstack((before[rows, columns], addends[:, :, rows, columns].reshape(-1, len(rows))))
            has_overflow[rows[np.isinf(terms.cumsum(axis=0)).any(axis=0)]] = True
        return has_overflow.nonzero()[0]

    def _incremental_means(self, groups: Ints, sums: KahanSums, addends: Floats, is_added: Bools) -> KahanSums:
        """Add terms one by one. Before a sum becomes infinite in any bucket, it turns into a running mean."""
        counts = self._counts[groups, np.newaxis].astype(np.float64)
        is_incremental = self._is_incremental[groups, np.newaxis]
        for term, is_used in zip(addends, is_added[:, :, np.newaxis], strict=True):
            turns = is_used & ~is_incremental & np.isinf(sums.totals + term[0]).any(axis=1, keepdims=True)
            is_incremental |= turns
            divisors = np.where(turns, counts, 1.0)
            weights = np.where(is_used & is_incremental, counts / (counts + 1), 1.0)
            counts += 1
            sums = KahanSums(sums.totals / divisors * weights, sums.rests / divisors * weights)
            sums = added(sums, term / np.where(is_incremental, counts, 1.0))
        self._is_incremental[groups] = is_incremental[:, 0]
        return sums


def _needed_layouts(schema: BucketSchema, terms: HistogramTable) -> Iterator[tuple[Bools | slice, BucketSchema | None]]:
    """Yield rows of ``terms``, with the layout to which a sum in ``schema`` must go next, or None if there is none."""
    if terms.is_custom != (schema.schema == CUSTOM_BUCKETS):
        yield slice(None), None
    elif terms.is_custom:
        shared = {*schema.custom_values} & {*terms.schema.custom_values}
        yield slice(None), schema._replace(custom_values=tuple(sorted(shared)))
    else:
        thresholds = zero_thresholds(terms, schema.zero_threshold)
        for threshold in np.unique(thresholds).tolist():
            if threshold > schema.zero_threshold:  # first, at the sum's own resolution
                yield thresholds == threshold, schema._replace(zero_threshold=threshold)
            else:
                yield thresholds == threshold, schema._replace(schema=min(schema.schema, terms.schema.schema))


def _in_same_columns(totals: HistogramTable, terms: HistogramCells, is_added: Bools) -> tuple[HistogramTable, Floats]:
    """Convert a matrix of terms to the layout of ``totals``, and give both the same columns.

    The terms' numbers are indexed by position, part, sum and column. If terms had to be converted, a second part holds
    the rounding errors of merging their buckets.
    """
    pieces: list[tuple[Ints, int, HistogramTable]] = []
    for cells, table in terms.by_table(is_added):
        parts = [table]
        if table.schema != totals.schema:
            plan = conversion(table, totals.schema)
            merged = _merged(KahanSums(table.numbers, np.zeros(table.numbers.shape)), plan)
            parts = [plan.table(numbers, table.hints) for numbers in merged]
        pieces += [(cells, number, outside_zero(part)) for number, part in enumerate(parts)]
    buckets = united_buckets([totals, *(table for _, _, table in pieces)])
    totals = widened([totals], *buckets)
    addends = np.zeros((len(is_added), 1 + max(number for _, number, _ in pieces), *totals.numbers.shape))
    for cells, number, table in pieces:
        positions, sums = np.divmod(cells, len(totals))
        wide = table if (table.positive, table.negative) == buckets else widened([table], *buckets)
        addends[positions, number, sums] = wide.numbers
    return totals, addends


def _merged(sums: KahanSums, plan: Conversion) -> KahanSums:
    """Merge buckets with compensation. The first bucket with observations is taken over with its rest."""
    totals, rests = sums.totals[:, plan.firsts], sums.rests[:, plan.firsts]
    for targets, sources in plan.additions:
        own = KahanSums(totals[:, targets], rests[:, targets])
        other = KahanSums(sums.totals[:, sources], sums.rests[:, sources])
        is_first = (own.totals == 0) & (own.rests == 0) & (targets >= FIRST_BUCKET)
        both = incremented(incremented(own, other.totals), other.rests)
        totals[:, targets] = np.where(is_first, other.totals, both.totals)
        rests[:, targets] = np.where(is_first, other.rests, both.rests)
    return KahanSums(totals, rests)
