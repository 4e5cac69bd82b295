"""Rereads from the storage the samples that a remote-write endpoint missed."""

from collections.abc import Iterator
from typing import Final

import numpy as np

from sextant._shared.promlib.columns.columns import (
    HistogramColumns,
)
from sextant._shared.promlib.model.batch import Batch
from sextant._shared.promlib.model.labels import NAME, Matcher, MatchOp
from sextant._systems.prometheus.model.samples import is_absent
from sextant._systems.prometheus.model.storage import Queryable

_EVERYTHING: Final = (Matcher(NAME, MatchOp.NOT_EQUAL, ""),)


def batches(storage: Queryable, start: int, end: int) -> Iterator[tuple[int, Batch]]:
    """Yield the stored samples of an inclusive time range as scrape batches, each with a group number.

    A group is a set of series that share their timestamps. The batches of one group are in time order.
    """
    for number, group in enumerate(storage.select(_EVERYTHING, start, end)):
        absent = is_absent(group.values)
        whole = tuple(group.labels)
        packed = {at: HistogramColumns.of(own) for at, own in sorted(group.histograms.items())}
        for column, time in enumerate(group.times.tolist()):
            histograms = {at: found for at, own in packed.items() if (found := own.packed_at(column))}
            is_missing = absent[:, column].copy()
            is_missing[list(histograms)] = False
            places = np.flatnonzero(~is_missing)
            if not len(places):
                continue
            series = whole if len(places) == len(whole) else tuple(whole[place] for place in places.tolist())
            starts: dict[int, int] = {}
            if group.start_times is not None:
                column_starts = group.start_times[places, column]
                starts = {at: int(column_starts[at]) for at in np.flatnonzero(column_starts).tolist()}
            values = group.values[places, column]
            columns = HistogramColumns(list(histograms), list(histograms.values())).among(places)
            yield number, Batch(time, series, values, (), columns, {}, starts)
