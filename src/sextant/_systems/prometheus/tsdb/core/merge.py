"""Merges the series of several heads and blocks, for queries and for compaction."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Final

import numpy as np
from numpy.typing import NDArray

from sextant._shared.promlib.columns.columns import (
    HistogramColumns,
)
from sextant._shared.promlib.model.histogram import Histogram
from sextant._shared.promlib.model.labels import Labels, Matcher
from sextant._systems.prometheus.model.arrays import run_starts, sorted_unique
from sextant._systems.prometheus.model.samples import ABSENT, is_absent
from sextant._systems.prometheus.tsdb.core.counter_resets import rechecked_columns
from sextant._systems.prometheus.tsdb.core.series_set import Histograms, Piece, Source, Times, Values
from sextant._systems.prometheus.tsdb.core.shapes import Refs, fingerprints, mix
from sextant._systems.prometheus.tsdb.packed import hints

MAX_SAMPLES: Final = 4 << 20
"""Maximum samples read at once, unless a single series has more."""

MAX_LABELS: Final = 1 << 16


@dataclass(frozen=True, slots=True)
class MergedGroup:
    """Series merged from several heads and blocks that share their timestamps.

    ``numbers`` holds their IDs in the ``MergedSeriesSet``. ``values`` has the shape (series, timestamps).
    """

    numbers: NDArray[np.intp]
    times: Times
    values: Values
    histograms: Histograms


class MergedSeriesSet:
    """The union of the matching series of several heads and blocks, given newest first.

    Each distinct label set gets one number as its ID.
    """

    def __init__(self, sources: Sequence[Source], matcher_sets: Sequence[Sequence[Matcher]] = ((),)) -> None:
        self._merge([(source, _select_any(source, matcher_sets)) for source in sources])

    @classmethod
    def of(cls, selected: Sequence[tuple[Source, Refs]]) -> MergedSeriesSet:
        """Merge series that are already selected."""
        merged = cls(())
        merged._merge(selected)
        return merged

    def _merge(self, selected: Sequence[tuple[Source, Refs]]) -> None:
        self.sources = [source for source, refs in selected if len(refs)]
        self.refs = [refs for _, refs in selected if len(refs)]
        self.count = 0
        self.numbers: list[NDArray[np.intp]] = []
        """The ID of each series of ``refs``."""
        if not self.sources:
            return
        if len(self.sources) == 1:
            self.count = len(self.refs[0])
            self._source_of, self._index_in_source = np.zeros(self.count, np.intp), np.arange(self.count)
            self.numbers = [self._index_in_source]
            return
        by_source = [fingerprints_of(source, refs) for source, refs in zip(self.sources, self.refs, strict=True)]
        distinct = sorted_unique(by_source)
        id_of = np.full(len(distinct), -1, np.intp)
        first_seen = []
        # IDs follow the order of first appearance, so series that are adjacent in a scrape stay adjacent.
        for source_fingerprints in by_source:
            positions = distinct.searchsorted(source_fingerprints)
            new = (id_of[positions] < 0).nonzero()[0]
            id_of[positions[new]] = np.arange(self.count, self.count + len(new))
            self.count += len(new)
            self.numbers.append(id_of[positions])
            first_seen.append(new)
        # By series ID: the newest source that has the series, and its index in that source's ``refs``.
        self._source_of = np.arange(len(first_seen)).repeat(list(map(len, first_seen)))
        self._index_in_source = np.concatenate(first_seen)

    def origins(self, numbers: NDArray[np.intp]) -> Iterator[tuple[Source, NDArray[np.intp], Refs]]:
        """Locate the labels of the merged series with the IDs ``numbers``.

        Yield each head or block, the indexes into ``numbers`` of the series whose labels it provides, and their series
        references in it.
        """
        source_of = self._source_of[numbers]
        for source_index in np.bincount(source_of).nonzero()[0].tolist():
            indexes = np.flatnonzero(source_of == source_index)
            yield self.sources[source_index], indexes, self.refs[source_index][self._index_in_source[numbers[indexes]]]

    def labels(self, numbers: NDArray[np.intp]) -> list[Labels]:
        if self.sources and not np.count_nonzero(self._source_of[numbers]):
            return self.sources[0].labels(self.refs[0][numbers])  # the newest source's series are numbered first
        labels: list[Labels] = [()] * len(numbers)
        for source, indexes, refs in self.origins(numbers):
            for index, series_labels in zip(indexes.tolist(), source.labels(refs), strict=True):
                labels[index] = series_labels
        return labels

    def read(self, start: int, end: int, wanted: NDArray[np.intp] | None = None) -> Iterator[MergedGroup]:
        """Read the samples in a time range, for all merged series or only those whose IDs are in ``wanted``.

        For equal timestamps, the sample of the newer head or block wins.
        """
        parts: list[_Part] = []
        for source, refs, series_ids in zip(self.sources, self.refs, self.numbers, strict=True):
            if wanted is not None:
                is_wanted = np.isin(series_ids, wanted)
                refs, series_ids = refs[is_wanted], series_ids[is_wanted]  # noqa: PLW2901 - narrowed to the wanted series
            for piece in source.pieces(refs, start, end):
                piece_ids = series_ids[piece.members]
                order = np.argsort(piece_ids, kind="stable")
                parts.append(_Part(piece, piece_ids[order], order))
        if not parts:
            return
        for group_parts, series_ids in _group_by_parts(parts, self.count):
            batch_size = max(1, MAX_SAMPLES // sum(len(part.piece.times) for part in group_parts))
            for offset in range(0, len(series_ids), batch_size):
                group = _read_group(group_parts, series_ids[offset : offset + batch_size])
                if len(group.numbers):
                    yield group


def in_order(
    merged: MergedSeriesSet, start: int, end: int, part_series: int = 4096
) -> Iterator[tuple[Labels, list[tuple[int, float | Histogram]]]]:
    """Yield each series of ``merged`` with its samples in a time range, sorted by labels.

    ``part_series`` series are read at a time. Series without samples in the range are omitted.
    """
    all_ids = np.arange(merged.count)
    labels = merged.labels(all_ids) if merged.count else []
    order = sorted(all_ids.tolist(), key=labels.__getitem__)
    for offset in range(0, len(order), part_series):
        series_ids = order[offset : offset + part_series]
        samples: dict[int, list[tuple[int, float | Histogram]]] = {}
        for group in merged.read(start, end, np.array(series_ids, np.intp)):
            times = group.times.tolist()
            is_present = ~is_absent(group.values)
            for row, series_id in enumerate(group.numbers.tolist()):
                values: dict[int, float | Histogram] = dict(enumerate(group.values[row].tolist()))
                histograms = group.histograms.get(row, {})
                present = sorted({*np.flatnonzero(is_present[row]).tolist(), *histograms})
                samples[series_id] = [
                    (times[time_index], histograms.get(time_index, values[time_index])) for time_index in present
                ]
        for series_id in series_ids:
            if samples.get(series_id):
                yield labels[series_id], samples[series_id]


def _select_any(source: Source, matcher_sets: Sequence[Sequence[Matcher]]) -> Refs:
    selections = [source.select(matchers) for matchers in matcher_sets]
    return selections[0] if len(selections) == 1 else np.unique(np.concatenate(selections))


def fingerprints_of(source: Source, refs: Refs) -> NDArray[np.uint64]:
    """Return a 64-bit fingerprint of each series' labels, which is the same in every source."""
    result = np.zeros(len(refs), np.uint64)
    hashes = source.symbols.hashes()
    for names, indexes, rows in source.rows(refs):
        result[indexes] = fingerprints(names, rows, hashes)
    return result


