"""Arrays of native histograms of any bucket schemas, which refer to the rows of tables."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import accumulate, chain
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from sextant._shared.promlib.model.histogram import Histogram
from sextant._systems.prometheus.model.histogram_table import (
    FIRST_BUCKET,
    BucketSchema,
    HistogramTable,
    concatenated,
    united_buckets,
)

type Part = tuple[NDArray[np.intp], HistogramTable]
"""Histograms with the same bucket schema, and their indexes in a flat array."""

_MAX_WIDENING: Final = 4
"""Histograms share a table only while that has at most this many times the numbers of their own tables."""
_LARGE_SIZE: Final = 1 << 16
_MAX_LARGE_WIDENING: Final = 1.5
"""The limit for parts with more numbers than ``_LARGE_SIZE``, as each operation of a query may widen them again."""
_OBJECTS_AT_ONCE: Final = 64
"""How many histogram objects share a table whatever their buckets."""


@dataclass(frozen=True, slots=True)
class HistogramCells:
    """An array of histograms that refers to the rows of tables. It is indexed like an array of objects."""

    index: NDArray[np.int64]
    """The row of each cell's histogram, counted through all ``tables``, or -1 if the cell has none."""
    tables: tuple[HistogramTable, ...]

    @classmethod
    def of(cls, histograms: Sequence[Histogram | None]) -> HistogramCells:
        by_schema: dict[BucketSchema, list[dict[int, Histogram]]] = {}
        for cell, histogram in enumerate(histograms):
            if histogram is not None:
                batches = by_schema.setdefault(BucketSchema.of(histogram), [])
                if not batches or len(batches[-1]) == _OBJECTS_AT_ONCE:
                    batches.append({})
                batches[-1][cell] = histogram
        parts = (
            (np.array(list(batch)), HistogramTable.of(list(batch.values()))) for batch in chain(*by_schema.values())
        )
        return cls.of_parts(len(histograms), parts)

    @classmethod
    def of_parts(cls, count: int, parts: Iterable[Part]) -> HistogramCells:
        """Build a vector of ``count`` cells. Parts with the same schema and similar buckets share a table."""
        by_schema: dict[BucketSchema, list[Part]] = {}
        for part in parts:
            by_schema.setdefault(part[1].schema, []).append(part)
        index, first_row, tables = np.full(count, -1), 0, []
        for alike in chain(*map(_with_similar_buckets, by_schema.values())):
            for cells, _ in alike:
                index[cells] = np.arange(first_row, first_row + len(cells))
                first_row += len(cells)
            tables.append(concatenated([table for _, table in alike]))
        return cls(index, tuple(tables))

    def __getitem__(self, key: Any) -> HistogramCells:
        return HistogramCells(self.index[key], self.tables)

    def __len__(self) -> int:
        return len(self.index)

    @property
    def size(self) -> int:
        """About how many numbers the histograms have."""
        return self.index.size * max((table.numbers.shape[1] for table in self.tables), default=0)

    @property
    def hints(self) -> NDArray[np.uint8]:
        return self.each(lambda table: table.hints)

    def each(self, function: Callable[[HistogramTable], NDArray[Any]]) -> NDArray[Any]:
        """Return for each cell what ``function`` gives for its row of a table, or 0 if it is empty."""
        return np.concatenate([*map(function, self.tables), np.zeros(1, np.bool_)]).take(self.index)

    def locations(self) -> tuple[NDArray[np.intp], NDArray[np.intp]]:
        """Return the index of each cell's table, or -1, and the row in that table."""
        if len(self.tables) == 1:
            return np.minimum(self.index, 0), self.index
        starts = np.array([0, *accumulate(map(len, self.tables))])
        tables = starts.searchsorted(self.index, side="right") - 1
        return tables, self.index - starts[tables]

    def parts(self) -> Iterator[Part]:
        """Yield all histograms as ``by_table`` does."""
        return self.by_table(self.index >= 0)

    def by_table(self, wanted: NDArray[np.bool_], batch: int = 0) -> Iterator[Part]:
        """Yield the histograms of the ``wanted`` cells table by table, each with its cell's index in the flat array.

        ``batch``, if given, is about how many numbers a yielded table has at most. The tables must not be changed.
        """
        cells = (wanted & (self.index >= 0)).ravel().nonzero()[0]
        rows = self.index.take(cells)
        order = rows.argsort(kind="stable")
        cells, rows = cells[order], rows[order]
        first_row = first = 0
        for table in self.tables:
            last = int(rows.searchsorted(first_row + len(table)))
            size = max(batch // table.numbers.shape[1] if batch else last - first, 1)
            for start in range(first, last, size):
                part = slice(start, min(start + size, last))
                own = rows[part] - first_row
                is_whole = len(own) == len(table) and not np.count_nonzero(own[1:] == own[:-1])
                yield cells[part], table if is_whole else table.take(own)
            first_row, first = first_row + len(table), last

    def compacted(self) -> HistogramCells:
        """Return the cells as a vector with few tables, which have no other histograms."""
        return self.of_parts(self.index.size, self.parts())

    def replaced(self, cells: NDArray[np.intp], others: HistogramCells) -> HistogramCells:
        """Return the array with ``others`` at the flat indexes ``cells``."""
        index = self.index.copy()
        index.flat[cells] = np.where(others.index < 0, -1, others.index + sum(map(len, self.tables)))
        return HistogramCells(index, self.tables + others.tables)

    def spread(self, mask: NDArray[np.bool_]) -> HistogramCells:
        """Return an array that has this vector's cells where ``mask`` is true, and is empty elsewhere."""
        index = np.full(mask.shape, -1)
        index[mask] = self.index
        return HistogramCells(index, self.tables)

    def objects(self) -> NDArray[Any]:
        """Return the cells as an array of ``Histogram`` objects and None."""
        found = np.full(self.index.size, None, dtype=object)
        for cells, table in self.parts():
            found[cells] = np.fromiter(table.histograms(), object, len(table))
        return found.reshape(self.index.shape)

    def histograms(self) -> Iterator[Histogram]:
        """Yield the histograms of a vector without empty cells."""
        return iter(self.objects())


@dataclass(frozen=True, slots=True)
class MixedCells(HistogramCells):
    """A vector of samples of both types. Where a cell has no histogram, the sample is its item of ``floats``."""

    floats: NDArray[np.float64]


def with_floats(cells: HistogramCells, floats: NDArray[np.float64]) -> HistogramCells:
    """Fill the empty cells of a vector, if it has any, with their items of ``floats``."""
    return MixedCells(cells.index, cells.tables, floats) if np.count_nonzero(cells.index < 0) else cells


def have_similar_buckets(tables: Sequence[HistogramTable], max_widening: float = _MAX_WIDENING) -> bool:
    """Whether one table for all these histograms would not consist mostly of empty buckets."""
    united_size = sum(map(len, tables)) * (FIRST_BUCKET + sum(map(len, united_buckets(tables))))
    return united_size <= max_widening * sum(table.size for table in tables)


def _with_similar_buckets(parts: list[Part]) -> list[list[Part]]:
    tables = [table for _, table in parts]
    is_large = sum(table.size for table in tables) > _LARGE_SIZE
    if len(parts) == 1 or have_similar_buckets(tables, _MAX_LARGE_WIDENING if is_large else _MAX_WIDENING):
        return [parts]
    return _with_similar_buckets(parts[: len(parts) // 2]) + _with_similar_buckets(parts[len(parts) // 2 :])


type HistogramRows = HistogramTable | HistogramCells
"""A sequence of histograms: one table, or a vector of cells if their bucket schemas may differ."""


def cells_of(rows: HistogramRows) -> HistogramCells:
    return rows if isinstance(rows, HistogramCells) else HistogramCells(np.arange(len(rows)), (rows,))
