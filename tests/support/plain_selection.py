"""Selects series without the selection cache, as the reference for the fast paths."""

from sextant._systems.prometheus.model.storage import SeriesGroup
from sextant._systems.prometheus.tsdb.core.merge import MergedSeriesSet


def answer(sources, matchers, start, end):
    """Yield the matching series of heads and blocks, grouped by their timestamps."""
    merged = MergedSeriesSet(sources, [matchers])
    for group in merged.read(start, end):
        yield SeriesGroup(merged.labels(group.numbers), group.times, group.values, group.histograms)
