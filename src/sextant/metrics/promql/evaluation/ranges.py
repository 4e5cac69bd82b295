"""Evaluation of range functions: each window of each series produces one sample."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Final

import numpy as np

from sextant.metrics.promql.columns.histogram_tables import increases
from sextant.metrics.promql.columns.native_histograms import Table
from sextant.metrics.promql.columns.overtime import COLUMN_FUNCTIONS
from sextant.metrics.promql.columns.reductions import FEW_SAMPLES
from sextant.metrics.promql.columns.windows import ColumnWindows
from sextant.metrics.promql.evaluation.histogram_quantile import check_quantile
from sextant.metrics.promql.evaluation.selectors import frame_of, window_of
from sextant.metrics.promql.histograms.tables import irregular_rows
from sextant.metrics.promql.syntax.ast import Span
from sextant.metrics.promql.syntax.errors import QueryError
from sextant.metrics.promql.values.annotations import Annotations
from sextant.metrics.promql.values.frames import Floats, Frame, Ints, Objects, stacked
from sextant.metrics.promql.values.histogram_cells import HistogramCells
from sextant.metrics.promql.values.samples import (
    Block,
    MixedSeries,
    Samples,
    part_of,
    rows_of,
    series_of,
    with_own_table,
)
from sextant.metrics.promql.windows.extended import EXTENDED
from sextant.metrics.promql.windows.overtime import FUNCTIONS
from sextant.metrics.promql.windows.rates import delta, idelta, increase, irate, rate
from sextant.prometheus.model.histogram import CounterResetHint, Histogram

SAMPLE_FUNCTIONS: Final = {
    **FUNCTIONS,
    "rate": rate,
    "increase": increase,
    "delta": delta,
    "irate": irate,
    "idelta": idelta,
}
ANCHORED: Final = ("changes", "delta", "increase", "rate", "resets")
SMOOTHED: Final = ("delta", "increase", "rate")
_OF_TIMESTAMPS: Final = (
    *("absent_over_time", "count_over_time", "present_over_time"),
    *("ts_of_first_over_time", "ts_of_last_over_time"),
)
"""The functions that do not look at the sample values."""
_PICKING: Final = ("first_over_time", "last_over_time")

_FEW_SERIES: Final = 4
_BATCH_VALUES: Final = 1 << 17
"""Number of values processed per batch."""


@dataclass(frozen=True, slots=True)
class Range:
    """The time windows of a range vector, one per step.

    Each covers ``(end - length, end]``, where ``end`` is an item of ``moments``.
    """

    moments: Ints
    length: int
    times: Ints
    """The evaluation timestamp of each window."""
    lookback: int
    extension: str
    span: Span
    """The position of the range vector in the query text."""
    check: Callable[[], None]
    """Raises an exception if the query is cancelled or has timed out."""
    parameters: tuple[Floats, ...] = ()
    """The function's scalar arguments, per window."""
    parameter_spans: tuple[Span, ...] = ()

    @property
    def reach(self) -> tuple[int, int]:
        """How far before and after its end a window uses samples. The range modifiers look beyond its boundaries."""
        return self.length + (
            self.lookback if self.extension else 0
        ), self.lookback if self.extension == "smoothed" else 0

    def at(self, steps: slice) -> "Range":
        """Return the windows of some of the steps."""
        if steps.stop - steps.start == len(self.moments):
            return self
        parameters = tuple(values[steps] for values in self.parameters)
        return replace(self, moments=self.moments[steps], times=self.times[steps], parameters=parameters)


def check_extension(name: str, extension: str) -> None:
    """Check that the function ``name`` supports the range modifier ``extension``: ``anchored`` or ``smoothed``.

    Raises:
        QueryError: the function does not support the modifier.

    """
    allowed = {"anchored": ANCHORED, "smoothed": SMOOTHED}.get(extension)
    if allowed is not None and name not in allowed:
        raise QueryError(f"{extension} modifier can only be used with: {', '.join(allowed)} - not with {name}")


def apply(name: str, samples: Samples, windows: Range, notes: Annotations) -> Frame:
    """Evaluate the range function ``name``, such as ``rate``, on each window that has samples.

    Annotations are added to ``notes``.
    """
    per_sample_series = list(samples.mixed)
    frames: list[Frame] = []
    for block in samples.blocks:
        windows.check()
        if block.table is not None:
            frames += _of_histograms(name, block, windows, notes, per_sample_series)
            continue
        is_small = len(windows.moments) == 1 and block.values.size <= FEW_SAMPLES and not _is_exact(name, block)
        if windows.extension or name not in COLUMN_FUNCTIONS or is_small:
            per_sample_series += series_of(block)
            continue
        is_finite = np.logical_and.reduce(np.isfinite(block.values), axis=1)
        finite_block = block if is_finite.all() else rows_of(block, np.flatnonzero(is_finite))
        if finite_block.labels:
            frames.append(_apply_vectorized(name, finite_block, windows, notes))
        if finite_block is not block:
            per_sample_series += series_of(rows_of(block, np.flatnonzero(~is_finite)))
    if per_sample_series:
        frames.append(_apply_per_window(name, per_sample_series, windows, notes))
    return stacked(frames, len(windows.moments)).without_empty_rows()


