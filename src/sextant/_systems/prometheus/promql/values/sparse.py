"""Sparse frames, for series that are present at only a few of a query's steps, such as those of short-lived pods."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

import numpy as np

from sextant._shared.promlib.model.labels import Labels
from sextant._systems.prometheus.model.arrays import ranges, run_lengths, run_starts
from sextant._systems.prometheus.model.sorting import sorted_series
from sextant._systems.prometheus.promql.syntax.errors import QueryError
from sextant._systems.prometheus.promql.values.frames import SAME_LABELS, Bools, Floats, Frame, Ints, drops_of
from sextant._systems.prometheus.promql.values.histogram_cells import Cells, concatenated_cells, scattered_cells

SMALL_FRAME: Final = 1 << 14
"""The number of cells (series times steps) that cost about as much to evaluate as a frame's fixed overhead."""
MAX_CELLS_PER_SAMPLE: Final = 3
"""A frame that would have more cells than this for each of its samples is kept sparse, unless it is small."""
MIN_DIVIDED_STEPS: Final = 4
"""A shorter interval is not halved, as a single step would be evaluated as an instant query."""


class Runs(NamedTuple):
    """Runs of consecutive steps: the series ``rows`` have the steps from ``firsts`` up to, not including, ``ends``."""

    rows: Ints
    firsts: Ints
    ends: Ints

    def take(self, chosen: Ints) -> Runs:
        return Runs(self.rows[chosen], self.firsts[chosen], self.ends[chosen])


@dataclass(frozen=True, slots=True)
class SparseFrame:
    """An instant vector at ``count`` steps that stores only the samples that exist.

    The runs are sorted by series and step, and ``values`` has their samples in that order. Every series has a sample.
    """

    labels: list[Labels]
    count: int
    runs: Runs
    offsets: Ints
    """The index in ``values`` of each run's first sample."""
    values: Floats
    histograms: Cells | None
    drops_name: Bools

    @classmethod
    def of(cls, frame: Frame, first_step: int = 0, count: int | None = None) -> SparseFrame:
        """Convert a frame whose first column is the step ``first_step`` of ``count`` steps."""
        frame = frame.without_empty_rows()
        height, width = frame.present.shape
        padded = np.zeros((height, width + 2), np.bool_)
        padded[:, 1:-1] = frame.present
        rows, edges = np.divmod(np.flatnonzero(padded[:, 1:] != padded[:, :-1]), width + 1)
        runs = Runs(rows[::2], edges[::2] + first_step, edges[1::2] + first_step)
        histograms = None if frame.histograms is None else frame.histograms[frame.present]
        values = frame.values[frame.present]
        return cls(frame.labels, count or width, runs, _offsets(runs), values, histograms, drops_of(frame))

    @classmethod
    def of_samples(
        cls, labels: list[Labels], count: int, counts: Ints, columns: Ints, values: Floats, histograms: Cells | None
    ) -> SparseFrame:
        """Build a frame of ``count`` steps from ``counts`` samples for each series, with the step of each sample."""
        rows = np.arange(len(labels)).repeat(counts)
        offsets = run_starts(rows * (len(columns) + count) + columns - np.arange(len(columns)))
        runs = Runs(rows[offsets], columns[offsets], columns[offsets] + run_lengths(offsets, len(columns)))
        return cls(labels, count, runs, offsets, values, histograms, np.zeros(len(labels), np.bool_))

    @property
    def sample_counts(self) -> Ints:
        """The number of samples of each series."""
        return run_lengths(self.offsets[run_starts(self.runs.rows)], len(self.values))

    @property
    def columns(self) -> Ints:
        """The step of each sample."""
        return ranges(self.runs.firsts, self.runs.ends - self.runs.firsts)

    def dense(self) -> Frame:
        return self.between(0, self.count, np.arange(len(self.offsets)))

    def between(self, first: int, end: int, chosen: Ints) -> Frame:
        """Return the frame of the steps from ``first`` up to ``end``. ``chosen`` are the runs that overlap them."""
        runs = self.runs.take(chosen)
        starts = run_starts(runs.rows)
        rows = runs.rows[starts]
        shape = (len(rows), end - first)
        firsts = np.maximum(runs.firsts, first)
        lengths = np.minimum(runs.ends, end) - firsts
        new_rows = np.arange(len(rows)).repeat(run_lengths(starts, len(chosen)))
        samples = ranges(np.asarray(self.offsets[chosen] + (firsts - runs.firsts), np.intp), lengths)
        places = ranges(np.asarray(new_rows * shape[1] + (firsts - first), np.intp), lengths)
        values, present = np.zeros(shape), np.zeros(shape, np.bool_)
        values.reshape(-1)[places] = self.values[samples]
        present.reshape(-1)[places] = True
        histograms = None if self.histograms is None else scattered_cells(self.histograms[samples], places, shape)
        return Frame([self.labels[row] for row in rows.tolist()], values, present, histograms, self.drops_name[rows])

    def relabeled(self, labels: list[Labels], drops_name: Bools, *, in_order: bool = False) -> SparseFrame:
        """Give the series new labels, and merge those that become equal. ``in_order`` sorts the result by labels.

        Raises:
            QueryError: two series with the same labels have a sample at the same step.

        """
        distinct = sorted_series(labels) if in_order else list(dict.fromkeys(labels))
        if distinct == labels:
            return replace(self, labels=labels, drops_name=drops_name)
        numbers = dict(zip(distinct, range(len(distinct)), strict=True))
        targets = np.fromiter(map(numbers.__getitem__, labels), np.int64, len(labels))
        runs = self.runs._replace(rows=targets[self.runs.rows])
        order = np.lexsort((runs.firsts, runs.rows))
        runs = runs.take(order)
        if ((runs.rows[1:] == runs.rows[:-1]) & (runs.firsts[1:] < runs.ends[:-1])).any():
            raise QueryError(SAME_LABELS)
        samples = ranges(self.offsets[order], runs.ends - runs.firsts)
        histograms = None if self.histograms is None else self.histograms[samples]
        drops = np.zeros(len(distinct), np.bool_)
        drops[targets[drops_name]] = True
        return SparseFrame(distinct, self.count, runs, _offsets(runs), self.values[samples], histograms, drops)


