"""The columnar form of the head's native histograms, built as queries ask for it."""

from bisect import bisect_left
from collections.abc import Mapping, Sequence
from itertools import chain, pairwise
from typing import Any, Final, NamedTuple, cast

import numpy as np
from numpy.typing import NDArray

from sextant._shared.promlib.columns.columns import (
    pack_histogram,
    unpack_histogram,
)
from sextant._shared.promlib.model.histogram import CUSTOM_BUCKETS, Histogram
from sextant._systems.prometheus.model.histogram_table import BucketSchema, HistogramTable, widened
from sextant._systems.prometheus.tsdb.core.series_set import HistogramFragment, Times
from sextant._systems.prometheus.tsdb.packed.matrices import bucket_indexes, schema_edges
from sextant._systems.prometheus.tsdb.packed.tables import is_dense, schema_of, table_of

_BUCKETS_AT_ONCE: Final = 8
"""Tables get columns for this many adjacent buckets at once, so that they seldom grow and similar series are alike."""


class _Unpacked(Sequence[Histogram]):
    """Packed histograms, as objects that are made on access."""

    def __init__(self, packed: list[bytes]) -> None:
        self.packed = packed

    def __getitem__(self, index: Any) -> Any:
        found = self.packed[index]
        return unpack_histogram(found) if isinstance(found, bytes) else list(map(unpack_histogram, found))

    def __len__(self) -> int:
        return len(self.packed)


class SeriesTable(NamedTuple):
    """Histograms of one series and bucket schema, each with its position: a timestamp, or a row of a column block."""

    positions: NDArray[np.int64]
    """In ascending order."""
    histograms: Sequence[Histogram]
    table: HistogramTable

    def rows(self, start: int, stop: int) -> slice | None:
        """Return the rows whose positions are from ``start`` up to ``stop``, or None if there are none."""
        positions = self.positions.data
        first, end = bisect_left(positions, start), bisect_left(positions, stop)
        return slice(first, end) if first < end else None

    def fragment(self, rows: slice, times: Times) -> HistogramFragment:
        return HistogramFragment(times, self.table.take(rows))


class HistogramTables:
    """The tables of each queried series, so that a histogram is converted only once. Any thread may use it."""

    def __init__(self) -> None:
        self._by_series: dict[int, tuple[list[bytes], Sequence[SeriesTable]]] = {}
        """The converted histograms in the order of their arrival, and their tables."""

    def by_schema(self, series: int, by_position: Mapping[int, Histogram]) -> Sequence[SeriesTable]:
        """Return the tables of a series that has the histograms ``by_position``, from which none is ever removed."""
        return self.of_packed(series, dict(zip(by_position, map(pack_histogram, by_position.values()), strict=True)))

    def of_packed(self, series: int, by_position: Mapping[int, bytes]) -> Sequence[SeriesTable]:
        """Do the same as ``by_schema``, for packed histograms."""
        histograms = list(by_position.values())  # the writer may be adding to it
        converted, tables = self._by_series.get(series) or ([], ())
        if histograms == converted:
            return tables
        if histograms[: len(converted)] != converted:
            converted, tables = [], ()
        positions, new = list(by_position)[len(converted) :], histograms[len(converted) :]
        added: dict[BucketSchema, dict[int, bytes]] = {}
        for start, end in pairwise(schema_edges(new)):
            added.setdefault(schema_of(new[start]), {}).update(zip(positions[start:end], new[start:end], strict=True))
        known: dict[BucketSchema, list[SeriesTable]] = {}
        for table in tables:
            known.setdefault(table.table.schema, []).append(table)
        for schema, own in added.items():
            alike = known.setdefault(schema, [])
            last = alike.pop() if alike else None
            alike += _extended(last, schema, own)
        tables = list(chain.from_iterable(known.values()))
        self._by_series[series] = histograms, tables
        return tables


def _extended(known: SeriesTable | None, schema: BucketSchema, added: dict[int, bytes]) -> list[SeriesTable]:
    """Add histograms to a table, or begin further tables if it would consist mostly of empty buckets."""
    earlier = cast("_Unpacked", known.histograms).packed if known else []
    if known is not None and min(added) < known.positions.item(-1):  # a late sample
        return _extended(None, schema, dict(zip(known.positions.tolist(), earlier, strict=True)) | added)
    positions = sorted(added)
    histograms = [added[position] for position in positions]
    size = 1 if schema.schema == CUSTOM_BUCKETS else _BUCKETS_AT_ONCE
    added_positive, added_negative = bucket_indexes(histograms)
    positive = _buckets(known.table.positive if known else (), added_positive, size)
    negative = _buckets(known.table.negative if known else (), added_negative, size)
    together = earlier + histograms
    if not is_dense(together, len(positive) + len(negative)):
        if known is not None:
            return [known, *_extended(None, schema, added)]
        items, middle = sorted(added.items()), len(added) // 2
        return _extended(None, schema, dict(items[:middle])) + _extended(None, schema, dict(items[middle:]))
    table = table_of(histograms, schema, positive, negative)
    if known is None:
        return [SeriesTable(np.array(positions, np.int64), _Unpacked(histograms), table)]
    table = widened([known.table, table], positive, negative)
    return [SeriesTable(np.concatenate((known.positions, positions)), _Unpacked(together), table)]


def _buckets(known: tuple[int, ...], added: set[int], size: int) -> tuple[int, ...]:
    """Return the bucket indexes ``known`` and ``added``, in aligned runs of ``size``."""
    starts = {index - index % size for index in added.difference(known)}
    return tuple(sorted(set(known).union(*(range(start, start + size) for start in starts)))) if starts else known
