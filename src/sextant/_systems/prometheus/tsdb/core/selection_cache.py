"""Selections: the series that match a selector, joined across heads and blocks, and cached across queries."""

from collections.abc import Collection, Hashable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np
from numpy.typing import NDArray

from sextant._shared.promlib.model.labels import Labels, Matcher
from sextant._systems.prometheus.model.arrays import run_starts
from sextant._systems.prometheus.model.sorting import sorted_series
from sextant._systems.prometheus.tsdb.core.cache import GenerationalCache
from sextant._systems.prometheus.tsdb.core.errors import NotCachedError
from sextant._systems.prometheus.tsdb.core.merge import MAX_LABELS, MergedSeriesSet
from sextant._systems.prometheus.tsdb.core.options import DAY
from sextant._systems.prometheus.tsdb.core.postings import metric_name
from sextant._systems.prometheus.tsdb.core.series_set import ColumnReader, Locations, PageCache, SegmentReader, Source
from sextant._systems.prometheus.tsdb.core.shapes import mix

MAX_CACHED_SERIES: Final = 1 << 20
"""The size of one generation of cached selections, in series. A series counts once for each head or block."""
MAX_CACHED_BYTES: Final = 32 << 20
"""The size of one generation of decoded pages."""
MAX_CACHED_COLUMN_BYTES: Final = 64 << 20
"""The size of one generation of the decoded columns that selectors have picked from pages."""
MAX_SEGMENT_SAMPLES: Final = 1 << 22
SEGMENT_SAMPLES_PER_COLUMN_BLOCK: Final = 1 << 13
"""A selection with more samples than either of these is read cohort by cohort, in batches."""
CACHE_SECONDS: Final = 120.0
"""An entry that is not used stays in the caches for between once and twice this time."""

_SERIES_AT_ONCE: Final = 4096
_SELECTION_WEIGHT: Final = 128
_OBJECT_WEIGHT: Final = 2
"""The memory of an empty selection, and of a label set or the reader of a column block, in series."""


@dataclass(frozen=True, slots=True)
class Cohort:
    """Series that are in the same column blocks, such as those of one target, with a reader for each, oldest first."""

    numbers: NDArray[np.intp]
    """The series' IDs in the merged set, in ascending order."""
    readers: list[ColumnReader]