type Vector = Frame | SparseFrame
"""An instant vector at all steps of a query."""


def _offsets(runs: Runs) -> Ints:
    lengths = runs.ends - runs.firsts
    offsets: Ints = lengths.cumsum() - lengths
    return offsets


def concatenated_runs(frames: Sequence[SparseFrame]) -> Runs:
    """Concatenate the runs of several frames, numbering the series through all of them."""
    first_rows = np.cumsum([0, *(len(frame.labels) for frame in frames[:-1])]).tolist()
    return Runs(
        np.concatenate([frame.runs.rows + first for frame, first in zip(frames, first_rows, strict=True)]),
        np.concatenate([frame.runs.firsts for frame in frames]),
        np.concatenate([frame.runs.ends for frame in frames]),
    )


def united(parts: Sequence[SparseFrame]) -> SparseFrame:
    """Combine one or more frames of the same steps. Series with the same labels become one.

    Raises:
        QueryError: two series with the same labels have a sample at the same step.

    """
    runs = concatenated_runs(parts)
    whole = SparseFrame(
        [labels for part in parts for labels in part.labels],
        parts[0].count,
        runs,
        _offsets(runs),
        np.concatenate([part.values for part in parts]),
        concatenated_cells([part.histograms for part in parts], [part.values.shape for part in parts]),
        np.concatenate([part.drops_name for part in parts]),
    )
    return whole.relabeled(whole.labels, whole.drops_name)


def compact(frame: SparseFrame, max_cells: int) -> Vector:
    """Return the frame in dense form if that wastes little and has at most ``max_cells`` cells."""
    limit = max(SMALL_FRAME, MAX_CELLS_PER_SAMPLE * len(frame.values))
    return frame.dense() if len(frame.labels) * frame.count <= min(limit, max_cells) else frame


def partition(runs: Runs, first: int, end: int, max_cells: int, max_steps: int = 0) -> Iterator[tuple[int, int, Ints]]:
    """Divide the steps from ``first`` up to ``end`` into intervals in each of which a dense frame wastes little.

    ``runs`` are sorted by series. Yield each interval's first step, its end, and the indexes of the runs that overlap
    it. An interval is also divided while it has more than ``max_cells`` cells or, if given, ``max_steps`` steps.
    """
    waiting = [(first, end, np.arange(len(runs.rows)))]
    while waiting:
        first, end, chosen = waiting.pop()
        rows, firsts, ends = runs.take(chosen)
        cells = len(run_starts(rows)) * (end - first)
        samples = int((np.minimum(ends, end) - np.maximum(firsts, first)).sum())
        is_dense = cells <= min(max(SMALL_FRAME, MAX_CELLS_PER_SAMPLE * samples), max_cells)
        if end - first < MIN_DIVIDED_STEPS or (is_dense and not (cells and 0 < max_steps < end - first)):
            yield first, end, chosen
        else:
            middle = (first + end) // 2
            waiting += [(middle, end, chosen[ends > middle]), (first, middle, chosen[firsts < middle])]
