"""Conversion between packed histograms and tables."""

from collections.abc import Iterator
from itertools import pairwise
from typing import Final

import numpy as np

from sextant._shared.promlib.columns.columns import pack_histogram, unpack_histogram
from sextant._shared.promlib.model.histogram import Histogram
from sextant._systems.prometheus.model.histogram_table import BucketSchema, HistogramTable
from sextant._systems.prometheus.tsdb.packed.matrices import bucket_indexes, from_matrix, schema_edges, to_matrix

_SMALL_TABLE: Final = 1 << 16
"""Up to this many cells, a table may be mostly empty."""


def schema_of(histogram: bytes) -> BucketSchema:
    return BucketSchema.of(unpack_histogram(histogram))


def table_of(
    histograms: list[bytes], schema: BucketSchema, positive: tuple[int, ...], negative: tuple[int, ...]
) -> HistogramTable:
    """Convert one or more histograms of ``schema`` to columns for these bucket indexes, which include theirs."""
    matrix, hints = to_matrix(histograms, positive, negative)
    numbers = np.frombuffer(matrix, "<f8").reshape(len(hints), -1)
    return HistogramTable(schema, positive, negative, numbers, np.frombuffer(hints, np.uint8))


def consecutive_tables(histograms: list[bytes]) -> Iterator[HistogramTable]:
    """Convert histograms to tables, in order. Their size is linear even if the histograms share no buckets."""
    for start, end in pairwise(schema_edges(histograms)):
        yield from _dense_tables(histograms[start:end], schema_of(histograms[start]))


def is_dense(histograms: list[bytes], buckets: int) -> bool:
    """Whether a table with columns for so many ``buckets`` is small, or in proportion to the histograms' own size."""
    cells = len(histograms) * buckets
    return cells <= _SMALL_TABLE or cells <= sum(map(len, histograms))


def _dense_tables(histograms: list[bytes], schema: BucketSchema) -> Iterator[HistogramTable]:
    positive, negative = bucket_indexes(histograms)
    if is_dense(histograms, len(positive) + len(negative)):
        yield table_of(histograms, schema, tuple(sorted(positive)), tuple(sorted(negative)))
    else:
        middle = len(histograms) // 2
        yield from _dense_tables(histograms[:middle], schema)
        yield from _dense_tables(histograms[middle:], schema)


def packed_rows(table: HistogramTable) -> list[bytes]:
    schema, zero_threshold, bounds = table.schema
    empty = pack_histogram(Histogram(schema, zero_threshold=zero_threshold, custom_values=bounds))
    return from_matrix(table.numbers.tobytes(), table.hints.tobytes(), empty, table.positive, table.negative)
