"""Selections: the series that match a selector, joined across heads and blocks, and cached across queries."""

from collections.abc import Collection, Hashable, Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np
from numpy.typing import NDArray

from sextant.metrics.model.arrays import run_starts
from sextant.metrics.tsdb.core.cache import GenerationalCache
from sextant.metrics.tsdb.core.errors import NotCachedError
from sextant.metrics.tsdb.core.merge import MAX_LABELS, MergedSeriesSet
from sextant.metrics.tsdb.core.options import DAY
from sextant.metrics.tsdb.core.series_set import ColumnReader, Locations, PageCache, Source
from sextant.metrics.tsdb.core.shapes import mix
from sextant.prometheus.model.labels import Labels, Matcher

MAX_CACHED_SERIES: Final = 1 << 17
"""The size of one generation of cached selections, in series. A series counts once for each head or block."""
MAX_CACHED_BYTES: Final = 32 << 20
"""The size of one generation of decoded pages."""
CACHE_SECONDS: Final = 120.0
"""An entry that is not used stays in the caches for between once and twice this time."""

_SELECTION_WEIGHT: Final = 32
"""The memory of an empty selection, in series."""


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
        self, sources: Sequence[Source], matchers: Sequence[Matcher], start: int, end: int, pages: PageCache
    ) -> None:
        self.sources = sources
        self._matchers, self._start, self._end = matchers, start, end
        self._versions = [source.version for source in sources]
        self.merged = merged = MergedSeriesSet(sources, [matchers])
        self._extents: dict[int, tuple[int, int, int]] = {}
        self.has_tombstone = np.zeros(merged.count, np.bool_)
        """A mask of the series that have deleted samples."""
        locations = []
        for source, refs, series_ids in zip(merged.sources, merged.refs, merged.numbers, strict=True):
            deletions = source.deletions
            locations.append(source.locate(refs, start, end))
            self._extents[id(source)] = len(refs), len(locations[-1].members), len(deletions)
            for deletion in deletions:
                self.has_tombstone[series_ids[np.isin(refs, deletion.refs)]] = True
        self.is_intact = not self.has_tombstone.any()
        self.cohorts = _cohorts(merged, locations, pages) if merged.count else []
        self.weight = (
            _SELECTION_WEIGHT + sum(map(len, merged.refs)) + sum(len(cohort.readers) for cohort in self.cohorts)
        )
        self._labels = merged.labels(np.arange(merged.count)) if 0 < merged.count <= MAX_LABELS else None

    def labels(self, numbers: NDArray[np.intp]) -> list[Labels]:
        all_labels = self._labels
        return (
            self.merged.labels(numbers)
            if all_labels is None
            else [all_labels[series_id] for series_id in numbers.tolist()]
        )

    def is_unchanged(self) -> bool:
        """Whether no series, column or tombstone at all was added since ``is_current`` last looked."""
        return [source.version for source in self.sources] == self._versions

    def is_current(self) -> bool:
        """Whether no matching series, column or tombstone was added since the selection was made."""
        versions = [source.version for source in self.sources]
        if versions == self._versions:
            return True
        for source, old_version, new_version in zip(self.sources, self._versions, versions, strict=True):
            if old_version != new_version and len(refs := source.select(self._matchers)):
                # All three only grow, so equal sizes mean equal contents.
                extent = len(refs), len(source.locate(refs, self._start, self._end).members), len(source.deletions)
                if extent != self._extents.get(id(source)):
                    return False
        self._versions = versions
        return True


def _cohorts(merged: MergedSeriesSet, locations: Sequence[Locations], pages: PageCache) -> list[Cohort]:
    """Group the merged series by the column blocks that they are in, which ``locations`` gives for each source."""
    # The sum of the hashes of a series' (source, column block) pairs identifies its cohort.
    cohort_hashes = np.zeros(merged.count, np.uint64)
    for source_index, (series_ids, location) in enumerate(zip(merged.numbers, locations, strict=True)):
        np.add.at(
            cohort_hashes,
            series_ids[location.members],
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
    for source, series_ids, location in reversed(list(zip(merged.sources, merged.numbers, locations, strict=True))):
        located_ids = series_ids[location.members]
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


class SelectionCache:
    """The selections and decoded pages of recent queries. It is bounded and thread-safe."""

    def __init__(self) -> None:
        self._selections = GenerationalCache[Selection](MAX_CACHED_SERIES)
        self._pages: PageCache = GenerationalCache(MAX_CACHED_BYTES)
        self._aged_at = 0.0

    def __len__(self) -> int:
        return len(self._selections)

    def get(self, sources: Sequence[Source], matchers: Sequence[Matcher], start: int, end: int) -> Selection:
        """Return a current selection that covers the time range."""
        key = _key(sources, matchers, start, end)
        selection = self._selections.get(key)
        if selection is None or not selection.is_current():
            selection = Selection(sources, matchers, start // DAY * DAY, (end // DAY + 1) * DAY - 1, self._pages)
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

    def expire(self, sources: Collection[Source], now: float) -> None:
        """Release the heads and blocks that are not among ``sources``, and entries that have not been used lately."""
        current = set(map(id, sources))
        self._selections.discard(lambda selection: not current.issuperset(map(id, selection.sources)))
        if now - self._aged_at >= CACHE_SECONDS:
            self._aged_at = now
            self._selections.age()
            self._pages.age()
