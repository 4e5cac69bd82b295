"""Instant vector selectors: the latest sample within the lookback delta."""

from bisect import bisect_right
from collections.abc import Callable
from dataclasses import dataclass, replace
from itertools import chain

import numpy as np

from sextant._shared.promlib.model.histogram import Histogram
from sextant._shared.promlib.model.labels import NAME
from sextant._systems.prometheus.model.histogram_cells import MixedCells, cells_of
from sextant._systems.prometheus.model.samples import RaggedGroup, SeriesGroup, is_stale
from sextant._systems.prometheus.model.storage import ColumnarResult
from sextant._systems.prometheus.promql.columns.extended import ExtendedHistograms, interpolated, neighbours
from sextant._systems.prometheus.promql.columns.windows import ColumnWindows, metric_names
from sextant._systems.prometheus.promql.syntax.ast import Span
from sextant._systems.prometheus.promql.values.annotations import Annotations, mixed_samples
from sextant._systems.prometheus.promql.values.frames import (
    Bools,
    Floats,
    Frame,
    Ints,
    all_present,
    empty_frame,
    stacked,
)
from sextant._systems.prometheus.promql.values.samples import (
    Block,
    MixedSeries,
    Samples,
    as_floats,
    packed,
    with_own_table,
)
from sextant._systems.prometheus.promql.values.source import Reader, Selected
from sextant._systems.prometheus.promql.windows.window import Floats as FloatPoints
from sextant._systems.prometheus.promql.windows.window import Histograms as HistogramPoints
from sextant._systems.prometheus.promql.windows.window import Window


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
    for block, starts in zip(packed(samples.mixed), packed(list(map(_start_times, samples.mixed))), strict=True):
        start_times = _block_frame(starts, moments, lookback)[0].values.astype(np.int64)
        lookups.append(replace(_block_lookup(block, moments, lookback), start_times=start_times))
    no_times = np.zeros((0, len(moments)), np.int64)
    lookup = joined_lookups(lookups or [Lookup(empty_frame(len(moments)), no_times, no_times)])
    used = lookup.frame.is_used
    return lookup if used.all() else Lookup(lookup.frame.rows(used), lookup.times[used], lookup.start_times[used])


def last_values(samples: Samples, moments: Ints, lookback: int) -> Frame:
    """Evaluate an instant selector like ``last_samples``, but without the samples' timestamps."""
    frames = [_block_frame(block, moments, lookback)[0] for block in samples.as_blocks()]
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
    rows, floats = values[present].astype(np.intp), np.zeros(values.shape)
    if isinstance(block.table, MixedCells):
        floats[present] = block.table.floats[rows]
    cells = cells_of(block.table)[rows]
    if 2 * len(cells) < len(block.table):  # do not keep the other samples in memory
        cells = cells.compacted()
    return Frame(block.labels, floats, present, cells.spread(present), block.drops_name)


def _start_times(series: MixedSeries) -> MixedSeries:
    """Return a series whose values are the start timestamps of another."""
    return MixedSeries(series.labels, series.times, list(map(float, series.start_times or [0] * len(series.times))))


def by_sample_type(
    windows: ColumnWindows,
    of_floats: Callable[[Block], Frame],
    of_histograms: Callable[[Bools], Frame],
    span: Span,
    notes: Annotations,
) -> Frame:
    """Evaluate the windows of a block of mixed samples. One with both types gives a warning and no result.

    ``of_floats`` gets the whole block as floats, and ``of_histograms`` a mask of the windows that have only histograms.
    """
    block, is_float = as_floats(windows.block)
    float_counts = windows.total(is_float)
    has_floats, has_histograms = float_counts > 0, float_counts < windows.counts
    for metric in metric_names(block, (has_floats & has_histograms).nonzero()[0]):
        notes.warn(mixed_samples(metric), span)
    floats, histograms = of_floats(block), of_histograms(~has_floats)
    present = np.where(has_histograms, histograms.present, floats.present)
    return Frame(block.labels, floats.values, present, histograms.histograms, block.drops_name)


def smoothed_samples(samples: Samples, moments: Ints, lookback: int, span: Span, notes: Annotations) -> Frame:
    """Evaluate a ``smoothed`` instant selector: interpolate each series linearly at the timestamps ``moments``.

    The surrounding samples must be within ``lookback``. Annotations are added to ``notes``, at the query position
    ``span``.
    """
    frames = [_smoothed(with_own_table(block), moments, lookback, span, notes) for block in samples.as_blocks()]
    return stacked(frames, len(moments)).without_empty_rows()


def _smoothed(block: Block, moments: Ints, lookback: int, span: Span, notes: Annotations) -> Frame:
    used = neighbours(block, moments, lookback)

    def of_floats(floats: Block) -> Frame:
        return Frame(block.labels, *interpolated(replace(used, block=floats)))

    def of_histograms(wanted: Bools) -> Frame:
        return ExtendedHistograms(used.only(wanted), 1, notes, span).interpolated()

    if not isinstance(block.table, MixedCells):
        return of_floats(block) if block.table is None else of_histograms(used.has(1))
    visible = ColumnWindows.of(block, moments + lookback, 2 * lookback, moments)
    return by_sample_type(visible, of_floats, of_histograms, span, notes)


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
