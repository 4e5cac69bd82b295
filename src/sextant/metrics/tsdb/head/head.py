"""The head: the newest samples, in memory until they are flushed to a block."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Final

import numpy as np
from numpy.typing import NDArray

from sextant.metrics.tsdb.core.counter_resets import LastHistograms
from sextant.metrics.tsdb.core.series_set import BufferedSamples, Histograms, Locations, PageCache, Piece, Times, Values
from sextant.metrics.tsdb.core.shapes import Ids, Refs
from sextant.metrics.tsdb.core.symbols import Symbols
from sextant.metrics.tsdb.core.tombstones import Tombstone, masked
from sextant.metrics.tsdb.head.column_block import ColumnBlock, HeadColumnReader
from sextant.metrics.tsdb.head.index import HeadIndex
from sextant.metrics.tsdb.head.sample_buffer import SampleBuffer
from sextant.prometheus.model.histogram import Histogram
from sextant.prometheus.model.labels import Labels, Matcher

NEVER: Final = -(1 << 63)
_NO_PANEL: Final = -1


@dataclass(frozen=True, slots=True)
class ColumnBlockPiece:
    """A lazy reader for selected series of one in-memory column block (series stored with shared timestamps)."""

    members: NDArray[np.intp]
    times: Times
    panel: ColumnBlock
    columns: NDArray[np.intp]
    first: int

    def read(self, places: NDArray[np.intp]) -> tuple[Values, Histograms]:
        return self.panel.read(self.columns[places], self.first, self.first + len(self.times))


class Head:
    """The in-memory head. One thread writes and others may read. Input is already validated and in the WAL."""

    def __init__(self) -> None:
        self.index = HeadIndex()
        self.panels: list[ColumnBlock] = []
        self.loose = SampleBuffer()
        self.last_histograms = LastHistograms()
        self.deletions: tuple[Tombstone, ...] = ()
        self.first_time = -NEVER - 1
        self.last_time = NEVER
        self.sample_count = 0
        self._column_count = 0
        self._panel_of: Refs = np.zeros(0, np.int32)
        self._column_of: Refs = np.zeros(0, np.int32)
        self._others: dict[int, list[tuple[int, int]]] = {}
        """Additional (column block, column) positions of series that are in more than one column block."""
        self._loose_times: Times = np.zeros(0, np.int64)
        self._loose_values: Values = np.zeros(0)

    @property
    def is_empty(self) -> bool:
        return self.last_time == NEVER

    @property
    def symbols(self) -> Symbols:
        return self.index.symbols

    # writing

    def add_panel(self, refs: Refs) -> ColumnBlock:
        panel = ColumnBlock(len(self.panels), refs[:0])
        self.panels.append(panel)
        self.add_columns(panel, refs)
        return panel

    def add_columns(self, panel: ColumnBlock, refs: Refs) -> None:
        first = len(panel.refs)
        panel.add_columns(refs)
        self._reserve()
        columns: Refs = np.arange(first, first + len(refs), dtype=np.int32)
        is_new = self._panel_of[refs] == _NO_PANEL
        self._column_of[refs[is_new]] = columns[is_new]
        self._panel_of[refs[is_new]] = panel.number
        for ref, column in zip(refs[~is_new].tolist(), columns[~is_new].tolist(), strict=True):
            self._others.setdefault(ref, []).append((panel.number, column))
        self._column_count += len(refs)

    def add_row(self, panel: ColumnBlock, time: int, values: Values, histograms: Mapping[int, Histogram]) -> None:
        panel.append(time, values, histograms)
        self.sample_count += len(values)
        self._cover(time, time)

    def add_loose(self, refs: Refs, times: Times, values: Values, histograms: Mapping[int, Histogram]) -> None:
        """Add individual samples, in any time order, to the head's sample buffer.

        ``refs``, ``times`` and ``values`` are parallel arrays, and ``histograms`` is keyed by index into them.
        """
        self._reserve()
        np.maximum.at(self._loose_times, refs, times)
        is_newest = times == self._loose_times[refs]
        self._loose_values[refs[is_newest]] = values[is_newest]
        self.loose.add(refs, times, values, histograms)
        self.sample_count += len(refs)
        self._cover(int(times.min()), int(times.max()))

    def delete(self, refs: Refs, start: int, end: int) -> None:
        self.deletions = (*self.deletions, Tombstone(refs, start, end))

    def _cover(self, first: int, last: int) -> None:
        self.first_time = min(self.first_time, first)
        self.last_time = max(self.last_time, last)

    def _reserve(self) -> None:
        """Grow the per-series arrays to cover all series in the head's index."""
        missing = self.index.count - len(self._panel_of)
        if missing > 0:
            more = missing + len(self._panel_of) // 2
            self._column_of = np.append(self._column_of, np.zeros(more, np.int32))
            self._panel_of = np.append(self._panel_of, np.full(more, _NO_PANEL, np.int32))
            self._loose_values = np.append(self._loose_values, np.zeros(more))
            self._loose_times = np.append(self._loose_times, np.full(more, NEVER, np.int64))

    def spans(self, length: int) -> list[int]:
        """Divide time into aligned ranges of ``length``, and return the start of each range that contains samples."""
        times = [panel.times for panel in self.panels] + self.loose.times()
        found = [np.unique(part // length) for part in times]
        return [int(number) * length for number in np.unique(np.concatenate(found))] if found else []

    @property
    def size(self) -> int:
        """The memory used by the head's samples, in bytes."""
        return sum(panel.size for panel in self.panels) + self.loose.count * 20

    # what is newest

    def newest(self, refs: Refs) -> tuple[Times, Values]:
        """Return the timestamp and value of each series' newest sample. The timestamp is ``NEVER`` if there is none."""
        self._reserve()
        times, values = self._loose_times[refs], self._loose_values[refs]
        found: list[tuple[int, NDArray[np.intp], NDArray[np.int32]]] = []
        for number in self._panels_of(refs):
            at = np.flatnonzero(self._panel_of[refs] == number)
            found.append((number, at, self._column_of[refs[at]]))
        if self._others and not self._others.keys().isdisjoint(refs.tolist()):
            found += [
                (panel, np.array([place]), np.array([column], np.int32))
                for place, ref in enumerate(refs.tolist())
                for panel, column in self._others.get(ref, ())
            ]
        for number, at, columns in found:
            rows, newest = self.panels[number].newest(columns)
            panel_times = np.where(rows >= 0, np.append(self.panels[number].times, NEVER)[rows], NEVER)
            is_newer = panel_times > times[at]
            times[at[is_newer]], values[at[is_newer]] = panel_times[is_newer], newest[is_newer]
        return times, values

    def _panels_of(self, refs: Refs) -> list[int]:
        numbers = self._panel_of[refs]
        panels: list[int] = np.unique(numbers[numbers != _NO_PANEL]).tolist()
        return panels

    # reading: see ``pieces.Source``

    def select(self, matchers: Sequence[Matcher]) -> Refs:
        return self.index.select(matchers)

    def label_names(self, matchers: Sequence[Matcher]) -> set[str]:
        return self.index.label_names(matchers)

    def label_values(self, name: str, matchers: Sequence[Matcher]) -> set[str]:
        return self.index.label_values(name, matchers)

    def labels(self, refs: Refs) -> list[Labels]:
        return self.index.labels(refs)

    def rows(self, refs: Refs) -> Iterator[tuple[tuple[int, ...], NDArray[np.intp], Ids]]:
        return self.index.rows(refs)

    @property
    def version(self) -> int:
        return self.index.count + self._column_count + len(self.deletions)

    def locate(self, refs: Refs, start: int, end: int) -> Locations:  # noqa: ARG002 - any column block may yet get samples
        panel_of = self._panel_of
        panels = panel_of[refs[: refs.searchsorted(len(panel_of))]]
        members = (panels != _NO_PANEL).nonzero()[0]
        found = np.array([members, panels[members], self._column_of[refs[members]]], np.intp)
        others = self._others
        if others and not others.keys().isdisjoint(refs.tolist()):
            more = [(member, *place) for member, ref in enumerate(refs.tolist()) for place in others.get(ref, ())]
            found = np.concatenate((found, np.array(more, np.intp).reshape(-1, 3).T), axis=1)
        return Locations(*found)

    def readers(
        self,
        panels: NDArray[np.intp],
        columns: NDArray[np.intp],
        starts: NDArray[np.intp],
        cache: PageCache,  # noqa: ARG002 - the interface of a block
    ) -> list[HeadColumnReader]:
        edges = pairwise([*starts.tolist(), len(columns)])
        return [
            HeadColumnReader(self.panels[number], columns[start:end])
            for number, (start, end) in zip(panels.tolist(), edges, strict=True)
        ]

    def has_buffered(self, refs: Refs, start: int) -> bool:
        return bool(self.loose.count and np.count_nonzero(self._loose_times.take(refs, mode="clip") >= start))

    def buffered(self, refs: Refs, start: int, end: int) -> BufferedSamples | None:
        if not self.has_buffered(refs, start):
            return None
        run = self.loose.of(refs, start, end)
        histograms = list(self.loose.histograms(refs, start, end))
        return BufferedSamples(refs.searchsorted(run.refs), run.times, run.values, histograms)

    def pieces(self, refs: Refs, start: int, end: int) -> Iterator[Piece]:
        deletions = self.deletions
        for piece in self._all_pieces(refs, start, end):
            yield masked(piece, refs, deletions)

    def _all_pieces(self, refs: Refs, start: int, end: int) -> Iterator[Piece]:
        panel_of, column_of = self._panel_of, self._column_of
        known = refs[: int(np.searchsorted(refs, min(len(panel_of), len(column_of))))]
        panels, columns = panel_of[known], column_of[known]
        order = np.argsort(panels, kind="stable")
        numbers = panels[order]
        edges = np.flatnonzero(np.append(True, numbers[1:] != numbers[:-1])) if len(numbers) else np.zeros(0, np.intp)
        for first, last in zip(edges.tolist(), [*edges[1:].tolist(), len(numbers)], strict=False):
            members = order[first:last]
            if numbers[first] != _NO_PANEL:
                yield from self._of_panel(int(numbers[first]), members, columns[members], start, end)
        if self._others:
            yield from self._further(known, start, end)
        if self.loose.count:
            yield from self.loose.pieces(refs, start, end)

    def _further(self, refs: Refs, start: int, end: int) -> Iterator[Piece]:
        found: dict[int, list[tuple[int, int]]] = {}
        others = self._others
        for place, ref in enumerate(refs.tolist()):
            for panel, column in others.get(ref, ()):
                found.setdefault(panel, []).append((place, column))
        for panel, places in found.items():
            members, columns = np.array(places, np.intp).T
            yield from self._of_panel(panel, members, columns, start, end)

    def _of_panel(
        self, number: int, members: NDArray[np.intp], columns: NDArray[np.integer], start: int, end: int
    ) -> Iterator[Piece]:
        panel = self.panels[number]
        first, last = panel.between(start, end)
        if first < last:
            yield ColumnBlockPiece(members, panel.times[first:last], panel, columns.astype(np.intp), first)
