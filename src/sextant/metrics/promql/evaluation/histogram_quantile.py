"""``histogram_quantile`` and ``histogram_fraction`` for classic and native histograms."""

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np

from sextant.foundation.go.floats import format_general
from sextant.foundation.go.quoting import quote
from sextant.metrics.model.histogram_cells import HistogramCells
from sextant.metrics.model.histogram_table import HistogramTable
from sextant.metrics.promql.columns.histogram_quantiles import table_fractions, table_quantiles
from sextant.metrics.promql.evaluation.vector_matching import metric_name
from sextant.metrics.promql.histograms.quantiles import NanEffect, Quantile, histogram_fraction, histogram_quantile
from sextant.metrics.promql.syntax.ast import Span
from sextant.metrics.promql.values.annotations import Annotations, Monotonicity, invalid_quantile, with_metric
from sextant.metrics.promql.values.frames import Bools, Floats, Frame, Ints, drops_of, merged, stacked, without_reserved
from sextant.metrics.promql.values.histogram_cells import as_objects
from sextant.prometheus.model.histogram import Histogram
from sextant.prometheus.model.labels import Labels, labels_of

BUCKET: Final = "le"
TOLERANCE: Final = 1e-12
"""Relative difference between adjacent bucket counts that is treated as a rounding error."""
_NativeFunction = Callable[[Histogram, int], Quantile]
"""A function that computes a quantile or fraction from a native histogram and its step index."""
_TableFunction = Callable[[HistogramTable, Ints], tuple[Floats, Bools]]
"""The same for many histograms and their step indexes. It also returns a mask of those that it has computed."""
_RESULT_IS_NAN: Final = "input to histogram_quantile has NaN observations, result is NaN"
_IS_SKEWED: Final = "input to histogram_quantile has NaN observations, result is skewed higher"
_IS_EXCLUDED: Final = "input to histogram_fraction has NaN observations, which are excluded from all fractions"

_BATCH_BUCKETS: Final = 1 << 17
"""Buckets processed per batch, chosen to fit the CPU cache."""


@dataclass(slots=True)
class ClassicHistograms:
    """Classic histograms with the same bounds. ``counts`` is indexed by histogram, bucket and step."""

    labels: list[Labels]
    bounds: Floats
    counts: Floats
    present: Bools
    drops_name: Bools


@dataclass(slots=True)
class SplitHistograms:
    """A vector split into classic and native histograms."""

    classic: list[ClassicHistograms]
    native: Frame | None


