"""The querier, which merges results from heads and blocks."""

from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from functools import cached_property, partial

import numpy as np

from sextant._shared.promlib.model.labels import Labels, Matcher
from sextant._systems.prometheus.model.samples import SeriesGroup
from sextant._systems.prometheus.model.sorting import sorted_texts
from sextant._systems.prometheus.tsdb.core.merge import MergedSeriesSet
from sextant._systems.prometheus.tsdb.core.scan import SelectedSeries
from sextant._systems.prometheus.tsdb.core.selection_cache import SelectionCache
from sextant._systems.prometheus.tsdb.core.series_set import Source


class Querier(ABC):
    """A thread-safe ``prometheus.model.storage.Queryable`` over heads and blocks."""

    @abstractmethod
    def sources(self, start: int, end: int) -> list[Source]:
        """Return the heads and blocks that overlap the time range, newest first."""

    @cached_property
    def selections(self) -> SelectionCache:
        return SelectionCache()

    def select(self, matchers: Sequence[Matcher], start: int, end: int) -> Iterator[SeriesGroup]:
        sources = self.sources(start, end)
        return SelectedSeries(partial(self.selections.get, sources, matchers, start, end), start, end)

    def series(self, matcher_sets: Sequence[Sequence[Matcher]], start: int, end: int, limit: int = 0) -> list[Labels]:
        """Return the series that match any matcher set and may have samples in the range, without reading samples."""
        merged = MergedSeriesSet(self.sources(start, end), matcher_sets or [()])
        is_in_range = np.zeros(merged.count, np.bool_)
        for source, refs, series_ids in zip(merged.sources, merged.refs, merged.numbers, strict=True):
            if not is_in_range[series_ids].all():
                for piece in source.pieces(refs, start, end):
                    is_in_range[series_ids[piece.members]] = True
        return self.selections.sorted_labels(merged, np.flatnonzero(is_in_range), limit)

    def label_names(self, matcher_sets: Sequence[Sequence[Matcher]], start: int, end: int, limit: int = 0) -> list[str]:
        sources = self.sources(start, end)
        name_sets = [source.label_names(matchers) for source in sources for matchers in matcher_sets or [()]]
        return sorted(set().union(*name_sets))[: limit or None]

    def label_values(
        self, name: str, matcher_sets: Sequence[Sequence[Matcher]], start: int, end: int, limit: int = 0
    ) -> list[str]:
        sources = self.sources(start, end)
        value_sets = [source.label_values(name, matchers) for source in sources for matchers in matcher_sets or [()]]
        return sorted_texts({value for values in value_sets for value in values}, limit)


class CachedQuerier(Querier):
    """A view of a querier whose ``select`` never searches an index: its result raises ``NotCachedError`` instead."""

    def __init__(self, querier: Querier) -> None:
        self._querier = querier

    def sources(self, start: int, end: int) -> list[Source]:
        return self._querier.sources(start, end)

    def select(self, matchers: Sequence[Matcher], start: int, end: int) -> Iterator[SeriesGroup]:
        sources = self._querier.sources(start, end)
        return SelectedSeries(partial(self._querier.selections.cached, sources, matchers, start, end), start, end)
