"""``histogram_quantile`` and ``histogram_fraction`` for classic and native histograms."""

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

import numpy as np

from sextant._shared.foundation.formats.go.floats import format_general
from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.promlib.model.histogram import Histogram
from sextant._shared.promlib.model.labels import Labels, labels_of
from sextant._systems.prometheus.model.arrays import run_starts
from sextant._systems.prometheus.model.histogram_table import HistogramTable
from sextant._systems.prometheus.promql.columns.classic_histograms import bucket_fractions, bucket_quantiles
from sextant._systems.prometheus.promql.columns.histogram_quantiles import (
    has_nan_observations,
    table_fractions,
    table_quantiles,
)
from sextant._systems.prometheus.promql.evaluation.vector_matching import metric_name
from sextant._systems.prometheus.promql.histograms.quantiles import (
    NanEffect,
    Quantile,
    histogram_fraction,
    histogram_quantile,
)
from sextant._systems.prometheus.promql.syntax.ast import Span
from sextant._systems.prometheus.promql.values.annotations import (
    Annotations,
    Monotonicity,
    invalid_quantile,
    with_metric,
)
from sextant._systems.prometheus.promql.values.frames import (
    Bools,
    Floats,
    Frame,
    Ints,
    drops_of,
    merged,
    stacked,
    without_names,
)
from sextant._systems.prometheus.promql.values.grouping import drop_labels
from sextant._systems.prometheus.promql.values.histogram_cells import as_columns
from sextant._systems.prometheus.promql.values.label_cache import reusable

