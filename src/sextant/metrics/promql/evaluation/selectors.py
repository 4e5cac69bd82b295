"""Instant vector selectors: the latest sample within the lookback delta."""

from bisect import bisect_left, bisect_right
from dataclasses import dataclass
from itertools import chain

import numpy as np

from sextant.metrics.model.histogram_cells import cells_of
from sextant.metrics.model.samples import STALE, RaggedGroup, SeriesGroup, is_stale
from sextant.metrics.model.storage import ColumnarResult
from sextant.metrics.promql.histograms.buckets import is_custom
from sextant.metrics.promql.syntax.ast import Span
from sextant.metrics.promql.values.annotations import Annotations, mixed_samples, mixed_schemas
from sextant.metrics.promql.values.frames import Bools, Floats, Frame, Ints, Objects, all_present, stacked
from sextant.metrics.promql.values.histogram_cells import as_columns
from sextant.metrics.promql.values.samples import Block, MixedSeries, Samples, series_of
from sextant.metrics.promql.values.source import Reader, Selected
from sextant.metrics.promql.windows.extended import float_between, histogram_between
from sextant.metrics.promql.windows.window import Floats as FloatPoints
from sextant.metrics.promql.windows.window import Histograms as HistogramPoints
from sextant.metrics.promql.windows.window import Window
from sextant.prometheus.model.histogram import CounterResetHint, Histogram
from sextant.prometheus.model.labels import NAME


@dataclass(frozen=True, slots=True)
class Lookup:
    """The result of an instant selector, with each sample's timestamp and start timestamp in milliseconds."""

    frame: Frame
    times: Ints
    start_times: Ints


def last_samples(samples: Samples, moments: Ints, lookback: int) -> Lookup:
    """Evaluate an instant selector: return each series' latest sample at each of the timestamps ``moments``.

    A sample counts only if it is within ``lookback`` milliseconds and is not a stale marker.
    """
    lookups = [_block_lookup(block, moments, lookback) for block in samples.blocks]
    lookup = joined_lookups([*lookups, _mixed_lookup(samples.mixed, moments, lookback)])
    used = lookup.frame.is_used
    return lookup if used.all() else Lookup(lookup.frame.rows(used), lookup.times[used], lookup.start_times[used])


def last_values(samples: Samples, moments: Ints, lookback: int) -> Frame:
    """Evaluate an instant selector like ``last_samples``, but without the samples' timestamps."""
    frames = [_block_frame(block, moments, lookback)[0] for block in samples.blocks]
    if samples.mixed:
        frames.append(_mixed_lookup(samples.mixed, moments, lookback).frame)
    return stacked(frames, len(moments)).without_empty_rows()


def last_values_at(reader: Reader, selected: Selected, moment: Ints, span: Span | None) -> Frame:
    """Evaluate an instant selector at a single step. ``selected`` has only the samples within the lookback delta.

    The last floats of the series are picked as the storage gives them, without arranging the others in blocks.
    """
    if isinstance(selected, SeriesGroup):
        count = len(selected.labels)
        return Frame(list(selected.labels), selected.values[:, -1:].copy().reshape(count, 1), all_present((count, 1)))
    if isinstance(selected, ColumnarResult) and (parts := selected.parts()):
        read = (reader.as_matrix(part, needs_only_last=True) for part in parts)
        return stacked([last_values_at(reader, part, moment, span) for part in read], 1)
    frames: list[Frame] = []
    groups = selected.columns() if isinstance(selected, ColumnarResult) else iter(selected)
    for group in groups:
        if not isinstance(group, RaggedGroup) or group.table is not None:
            batches = reader.batches_of(chain([group], groups), 0, keeps_stale=True, span=span)
            frames += [last_values(samples, moment, reader.options.lookback) for samples in batches]
            break
        reader.guard.check()
        reader.guard.charge(len(group.labels), len(group.values))
        values = group.values[group.counts.cumsum() - 1][:, np.newaxis]
        frames.append(Frame(list(group.labels), values, ~is_stale(values)).without_empty_rows())
    return stacked(frames, 1)


def joined_lookups(lookups: list[Lookup]) -> Lookup:
    """Concatenate the series of several instant selector results that have the same evaluation timestamps."""
    if len(lookups) == 1:
        return lookups[0]
    count = lookups[0].times.shape[1]
    return Lookup(
        stacked([lookup.frame for lookup in lookups], count),
        np.concatenate([lookup.times for lookup in lookups]),
        np.concatenate([lookup.start_times for lookup in lookups]),
    )


def _block_lookup(block: Block, moments: Ints, lookback: int) -> Lookup:
    frame, times = _block_frame(block, moments, lookback)
    return Lookup(frame, np.broadcast_to(times, frame.values.shape), np.broadcast_to(np.int64(0), frame.values.shape))


def _block_frame(block: Block, moments: Ints, lookback: int) -> tuple[Frame, Ints]:
    """Return the latest samples of a block's series, and their timestamps: one row if those are shared."""
    lasts = block.positions(moments) - 1
    if block.counts is None:
        times, values = block.times.take(lasts), block.values.take(lasts[0], axis=1)
    else:
        cells = lasts + np.arange(0, block.values.size, block.values.shape[1])[:, np.newaxis]
        times, values = block.times.take(cells), block.values.take(cells)
    present: Bools = (lasts >= 0) & (times > moments - lookback) & ~is_stale(values)
    return frame_of(block, values, present), times


