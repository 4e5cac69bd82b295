"""``sum`` and ``avg`` over native histograms."""

import numpy as np

from sextant.metrics.model.histogram_table import BucketSchema, HistogramTable, concatenated
from sextant.metrics.promql.columns.histogram_tables import GroupSums, group_sums
from sextant.metrics.promql.evaluation.vector_matching import metric_name
from sextant.metrics.promql.histograms.arithmetic import HistogramSum, IncompatibleHistogramsError, mean
from sextant.metrics.promql.histograms.tables import irregular_rows
from sextant.metrics.promql.syntax.ast import Aggregation
from sextant.metrics.promql.values.annotations import (
    MIXED_KINDS,
    Annotations,
    mixed_schemas,
    reconciled_bounds,
    reset_conflict,
)
from sextant.metrics.promql.values.frames import (
    Bools,
    Frame,
    Ints,
    Objects,
    histograms_of,
)
from sextant.metrics.promql.values.grouping import Groups
from sextant.metrics.promql.values.histogram_cells import HistogramCells
from sextant.prometheus.model.histogram import CounterResetHint, Histogram
from sextant.prometheus.model.labels import Labels


def aggregate_histograms(node: Aggregation, frame: Frame, groups: Groups, floats: Frame, notes: Annotations) -> Frame:
    """Add the sum or mean of each group's histograms in ``frame`` to ``floats``, the aggregate of its floats.

    ``floats`` and the result have one row per group. A group with both kinds of sample at a step gives no result.
    """
    is_histogram = frame.is_histogram
    has_histograms = groups.counts(is_histogram) > 0
    if (floats.present & has_histograms).any():
        notes.warn(f"{MIXED_KINDS} aggregation", node.expr.span)
    present = floats.present ^ has_histograms
    has_histogram_result = present & has_histograms
    if (cells := _combine_tables(node, frame, groups, has_histogram_result, notes)) is not None:
        return Frame(floats.labels, floats.values, present, cells, floats.drops_name)
    histograms: Objects = np.full(present.shape, None, dtype=object)
    input_histograms = histograms_of(frame)
    for group, column in np.argwhere(has_histogram_result).tolist():
        rows = [row for row in np.flatnonzero(groups.ids == group).tolist() if is_histogram[row, column]]
        parts = [input_histograms[row, column] for row in rows]
        combined = _combine_histograms(node, parts, [frame.labels[row] for row in rows], notes)
        histograms[group, column] = combined
        present[group, column] = combined is not None
    return Frame(floats.labels, floats.values, present, histograms, floats.drops_name)


def _combine_tables(
    node: Aggregation, frame: Frame, groups: Groups, has_histogram_result: Bools, notes: Annotations
) -> HistogramCells | None:
    """Return the sum or mean of columnar histograms for the groups and steps ``has_histogram_result``.

    Return None if they must be combined one by one, as when a group has histograms with different bucket schemas.
    """
    if not isinstance(frame.histograms, HistogramCells):
        return None
    by_schema: dict[BucketSchema, list[tuple[Ints, HistogramTable]]] = {}
    for cells, table in frame.histograms.by_table(frame.present & has_histogram_result[groups.ids]):
        by_schema.setdefault(table.schema, []).append((cells, table))
    index, results = np.full(has_histogram_result.size, -1), list[GroupSums]()
    for parts in by_schema.values():
        cells, table = np.concatenate([cells for cells, _ in parts]), concatenated([table for _, table in parts])
        if len(parts) > 1:
            cells, table = np.sort(cells), table.take(cells.argsort())
        rows, columns = np.divmod(cells, has_histogram_result.shape[1])
        # ``cells`` index the flattened (series, steps) input, and ``targets`` the flattened (groups, steps) result.
        targets, ids = np.unique(groups.ids[rows] * has_histogram_result.shape[1] + columns, return_inverse=True)
        if (index[targets] >= 0).any() or irregular_rows(table).any():
            return None
        index[targets] = np.arange(len(targets)) + sum(len(result.table) for result in results)
        results.append(group_sums(table, Groups(ids, len(targets)), is_mean=node.op == "avg"))
        if not np.isfinite(results[-1].table.numbers).all():
            return None
    if any(result.has_conflict for result in results):
        notes.warn(reset_conflict("aggregation"), node.expr.span)
    return HistogramCells(index.reshape(has_histogram_result.shape), tuple(result.table for result in results))


def _combine_histograms(
    node: Aggregation, parts: list[Histogram], labels: list[Labels], notes: Annotations
) -> Histogram | None:
    try:
        if node.op == "avg":
            running = mean(parts)
        else:
            running = HistogramSum(parts[0])
            for part in parts[1:]:
                running.add(part)
    except IncompatibleHistogramsError:
        mismatch_index = next(index for index, part in enumerate(parts) if (part.schema < -4) != (parts[0].schema < -4))
        notes.warn(mixed_schemas(metric_name(labels[mismatch_index])), node.expr.span)
        return None
    if {CounterResetHint.RESET, CounterResetHint.NO_RESET} <= {part.reset_hint for part in parts}:
        notes.warn(reset_conflict("aggregation"), node.expr.span)
    if running.is_reconciled:
        notes.info(reconciled_bounds("aggregation"), node.expr.span)
    return running.result()
