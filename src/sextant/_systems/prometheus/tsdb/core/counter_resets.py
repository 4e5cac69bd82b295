"""Counter reset hints of stored native histograms."""

from collections.abc import Collection, Mapping

import numpy as np

from sextant._shared.promlib.columns.columns import (
    HistogramColumns,
    pack_histogram,
)
from sextant._shared.promlib.model.histogram import Histogram
from sextant._systems.prometheus.tsdb.core.shapes import Refs
from sextant._systems.prometheus.tsdb.packed import hints


def continues(before: Histogram, after: Histogram) -> bool:
    """Whether two consecutive histograms have the same bucket layout and no counter reset between them."""
    return hints.continues(pack_histogram(before), pack_histogram(after))


def rechecked(histograms: Mapping[int, Histogram]) -> dict[int, Histogram]:
    """Clear the "no reset" hints of a series' histograms that do not hold for their current predecessors.

    A hint refers to the histogram written before, which changes after an out-of-order sample, a deletion or a merge.
    """
    return dict(rechecked_columns(HistogramColumns.of(histograms)))


def rechecked_columns(histograms: HistogramColumns) -> HistogramColumns:
    """Do the same as ``rechecked``, on columns."""
    return HistogramColumns(histograms.places, hints.rechecked(histograms.packed))


class LastHistograms:
    """The latest histogram of each series, used to set the counter reset hint of the next one."""

    def __init__(self) -> None:
        self._last: dict[int, bytes] = {}

    def is_last(self, ref: int, histogram: Histogram | bytes) -> bool:
        """Whether a histogram, which may be packed, equals the latest of its series, ignoring the reset hint."""
        packed = histogram if isinstance(histogram, bytes) else pack_histogram(histogram)
        return self._last.get(ref, b"")[1:] == packed[1:]

    def remember(self, ref: int, histogram: Histogram) -> None:
        """Record a series' latest histogram from outside this head, to compare the next one with."""
        self._last[ref] = pack_histogram(histogram)

    def forget(self, refs: Refs) -> None:
        """Drop the remembered latest histograms of the series ``refs``, which have ended or switched to floats."""
        for ref in self._last.keys() & refs.tolist() if self._last else ():
            del self._last[ref]

    def with_hints(
        self, refs: Refs, histograms: Mapping[int, Histogram], late: Collection[int] = ()
    ) -> HistogramColumns:
        """Set the "no reset" hints of histograms, keyed by index into ``refs``. Actual resets are detected on read.

        The out-of-order histograms at the indexes in ``late`` are left unchanged.
        """
        columns = HistogramColumns.of(histograms)
        own_refs = refs[columns.places]
        if late:
            own_refs[np.isin(columns.places, list(late))] = -1
        return HistogramColumns(columns.places, hints.hinted(self._last, own_refs.tolist(), columns.packed))
