"""Evaluation of range functions: each window of each series produces one sample."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Final

import numpy as np

from sextant._shared.promlib.model.histogram import Histogram
from sextant._systems.prometheus.model.histogram_cells import MixedCells
from sextant._systems.prometheus.promql.columns.extended import ExtendedHistograms, extended, extended_windows
from sextant._systems.prometheus.promql.columns.histogram_windows import HISTOGRAM_FUNCTIONS, HistogramWindows
from sextant._systems.prometheus.promql.columns.overtime import COLUMN_FUNCTIONS
from sextant._systems.prometheus.promql.columns.windows import ColumnWindows, metric_names
from sextant._systems.prometheus.promql.evaluation.histogram_quantile import check_quantile
from sextant._systems.prometheus.promql.evaluation.selectors import by_sample_type, frame_of, window_of
from sextant._systems.prometheus.promql.syntax.ast import Span
from sextant._systems.prometheus.promql.syntax.errors import QueryError
from sextant._systems.prometheus.promql.values.annotations import Annotations, ignored_in_range
from sextant._systems.prometheus.promql.values.frames import Bools, Floats, Frame, Ints, Objects, empty_frame, stacked
from sextant._systems.prometheus.promql.values.samples import (
    Block,
    MixedSeries,
    Samples,
    as_floats,
    filtered_blocks,
    histogram_blocks,
    joined_blocks,
    part_of,
    with_own_table,
)
from sextant._systems.prometheus.promql.windows.extended import EXTENDED
from sextant._systems.prometheus.promql.windows.overtime import FUNCTIONS, check_smoothing, invalid_strategy
from sextant._systems.prometheus.promql.windows.rates import delta, idelta, increase, irate, rate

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
_COUNTING: Final = ("changes", "resets")
_OF_COUNTERS: Final = ("increase", "irate", "rate", "resets")
"""The functions that use start timestamps."""
_PICKING: Final = ("first_over_time", "last_over_time")

_RECURRENCES: Final = ("double_exponential_smoothing", "stddev_over_time", "stdvar_over_time")
"""The functions that take one sample of every window at a time, so they need many windows to be fast."""
_FEW_STEPS: Final = 16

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

    def at(self, steps: slice) -> Range:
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

    Blocks have no start timestamps. So the functions of counters give the series that came as objects, except for plain
    histograms, to the reference implementation, ``apply_per_window``. Annotations are added to ``notes``.
    """
    blocks, per_sample_series = samples.blocks, list[MixedSeries]()
    if samples.mixed and name in _OF_COUNTERS:
        natives, per_sample_series = histogram_blocks(samples.mixed)
        blocks = blocks + natives
    elif samples.mixed:
        blocks = samples.as_blocks()
    if name in _RECURRENCES and len(windows.moments) <= _FEW_STEPS:
        blocks = joined_blocks(blocks)
    frames = [(_of_floats if block.table is None else _of_histograms)(name, block, windows, notes) for block in blocks]
    if per_sample_series:
        frames.append(apply_per_window(name, per_sample_series, windows, notes))
    return stacked(frames, len(windows.moments)).without_empty_rows()