@dataclass(frozen=True, slots=True)
class _Part:
    """Series with shared timestamps from one head or block, and their IDs in the merged set, in ascending order."""

    piece: Piece
    numbers: NDArray[np.intp]
    order: NDArray[np.intp]

    def read(self, series_ids: NDArray[np.intp]) -> tuple[Values, Histograms]:
        is_whole = len(series_ids) == len(self.numbers)
        return self.piece.read(self.order if is_whole else self.order[np.searchsorted(self.numbers, series_ids)])


def _group_by_parts(parts: Sequence[_Part], count: int) -> Iterator[tuple[list[_Part], NDArray[np.intp]]]:
    """Group the merged series that have samples in the same ``parts``, so that they can be read together.

    A part is a set of series with shared timestamps in one head or block, and ``count`` is the number of merged series.
    Yield each group's parts and series IDs.
    """
    # The sum of the hashes of a series' parts identifies that set of parts.
    part_set_hashes = np.zeros(count, np.uint64)
    for part, part_hash in zip(parts, mix(np.arange(1, len(parts) + 1, dtype=np.uint64)), strict=True):
        part_set_hashes[part.numbers] += part_hash
    parts_of: dict[int, list[_Part]] = {}
    for part in parts:
        for part_set_hash in set(part_set_hashes[part.numbers].tolist()):
            parts_of.setdefault(part_set_hash, []).append(part)
    order = part_set_hashes.argsort(kind="stable")
    for start, end in pairwise([*run_starts(part_set_hashes[order]).tolist(), count]):
        if group_parts := parts_of.get(part_set_hashes.item(order[start])):
            yield group_parts, order[start:end]