class Selection:
    """The series that match a selector in some heads and blocks, and where their samples of a time range are.

    It holds no samples, so it stays valid while samples are appended.
    """

    def __init__(
        self,
        sources: Sequence[Source],
        matchers: Sequence[Matcher],
        start: int,
        end: int,
        pages: PageCache,
        columns: PageCache | None = None,
        merged: MergedSeriesSet | None = None,
    ) -> None:
        """``merged``, if given, are the series to use in place of all that match."""
        self.sources = sources
        self._matchers, self._start, self._end = matchers, start, end
        self._metric, self._pages = metric_name(matchers), pages
        self._versions = self._current_versions()
        self.merged = merged = merged or MergedSeriesSet(sources, [matchers])
        self._extents: dict[int, tuple[int, ...]] = {}
        """By the ID of each source: its numbers of series, of tombstones and of series with histograms."""
        has_histograms = np.zeros(merged.count, np.bool_)
        self.has_tombstone = np.zeros(merged.count, np.bool_)
        """A mask of the series that have deleted samples."""
        for source, refs, series_ids in zip(merged.sources, merged.refs, merged.numbers, strict=True):
            deletions, histograms = source.deletions, source.histogram_members(refs)
            has_histograms[series_ids[histograms]] = True
            self._extents[id(source)] = len(refs), len(deletions), len(histograms)
            for deletion in deletions:
                self.has_tombstone[series_ids[np.isin(refs, deletion.refs)]] = True
        self.is_intact = not self.has_tombstone.any()
        self.parts = [
            Selection(sources, matchers, start, end, pages, columns, part)
            for part in _divided(merged, self.has_tombstone) or _divided(merged, has_histograms)
        ]
        """If only some series have tombstones or histograms, the others and these, so that each is read its own way."""
        self._locations = [] if self.parts else self._locate()
        spreads = [len(run_starts(located.panels)) for located in self._locations]
        self.is_in_one_buffer = spreads == [0]
        self.is_of_one_target = set(spreads) == {1}
        self.weight = _SELECTION_WEIGHT + sum(map(len, merged.refs)) + _OBJECT_WEIGHT * (merged.count + sum(spreads))
        self.weight += sum(part.weight for part in self.parts)
        self.segment_readers = (
            None if self.parts else self._segment_readers(spreads, pages if columns is None else columns)
        )
        """The readers of all column blocks, newest first, or None if the selection must be read by parts or cohorts."""
        self._cohorts: list[Cohort] | None = None
        keeps_labels = 0 < merged.count <= MAX_LABELS and not self.parts
        self._labels = merged.labels(np.arange(merged.count)) if keeps_labels else None
        self._last_subset: tuple[bytes, list[Labels]] = b"", []

    def _locate(self) -> list[Locations]:
        """Find the series in each source, sorted by column block and column, and with series IDs as ``members``."""
        locations = []
        for source, refs, series_ids in zip(self.merged.sources, self.merged.refs, self.merged.numbers, strict=True):
            members, column_blocks, columns = source.locate(refs, self._start, self._end)
            order = ((column_blocks << 32) + columns).argsort(kind="stable")
            locations.append(Locations(series_ids[members[order]], column_blocks[order], columns[order]))
        return locations

    def _column_count(self, source: Source) -> int:
        """Return how many columns were found in a source."""
        if self.parts:
            return sum(part._column_count(source) for part in self.parts)  # noqa: SLF001 - its own class
        pairs = zip(self.merged.sources, self._locations, strict=True)
        return sum(len(located.members) for other, located in pairs if other is source)

    def _segment_readers(self, spreads: Sequence[int], cache: PageCache) -> list[SegmentReader] | None:
        """``spreads`` tells in how many column blocks of each source the series are."""
        readers = []
        for source, located, spread in zip(self.merged.sources, self._locations, spreads, strict=True):
            if spread:
                limit = min(spread * SEGMENT_SAMPLES_PER_COLUMN_BLOCK, MAX_SEGMENT_SAMPLES // len(spreads))
                if (reader := source.segment_reader(located, limit, self._pages, cache)) is None:
                    return None
                readers.append(reader)
        return readers if self.is_intact else None

    @property
    def cohorts(self) -> list[Cohort]:
        if self._cohorts is None:
            locations = self._locate() if self.parts else self._locations
            self._cohorts = _cohorts(self.merged, locations, self._pages) if self.merged.count else []
        return self._cohorts

    def labels(self, numbers: NDArray[np.intp]) -> list[Labels]:
        """Return the labels of some series. The list may be shared between queries, and must not be changed."""
        if self._labels is None:
            return self.merged.labels(numbers)
        subset, key = self._last_subset, numbers.tobytes()
        if subset[0] != key:
            subset = self._last_subset = key, list(map(self._labels.__getitem__, numbers.tolist()))
        return subset[1]

    def _current_versions(self) -> list[int]:
        metric = self._metric
        return [source.version_of(metric) if metric else source.version for source in self.sources]

    def is_unchanged(self) -> bool:
        """Whether ``is_current`` is known to hold without searching an index."""
        known, versions = self._versions, self._current_versions()
        if versions != known:
            for source, old_version, new_version in zip(self.sources, known, versions, strict=True):
                if old_version != new_version and not (
                    self._metric and source.is_unaffected(self._matchers, old_version)
                ):
                    return False
            self._versions = versions
        return True

    def is_current(self) -> bool:
        """Whether no matching series, first histogram, column or tombstone was added since the selection was made."""
        if self.is_unchanged():
            return True
        versions = self._current_versions()
        for source, old_version, new_version in zip(self.sources, self._versions, versions, strict=True):
            if old_version != new_version and len(refs := source.select(self._matchers)):
                # All four only grow, so equal sizes mean equal contents.
                extent = len(refs), len(source.deletions), len(source.histogram_members(refs))
                if extent != self._extents.get(id(source)):
                    return False
                if len(source.locate(refs, self._start, self._end).members) != self._column_count(source):
                    return False
        self._versions = versions
        return True


def _divided(merged: MergedSeriesSet, is_marked: NDArray[np.bool_]) -> list[MergedSeriesSet]:
    """Return the unmarked and the marked series, or nothing unless there are both."""
    if np.count_nonzero(is_marked) in (0, merged.count):
        return []
    selected = list(zip(merged.sources, merged.refs, merged.numbers, strict=True))
    return [
        MergedSeriesSet.of([(source, refs[mask[series_ids]]) for source, refs, series_ids in selected])
        for mask in (~is_marked, is_marked)
    ]


def _cohorts(merged: MergedSeriesSet, locations: Sequence[Locations], pages: PageCache) -> list[Cohort]:
    """Group the merged series by the column blocks that they are in, which ``locations`` gives for each source."""
    # The sum of the hashes of a series' (source, column block) pairs identifies its cohort.
    cohort_hashes = np.zeros(merged.count, np.uint64)
    for source_index, location in enumerate(locations):
        np.add.at(
            cohort_hashes,
            location.members,
            mix(location.panels.astype(np.uint64) + np.uint64((source_index << 32) + 1)),
        )
    _, firsts, cohort_of = np.unique(cohort_hashes, return_index=True, return_inverse=True)
    cohort_of = firsts[cohort_of]  # a cohort is named after its first series, which keeps the order of the series
    order = cohort_of.argsort(kind="stable")
    starts = run_starts(cohort_of[order]).tolist()
    cohorts = {
        cohort_id: Cohort(order[start:end], [])
        for cohort_id, start, end in zip(
            cohort_of[order[starts]].tolist(), starts, [*starts[1:], len(order)], strict=True
        )
    }
    for source, location in reversed(list(zip(merged.sources, locations, strict=True))):
        located_ids = location.members
        order = np.lexsort((located_ids, location.panels, cohort_of[located_ids]))
        located_cohorts, column_blocks = cohort_of[located_ids[order]], location.panels[order]
        edges = run_starts((located_cohorts << 32) + column_blocks)
        readers = source.readers(column_blocks[edges], location.columns[order], edges, pages)
        for cohort_id, reader in zip(located_cohorts[edges].tolist(), readers, strict=True):
            cohorts[cohort_id].readers.append(reader)
    return list(cohorts.values())


def _key(sources: Sequence[Source], matchers: Sequence[Matcher], start: int, end: int) -> Hashable:
    # A selection refers to its sources, so their IDs are not reused while it is cached.
    return (*matchers, *map(id, sources), start // DAY, end // DAY)


@dataclass(frozen=True, slots=True)
class _Listing:
    """The sorted labels of some series, and the heads and blocks that they were read from."""

    sources: Sequence[Source]
    labels: list[Labels]


def _label_sets(merged: MergedSeriesSet, numbers: NDArray[np.intp]) -> Iterator[Labels]:
    for first in range(0, len(numbers), _SERIES_AT_ONCE):
        yield from merged.labels(numbers[first : first + _SERIES_AT_ONCE])


class SelectionCache:
    """The selections, lists of series and decoded pages of recent queries. It is bounded and thread-safe."""

    def __init__(self) -> None:
        self._selections = GenerationalCache[Selection](MAX_CACHED_SERIES)
        self._listings = GenerationalCache[_Listing](MAX_LABELS)
        self._pages: PageCache = GenerationalCache(MAX_CACHED_BYTES)
        self._columns: PageCache = GenerationalCache(MAX_CACHED_COLUMN_BYTES)
        self._aged_at = 0.0

    def __len__(self) -> int:
        return len(self._selections)

    def get(self, sources: Sequence[Source], matchers: Sequence[Matcher], start: int, end: int) -> Selection:
        """Return a current selection that covers the time range."""
        key = _key(sources, matchers, start, end)
        selection = self._selections.get(key)
        if selection is None or not selection.is_current():
            whole_days = start // DAY * DAY, (end // DAY + 1) * DAY - 1
            selection = Selection(sources, matchers, *whole_days, self._pages, self._columns)
            self._selections.put(key, selection, selection.weight)
        return selection

    def cached(self, sources: Sequence[Source], matchers: Sequence[Matcher], start: int, end: int) -> Selection:
        """Return the same as ``get``, without searching any index.

        Raises:
            NotCachedError: that is not possible.

        """
        selection = self._selections.get(_key(sources, matchers, start, end))
        if selection is None or not selection.is_unchanged():
            raise NotCachedError
        return selection

    def sorted_labels(self, merged: MergedSeriesSet, numbers: NDArray[np.intp], limit: int) -> list[Labels]:
        """Return the sorted labels of some merged series: the first ``limit``, or all for 0."""
        if not 0 < len(numbers) <= MAX_LABELS - _SELECTION_WEIGHT:
            return sorted_series(_label_sets(merged, numbers), limit)
        # A series reference keeps its labels for as long as its head or block exists.
        key = tuple((id(source), refs.tobytes()) for source, _, refs in merged.origins(numbers))
        if (listing := self._listings.get(key)) is None:
            listing = _Listing(merged.sources, sorted_series(_label_sets(merged, numbers)))
            self._listings.put(key, listing, _SELECTION_WEIGHT + len(numbers))
        return listing.labels[: limit or None]

    def expire(self, sources: Collection[Source], now: float) -> None:
        """Release the heads and blocks that are not among ``sources``, and entries that have not been used lately."""
        current = set(map(id, sources))
        self._selections.discard(lambda selection: not current.issuperset(map(id, selection.sources)))
        self._listings.discard(lambda listing: not current.issuperset(map(id, listing.sources)))
        if now - self._aged_at >= CACHE_SECONDS:
            self._aged_at = now
            self._selections.age()
            self._listings.age()
            self._pages.age()
            self._columns.age()