def _of_floats(name: str, block: Block, windows: Range, notes: Annotations) -> Frame:
    """Apply a vectorized function to a few series at a time, so that intermediate arrays fit the CPU cache."""
    shape = (len(block.labels), len(windows.moments))
    samples_at_once = 1 if name in _RECURRENCES else block.values.shape[1]
    batch_size = max(_BATCH_VALUES // max(shape[1], samples_at_once), 1)
    if shape[0] <= batch_size:
        values, present = _of_batch(name, block, windows, notes)
    else:
        values, present = np.empty(shape), np.empty(shape, dtype=np.bool_)
        for start in range(0, shape[0], batch_size):
            batch = slice(start, start + batch_size)
            values[batch], present[batch] = _of_batch(name, part_of(block, batch), windows, notes)
    return Frame(block.labels, values if values.flags.writeable else values.copy(), present, None, block.drops_name)


def _of_batch(name: str, block: Block, windows: Range, notes: Annotations) -> tuple[Floats, Bools]:
    columns = _columns(block, windows)
    _check_parameters(name, columns, windows, notes)
    if windows.extension:
        return extended(name, columns, windows.lookback, is_smoothed=windows.extension == "smoothed")
    return COLUMN_FUNCTIONS[name](columns, windows.parameters)


def _columns(block: Block, windows: Range) -> ColumnWindows:
    windows.check()
    return ColumnWindows.of(block, windows.moments, windows.length, windows.times)


def _check_parameters(name: str, columns: ColumnWindows, windows: Range, notes: Annotations) -> None:
    """Warn about, or refuse, invalid scalar arguments at the steps that have samples."""
    if not windows.parameters:
        return
    used = [values[columns.counts.any(axis=0)] for values in windows.parameters]
    if name == "quantile_over_time":
        check_quantile(used[0], windows.parameter_spans[0], notes)
    elif name == "integral":
        for strategy in np.setdiff1d(used[0], (0, 1, 2)).tolist():
            notes.warn(invalid_strategy(strategy), windows.parameter_spans[0])
    elif name == "double_exponential_smoothing":
        for factors in dict.fromkeys(zip(*(values.tolist() for values in used), strict=True)):
            check_smoothing(factors)


def _of_histograms(name: str, block: Block, windows: Range, notes: Annotations) -> Frame:
    if name in _OF_TIMESTAMPS or name in _PICKING:
        frame = _of_floats(name, block, windows, notes)
        return frame_of(block, frame.values, frame.present) if name in _PICKING else frame
    if name not in HISTOGRAM_FUNCTIONS:
        return _ignoring_histograms(name, block, windows, notes)
    block = with_own_table(block)
    columns = _columns(block, windows)
    if windows.extension:
        columns = extended_windows(columns, windows.lookback, is_smoothed=windows.extension == "smoothed")
    if name in _COUNTING or not isinstance(block.table, MixedCells):
        return _of_histogram_windows(name, columns, windows, notes)
    before, after = windows.reach
    visible = ColumnWindows.of(block, windows.moments + after, before + after, windows.times)
    if name in ("irate", "idelta"):
        visible = visible.between(np.maximum(visible.first, visible.last - 1), visible.last + 1)
    return by_sample_type(
        visible,
        lambda floats: _of_floats(name, floats, windows, notes),
        lambda wanted: _of_histogram_windows(name, columns.only(wanted), windows, notes),
        windows.span,
        notes,
    )


def _of_histogram_windows(name: str, columns: ColumnWindows, windows: Range, notes: Annotations) -> Frame:
    if windows.extension and name not in _COUNTING:
        return ExtendedHistograms(columns, 1, notes, windows.span).change(
            name, is_smoothed=windows.extension == "smoothed"
        )
    min_count, function = HISTOGRAM_FUNCTIONS[name]
    return function(HistogramWindows(columns, min_count, notes, windows.span))


def _ignoring_histograms(name: str, block: Block, windows: Range, notes: Annotations) -> Frame:
    """Evaluate a function that takes only floats. A window that has both types of sample gets an annotation."""
    columns = _columns(block, windows)
    if name == "double_exponential_smoothing":
        _check_parameters(name, columns, windows, notes)
    if not isinstance(block.table, MixedCells):
        return empty_frame(len(windows.moments))
    floats, is_float = as_floats(block)
    float_counts = columns.total(is_float)
    for metric in metric_names(block, ((float_counts > 0) & (float_counts < columns.counts)).nonzero()[0]):
        notes.info(ignored_in_range(metric), windows.span)
    frames = [_of_floats(name, part, windows, notes) for part in filtered_blocks(floats, is_float)]
    return stacked(frames, len(windows.moments))


def apply_per_window(name: str, series: list[MixedSeries], windows: Range, notes: Annotations) -> Frame:
    """Evaluate a range function window by window and sample by sample, as Prometheus does."""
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
        for column, moment in enumerate(moments):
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
    return Frame(
        [timeseries.labels for timeseries in series], values, present, histograms if histograms.any() else None, drops
    )
