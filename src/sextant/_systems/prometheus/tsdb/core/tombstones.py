"""Tombstones: deleted ranges that are still stored, and are masked on every read."""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from sextant._shared.promlib.columns.columns import (
    HistogramColumns,
)
from sextant._systems.prometheus.model.samples import ABSENT
from sextant._systems.prometheus.tsdb.core.counter_resets import rechecked_columns
from sextant._systems.prometheus.tsdb.core.series_set import Histograms, Piece, Times, Values
from sextant._systems.prometheus.tsdb.core.shapes import Refs


@dataclass(frozen=True, slots=True)
class Tombstone:
    """A tombstone for the sorted series ``refs``, from ``start`` to ``end`` inclusive."""

    refs: Refs
    start: int
    end: int


@dataclass(frozen=True, slots=True)
class MaskedPiece:
    """A reader for series with shared timestamps that hides the samples deleted by tombstones."""

    piece: Piece
    refs: Refs
    """The series reference of each series that this reader covers."""
    deletions: Sequence[Tombstone]

    @property
    def members(self) -> NDArray[np.intp]:
        return self.piece.members

    @property
    def times(self) -> Times:
        return self.piece.times

    def read(self, member_indexes: NDArray[np.intp]) -> tuple[Values, Histograms]:
        values, histograms = self.piece.read(member_indexes)
        values = np.array(values)
        remaining = {row: HistogramColumns.of(by_time) for row, by_time in histograms.items()}
        for deletion in self.deletions:
            first = int(np.searchsorted(self.times, deletion.start))
            last = int(np.searchsorted(self.times, deletion.end, side="right"))
            deleted_rows = np.flatnonzero(np.isin(self.refs[member_indexes], deletion.refs))
            values[deleted_rows, first:last] = ABSENT
            for row in set(deleted_rows.tolist()) & remaining.keys():
                places = remaining[row].places
                kept = np.flatnonzero((places < first) | (places >= last))
                remaining[row] = rechecked_columns(remaining[row].rows(kept.tolist()))
        return values, {row: by_time for row, by_time in remaining.items() if by_time}


def masked(piece: Piece, refs: Refs, deletions: Sequence[Tombstone]) -> Piece:
    """Wrap a sample reader so that it hides the samples deleted by tombstones.

    ``piece.members`` are indexes into ``refs``.
    """
    if not deletions:
        return piece
    piece_refs = refs[piece.members]
    first, last = int(piece.times[0]), int(piece.times[-1])
    overlapping = [
        deletion
        for deletion in deletions
        if deletion.start <= last and deletion.end >= first and np.isin(piece_refs, deletion.refs).any()
    ]
    return MaskedPiece(piece, piece_refs, overlapping) if overlapping else piece
