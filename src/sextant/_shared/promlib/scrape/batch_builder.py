"""Builds a target's batches: scraped samples, report series such as ``up``, and stale markers, without duplicates."""

from collections.abc import Sequence
from itertools import compress

import numpy as np

from sextant._shared.promlib.columns.columns import ExemplarColumns
from sextant._shared.promlib.model.batch import Batch, ExplicitTimes, concatenated, indexes_in
from sextant._shared.promlib.model.labels import Labels
from sextant._shared.promlib.textparse.columns import Columns


class BatchBuilder:
    """Builds the batches of one target, in scrape order.

    With ``track_times``, series with explicit timestamps also get stale markers.
    """

    def __init__(self, reports: Sequence[Labels], *, track_times: bool) -> None:
        self._reports = reports
        self._tracks_times = track_times
        self._layout = _Layout((), reports)
        self._change: _Change | None = None
        """How the scrape that is being written differs from the last batch."""
        self._clashing: Sequence[Labels] = ()
        """The scraped series of the last batch that equal a report series."""
        self._exposed: Sequence[Labels] = ()
        """The scraped series of the last batch."""
        self._ending: Sequence[Labels] = ()
        """The scraped series that get a stale marker when they disappear."""
        self._stamped = 0
        self._left: Sequence[Labels] = ()
        """Series inherited from a previous scrape loop for the same target."""

    def follow(self, previous: BatchBuilder) -> None:
        """Take over staleness tracking from the previous scrape loop's builder."""
        self._left = list(dict.fromkeys((*self._left, *previous._live())))

    def _live(self) -> list[Labels]:
        """Return the series that get a stale marker if the target is removed."""
        return list(dict.fromkeys((*self._ending, *self._left, *self._reports)))

    def release(self) -> None:
        """Forget the target's series, after its last batch."""
        self._layout = _Layout((), self._reports)
        self._exposed = self._ending = self._left = self._clashing = ()
        self._change = None

    def compare_anew(self) -> None:
        """Make the next staleness check compare label sets by value instead of by identity.

        Needed when the next batch will have new label objects for the same series.
        """
        self._left = (*self._left, *self._ending)
        self._exposed = self._ending = ()

    def new(self, columns: Columns) -> Sequence[Labels]:
        """Return the series of the parsed scrape ``columns`` that were not in the target's last batch."""
        return () if columns.series is self._exposed else self._change_to(columns.series).added

    def _change_to(self, series: Sequence[Labels]) -> _Change:
        change = self._change
        if change is None or change.before is not self._exposed or change.after is not series:
            change = self._change = _Change(self._exposed, series)
        return change

    def _vanished(self, columns: Columns) -> Sequence[Labels]:
        """Return the series of the last batch that get a stale marker because ``columns`` lacks them."""
        if columns.series is self._exposed:
            return ()
        change = self._change_to(columns.series)
        ended = change.removed if self._ending is self._exposed else missing(self._ending, columns.series)
        # A series that was evicted from the parser's cache comes back as another object.
        present = {*change.added, *self._reports} if ended else ()
        return [labels for labels in ended if labels not in present]

    def batch(self, time: int, columns: Columns, report: Sequence[float]) -> Batch:
        """Return the batch of a successful scrape at ``time``, in Unix milliseconds.

        ``columns`` holds the scraped samples, and ``report`` the values of ``up`` and the ``scrape_*`` series.
        """
        if columns.series is not self._layout.exposed:
            candidates = (*self._clashing, *self.new(columns))
            self._layout = _Layout(columns.series, self._reports, candidates)
        layout, vanished = self._layout, self._vanished(columns)
        if self._left:
            present = set(layout.series)
            vanished = [*vanished, *(labels for labels in self._left if labels not in present)]
        if layout.taken is not None:
            columns = columns.among(layout.taken, layout.series[: len(layout.taken)])
        return Batch(
            time,
            layout.series,
            np.concatenate((columns.values, report)),
            vanished,
            columns.histograms,
            columns.times,
            columns.start_times,
            ExemplarColumns.of(columns.exemplars).scraped_at(time),
        )

    def empty(self, time: int, report: Sequence[float]) -> Batch:
        """Return the batch of a failed scrape, with a stale marker for every previously scraped series.

        Its only samples are ``up`` and the ``scrape_*`` series, whose values are in ``report``.
        """
        gone = [labels for labels in (*self._ending, *self._left) if labels not in self._reports]
        return Batch(time, self._reports, np.array(report), gone)

    def end(self, time: int) -> Batch:
        """Return a target's final batch, with a stale marker for each of its series."""
        return Batch(time, (), np.zeros(0), self._live())

    def written(self, columns: Columns | None) -> None:
        """Update staleness tracking after the sink accepted a batch.

        ``columns`` holds the batch's scraped samples, or is None if there were none.
        """
        self._left, self._change, self._clashing = (), None, self._layout.clashing
        if columns is None:
            self._exposed = self._ending = ()
            return
        if columns.series is not self._exposed or len(columns.times) != self._stamped:
            self._stamped = len(columns.times)
            self._ending = columns.series
            if columns.times and not self._tracks_times:
                unstamped = np.ones(len(columns.series), np.bool_)
                unstamped[ExplicitTimes.of(columns.times).places] = False
                self._ending = list(compress(columns.series, unstamped.tolist()))
        self._exposed = columns.series


class _Change:
    """The series that were added and removed between two scrapes, compared by identity."""

    def __init__(self, before: Sequence[Labels], after: Sequence[Labels]) -> None:
        self.before, self.after = before, after
        indexes = indexes_in(before, after)
        is_removed = np.ones(len(before), np.bool_)
        is_removed[indexes[indexes >= 0]] = False
        self.added = [after[index] for index in np.flatnonzero(indexes < 0).tolist()]
        self.removed = [before[index] for index in np.flatnonzero(is_removed).tolist()]


class _Layout:
    """The series of a target's batches: the scraped series and the report series.

    A scraped series that equals a report series is left out. Only ``candidates`` are checked for that.
    """

    def __init__(self, exposed: Sequence[Labels], reports: Sequence[Labels], candidates: Sequence[Labels] = ()) -> None:
        self.exposed = exposed
        own = set(reports)
        length = len(reports[0])
        found = indexes_in(exposed, [labels for labels in candidates if len(labels) == length and labels in own])
        self._clashes: list[int] = sorted(set(found.tolist()) - {-1})
        self.clashing = [exposed[place] for place in self._clashes]
        self.taken = None
        if self._clashes:
            self.taken = np.delete(np.arange(len(exposed)), self._clashes)
            exposed = list(exposed)
            for place in reversed(self._clashes):
                del exposed[place]
        self.series = concatenated(exposed, reports)


def missing(old: Sequence[Labels], new: Sequence[Labels]) -> Sequence[Labels]:
    """Return the series in ``old`` that are not in ``new``, compared by identity."""
    return [old[index] for index in np.flatnonzero(indexes_in(new, old) < 0).tolist()]


def without(columns: Columns, places: set[int]) -> Columns:
    """Return the scraped samples without those at the indexes ``places``."""
    return columns.without(list(places))
