"""Conversion between series groups and the individual series of remote read."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field

import numpy as np
from numpy.typing import NDArray

from sextant._shared.promlib.columns.columns import (
    HistogramColumns,
)
from sextant._shared.promlib.model.histogram import Histogram
from sextant._shared.promlib.model.labels import Labels
from sextant._systems.prometheus.model.samples import SeriesGroup, is_absent
from sextant._systems.prometheus.tsdb.core.counter_resets import rechecked_columns


@dataclass(frozen=True, slots=True)
class Row:
    """The samples of one series in remote read.

    At the timestamp of a native histogram, the float value is the ``ABSENT`` marker.
    """

    times: NDArray[np.int64]
    """Strictly ascending timestamps."""
    values: NDArray[np.float64]
    histograms: Mapping[int, Histogram] = field(default_factory=dict)
    """Native histograms by timestamp."""

    def joined(self, other: Row) -> Row:
        """Merge these samples with ``other`` samples of the same series. For equal timestamps, ``other`` loses."""
        times, first = np.unique(np.concatenate([self.times, other.times]), return_index=True)
        values = np.concatenate([self.values, other.values])[first]
        if not (self.histograms or other.histograms):
            return Row(times, values)
        others = HistogramColumns.of(other.histograms)
        added = others.rows(np.flatnonzero(~np.isin(others.places, self.times)).tolist())
        return Row(
            times, values, rechecked_columns(HistogramColumns.joined([HistogramColumns.of(self.histograms), added]))
        )


def row_of(group: SeriesGroup, place: int) -> Row:
    """Extract the series at index ``place`` of a group, omitting the timestamps at which it has no sample."""
    own = HistogramColumns.of(group.histograms.get(place, {}))
    is_present = ~is_absent(group.values[place])
    is_present[own.places] = True
    return Row(
        group.times[is_present],
        group.values[place][is_present],
        HistogramColumns(group.times[own.places], own.packed),
    )


def grouped(rows: Mapping[Labels, Row]) -> list[SeriesGroup]:
    """Group the series that have identical timestamps into ``SeriesGroup`` matrices."""
    by_times: dict[bytes, list[Labels]] = {}
    for labels, row in rows.items():
        if len(row.times):
            by_times.setdefault(row.times.tobytes(), []).append(labels)
    found: list[SeriesGroup] = []
    for members in by_times.values():
        times = rows[members[0]].times
        histograms = {
            place: HistogramColumns.of(rows[labels].histograms).among(times)
            for place, labels in enumerate(members)
            if rows[labels].histograms
        }
        found.append(SeriesGroup(members, times, np.stack([rows[labels].values for labels in members]), histograms))
    return found


def joined(local: Iterable[SeriesGroup], others: Sequence[SeriesGroup]) -> Iterable[SeriesGroup]:
    """Merge local and remote series. For the same series and timestamp, the local sample wins."""
    if not others:
        yield from local
        return
    rows: dict[Labels, Row] = {}
    for group in others:
        for place, labels in enumerate(group.labels):
            row = row_of(group, place)
            rows[labels] = rows[labels].joined(row) if labels in rows else row
    for group in local:
        shared = [place for place, labels in enumerate(group.labels) if labels in rows]
        for place in shared:
            rows[group.labels[place]] = row_of(group, place).joined(rows[group.labels[place]])
        if not shared:
            yield group
        elif len(shared) < len(group.labels):
            yield _without(group, frozenset(shared))
    yield from grouped(rows)


def _without(group: SeriesGroup, places: frozenset[int]) -> SeriesGroup:
    kept = [place for place in range(len(group.labels)) if place not in places]
    return SeriesGroup(
        [group.labels[place] for place in kept],
        group.times,
        group.values[kept],
        {new: group.histograms[old] for new, old in enumerate(kept) if old in group.histograms},
        None if group.start_times is None else group.start_times[kept],
    )
