"""Range vectors as query results: raw samples with their own timestamps."""

from collections.abc import Iterable
from typing import NamedTuple

import numpy as np

from sextant._shared.promlib.model.labels import Labels
from sextant._systems.prometheus.promql.evaluation.ranges import Range
from sextant._systems.prometheus.promql.evaluation.selectors import frame_of, window_of
from sextant._systems.prometheus.promql.syntax.errors import QueryError
from sextant._systems.prometheus.promql.values.annotations import Annotations
from sextant._systems.prometheus.promql.values.frames import Floats, Ints
from sextant._systems.prometheus.promql.values.histogram_cells import Cells
from sextant._systems.prometheus.promql.values.samples import Block, MixedSeries, Samples, series_of
from sextant._systems.prometheus.promql.values.source import Guard
from sextant._systems.prometheus.promql.values.sparse import SparseFrame, united
from sextant._systems.prometheus.promql.windows.extended import left_edge, right_edge, used_points
from sextant._systems.prometheus.promql.windows.window import Window


class _RawSamples(NamedTuple):
    """The samples of some series, one series after another."""

    labels: list[Labels]
    counts: Ints
    times: Ints
    values: Floats
    histograms: Cells | None


def sparse_samples_in(
    batches: Iterable[Samples], windows: Range, notes: Annotations, guard: Guard
) -> tuple[SparseFrame, Ints]:
    """Return a range vector's raw samples and their timestamps. The matrix is sparse, as series need not share them.

    Raises:
        TooManySamplesError: there are more samples than the query may hold.

    """
    parts = [_of_series([], windows, notes)]
    for samples in batches:
        if windows.extension:
            all_series = [*samples.mixed, *(series for block in samples.blocks for series in series_of(block))]
            parts.append(_of_series(all_series, windows, notes))
        else:
            parts += map(_of_block, samples.as_blocks())
        guard.expect(sum(len(part.times) for part in parts))
    times = np.unique(np.concatenate([part.times for part in parts]))
    frames = [
        SparseFrame.of_samples(
            part.labels, len(times), part.counts, times.searchsorted(part.times), part.values, part.histograms
        )
        for part in parts
    ]
    return united(frames), times


def _of_block(block: Block) -> _RawSamples:
    is_sample = block.is_sample
    counts, times, _ = block.flattened(is_sample)
    frame = frame_of(block, block.values, is_sample)
    histograms = None if frame.histograms is None else frame.histograms[is_sample]
    return _RawSamples(block.labels, counts, times, frame.values[is_sample], histograms)


def _of_series(all_series: list[MixedSeries], windows: Range, notes: Annotations) -> _RawSamples:
    (end,) = windows.moments.tolist()
    before = windows.lookback if windows.extension else 0
    after = windows.lookback if windows.extension == "smoothed" else 0
    start = end - windows.length
    labels: list[Labels] = []
    counts: list[int] = []
    all_points: list[tuple[int, float]] = []
    for series in all_series:
        window = window_of(series, start - before, end + after, windows.span, notes)
        window.start, window.end = start, end
        window.lookback, window.extension = windows.lookback, windows.extension
        if points := _points(window, windows):
            labels.append(series.labels)
            counts.append(len(points))
            all_points += points
    times = np.array([time for time, _ in all_points], np.int64)
    return _RawSamples(labels, np.array(counts, np.int64), times, np.array([value for _, value in all_points]), None)


def _points(window: Window, windows: Range) -> list[tuple[int, float]]:
    """Return the samples of an ``anchored`` or ``smoothed`` window, with the values at its boundaries."""
    if window.histograms.values:
        raise QueryError(f"{windows.extension} modifier is not supported with histograms")
    used = used_points(window, window.floats) if window.floats.values else None
    if used is None:
        return []
    left, right = left_edge(window, used[0], is_counter=False), right_edge(window, used[1], is_counter=False)
    inner = [
        (time, value)
        for time, value in zip(window.floats.times, window.floats.values, strict=True)
        if window.start < time < window.end
    ]
    return [(window.start, left.value), *inner, (window.end, right.value)]
