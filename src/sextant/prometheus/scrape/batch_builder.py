"""Builds a target's batches: scraped samples, report series such as ``up``, and stale markers, without duplicates."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import TypeVar

import numpy as np

from sextant.prometheus.model.batch import Batch, Exemplar, ExplicitTimes, indexes_in
from sextant.prometheus.model.labels import Labels
from sextant.prometheus.textparse.columns import Columns

T = TypeVar("T")


class BatchBuilder:
    """Builds the batches of one target, in scrape order.

    With ``track_times``, series with explicit timestamps also get stale markers.
    """

    def __init__(self, reports: Sequence[Labels], *, track_times: bool) -> None:
        self._reports = reports
        self._tracks_times = track_times
        self._layout = _Layout((), reports)
        self._exposed: Sequence[Labels] = ()
        """The scraped series of the last batch."""
        self._ending: Sequence[Labels] = ()
        """The scraped series that get a stale marker when they disappear."""
        self._stamped = 0
        self._left: Sequence[Labels] = ()
        """Series inherited from a previous scrape loop for the same target."""

    def follow(self, previous: "BatchBuilder") -> None:
        """Take over staleness tracking from the previous scrape loop's builder."""
        self._left = list(dict.fromkeys((*self._left, *previous._live())))  # noqa: SLF001 - its own class

    def _live(self) -> list[Labels]:
        """Return the series that get a stale marker if the target is removed."""
        return list(dict.fromkeys((*self._ending, *self._left, *self._reports)))

    def release(self) -> None:
        """Forget the target's series, after its last batch."""
        self._layout = _Layout((), self._reports)
        self._exposed = self._ending = self._left = ()

    def compare_anew(self) -> None:
        """Make the next staleness check compare label sets by value instead of by identity.

        Needed when the next batch will have new label objects for the same series.
        """
        self._left = (*self._left, *self._ending)
        self._exposed = self._ending = ()

    def new(self, columns: Columns) -> Sequence[Labels]:
        """Return the series of the parsed scrape ``columns`` that were not in the target's last batch."""
        return () if columns.series is self._exposed else missing(columns.series, self._exposed)

    def batch(self, time: int, columns: Columns, report: Sequence[float]) -> Batch:
        """Return the batch of a successful scrape at ``time``, in Unix milliseconds.

        ``columns`` holds the scraped samples, and ``report`` the values of ``up`` and the ``scrape_*`` series.
        """
        if columns.series is not self._layout.exposed:
            self._layout = _Layout(columns.series, self._reports)
        layout = self._layout
        vanished: Sequence[Labels] = ()
        if columns.series is not self._exposed:
            vanished = missing(self._ending, layout.series)
        if self._left:
            present = set(layout.series)
            vanished = [*vanished, *(labels for labels in self._left if labels not in present)]
        values = np.concatenate((columns.values, report))
        return Batch(
            time,
            layout.series,
            values if layout.taken is None else values[layout.taken],
            vanished,
            layout.by_series(columns.histograms),
            columns.times if layout.taken is None else ExplicitTimes.of(columns.times).among(layout.taken),
            layout.by_series(columns.start_times),
            layout.by_series(_with_times(columns.exemplars, time)),
        )

    def empty(self, time: int, report: Sequence[float]) -> Batch:
        """Return the batch of a failed scrape, with a stale marker for every previously scraped series.

        Its only samples are ``up`` and the ``scrape_*`` series, whose values are in ``report``.
        """
        gone = [labels for labels in self._left if labels not in self._reports]
        return Batch(time, self._reports, np.array(report), [*self._ending, *gone])

    def end(self, time: int) -> Batch:
        """Return a target's final batch, with a stale marker for each of its series."""
        return Batch(time, (), np.zeros(0), self._live())

    def written(self, columns: Columns | None) -> None:
        """Update staleness tracking after the sink accepted a batch.

        ``columns`` holds the batch's scraped samples, or is None if there were none.
        """
        self._left = ()
        if columns is None:
            self._exposed = self._ending = ()
            return
        if columns.series is not self._exposed or len(columns.times) != self._stamped:
            self._stamped = len(columns.times)
            self._ending = columns.series
            if columns.times and not self._tracks_times:
                self._ending = [labels for place, labels in enumerate(columns.series) if place not in columns.times]
        self._exposed = columns.series


class _Layout:
    """The series of a target's batches: the scraped series and the report series."""

    def __init__(self, exposed: Sequence[Labels], reports: Sequence[Labels]) -> None:
        self.exposed = exposed
        own = set(reports)
        length = len(reports[0])
        clashes = {place for place, labels in enumerate(exposed) if len(labels) == length and labels in own}
        self.taken = None
        self._places: dict[int, int] | None = None
        if clashes:
            chosen = [place for place in range(len(exposed) + len(reports)) if place not in clashes]
            self.taken = np.array(chosen)
            self._places = {place: index for index, place in enumerate(chosen)}
            exposed = [labels for place, labels in enumerate(exposed) if place not in clashes]
        self.series: Sequence[Labels] = (*exposed, *reports)

    def by_series(self, items: Mapping[int, T]) -> Mapping[int, T]:
        places = self._places
        return items if places is None else {places[place]: item for place, item in items.items() if place in places}


def missing(old: Sequence[Labels], new: Sequence[Labels]) -> Sequence[Labels]:
    """Return the series in ``old`` that are not in ``new``, compared by identity."""
    return [old[index] for index in np.flatnonzero(indexes_in(new, old) < 0).tolist()]


def _with_times(exemplars: Mapping[int, Sequence[Exemplar]], time: int) -> Mapping[int, Sequence[Exemplar]]:
    return {
        place: [found if found.time else replace(found, time=time) for found in items]
        for place, items in exemplars.items()
    }


def without(columns: Columns, places: set[int]) -> Columns:
    """Return the scraped samples without those at the indexes ``places``."""
    kept = [place for place in range(len(columns.series)) if place not in places]
    index = {place: new for new, place in enumerate(kept)}

    def moved(items: Mapping[int, T]) -> Mapping[int, T]:
        return {index[place]: item for place, item in items.items() if place in index}

    return replace(
        columns,
        series=tuple(columns.series[place] for place in kept),
        values=columns.values[kept],
        histograms=moved(columns.histograms),
        times=moved(columns.times),
        start_times=moved(columns.start_times),
        exemplars=moved(columns.exemplars),
    )