BUCKET: Final = "le"
type _NativeFunction = Callable[[Histogram, int], Quantile]
"""A function that computes a quantile or fraction from a native histogram and its step index."""
type _TableFunction = Callable[[HistogramTable, Ints], tuple[Floats, Bools]]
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
        floats = frame.floats_only().without_empty_rows()
        layouts, malformed = _layouts(floats.labels, drop_labels(floats.labels, frozenset((BUCKET,))))
        for text, name in malformed:
            message = f"bucket label {quote(BUCKET)} is missing or has a malformed value of {quote(text)}"
            self._notes.warn(with_metric(message, name if self._removes_names_late else ""), self._span)
        classic = [_assembled(floats, layout) for layout in layouts]
        if frame.histograms is None:
            return SplitHistograms(classic, None)
        native = Frame(frame.labels, frame.values, frame.is_histogram, frame.histograms, frame.drops_name)
        if classic:
            self._drop_conflicts(native, classic)
        return SplitHistograms(classic, native.without_empty_rows())

    def _shown_name(self, labels: Labels) -> str:
        return metric_name(labels) if self._removes_names_late else ""

    def _drop_conflicts(self, native: Frame, classic: list[ClassicHistograms]) -> None:
        masks = {labels: mask for batch in classic for labels, mask in zip(batch.labels, batch.present, strict=True)}
        for row in native.is_used.nonzero()[0].tolist():
            labels = native.labels[row]
            if labels in masks and (is_conflict := native.present[row] & masks[labels].any(axis=0)).any():
                text = with_metric("vector contains a mix of classic and native histograms", self._shown_name(labels))
                self._notes.warn(text, self._span)
                native.present[row] &= ~is_conflict
                masks[labels] &= ~is_conflict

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
        labels = frame.labels if self._removes_names_late else without_names(frame.labels)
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
        histograms, is_example = as_columns(frame.histograms), np.zeros_like(is_pending)
        for cells, table in histograms.by_table(frame.present, _BATCH_BUCKETS):
            values.reshape(-1)[cells], is_done = of_table(table, cells % frame.values.shape[1])
            is_pending.reshape(-1)[cells] = ~is_done
            if len(skewed := cells[is_done & has_nan_observations(table)]):
                # One sample of each series and effect is evaluated again, only for its annotation.
                kinds = 2 * (skewed // frame.values.shape[1]) + np.isnan(values.take(skewed))
                is_example.flat[skewed[np.unique(kinds, return_index=True)[1]]] = True
        singles = is_pending | is_example
        for (row, column), histogram in zip(np.argwhere(singles).tolist(), histograms[singles].objects(), strict=True):
            result = function(histogram, column)
            if is_pending[row, column]:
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
        if np.count_nonzero(was_raised):
            by_name: dict[str, list[int]] = {}
            for row in np.flatnonzero(was_raised.any(axis=(1, 2))).tolist():
                by_name.setdefault(self._shown_name(classic.labels[row]), []).append(row)
            for name, rows in by_name.items():
                self._notes.monotonicity(name, self._monotonicity(classic, rows, was_raised[rows]), self._span)
        return Frame(classic.labels, values, used, None, classic.drops_name)

    def _monotonicity(self, classic: ClassicHistograms, rows: list[int], was_raised: Bools) -> Monotonicity:
        counts = np.where(classic.present[rows], classic.counts[rows], -np.inf)
        differences = (np.fmax.accumulate(counts, axis=1) - counts)[was_raised]
        times, bounds = self._times[was_raised.any(axis=(0, 1))], classic.bounds[was_raised.any(axis=(0, 2))]
        count = int(np.count_nonzero(was_raised.any(axis=1)))
        return Monotonicity(
            times.item(0), times.item(-1), bounds.item(0), bounds.item(-1), float(differences.max()), count
        )


class _Layout(NamedTuple):
    """The series of classic histograms that have the same bounds."""

    labels: list[Labels]
    bounds: Floats
    rows: Ints
    """The series of each histogram and bucket. Two buckets have the same bound if it is spelt in two ways."""


@reusable
def _layouts(series: list[Labels], keys: list[Labels]) -> tuple[list[_Layout], list[tuple[str, str]]]:
    """Group series into histograms by ``keys``. Also return the invalid ``le`` values, each with its metric name."""
    texts = [dict(labels).get(BUCKET, "") for labels in series]
    bound_of = {text: _upper_bound(text) for text in set(texts)}
    buckets: dict[Labels, list[tuple[float, int]]] = {}
    malformed: set[tuple[str, str]] = set()
    for row, (key, text) in enumerate(zip(keys, texts, strict=True)):
        if math.isnan(bound := bound_of[text]):
            malformed.add((text, metric_name(key)))
        else:
            buckets.setdefault(key, []).append((bound, row))
    by_bounds: dict[tuple[float, ...], dict[Labels, tuple[int, ...]]] = {}
    for key, own in buckets.items():
        bounds, rows = zip(*sorted(own), strict=True)
        by_bounds.setdefault(bounds, {})[key] = rows
    layouts = [_Layout(list(own), np.array(bounds), np.array(list(own.values()))) for bounds, own in by_bounds.items()]
    return layouts, sorted(malformed)


def _upper_bound(text: str) -> float:
    try:
        return float(text.replace("_", "x"))
    except ValueError:
        return math.nan


def _assembled(frame: Frame, layout: _Layout) -> ClassicHistograms:
    """Gather the samples of classic histograms. Series with the same ``le`` bound are summed."""
    labels, bounds, rows = layout
    present, starts = frame.present.take(rows, axis=0), run_starts(bounds)
    counts = np.where(present, frame.values.take(rows, axis=0), 0.0)
    if len(starts) < len(bounds):
        counts, present = np.add.reduceat(counts, starts, axis=1), np.logical_or.reduceat(present, starts, axis=1)
    return ClassicHistograms(labels, bounds[starts], counts, present, drops_of(frame)[rows[:, 0]])


def check_quantile(q: Floats, span: Span, notes: Annotations) -> None:
    invalid = q[~((q >= 0) & (q <= 1))]
    for value in np.unique(invalid).tolist() if len(invalid) else ():
        notes.warn(invalid_quantile(value), span)


def quantile_label(q: float) -> str:
    """Format a quantile as a label value, always with a decimal point or an exponent."""
    text = format_general(q)
    return f"{text}.0" if text.lstrip("-").isdecimal() else text
