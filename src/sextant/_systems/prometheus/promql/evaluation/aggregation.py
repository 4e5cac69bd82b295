"""Aggregation operators: ``sum``, ``avg``, ``topk``, ``count_values`` and the others."""

import math
from collections.abc import Callable
from functools import partial
from typing import Final

import numpy as np

from sextant._shared.foundation.formats.go.floats import format_float, format_general
from sextant._shared.promlib.model.labels import Labels, labels_of
from sextant._systems.prometheus.promql.columns.reductions import (
    extremes,
    group_means,
    group_variances,
    quantiles,
    smallest,
    sums,
    unordered_sums,
)
from sextant._systems.prometheus.promql.columns.slices import has_negative_zero
from sextant._systems.prometheus.promql.evaluation.histogram_aggregation import aggregate_histograms
from sextant._systems.prometheus.promql.histograms.table_text import describe_table
from sextant._systems.prometheus.promql.syntax.ast import Aggregation, Call, Expr, StringLiteral, walk
from sextant._systems.prometheus.promql.syntax.errors import QueryError
from sextant._systems.prometheus.promql.syntax.text import is_label_name
from sextant._systems.prometheus.promql.values.annotations import (
    Annotations,
    ignored_in_aggregation,
    invalid_quantile,
)
from sextant._systems.prometheus.promql.values.frames import (
    Bools,
    Floats,
    Frame,
    Ints,
    empty_frame,
    is_full,
)
from sextant._systems.prometheus.promql.values.grouping import (
    RESERVED,
    Groups,
    group_by,
    grouping_keys,
    in_label_order,
    numbered,
)
from sextant._systems.prometheus.promql.values.histogram_cells import as_columns

_REDUCTIONS: Final[dict[str, Callable[[Groups, Floats, Bools], Floats]]] = {
    "sum": sums,
    "avg": group_means,
    "count": lambda groups, _values, present: groups.counts(present).astype(np.float64),
    "group": lambda groups, values, _present: np.ones((groups.count, values.shape[1])),
    "min": partial(extremes, is_max=False),
    "max": partial(extremes, is_max=True),
    "stdvar": group_variances,
    "stddev": lambda groups, values, present: np.sqrt(group_variances(groups, values, present)),
}
_ROUNDING: Final = ("sum", "avg", "stddev", "stdvar")
_COMPARING: Final = ("min", "max", "quantile")
_TAKES_HISTOGRAMS: Final = ("sum", "avg", "count", "group")


def _groups(node: Aggregation, frame: Frame) -> tuple[Groups, list[Labels]]:
    return group_by(grouping_keys(frame.labels, node.grouping, is_without=node.is_without))


def aggregate(
    node: Aggregation, frame: Frame, parameter: Floats | None, notes: Annotations, *, keeps_order: bool = True
) -> Frame:
    """Evaluate an aggregation such as ``sum`` or ``avg``, reducing each group of ``frame`` to one series.

    ``parameter`` is the quantile at each step, for ``quantile``. Annotations are added to ``notes``. Series are taken
    in the order of their labels, unless ``keeps_order``.
    """
    if parameter is not None:
        _check_quantile(node, parameter, notes)
    if not frame.labels:
        return frame
    groups, labels = _groups(node, frame)
    if frame.histograms is not None and node.op in ("sum", "avg"):
        groups = groups if keeps_order else in_label_order(frame.labels, groups)
        floats = _reduce(node.op, frame.floats_only(), groups, labels, None, keeps_order=True)
        return aggregate_histograms(node, frame, groups, floats, notes).without_empty_rows()
    if frame.histograms is not None and node.op not in _TAKES_HISTOGRAMS:
        if frame.is_histogram.any():
            notes.info(ignored_in_aggregation(node.op), node.expr.span)
        frame = frame.floats_only()
    return _reduce(node.op, frame, groups, labels, parameter, keeps_order=keeps_order).without_empty_rows()


