"""Reads a narrow selection, one of a few series, by joining slices of memory for each series.

Sorting segments as arrays takes some 60 calls of numpy however few they are, which would be most of a small query.
"""

from typing import Final

import numpy as np

from sextant._systems.prometheus.model.samples import RaggedGroup, SeriesGroup, is_absent
from sextant._systems.prometheus.tsdb.core.ragged import Ragged, without_absent
from sextant._systems.prometheus.tsdb.core.selection_cache import Selection
from sextant._systems.prometheus.tsdb.core.series_set import SeriesSlice

MAX_SERIES: Final = 24


def read_narrow(selection: Selection, start: int, end: int) -> SeriesGroup | RaggedGroup | None:
    """Return a selection's samples, as a matrix if they are finite and share their timestamps.

    The result is None for too many series or samples, histograms, tombstones, and two samples for a timestamp.
    """
    count = selection.merged.count
    if count > MAX_SERIES or (slices := _slices(selection, start, end)) is None:
        return None
    times: list[list[memoryview]] = [[] for _ in range(count)]
    values: list[list[memoryview | bytes]] = [[] for _ in range(count)]
    late_ids: set[int] = set()
    for series_id, own_times, own_values in slices:
        earlier = times[series_id]
        if earlier and earlier[-1][-1] >= own_times[0]:
            late_ids.add(series_id)
        earlier.append(own_times)
        values[series_id].append(own_values)
    series_ids = np.array([series_id for series_id in range(count) if times[series_id]], np.intp)
    join = bytearray().join
    for series_id in late_ids:
        unsorted, floats = np.frombuffer(join(times[series_id]), np.int64), np.frombuffer(join(values[series_id]))
        order = unsorted.argsort(kind="stable")
        order = order[~is_absent(floats)[order]]  # a late sample may fill a gap in a column block
        ascending = unsorted[order]
        if not len(order) or np.count_nonzero(ascending[1:] == ascending[:-1]):
            return None
        times[series_id], values[series_id] = [ascending.data], [floats[order].data]
    time_rows = list(map(join, filter(None, times)))
    all_values = np.frombuffer(join(map(join, values)))
    is_finite = np.count_nonzero(np.isfinite(all_values)) == len(all_values)
    if is_finite and time_rows and time_rows.count(time_rows[0]) == len(time_rows):
        matrix = all_values.reshape(len(time_rows), -1)
        return SeriesGroup(selection.labels(series_ids), np.frombuffer(time_rows[0], np.int64), matrix)
    all_times = np.frombuffer(join(time_rows), np.int64)
    counts = np.array([len(row) // all_times.itemsize for row in time_rows], np.intp)
    if not is_finite:
        series_ids, counts, all_times, all_values, _ = without_absent(Ragged(series_ids, counts, all_times, all_values))
    return RaggedGroup(selection.labels(series_ids), counts, all_times, all_values)


def _slices(selection: Selection, start: int, end: int) -> list[SeriesSlice] | None:
    """Return the slices of all column blocks and then of all sample buffers, each oldest first."""
    if selection.segment_readers is None:
        return None
    slices: list[SeriesSlice] = []
    merged = selection.merged
    for source, refs, series_ids in zip(merged.sources, merged.refs, merged.numbers, strict=True):
        if (own := source.buffered_slices(refs, series_ids, start, end)) is None:
            return None
        slices[:0] = own
    for reader in selection.segment_readers:
        if (own := reader.slices(start, end)) is None:
            return None
        slices[:0] = own
    return slices