def _is_exact(name: str, block: Block) -> bool:
    """Whether the vectorized function is worth using on a few samples, and rounds as Prometheus does."""
    if len(block.labels) < _FEW_SERIES or name not in ("rate", "increase", "irate"):
        return False
    return name == "irate" or not ((block.values[:, 1:] < block.values[:, :-1]) & block.is_sample[:, 1:]).any()


def _apply_vectorized(name: str, block: Block, windows: Range, notes: Annotations) -> Frame:
    """Apply a vectorized function to a few series at a time, so that intermediate arrays fit the CPU cache."""
    shape = (len(block.labels), len(windows.moments))
    values, present = np.empty(shape), np.empty(shape, dtype=np.bool_)
    batch_size = max(_BATCH_VALUES // max(shape[1], block.values.shape[1]), 1)
    for start in range(0, shape[0], batch_size):
        batch = slice(start, start + batch_size)
        columns = ColumnWindows.of(
            block if shape[0] <= batch_size else part_of(block, batch), windows.moments, windows.length, windows.times
        )
        values[batch], present[batch] = COLUMN_FUNCTIONS[name](columns, windows.parameters)
    if name == "quantile_over_time":
        check_quantile(windows.parameters[0][present.any(axis=0)], windows.parameter_spans[0], notes)
    return Frame(block.labels, values, present, None, block.drops_name)


def _of_histograms(
    name: str, block: Block, windows: Range, notes: Annotations, per_sample_series: list[MixedSeries]
) -> list[Frame]:
    """Evaluate a vectorized function on a block of native histograms, or add its series to ``per_sample_series``."""
    if windows.extension or name not in ("rate", "increase", *_OF_TIMESTAMPS, *_PICKING):
        per_sample_series += series_of(block)
        return []
    if name not in ("rate", "increase"):
        frame = _apply_vectorized(name, block, windows, notes)
        return [frame_of(block, frame.values, frame.present) if name in _PICKING else frame]
    block = with_own_table(block)
    assert block.table is not None
    is_irregular = irregular_rows(block.table) | (block.table.hints == CounterResetHint.GAUGE)
    if is_irregular.any():
        has_irregular = np.logical_or.reduceat(is_irregular, block.table_starts)
        per_sample_series += series_of(rows_of(block, has_irregular.nonzero()[0]))
        return (
            []
            if has_irregular.all()
            else _of_histograms(name, rows_of(block, (~has_irregular).nonzero()[0]), windows, notes, per_sample_series)
        )
    columns = ColumnWindows.of(block, windows.moments, windows.length, windows.times)
    present, table = increases(columns, block.table, windows.length / 1000 if name == "rate" else 1.0)
    index = np.full(present.shape, -1)
    index[present] = np.arange(len(table))
    return [Frame(block.labels, np.zeros(present.shape), present, HistogramCells(index, (table,)), block.drops_name)]


def _vectorized_histogram_rates(
    name: str, series: MixedSeries, windows: Range
) -> tuple[dict[int, Histogram], Sequence[int]]:
    """Compute ``rate`` or ``increase`` of a native histogram series in vectorized form where possible.

    Return the results by window index, and the indexes of the windows that must be evaluated one by one.
    """
    all_windows = range(len(windows.moments))
    if name not in ("rate", "increase") or windows.extension:
        return {}, all_windows
    table = Table.of(series)
    if table is None:
        return {}, all_windows
    results, has_reset = table.increases(windows.moments, windows.length, is_rate=name == "rate")
    return results, np.flatnonzero(has_reset).tolist()


def _apply_per_window(name: str, series: list[MixedSeries], windows: Range, notes: Annotations) -> Frame:
    shape = (len(series), len(windows.moments))
    values, present = np.zeros(shape), np.zeros(shape, dtype=np.bool_)
    histograms: Objects = np.full(shape, None, dtype=object)
    function = SAMPLE_FUNCTIONS[name]
    if windows.extension and name in EXTENDED:
        function = EXTENDED[name]
    before = windows.lookback if windows.extension else 0
    after = windows.lookback if windows.extension == "smoothed" else 0
    moments, times = windows.moments.tolist(), windows.times.tolist()
    for row, timeseries in enumerate(series):
        windows.check()
        vectorized, columns = _vectorized_histogram_rates(name, timeseries, windows)
        for column, histogram in vectorized.items():
            present[row, column], histograms[row, column] = True, histogram
        for column in columns:
            moment = moments[column]
            start = moment - windows.length
            window = window_of(timeseries, start - before, moment + after, windows.span, notes)
            if not window.floats.values and not window.histograms.values:
                continue
            window = replace(
                window,
                start=start,
                end=moment,
                moment=times[column],
                lookback=windows.lookback,
                extension=windows.extension,
                parameters=tuple(float(values[column]) for values in windows.parameters),
                parameter_spans=windows.parameter_spans,
            )
            result = function(window)
            if result is None:
                continue
            present[row, column] = True
            if isinstance(result, Histogram):
                histograms[row, column] = result
            else:
                values[row, column] = result
    drops = np.fromiter((timeseries.drops_name for timeseries in series), np.bool_, len(series))
    return Frame([timeseries.labels for timeseries in series], values, present, histograms, drops)
