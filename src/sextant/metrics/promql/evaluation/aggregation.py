"""Aggregation operators: ``sum``, ``avg``, ``topk``, ``count_values`` and the others."""

import math
from collections.abc import Callable
from typing import Final

import numpy as np

from sextant.foundation.go.floats import format_float, format_general
from sextant.metrics.promql.columns.reductions import Groups, extremes, groups_of, means, quantiles, sums, variances
from sextant.metrics.promql.evaluation.histogram_aggregation import aggregate_histograms
from sextant.metrics.promql.histograms.buckets import describe
from sextant.metrics.promql.syntax.ast import Aggregation, StringLiteral
from sextant.metrics.promql.syntax.errors import QueryError
from sextant.metrics.promql.syntax.text import is_label_name
from sextant.metrics.promql.values.annotations import (
    Annotations,
    ignored_in_aggregation,
    invalid_quantile,
)
from sextant.metrics.promql.values.frames import (
    Bools,
    Floats,
    Frame,
    Ints,
    drops_of,
    empty_frame,
    histograms_of,
)
from sextant.metrics.promql.values.grouping import dropping, grouped, keeping
from sextant.prometheus.model.labels import Labels, labels_of

_Reduction = Callable[[Groups, Frame, Ints, Floats | None], Floats]
_REDUCTIONS: Final[dict[str, _Reduction]] = {
    "sum": lambda groups, frame, _counts, _q: sums(groups, frame.values, frame.present),
    "avg": lambda groups, frame, counts, _q: means(groups, frame.values, frame.present, counts),
    "count": lambda _groups, _frame, counts, _q: counts.astype(np.float64),
    "group": lambda _groups, _frame, counts, _q: np.ones(counts.shape),
    "min": lambda groups, frame, _counts, _q: extremes(groups, frame.values, frame.present, is_max=False),
    "max": lambda groups, frame, _counts, _q: extremes(groups, frame.values, frame.present, is_max=True),
    "stdvar": lambda groups, frame, counts, _q: variances(groups, frame.values, frame.present, counts),
    "stddev": lambda groups, frame, counts, _q: np.sqrt(variances(groups, frame.values, frame.present, counts)),
    "quantile": lambda groups, frame, _counts, q: quantiles(groups, frame.values, frame.present, _required(q)),
}
_TAKES_HISTOGRAMS: Final = ("sum", "avg", "count", "group")


def _required(parameter: Floats | None) -> Floats:
    assert parameter is not None
    return parameter


def aggregate(node: Aggregation, frame: Frame, parameter: Floats | None, notes: Annotations) -> Frame:
    """Evaluate an aggregation such as ``sum`` or ``avg``, reducing each group of ``frame`` to one series.

    ``parameter`` is the operator's scalar parameter at each step, such as the quantile. Annotations are added to
    ``notes``.
    """
    key = dropping(node.grouping) if node.is_without else keeping(node.grouping)
    if node.op == "quantile":
        _check_quantile(node, _required(parameter), notes)
    if not frame.labels:
        return frame
    ids, labels = grouped(frame.labels, key)
    groups = groups_of(ids, len(labels))
    if frame.histograms is not None and node.op in ("sum", "avg"):
        floats = _reduce(node.op, frame.floats_only(), groups, labels, None)
        return aggregate_histograms(node, frame, groups, floats, notes).without_empty_rows()
    if frame.histograms is not None and node.op not in _TAKES_HISTOGRAMS:
        if frame.is_histogram.any():
            notes.info(ignored_in_aggregation(node.op), node.expr.span)
        frame = frame.floats_only()
    return _reduce(node.op, frame, groups, labels, parameter).without_empty_rows()


def _reduce(op: str, frame: Frame, groups: Groups, labels: list[Labels], parameter: Floats | None) -> Frame:
    counts = groups.counts(frame.present)
    values = _REDUCTIONS[op](groups, frame, counts, parameter)
    return Frame(labels, values, counts > 0, None, _group_drops(frame, groups))


def _group_drops(frame: Frame, groups: Groups) -> np.ndarray[tuple[int], np.dtype[np.bool_]] | None:
    if frame.drops_name is None or not frame.drops_name.any():
        return None
    drops = np.zeros(groups.count, dtype=np.bool_)
    np.logical_or.at(drops, groups.ids, frame.drops_name)
    return drops


def _check_quantile(node: Aggregation, parameter: Floats, notes: Annotations) -> None:
    assert node.parameter is not None
    invalid = [math.nan] if np.isnan(parameter).any() else []
    non_nan = parameter[~np.isnan(parameter)]
    invalid += [float(limit) for limit in (non_nan.max(initial=0.0), non_nan.min(initial=0.0)) if not 0 <= limit <= 1]
    for q in invalid:
        notes.warn(invalid_quantile(q), node.parameter.span)


