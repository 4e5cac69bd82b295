"""The series index by *shape*: series with the same label names are rows of symbol IDs in one table.

There is no object per series: each takes 4 bytes per label plus about 20, and a matcher is a comparison on a column.
"""

import os
from collections.abc import Iterable, Sequence
from itertools import repeat
from typing import Final

import numpy as np
from numpy.typing import NDArray

from sextant._shared.promlib.model.labels import Labels
from sextant._systems.prometheus.tsdb.core.symbols import SymbolTable

type Ids = NDArray[np.uint32]
type Refs = NDArray[np.int32]

_EMPTY: Final = -1
_ROWS_AT_ONCE: Final = 1024


def mix(numbers: NDArray[np.uint64]) -> NDArray[np.uint64]:
    """Scramble 64-bit integers, as a hash finalizer."""
    mixed: NDArray[np.uint64] = numbers >> np.uint64(30)
    mixed ^= numbers
    mixed *= np.uint64(0xBF58476D1CE4E5B9)
    mixed ^= mixed >> np.uint64(27)
    mixed *= np.uint64(0x94D049BB133111EB)
    mixed ^= mixed >> np.uint64(31)
    return mixed


def fingerprints(names: Sequence[int], rows: Ids, hashes: NDArray[np.uint64]) -> NDArray[np.uint64]:
    """Return a 64-bit fingerprint for each series, which depends only on the text of its labels.

    ``names`` are the symbol IDs of the label names, and ``rows`` those of each series' values. ``hashes`` has the hash
    of each symbol, by ID.
    """
    salts = mix(np.add(hashes[list(names)], np.arange(len(names), dtype=np.uint64)))
    total = np.empty(len(rows), np.uint64)
    for first in range(0, len(rows), _ROWS_AT_ONCE):
        part = slice(first, first + _ROWS_AT_ONCE)
        total[part] = mix(hashes[rows[part]] ^ salts).sum(axis=1)
    return total


def label_sets(
    tables: Iterable[tuple[tuple[int, ...], NDArray[np.intp], Ids]], count: int, symbols: SymbolTable
) -> list[Labels]:
    """Build the labels of ``count`` series from the symbols that ``Source.rows`` gives. They share equal pairs."""
    labels: list[Labels] = [()] * count
    for names, indexes, rows in tables:
        pairs_by_name: list[tuple[str, dict[int, tuple[str, str]]]] = [(symbols.text(name), {}) for name in names]
        for first in range(0, len(rows), _ROWS_AT_ONCE):  # no single call may keep the interpreter's lock for long
            part = slice(first, first + _ROWS_AT_ONCE)
            columns = []
            for (name, pairs), values in zip(pairs_by_name, rows[part].T.tolist(), strict=True):
                if new := list(set(values).difference(pairs)):
                    pairs.update(zip(new, zip(repeat(name), symbols.texts(new)), strict=True))
                columns.append(map(pairs.__getitem__, values))
            for index, label_set in zip(indexes[part].tolist(), zip(*columns, strict=True), strict=bool(names)):
                labels[index] = label_set
    return labels


class Shape:
    """The table of series that have the same label names. Row n holds the value symbols of series n.

    One thread adds rows; others may read at any time.
    """

    __slots__ = ("_factors", "_refs", "_rows", "_slots", "count", "name_ids", "names")

    def __init__(self, names: tuple[str, ...], name_ids: tuple[int, ...]) -> None:
        self.names = names
        self.name_ids = name_ids
        self.count = 0
        self._rows: Ids = np.zeros((8, len(names)), np.uint32)
        self._refs: Refs = np.zeros(8, np.int32)
        # A hash table of row indexes with linear probing. Its size is a power of two, and it is at most half full.
        self._slots: Refs = np.full(16, _EMPTY, np.int32)
        self._factors = np.frombuffer(os.urandom(8 * len(names)), np.uint64) | np.uint64(1)

    def view(self) -> tuple[Ids, Refs]:
        """Return the table's label value symbols, one row per series, and the series references of the rows."""
        count = self.count
        return self._rows[:count], self._refs[:count]

    def row(self, number: int) -> Ids:
        values: Ids = self._rows[number]
        return values

    def find(self, rows: Ids) -> Refs:
        """Look up series by their label value symbols.

        Return each one's row index in this table, or -1 if it is missing.
        """
        row_indexes: Refs = np.full(len(rows), _EMPTY, np.int32)
        mask = len(self._slots) - 1
        slots = self._hash(rows) & np.uint64(mask)
        pending = np.arange(len(rows))
        while len(pending):
            candidates = self._slots[slots[pending]]
            is_occupied = candidates != _EMPTY
            pending, candidates = pending[is_occupied], candidates[is_occupied]
            is_same = (self._rows[candidates] == rows[pending]).all(axis=1)
            row_indexes[pending[is_same]] = candidates[is_same]
            pending = pending[~is_same]
            slots[pending] = (slots[pending] + np.uint64(1)) & np.uint64(mask)
        return row_indexes

    def add(self, rows: Ids, refs: Refs) -> None:
        """Add series, as rows of label value symbols with their references. The rows must be new and distinct."""
        first = self.count
        count = first + len(rows)
        if count > len(self._refs):
            size = max(count, len(self._refs) * 2)
            self._rows = grown(self._rows, size)
            self._refs = grown(self._refs, size)
        self._rows[first:count] = rows
        self._refs[first:count] = refs
        if count * 2 > len(self._slots):
            self._slots = np.full(1 << (count * 3).bit_length(), _EMPTY, np.int32)
            self._insert_slots(0, count)
        else:
            self._insert_slots(first, count)
        self.count = count

    def _insert_slots(self, first: int, end: int) -> None:
        """Enter the rows from ``first`` up to ``end`` in the hash table.

        Of several rows that claim one free slot, one wins, and the others probe the next slot.
        """
        mask = np.uint64(len(self._slots) - 1)
        slots = self._hash(self._rows[first:end]) & mask
        row_indexes: Refs = np.arange(first, end, dtype=np.int32)
        while len(row_indexes):
            is_free = self._slots[slots] == _EMPTY
            self._slots[slots[is_free]] = row_indexes[is_free]
            is_pending = self._slots[slots] != row_indexes
            row_indexes, slots = row_indexes[is_pending], (slots[is_pending] + np.uint64(1)) & mask

    def _hash(self, rows: Ids) -> NDArray[np.uint64]:
        return mix((rows.astype(np.uint64) * self._factors).sum(axis=1, dtype=np.uint64))


def grown[T: np.generic](array: NDArray[T], size: int) -> NDArray[T]:
    """Return a longer copy of an array, padded with zeros."""
    longer = np.zeros((size, *array.shape[1:]), array.dtype)
    longer[: len(array)] = array
    return longer