def _reduce(
    op: str, frame: Frame, groups: Groups, labels: list[Labels], parameter: Floats | None, *, keeps_order: bool
) -> Frame:
    """Reduce each group. Its series are sorted only if their order can show in the result."""
    values = unordered_sums(groups, frame.values, frame.present, is_mean=op == "avg") if op in ("sum", "avg") else None
    if values is None:
        if not keeps_order and (op in _ROUNDING or (op in _COMPARING and has_negative_zero(frame.values))):
            groups = in_label_order(frame.labels, groups)
        reduce = _REDUCTIONS[op] if parameter is None else partial(quantiles, q=parameter)
        values = reduce(groups, frame.values, frame.present)
    drops = None if frame.drops_name is None else groups.any(frame.drops_name)
    present = frame.present[: groups.count] if is_full(frame.present) else groups.any(frame.present)
    return Frame(labels, values, present, None, drops)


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
    rows, columns = frame.present.nonzero()
    steps = frame.values.shape[1]
    if not len(rows):
        return empty_frame(steps)
    groups, keys = _groups(node, frame)
    texts, text_ids = _value_texts(frame)
    pairs, firsts, pair_ids = np.unique(
        groups.ids[rows] * len(texts) + text_ids, return_index=True, return_inverse=True
    )
    is_dropped = node.is_without and (name in node.grouping or name in RESERVED)
    order, numbers = firsts.argsort(), dict[Labels, int]()
    labels = (
        labels_of({**dict(keys[pair // len(texts)]), name: "" if is_dropped else texts[pair % len(texts)]})
        for pair in pairs[order].tolist()
    )
    targets = numbered(labels, numbers)[order.argsort()][pair_ids]
    counts = np.bincount(targets * steps + columns, minlength=len(numbers) * steps).reshape(-1, steps)
    return Frame(list(numbers), counts.astype(np.float64), counts > 0)


def _value_texts(frame: Frame) -> tuple[list[str], Ints]:
    """Return the sample values as label values, and for each sample, row by row, the index of its text."""
    bits, ids = np.unique(frame.values[frame.present].view(np.int64), return_inverse=True)
    texts = list(map(format_float, bits.view(np.float64).tolist()))
    if frame.histograms is not None:
        is_histogram = frame.is_histogram
        samples = np.flatnonzero(is_histogram[frame.present])
        for cells, table in as_columns(frame.histograms[is_histogram]).parts():
            ids[samples[cells]] = len(texts) + np.arange(len(table))
            texts += describe_table(table)
    return texts, ids


def choose(
    node: Aggregation, frame: Frame, parameter: Floats, notes: Annotations, *, keeps_order: bool = True
) -> Frame:
    """Evaluate ``topk``, ``bottomk`` or ``limitk``, with ``parameter`` as ``k`` at each step.

    In an instant query, the highest-ranked series of a group come first. Annotations are added to ``notes``. Labels
    break ties, unless ``keeps_order`` or the operand is sorted.
    """
    lowest, highest = float(parameter.min()), float(parameter.max())
    if highest < 1:
        return empty_frame(frame.values.shape[1])
    _check_k(lowest, highest)
    if not frame.labels:
        return frame
    if node.op != "limitk" and frame.histograms is not None:
        if frame.is_histogram.any():
            notes.info(ignored_in_aggregation(node.op), node.span)
        frame = frame.floats_only()
    groups, _ = _groups(node, frame)
    if groups.is_distinct and lowest >= 1:
        return frame.without_empty_rows()
    keys = np.zeros(frame.values.shape) if node.op == "limitk" else frame.values * (-1 if node.op == "topk" else 1)

    def tie_order() -> Groups:
        return groups if keeps_order or any(map(_sorts, walk(node.expr))) else in_label_order(frame.labels, groups)

    is_selected = smallest(groups, keys, frame.present, parameter.astype(np.int64), tie_order)
    selected = Frame(frame.labels, frame.values, is_selected, frame.histograms, frame.drops_name)
    rows = groups.order[selected.is_used[groups.order]]
    if len(parameter) == 1 and highest >= 2:
        rows = rows[np.lexsort((keys[rows, 0], groups.ids[rows]))]
    return selected.rows(rows)


def _sorts(expr: Expr) -> bool:
    return isinstance(expr, Call) and expr.function.name.startswith("sort")


def _check_k(lowest: float, highest: float) -> None:
    if math.isnan(lowest):
        raise QueryError("Parameter value is NaN")
    if lowest <= -(2.0**63):
        raise QueryError(f"Scalar value {format_general(lowest)} underflows int64")
    if highest >= 2.0**63:
        raise QueryError(f"Scalar value {format_general(highest)} overflows int64")