def count_values(node: Aggregation, frame: Frame) -> Frame:
    """Evaluate ``count_values``: one series per group and distinct value, counting the series with that value."""
    assert isinstance(node.parameter, StringLiteral)
    name = node.parameter.value
    if not is_label_name(name):
        raise QueryError(f"invalid label name {node.parameter}")
    key = dropping(node.grouping) if node.is_without else keeping((*node.grouping, name))
    rows: dict[Labels, Floats] = {}
    is_histogram = frame.is_histogram
    histograms = None if frame.histograms is None else histograms_of(frame)
    for row, labels in enumerate(frame.labels):
        base = dict(labels)
        targets: dict[str, Floats] = {}
        for column in np.flatnonzero(frame.present[row]).tolist():
            if is_histogram[row, column]:
                assert histograms is not None
                text = describe(histograms[row, column])
            else:
                text = format_float(float(frame.values[row, column]))
            if text not in targets:
                target = key(labels_of({**base, name: text}))
                targets[text] = rows.setdefault(target, np.zeros(frame.values.shape[1]))
            targets[text][column] += 1
    if not rows:
        return empty_frame(frame.values.shape[1])
    values = np.stack(list(rows.values()))
    return Frame(list(rows), values, values > 0)


def choose(node: Aggregation, frame: Frame, parameter: Floats, notes: Annotations) -> Frame:
    """Evaluate ``topk``, ``bottomk`` or ``limitk``, with ``parameter`` as ``k`` at each step.

    The highest-ranked series come first. Annotations are added to ``notes``.
    """
    if not (np.isnan(parameter) | (parameter >= 1)).any():
        return empty_frame(frame.values.shape[1])
    _check_k(parameter)
    if not frame.labels:
        return frame
    if node.op != "limitk" and frame.is_histogram.any():
        notes.info(ignored_in_aggregation(node.op), node.span)
    if node.op != "limitk":
        frame = frame.floats_only()
    key = dropping(node.grouping) if node.is_without else keeping(node.grouping)
    ids, labels = grouped(frame.labels, key)
    order: list[int] = []
    is_selected = np.zeros_like(frame.present)
    for group in range(len(labels)):
        rows = np.flatnonzero(ids == group)
        if frame.values.shape[1] > 1 and (top_k := _top_k_mask(node.op, frame, rows, parameter)) is not None:
            is_selected[rows] = top_k
            order += rows.tolist()
            continue
        ranks = _ranks(node.op, frame.values[rows], frame.present[rows])
        is_selected[rows] = frame.present[rows] & (ranks < np.trunc(parameter))
        order += rows[np.argsort(ranks[:, 0], kind="stable")].tolist()
    selected = Frame(frame.labels, frame.values, is_selected, frame.histograms, drops_of(frame))
    return selected.rows(np.array(order, dtype=np.int64)).without_empty_rows()


def _check_k(parameter: Floats) -> None:
    if np.isnan(parameter).any():
        raise QueryError("Parameter value is NaN")
    lowest, highest = float(parameter.min()), float(parameter.max())
    if lowest <= -(2.0**63):
        raise QueryError(f"Scalar value {format_general(lowest)} underflows int64")
    if highest >= 2.0**63:
        raise QueryError(f"Scalar value {format_general(highest)} overflows int64")


def _top_k_mask(op: str, frame: Frame, rows: Ints, parameter: Floats) -> Bools | None:
    """Return a mask of the samples among the series ``rows`` that ``topk`` or ``bottomk`` selects, without sorting.

    ``parameter`` is ``k`` at each step. Return None if this fast path does not apply: for ``limitk``, if there are
    NaNs, or if ``k`` varies or is below 1.
    """
    k, values, present = int(parameter[0]), frame.values[rows], frame.present[rows]
    if op == "limitk" or k < 1 or (parameter != parameter[0]).any():
        return None
    keys = np.where(present, values if op == "topk" else -values, -np.inf)
    if np.isnan(keys).any():
        return None
    if k >= len(rows):
        return present
    # The k-th largest key at each step. Ties with it are taken in series order until there are k.
    kth_key = np.partition(keys, len(rows) - k, axis=0)[len(rows) - k]
    is_better, is_tied = keys > kth_key, present & (keys == kth_key)
    is_selected: Bools = is_better | (is_tied & (np.cumsum(is_tied, axis=0) <= k - is_better.sum(axis=0)))
    return is_selected


def _ranks(op: str, values: Floats, present: np.ndarray[tuple[int, int], np.dtype[np.bool_]]) -> Ints:
    """Return the rank of each series at each step for ``op``: ``topk``, ``bottomk`` or ``limitk``.

    ``present`` masks the ``values`` that are samples. NaN ranks last.
    """
    if op == "limitk":
        ranks: Ints = np.where(present, np.cumsum(present, axis=0) - 1, len(values))
        return ranks
    keys = np.where(np.isnan(values), np.inf, -values if op == "topk" else values)
    sort_class = np.where(present, np.isnan(values).astype(np.int8), 2)
    order = np.lexsort((keys, sort_class), axis=0)
    sorted_ranks = np.empty_like(order)
    np.put_along_axis(sorted_ranks, order, np.arange(len(values))[:, np.newaxis], axis=0)
    return sorted_ranks
