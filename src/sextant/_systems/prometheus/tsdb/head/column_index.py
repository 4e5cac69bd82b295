"""The head's map from series to their columns. A series gains one with each new scrape loop, as after a reload."""

from collections.abc import Iterator
from itertools import pairwise
from typing import Final

import numpy as np
from numpy.typing import NDArray

from sextant._systems.prometheus.model.arrays import run_starts
from sextant._systems.prometheus.tsdb.core.series_set import Locations
from sextant._systems.prometheus.tsdb.core.shapes import Refs, grown

_NO_ENTRY: Final = 0


class ColumnIndex:
    """A linked list of columns for each series, held in arrays. One thread writes; others may read."""

    def __init__(self) -> None:
        self.count = 0
        self._newest: Refs = np.zeros(1, np.int32)
        """The newest entry of each series, by reference. The last item stands for all higher references."""
        self._entries: NDArray[np.int32] = np.zeros((1, 3), np.int32)
        """From row 1 on: a column block, a column in it, and the same series' previous entry."""

    def add(self, refs: Refs, column_block: int, first_column: int) -> None:
        """Record adjacent columns of distinct series."""
        start, end = self.count + 1, self.count + 1 + len(refs)
        if end > len(self._entries):
            self._entries = grown(self._entries, end * 3 // 2)
        if (size := int(refs.max(initial=0)) + 2) > len(self._newest):
            self._newest = grown(self._newest, size * 3 // 2)
        self._entries[start:end, 0] = column_block
        self._entries[start:end, 1] = np.arange(first_column, first_column + len(refs))
        self._entries[start:end, 2] = self._newest[refs]
        self._newest[refs] = np.arange(start, end)  # readers find the entries from here on
        self.count += len(refs)

    def locate(self, refs: Refs) -> Locations:
        """Return all columns of the series, in no particular order."""
        links, members = self._newest.take(refs, mode="clip"), np.arange(len(refs))
        # Shape (3, columns): a row for each field of ``Locations``.
        found: list[NDArray[np.intp]] = [np.zeros((3, 0), np.intp)]
        while len(linked := (links != _NO_ENTRY).nonzero()[0]):
            members = members[linked]
            column_blocks, columns, links = self._entries.take(links[linked], axis=0).T
            found.append(np.array([members, column_blocks, columns], np.intp))
        return Locations(*np.concatenate(found, axis=1))

    def by_column_block(self, refs: Refs) -> Iterator[tuple[int, NDArray[np.intp], NDArray[np.intp]]]:
        """Yield each column block of the series, oldest first, with their indexes in ``refs`` and their columns."""
        members, column_blocks, columns = self.locate(refs)
        order = ((column_blocks << 32) + members).argsort(kind="stable")
        for start, end in pairwise([*run_starts(column_blocks[order]).tolist(), len(order)]):
            yield column_blocks.item(order[start]), members[order[start:end]], columns[order[start:end]]
