"""Conversions of tables of native histograms between bucket layouts, as ``arithmetic`` does them for single ones."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from functools import partial

import numpy as np
from numpy.typing import NDArray

from sextant.metrics.model.histogram_table import (
    FIRST_BUCKET,
    ZERO_COUNT,
    BucketSchema,
    HistogramTable,
    united_buckets,
    widened,
)
from sextant.metrics.promql.histograms.buckets import exponential_bound


def aligned(
    cells: NDArray[np.intp], left: HistogramTable, right: HistogramTable
) -> Iterator[tuple[NDArray[np.intp], HistogramTable, HistogramTable]]:
    """Yield the pairs of histograms ``cells`` in parts, with both sides converted to the same bucket layout.

    Nothing is yielded if only one side has custom buckets.
    """
    if left.is_custom != right.is_custom:
        return
    if left.is_custom:
        bounds = tuple(sorted({*left.schema.custom_values} & {*right.schema.custom_values}))
        yield cells, *same_columns(_with_bounds(outside_zero(left), bounds), _with_bounds(outside_zero(right), bounds))
    elif left.schema.zero_threshold < right.schema.zero_threshold:
        for rows, wider in with_wider_zero(left, right.schema.zero_threshold):
            yield from aligned(cells[rows], wider, right.take(rows))
    elif left.schema.zero_threshold > right.schema.zero_threshold:
        for rows, wider in with_wider_zero(right, left.schema.zero_threshold):
            yield from aligned(cells[rows], left.take(rows), wider)
    else:
        schema = min(left.schema.schema, right.schema.schema)
        yield cells, *same_columns(with_schema(left, schema), outside_zero(with_schema(right, schema)))


def same_columns(left: HistogramTable, right: HistogramTable) -> tuple[HistogramTable, HistogramTable]:
    """Give two tables with the same bucket schema the buckets of both."""
    if left.positive == right.positive and left.negative == right.negative:
        return left, right
    buckets = united_buckets((left, right))
    return widened([left], *buckets), widened([right], *buckets)


def ignored_columns(table: HistogramTable) -> list[int]:
    """Return the columns that addition ignores: buckets inside the zero bucket, or that beside custom buckets."""
    if table.is_custom:
        return [ZERO_COUNT]
    schema, threshold, _ = table.schema
    bound = partial(exponential_bound, schema=schema)
    return _lowest_columns(
        table, [bisect_right(side, threshold, key=bound) for side in (table.positive, table.negative)]
    )


def _lowest_columns(table: HistogramTable, counts: Sequence[int]) -> list[int]:
    """Return the columns of the ``counts`` positive and negative buckets that are nearest to zero."""
    middle = FIRST_BUCKET + len(table.positive)
    return [*range(FIRST_BUCKET, FIRST_BUCKET + counts[0]), *range(middle, middle + counts[1])]


def outside_zero(table: HistogramTable) -> HistogramTable:
    """Empty the ``ignored_columns``."""
    columns = ignored_columns(table)
    if not columns or not table.numbers[:, columns].any():
        return table
    numbers = table.numbers.copy()
    numbers[:, columns] = 0.0
    return table.holding(numbers, table.hints)


def with_wider_zero(table: HistogramTable, threshold: float) -> Iterator[tuple[NDArray[np.intp], HistogramTable]]:
    """Widen the zero bucket to ``threshold``, or to the end of a populated bucket around it. Yield the rows of each."""
    schema, sides = table.schema.schema, (table.positive, table.negative)
    if threshold == table.schema.zero_threshold:
        yield np.arange(len(table)), table
        return
    counts = [bisect_left(side, threshold, key=lambda index: exponential_bound(index - 1, schema)) for side in sides]
    columns = _lowest_columns(table, counts)
    bounds = np.array([exponential_bound(index, schema) for index in sides[0][: counts[0]] + sides[1][: counts[1]]])
    inside, numbers = table.numbers[:, columns], np.delete(table.numbers, columns, axis=1)
    numbers[:, ZERO_COUNT] += inside.sum(axis=1)
    is_crossed = np.asarray(inside[:, bounds > threshold].any(axis=1))
    positive, negative = sides[0][counts[0] :], sides[1][counts[1] :]
    for mask, width in ((~is_crossed, threshold), (is_crossed, float(bounds.max(initial=0.0)))):
        if len(rows := mask.nonzero()[0]):
            wider = table.schema._replace(zero_threshold=width)
            yield rows, HistogramTable(wider, positive, negative, numbers[rows], table.hints[rows])


def with_schema(table: HistogramTable, schema: int) -> HistogramTable:
    """Reduce the resolution to a lower ``schema`` by merging adjacent buckets."""
    if not (steps := table.schema.schema - schema):
        return table
    positive, negative = ([((index - 1) >> steps) + 1 for index in side] for side in (table.positive, table.negative))
    return _merged(table, table.schema._replace(schema=schema), positive, negative)


def _with_bounds(table: HistogramTable, bounds: tuple[float, ...]) -> HistogramTable:
    if (own := table.schema.custom_values) == bounds:
        return table
    positive = [bisect_left(bounds, own[index]) if index < len(own) else len(bounds) for index in table.positive]
    return _merged(table, table.schema._replace(custom_values=bounds), positive, table.negative)


def _merged(
    table: HistogramTable, schema: BucketSchema, positive: Sequence[int], negative: Sequence[int]
) -> HistogramTable:
    """Add up the buckets that have the same new index. ``positive`` and ``negative`` have that for each column."""
    starts = list(range(FIRST_BUCKET))
    for first, side in ((FIRST_BUCKET, positive), (FIRST_BUCKET + len(positive), negative)):
        starts += [first + place for place, index in enumerate(side) if not place or index != side[place - 1]]
    numbers = np.add.reduceat(table.numbers, starts, axis=1)
    return HistogramTable(schema, tuple(dict.fromkeys(positive)), tuple(dict.fromkeys(negative)), numbers, table.hints)