def frame_of(block: Block, values: Floats, present: Bools) -> Frame:
    """Return a frame of samples that were picked from the ``values`` of a block, be they floats or histograms."""
    if block.table is None:
        return Frame(block.labels, values, present, None, block.drops_name)
    cells = cells_of(block.table)[values[present].astype(np.intp)]
    if 2 * len(cells) < len(block.table):  # do not keep the other samples in memory
        cells = cells.compacted()
    return Frame(block.labels, np.zeros(values.shape), present, cells.spread(present), block.drops_name)


def _mixed_lookup(series: list[MixedSeries], moments: Ints, lookback: int) -> Lookup:
    shape = (len(series), len(moments))
    values, present = np.zeros(shape), np.zeros(shape, dtype=np.bool_)
    histograms: Objects = np.full(shape, None, dtype=object)
    times, starts = np.zeros(shape, dtype=np.int64), np.zeros(shape, dtype=np.int64)
    stale_bits = np.float64(STALE).tobytes()
    for row, timeseries in enumerate(series):
        for column, moment in enumerate(moments.tolist()):
            index = bisect_right(timeseries.times, moment) - 1
            if index < 0 or timeseries.times[index] <= moment - lookback:
                continue
            value = timeseries.values[index]
            if isinstance(value, Histogram):
                histograms[row, column] = value
            elif np.float64(value).tobytes() == stale_bits:
                continue
            else:
                values[row, column] = value
            present[row, column] = True
            times[row, column] = timeseries.times[index]
            starts[row, column] = timeseries.start_times[index] if timeseries.start_times else 0
    cells = as_columns(histograms) if series else None
    return Lookup(Frame([timeseries.labels for timeseries in series], values, present, cells), times, starts)


def smoothed_samples(samples: Samples, moments: Ints, lookback: int, span: Span, notes: Annotations) -> Frame:
    """Evaluate a ``smoothed`` instant selector: interpolate each series linearly at the timestamps ``moments``.

    The surrounding samples must be within ``lookback``. Annotations are added to ``notes``, at the query position
    ``span``.
    """
    rows = [*samples.mixed, *(series for block in samples.blocks for series in series_of(block))]
    shape = (len(rows), len(moments))
    values, present = np.zeros(shape), np.zeros(shape, dtype=np.bool_)
    histograms: Objects = np.full(shape, None, dtype=object)
    for row, series in enumerate(rows):
        for column, moment in enumerate(moments.tolist()):
            window = window_of(series, moment - lookback, moment + lookback, span, notes)
            value = _smoothed_at(window, moment)
            if value is None:
                continue
            present[row, column] = True
            if isinstance(value, Histogram):
                histograms[row, column] = value
            else:
                values[row, column] = value
    return Frame([series.labels for series in rows], values, present, histograms).without_empty_rows()


def _smoothed_at(window: Window, moment: int) -> float | Histogram | None:
    if window.is_mixed:
        window.warn(mixed_samples(window.metric))
        return None
    points = window.histograms if window.histograms.values else window.floats
    index = bisect_left(points.times, moment)
    if index < len(points.times) and points.times[index] == moment:
        return points.values[index]
    if index == 0:
        return None
    if index == len(points.times):
        last = points.values[-1]
        return _without_reset_hint(last) if isinstance(last, Histogram) else last
    if not window.histograms.values:
        return float_between(window.floats, index, moment)
    neighbours = window.histograms.values[index - 1 : index + 1]
    if is_custom(neighbours[0]) != is_custom(neighbours[1]):
        window.warn(mixed_schemas(window.metric))
        return None
    is_counter = any(histogram.reset_hint is not CounterResetHint.GAUGE for histogram in neighbours)
    return histogram_between(window, index, moment, is_counter=is_counter)


def _without_reset_hint(histogram: Histogram) -> Histogram:
    return Histogram(
        histogram.schema,
        histogram.count,
        histogram.sum,
        histogram.zero_threshold,
        histogram.zero_count,
        histogram.positive,
        histogram.negative,
        histogram.custom_values,
    )


def window_of(series: MixedSeries, after: int, until: int, span: Span, notes: Annotations) -> Window:
    """Return the range window of a series' samples in the interval (``after``, ``until``].

    The window adds its annotations to ``notes``, at the query position ``span``.
    """
    floats, histograms = FloatPoints(), HistogramPoints()
    for index in range(bisect_right(series.times, after), bisect_right(series.times, until)):
        value = series.values[index]
        if isinstance(value, Histogram):
            histograms.values.append(value)
        else:
            floats.values.append(value)
        points = histograms if isinstance(value, Histogram) else floats
        points.times.append(series.times[index])
        if series.start_times:
            points.starts.append(series.start_times[index])
    metric = next((value for name, value in series.labels if name == NAME), "")
    return Window(after, until, floats, histograms, metric, span, notes)