def _read_group(parts: Sequence[_Part], series_ids: NDArray[np.intp]) -> MergedGroup:
    """Read the series with the IDs ``series_ids`` from all parts, given newest first, and merge them into one group."""
    if len(parts) == 1:
        return _without_empty(MergedGroup(series_ids, parts[0].piece.times, *parts[0].read(series_ids)))
    sorted_parts = sorted(parts, key=lambda part: int(part.piece.times[0]))
    times = np.concatenate([part.piece.times for part in sorted_parts])
    if (times[1:] <= times[:-1]).any():
        return _without_empty(_merge_overlapping(parts[::-1], series_ids))
    part_samples = [part.read(series_ids) for part in sorted_parts]
    values = np.concatenate([part_values for part_values, _ in part_samples], axis=1)
    fragments: dict[int, list[HistogramColumns]] = {}
    time_offset = 0
    for part, (_, part_histograms) in zip(sorted_parts, part_samples, strict=True):
        for row, by_time in part_histograms.items():
            _extend_histograms(fragments.setdefault(row, []), HistogramColumns.of(by_time), time_offset)
        time_offset += len(part.piece.times)
    histograms = {row: HistogramColumns.joined(own) for row, own in fragments.items() if own}
    return _without_empty(MergedGroup(series_ids, times, values, histograms))


def _extend_histograms(fragments: list[HistogramColumns], later: HistogramColumns, time_offset: int) -> None:
    """Append later histograms to those of a series, rechecking the reset hint at the boundary."""
    if not later:
        return
    packed = later.packed.copy()
    if fragments:
        _, packed[0] = hints.rechecked([fragments[-1].packed[-1], packed[0]])
    fragments.append(HistogramColumns(later.places + time_offset, packed))


def _merge_overlapping(parts: Sequence[_Part], series_ids: NDArray[np.intp]) -> MergedGroup:
    """Merge the samples of the series with the IDs ``series_ids`` from ``parts`` that overlap in time.

    For equal timestamps, the part that is later in the list wins.
    """
    times = np.unique(np.concatenate([part.piece.times for part in parts]))
    values = np.full((len(series_ids), len(times)), ABSENT)
    histograms: dict[int, dict[int, bytes]] = {}
    for part in parts:
        part_values, part_histograms = part.read(series_ids)
        time_indexes = np.searchsorted(times, part.piece.times)
        is_present = ~is_absent(part_values)
        for row, by_time in histograms.items():
            for time_index in time_indexes[is_present[row]].tolist():
                by_time.pop(time_index, None)
        values[:, time_indexes] = np.where(is_present, part_values, values[:, time_indexes])
        for row, by_part_time in part_histograms.items():
            columns = HistogramColumns.of(by_part_time)
            places = time_indexes[columns.places]
            histograms.setdefault(row, {}).update(zip(places.tolist(), columns.packed, strict=True))
            values[row, places] = ABSENT
    merged = {row: HistogramColumns.in_order(list(own), list(own.values())) for row, own in histograms.items()}
    return MergedGroup(series_ids, times, values, {row: rechecked_columns(own) for row, own in merged.items()})


def _without_empty(group: MergedGroup) -> MergedGroup:
    """Remove the series that have no samples from a merged group."""
    candidate_rows = np.flatnonzero(is_absent(np.ascontiguousarray(group.values[:, 0])))
    if not len(candidate_rows):
        return group
    candidate_rows = candidate_rows[is_absent(group.values[candidate_rows]).all(axis=1)]
    empty_rows = [row for row in candidate_rows.tolist() if not group.histograms.get(row)]
    if not empty_rows:
        return group
    kept_rows = np.delete(np.arange(len(group.numbers)), empty_rows)
    renumbered = {old: new for new, old in enumerate(kept_rows.tolist())}
    histograms = {renumbered[row]: by_time for row, by_time in group.histograms.items() if by_time}
    return MergedGroup(group.numbers[kept_rows], group.times, group.values[kept_rows], histograms)