class HistogramFunctions:
    """Evaluates ``histogram_quantile`` and ``histogram_fraction`` for one vector argument."""

    def __init__(self, span: Span, notes: Annotations, times: Ints, *, removes_names_late: bool) -> None:
        self._span = span
        self._notes = notes
        self._times = times
        self._removes_names_late = removes_names_late

    def split(self, frame: Frame) -> SplitHistograms:
        """Split a vector into native histograms and classic histograms, which are assembled from their ``le`` series.

        If a classic and a native histogram have the same labels, both are ignored.
        """
        is_histogram = frame.is_histogram
        floats = frame.floats_only()
        by_labels: dict[Labels, dict[float, list[int]]] = {}
        for row in floats.is_used.nonzero()[0].tolist():
            labels = floats.labels[row]
            upper_bound = self._upper_bound(labels)
            if upper_bound is not None:
                histogram_labels = tuple(pair for pair in labels if pair[0] != BUCKET)
                by_labels.setdefault(histogram_labels, {}).setdefault(upper_bound, []).append(row)
        native = Frame(frame.labels, frame.values, is_histogram, frame.histograms, frame.drops_name)
        if by_labels and is_histogram.any():
            self._drop_conflicts(native, floats, by_labels)
        return SplitHistograms(
            _group_by_bounds(floats, by_labels), native.without_empty_rows() if is_histogram.any() else None
        )

    def _upper_bound(self, labels: Labels) -> float | None:
        text = next((value for name, value in labels if name == BUCKET), "")
        try:
            value = float(text.replace("_", "x"))
        except ValueError:
            value = math.nan
        if not math.isnan(value):
            return value
        message = f"bucket label {quote(BUCKET)} is missing or has a malformed value of {quote(text)}"
        self._notes.warn(with_metric(message, self._shown_name(labels)), self._span)
        return None

    def _shown_name(self, labels: Labels) -> str:
        return metric_name(labels) if self._removes_names_late else ""

    def _drop_conflicts(self, native: Frame, floats: Frame, by_labels: dict[Labels, dict[float, list[int]]]) -> None:
        for row, labels in enumerate(native.labels):
            rows = [row for bucket_rows in by_labels.get(labels, {}).values() for row in bucket_rows]
            is_conflict = (
                native.present[row] & floats.present[rows].any(axis=0) if rows else np.zeros(0, dtype=np.bool_)
            )
            if is_conflict.any():
                text = with_metric("vector contains a mix of classic and native histograms", self._shown_name(labels))
                self._notes.warn(text, self._span)
                native.present[row] &= ~is_conflict
                floats.present[rows] &= ~is_conflict

    def quantile(self, parts: SplitHistograms, q: Floats, label: tuple[str, str] | None = None) -> Frame:
        """Return the ``q``-quantile of every classic and native histogram, with one ``q`` per step.

        ``label`` is an optional name-value pair that is added to each result series.
        """
        frames = [self._classic_quantile(classic, q) for classic in parts.classic]
        if parts.native is not None:
            frames.append(self._native_quantile(parts.native, q))
        return self._result_frame(frames, len(q), label)

    def fraction(self, parts: SplitHistograms, lower: Floats, upper: Floats) -> Frame:
        """Return the fraction of each histogram's observations that lies between two limits."""
        frames: list[Frame] = []
        for classic in parts.classic:
            values = bucket_fractions(lower, upper, classic.bounds, classic.counts, classic.present)
            present: Bools = np.asarray(classic.present.any(axis=1))
            frames.append(Frame(classic.labels, values, present, None, classic.drops_name))
        if parts.native is not None:
            frames.append(self._native_fraction(parts.native, lower, upper))
        return self._result_frame(frames, len(lower), None)

    def _result_frame(self, frames: Sequence[Frame], count: int, label: tuple[str, str] | None) -> Frame:
        frame = stacked(frames, count)
        labels = frame.labels if self._removes_names_late else list(map(without_reserved, frame.labels))
        if label is not None:
            labels = [labels_of({**dict(old), label[0]: label[1]}) for old in labels]
        drops = np.ones(len(labels), dtype=np.bool_)
        result = Frame(labels, frame.values, frame.present, None, drops)
        return result if self._removes_names_late else merged(result)

    def _native_quantile(self, frame: Frame, q: Floats) -> Frame:
        return self._apply_to_native(
            frame,
            lambda table, columns: table_quantiles(table, q[columns]),
            lambda histogram, column: histogram_quantile(float(q[column]), histogram),
            {NanEffect.RESULT: _RESULT_IS_NAN, NanEffect.SKEW: _IS_SKEWED},
        )

    def _native_fraction(self, frame: Frame, lower: Floats, upper: Floats) -> Frame:
        return self._apply_to_native(
            frame,
            lambda table, columns: table_fractions(table, lower[columns], upper[columns]),
            lambda histogram, column: histogram_fraction(float(lower[column]), float(upper[column]), histogram),
            {NanEffect.SKEW: _IS_EXCLUDED},
        )

    def _apply_to_native(
        self, frame: Frame, of_table: _TableFunction, function: _NativeFunction, texts: dict[NanEffect, str]
    ) -> Frame:
        assert frame.histograms is not None
        values, is_pending = np.zeros(frame.values.shape), frame.present.copy()
        if isinstance(frame.histograms, HistogramCells):
            for cells, table in frame.histograms.by_table(frame.present, _BATCH_BUCKETS):
                values.reshape(-1)[cells], is_done = of_table(table, cells % frame.values.shape[1])
                is_pending.reshape(-1)[cells] = ~is_done
        pending = zip(np.argwhere(is_pending).tolist(), as_objects(frame.histograms[is_pending]), strict=True)
        for (row, column), histogram in pending:
            result = function(histogram, column)
            values[row, column] = result.value
            if result.effect is not NanEffect.NONE:
                text = with_metric(texts[result.effect], self._shown_name(frame.labels[row]))
                self._notes.info(text, self._span)
        return Frame(frame.labels, values, frame.present, None, frame.drops_name)

    def _classic_quantile(self, classic: ClassicHistograms, q: Floats) -> Frame:
        used: Bools = np.asarray(classic.present.any(axis=1))
        values, was_raised = np.empty(used.shape), np.empty(classic.present.shape, dtype=np.bool_)
        batch_size = max(_BATCH_BUCKETS // max(classic.counts[0].size, 1), 1)
        for start in range(0, len(values), batch_size):
            batch = slice(start, start + batch_size)
            batch_result = bucket_quantiles(q, classic.bounds, classic.counts[batch], classic.present[batch])
            values[batch], was_raised[batch] = batch_result
        was_raised &= used[:, np.newaxis, :]
        for row in np.flatnonzero(was_raised.any(axis=(1, 2))).tolist():
            violation = self._monotonicity(classic, row, was_raised[row])
            self._notes.monotonicity(self._shown_name(classic.labels[row]), violation, self._span)
        return Frame(classic.labels, values, used, None, classic.drops_name)

    def _monotonicity(self, classic: ClassicHistograms, row: int, was_raised: Bools) -> Monotonicity:
        buckets, columns = np.nonzero(was_raised)
        running_max = np.maximum.accumulate(np.where(classic.present[row], classic.counts[row], -np.inf), axis=0)
        differences = running_max[buckets, columns] - classic.counts[row, buckets, columns]
        times, bounds = self._times[columns], classic.bounds[buckets]
        return Monotonicity(
            int(times.min()),
            int(times.max()),
            float(bounds.min()),
            float(bounds.max()),
            float(differences.max()),
            len(np.unique(columns)),
        )


def _group_by_bounds(frame: Frame, by_labels: dict[Labels, dict[float, list[int]]]) -> list[ClassicHistograms]:
    """Batch classic histograms that have the same bucket bounds. Series with the same ``le`` bound are summed."""
    by_bounds: dict[tuple[float, ...], list[tuple[Labels, dict[float, list[int]]]]] = {}
    for labels, rows in by_labels.items():
        by_bounds.setdefault(tuple(sorted(rows)), []).append((labels, rows))
    drops = drops_of(frame)
    values = np.where(frame.present, frame.values, 0.0)
    batches: list[ClassicHistograms] = []
    for bounds, members in by_bounds.items():
        first_rows = np.array([[rows[bound][0] for bound in bounds] for _, rows in members], dtype=np.int64)
        counts, present = values[first_rows], frame.present[first_rows]
        for histogram_index, (_, rows) in enumerate(members):
            for bucket, bound in enumerate(bounds):
                for row in rows[bound][1:]:
                    counts[histogram_index, bucket] += values[row]
                    present[histogram_index, bucket] |= frame.present[row]
        label_sets = [labels for labels, _ in members]
        batches.append(ClassicHistograms(label_sets, np.array(bounds), counts, present, drops[first_rows[:, 0]]))
    return batches


def check_quantile(q: Floats, span: Span, notes: Annotations) -> None:
    for value in np.unique(q[~((q >= 0) & (q <= 1))]).tolist():
        notes.warn(invalid_quantile(value), span)


def bucket_quantiles(q: Floats, bounds: Floats, counts: Floats, present: Bools) -> tuple[Floats, Bools]:
    """Return the ``q``-quantile of each classic histogram at each step.

    ``bounds`` are the ``le`` bounds. ``counts`` and the sample mask ``present`` are indexed by histogram, bucket and
    step. Also return a mask of where counts had to be forced to be monotonic.
    """
    size = len(bounds)
    monotonic_counts = np.empty_like(counts)
    was_raised = np.zeros_like(present)
    running_count = np.full(counts[:, 0].shape, np.nan)
    with np.errstate(all="ignore"):
        for bucket in range(size):
            count, is_present = counts[:, bucket], present[:, bucket]
            is_first = np.isnan(running_count)
            is_close = np.abs(count - running_count) < TOLERANCE * np.minimum(
                np.abs(count) + np.abs(running_count), 1.7e308
            )
            is_decrease = is_present & ~is_first & ~is_close & (count < running_count)
            was_raised[:, bucket] = is_decrease
            running_count = np.where(is_present & (is_first | ~(is_close | is_decrease)), count, running_count)
            monotonic_counts[:, bucket] = running_count
        total = running_count
        rank = q * total
        # For each histogram and step: the first present bucket whose cumulative count reaches the rank.
        reaches = present & (monotonic_counts >= rank[:, np.newaxis, :])
        reaches[:, -1] = True
        bucket = reaches.argmax(axis=1)
        result = _interpolate(bounds, monotonic_counts, present, bucket, rank)
    has_inf_bucket = present[:, -1] & bool(np.isposinf(bounds[-1]))
    is_defined = has_inf_bucket & (present.sum(axis=1) >= 2) & (total != 0)
    result = np.where(is_defined, result, np.nan)
    result = np.where(q < 0, -np.inf, np.where(q > 1, np.inf, result))
    return np.where(np.isnan(q), np.nan, result), was_raised & has_inf_bucket[:, np.newaxis, :] & ((q >= 0) & (q <= 1))


def _interpolate(bounds: Floats, monotonic_counts: Floats, present: Bools, bucket: Ints, rank: Floats) -> Floats:
    """Interpolate a classic histogram quantile: the value of the observation at ``rank`` in ``bucket``.

    ``bounds`` are the ``le`` bounds, and ``monotonic_counts`` the cumulative bucket counts.
    """
    size = len(bounds)
    # A bucket's lower bound is that of the last present bucket before it, which may differ from step to step.
    present_buckets = np.where(present, np.arange(size)[np.newaxis, :, np.newaxis], -1)
    previous_present = np.full_like(present_buckets, -1)
    previous_present[:, 1:] = np.maximum.accumulate(present_buckets, axis=1)[:, :-1]
    previous_bucket = np.take_along_axis(previous_present, bucket[:, np.newaxis], axis=1)[:, 0]
    has_before = previous_bucket >= 0
    start = np.where(has_before, bounds[previous_bucket], 0.0)
    count_before = np.where(
        has_before, np.take_along_axis(monotonic_counts, np.maximum(previous_bucket, 0)[:, np.newaxis], 1)[:, 0], 0.0
    )
    count = np.take_along_axis(monotonic_counts, bucket[:, np.newaxis], axis=1)[:, 0] - count_before
    end = bounds[bucket]
    inside = start + (end - start) * ((rank - count_before) / count)
    inside = np.where(~has_before & (end <= 0), end, inside)
    return np.where(bucket == size - 1, start, inside)


def bucket_fractions(lower: Floats, upper: Floats, bounds: Floats, counts: Floats, present: Bools) -> Floats:
    """Return the fraction of each classic histogram's observations between ``lower`` and ``upper``, at each step.

    ``bounds`` are the ``le`` bounds. ``counts`` and the sample mask ``present`` are indexed by histogram, bucket and
    step.
    """
    total = counts[:, -1]
    ranks = [np.minimum(_ranks(value, bounds, counts, present), total) for value in (lower, upper)]
    result = np.where(lower >= upper, 0.0, (ranks[1] - ranks[0]) / total)
    is_defined = present[:, -1] & bool(np.isposinf(bounds[-1])) & (total != 0) & ~np.isnan(lower) & ~np.isnan(upper)
    return np.where(is_defined, result, np.nan)


def _ranks(value: Floats, bounds: Floats, counts: Floats, present: Bools) -> Floats:
    """Estimate how many observations of each classic histogram are below ``value``, at each step."""
    shape = counts[:, 0].shape
    start, count_before, result = np.full(shape, np.nan), np.zeros(shape), counts[:, -1].copy()
    is_pending = np.ones(shape, dtype=np.bool_)
    for bucket, end in enumerate(bounds.tolist()):
        is_present, count = present[:, bucket] & is_pending, counts[:, bucket]
        start = np.where(is_present & np.isnan(start), 0.0 if end > 0 else -np.inf, start)
        is_before = is_present & (start >= value)
        is_inside = is_present & ~is_before & (end > value)
        interpolated = count_before + (count - count_before) * (value - start) / (end - start)
        result = np.where(
            is_before, count_before, np.where(is_inside, np.where(np.isneginf(start), count, interpolated), result)
        )
        is_pending &= ~(is_before | is_inside)
        start, count_before = np.where(is_present, end, start), np.where(is_present, count, count_before)
    return result


def quantile_label(q: float) -> str:
    """Format a quantile as a label value, always with a decimal point or an exponent."""
    text = format_general(q)
    return f"{text}.0" if text.lstrip("-").isdecimal() else text
