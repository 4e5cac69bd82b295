"""Evaluation of selectors and range functions in tiles: some series at some steps.

Series that come and go are evaluated only at the steps near their samples, so that time and memory follow the number
of samples and not series times steps.
"""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from typing import Final

import numpy as np

from sextant._systems.prometheus.model.arrays import ranges, run_lengths, run_starts
from sextant._systems.prometheus.promql.values import sparse
from sextant._systems.prometheus.promql.values.frames import Frame, Ints, stacked
from sextant._systems.prometheus.promql.values.samples import Block, MixedSeries, Samples, padded, rows_of
from sextant._systems.prometheus.promql.values.source import Guard
from sextant._systems.prometheus.promql.values.sparse import Runs, SparseFrame, Vector

MAX_TILE: Final = 1 << 24
"""The most cells (series times steps) that are evaluated at once."""
_SHORT_SERIES: Final = 64
"""Series with at most this many samples are given to a tile whole."""


@dataclass(frozen=True, slots=True)
class Windows:
    """The samples that each step can see: those in ``(moment - before, moment + after]``, in milliseconds."""

    moments: Ints
    before: int
    after: int = 0

    def runs(self, times: Ints, counts: Ints) -> Runs:
        """Return the steps that can see a sample of each series. ``times`` has ``counts`` timestamps for each."""
        row_starts = counts.cumsum() - counts
        is_start = np.empty(len(times), np.bool_)
        np.greater(times[1:] - times[:-1], self.before + self.after, out=is_start[1:])
        is_start[row_starts] = True
        starts = is_start.nonzero()[0]
        firsts = self.moments.searchsorted(times[starts] - self.after)
        ends = self.moments.searchsorted(times[starts + run_lengths(starts, len(times)) - 1] + self.before)
        rows = row_starts.searchsorted(starts, side="right") - 1
        return Runs(rows, firsts, ends).take((firsts < ends).nonzero()[0])


def evaluate_in_tiles(
    batches: Iterable[Samples], windows: Windows, evaluate: Callable[[Samples, slice], Frame], guard: Guard
) -> Vector:
    """Evaluate a function of samples at all steps. ``evaluate`` gives its result for some samples at a slice of steps.

    Raises:
        TooManySamplesError: the result has more samples than the query may hold.

    """
    count = len(windows.moments)
    max_cells = min(MAX_TILE, guard.limits.max_samples)
    undivided: list[Frame] = []
    parts: list[SparseFrame] = []
    sample_count = cells = 0
    for batch in batches:
        for samples, steps in _tiles(batch, windows, max_cells):
            guard.check()
            frame = evaluate(samples, steps)
            sample_count += int(np.count_nonzero(frame.present))
            guard.expect(sample_count)
            cells += frame.present.size
            if steps.stop - steps.start == count and not parts and cells <= _dense_limit(sample_count, guard):
                undivided.append(frame)
            else:
                parts.append(SparseFrame.of(frame, steps.start, count))
    if not parts:
        return stacked(undivided, count)
    return sparse.compact(sparse.united([*map(SparseFrame.of, undivided), *parts]), guard.limits.max_samples)


def _dense_limit(samples: int, guard: Guard) -> int:
    return min(sparse.SMALL_FRAME + sparse.MAX_CELLS_PER_SAMPLE * samples, guard.limits.max_samples)


def _tiles(samples: Samples, windows: Windows, max_cells: int) -> Iterator[tuple[Samples, slice]]:
    """Divide samples into tiles. All the series that need no dividing form one tile, which comes first."""
    count = len(windows.moments)
    if not samples.count:
        return
    if count == 1 or _is_proportionate(samples.series_count * count, samples.count, max_cells):
        yield samples, slice(0, count)
        return
    undivided: list[Block] = []
    divided: list[tuple[Block, Runs]] = []
    cells_left = max_cells
    for block in samples.blocks:
        runs, cells = _runs_of(block, windows), len(block.labels) * count
        if cells <= min(sparse.MAX_CELLS_PER_SAMPLE * int((runs.ends - runs.firsts).sum()), cells_left):
            undivided.append(block)
            cells_left -= cells
        else:
            divided.append((block, runs))
    if undivided:
        yield Samples(undivided, [], 0), slice(0, count)
    for block, runs in divided:
        for rows, steps in _tiles_of_runs(runs, max_cells):
            yield Samples([_visible(block, rows, windows, steps)], [], 0), steps
    if samples.mixed:
        for rows, steps in _tiles_of_runs(_mixed_runs(samples.mixed, windows), max_cells):
            yield Samples([], [samples.mixed[row] for row in rows.tolist()], 0), steps


def _is_proportionate(cells: int, samples: int, max_cells: int) -> bool:
    return cells <= min(sparse.SMALL_FRAME + sparse.MAX_CELLS_PER_SAMPLE * samples, max_cells)


def _runs_of(block: Block, windows: Windows) -> Runs:
    if block.counts is not None:
        return windows.runs(block.times[block.is_sample], block.counts)
    _, firsts, ends = windows.runs(block.times[0], np.array([block.times.shape[1]]))
    height = len(block.labels)
    return Runs(np.arange(height).repeat(len(firsts)), np.tile(firsts, height), np.tile(ends, height))


def _mixed_runs(mixed: list[MixedSeries], windows: Windows) -> Runs:
    times = np.concatenate([series.times for series in mixed])
    return windows.runs(times, np.array([len(series.times) for series in mixed]))


def _tiles_of_runs(runs: Runs, max_cells: int) -> Iterator[tuple[Ints, slice]]:
    """Yield tiles that cover all ``runs``, as the indexes of their series and a slice of the steps."""
    if not len(runs.rows):
        return
    for first, end, run_indexes in sparse.partition(runs, int(runs.firsts.min()), int(runs.ends.max()), max_cells):
        if len(run_indexes):
            rows = runs.rows[run_indexes]
            yield rows[run_starts(rows)], slice(first, end)


def _visible(block: Block, rows: Ints, windows: Windows, steps: slice) -> Block:
    """Return the series ``rows`` of a block, without most of the samples that none of ``steps`` can see."""
    if block.values.shape[1] <= _SHORT_SERIES:
        return rows_of(block, rows)
    bounds = windows.moments[[steps.start, steps.stop - 1]] + (-windows.before, windows.after)
    if block.counts is None:
        columns = slice(*block.times[0].searchsorted(bounds, side="right").tolist())
        return rows_of(replace(block, times=block.times[:, columns], values=block.values[:, columns]), rows)
    times = block.times[rows]
    firsts, ends = (np.count_nonzero(times <= bound, axis=1) for bound in bounds)
    flat_indexes = ranges(rows * times.shape[1] + firsts, ends - firsts)
    labels = [block.labels[row] for row in rows.tolist()]
    drops = None if block.drops_name is None else block.drops_name[rows]
    visible = padded(
        labels, ends - firsts, block.times.reshape(-1)[flat_indexes], block.values.reshape(-1)[flat_indexes], drops
    )
    return replace(visible, table=block.table)
