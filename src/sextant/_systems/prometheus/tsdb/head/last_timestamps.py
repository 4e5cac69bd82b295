"""Looks up series' last samples in older heads and blocks, so that sample order is enforced across them."""

from collections.abc import Callable, Iterator, Sequence
from weakref import WeakKeyDictionary

import numpy as np
from numpy.typing import NDArray

from sextant._shared.promlib.model.histogram import Histogram
from sextant._systems.prometheus.model.samples import is_absent
from sextant._systems.prometheus.tsdb.core.merge import fingerprints_of
from sextant._systems.prometheus.tsdb.core.series_set import Piece, Source
from sextant._systems.prometheus.tsdb.core.shapes import Refs

type Last = tuple[int, float, Histogram | None]
"""A series' last sample: its timestamp, its float value, and its native histogram if it has one."""


class LastSampleLookup:
    """Finds the last samples of series outside the current head.

    ``sources`` returns the heads and blocks with samples at or after a time, which is usually just the current head.
    """

    def __init__(self, sources: Callable[[int], Sequence[Source]]) -> None:
        self._sources = sources
        self._tables: WeakKeyDictionary[Source, tuple[NDArray[np.uint64], Refs]] = WeakKeyDictionary()
        """For each head or block, its series' label fingerprints in sorted order, with their references."""

    def forget(self) -> None:
        """Drop the cached tables that map label fingerprints to the series of older heads and blocks."""
        self._tables.clear()

    def last_samples(self, head: Source, refs: Refs, since: int, until: int = 1 << 62) -> dict[int, Last]:
        """Return each series' last sample outside ``head`` from ``since`` to ``until``, by index into ``refs``."""
        last_by_index: dict[int, Last] = {}
        for source in self._sources(since):
            if source is head:
                continue
            indexes, source_refs = self._find(source, fingerprints_of(head, refs))
            for piece in source.pieces(source_refs, since, min(source.last_time, until)):
                for member, last in _last_samples_of(piece):
                    index = int(indexes[member])
                    if index not in last_by_index or last[0] > last_by_index[index][0]:
                        last_by_index[index] = last
        return last_by_index

    def _find(self, source: Source, fingerprints: NDArray[np.uint64]) -> tuple[NDArray[np.intp], Refs]:
        """Look up series in a head or block by label fingerprint.

        Return the indexes into ``fingerprints`` of those found, and their references there in ascending order.
        """
        if source not in self._tables:
            refs = source.select(())
            source_fingerprints = fingerprints_of(source, refs)
            order = np.argsort(source_fingerprints)
            self._tables[source] = source_fingerprints[order], refs[order]
        source_fingerprints, refs = self._tables[source]
        positions = np.searchsorted(source_fingerprints, fingerprints)
        indexes = np.flatnonzero(np.searchsorted(source_fingerprints, fingerprints, side="right") > positions)
        indexes = indexes[np.argsort(refs[positions[indexes]])]
        return indexes, refs[positions[indexes]]


def _last_samples_of(piece: Piece) -> Iterator[tuple[int, Last]]:
    values, histograms = piece.read(np.arange(len(piece.members)))
    last_floats = np.where(is_absent(values), -1, np.arange(len(piece.times))).max(axis=1).tolist()
    for row, member in enumerate(piece.members.tolist()):
        by_time = histograms.get(row, {})
        time_index = max([last_floats[row], *by_time])
        if time_index >= 0:
            yield member, (int(piece.times[time_index]), float(values[row, time_index]), by_time.get(time_index))
