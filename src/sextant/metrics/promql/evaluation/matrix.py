"""Range vectors as query results: raw samples with their own timestamps."""

from collections.abc import Iterable

import numpy as np

from sextant.metrics.promql.evaluation.ranges import Range
from sextant.metrics.promql.evaluation.selectors import series_of, window_of
from sextant.metrics.promql.syntax.errors import QueryError
from sextant.metrics.promql.values.annotations import Annotations
from sextant.metrics.promql.values.frames import Frame, Ints, Objects
from sextant.metrics.promql.values.samples import Samples
from sextant.metrics.promql.windows.extended import left_edge, right_edge, used_points
from sextant.metrics.promql.windows.overtime import points_of
from sextant.metrics.promql.windows.window import Sample, Window
from sextant.prometheus.model.histogram import Histogram
from sextant.prometheus.model.labels import Labels


def samples_in(batches: Iterable[Samples], windows: Range, notes: Annotations) -> tuple[Frame, Ints]:
    """Return the raw samples of a range vector in an instant query, as a matrix and the timestamps of its columns."""
    (end,) = windows.moments.tolist()
    before = windows.lookback if windows.extension else 0
    behind = windows.lookback if windows.extension == "smoothed" else 0
    start = end - windows.length
    found: list[tuple[Labels, list[tuple[int, Sample]]]] = []
    for samples in batches:
        for series in (*samples.mixed, *(timeseries for block in samples.blocks for timeseries in series_of(block))):
            window = window_of(series, start - before, end + behind, windows.span, notes)
            window.start, window.end = start, end
            window.lookback, window.extension = windows.lookback, windows.extension
            if points := _points(window, windows):
                found.append((series.labels, points))
    return _frame(found)


def _points(window: Window, windows: Range) -> list[tuple[int, Sample]]:
    """Return the samples of a range window.

    An ``anchored`` or ``smoothed`` window also gets values at its boundaries.
    """
    if not windows.extension:
        return [(time, value) for time, _, value in points_of(window)]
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


def _frame(found: list[tuple[Labels, list[tuple[int, Sample]]]]) -> tuple[Frame, Ints]:
    times = sorted({time for _, points in found for time, _ in points})
    columns = {time: column for column, time in enumerate(times)}
    shape = (len(found), len(times))
    values, present = np.zeros(shape), np.zeros(shape, dtype=np.bool_)
    histograms: Objects = np.full(shape, None, dtype=object)
    for row, (_, points) in enumerate(found):
        for time, value in points:
            column = columns[time]
            present[row, column] = True
            if isinstance(value, Histogram):
                histograms[row, column] = value
            else:
                values[row, column] = value
    return Frame([labels for labels, _ in found], values, present, histograms), np.array(times, dtype=np.int64)
