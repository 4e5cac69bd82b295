"""``sum`` and ``avg`` over native histograms."""

import numpy as np

from sextant._shared.promlib.model.histogram import CUSTOM_BUCKETS
from sextant._systems.prometheus.model.arrays import marked_cells, run_lengths, run_starts
from sextant._systems.prometheus.promql.columns.histogram_sums import histogram_sums
from sextant._systems.prometheus.promql.evaluation.vector_matching import metric_name
from sextant._systems.prometheus.promql.histograms.vectors import schemas_of
from sextant._systems.prometheus.promql.syntax.ast import Aggregation
from sextant._systems.prometheus.promql.values.annotations import MIXED_KINDS, Annotations, mixed_schemas
from sextant._systems.prometheus.promql.values.frames import Frame
from sextant._systems.prometheus.promql.values.grouping import Groups
from sextant._systems.prometheus.promql.values.histogram_cells import as_columns


def aggregate_histograms(node: Aggregation, frame: Frame, groups: Groups, floats: Frame, notes: Annotations) -> Frame:
    """Add the sum or mean of each group's histograms in ``frame`` to ``floats``, the aggregate of its floats.

    ``floats`` and the result have one row per group. A group with both kinds of sample at a step gives no result.
    """
    ranks, columns = marked_cells(frame.is_histogram[groups.order])
    rows = groups.order[ranks]
    targets, has_histograms = groups.ids[rows] * floats.present.shape[1] + columns, np.zeros_like(floats.present)
    has_histograms.flat[targets] = True
    if (floats.present & has_histograms).any():
        notes.warn(f"{MIXED_KINDS} aggregation", node.expr.span)
    is_summed, present = has_histograms & ~floats.present, floats.present & ~has_histograms
    if frame.histograms is None or not np.count_nonzero(is_summed):
        return Frame(floats.labels, floats.values, present, None, floats.drops_name)
    is_term = is_summed.take(targets)
    order = is_term.nonzero()[0][targets[is_term].argsort(kind="stable")]
    terms = as_columns(frame.histograms[rows[order], columns[order]])
    starts = run_starts(targets[order])
    sums = histogram_sums(terms, run_lengths(starts, len(order)), notes, node.expr.span, is_mean=node.op == "avg")
    if np.count_nonzero(is_mixed := sums.index < 0):
        # The warning names the first series whose kind of buckets differs from that of the series before it.
        changes = run_starts(schemas_of(terms) == CUSTOM_BUCKETS)
        culprits = changes[changes.searchsorted(starts[is_mixed], side="right")]
        for row in np.unique(rows[order[culprits]]).tolist():
            notes.warn(mixed_schemas(metric_name(frame.labels[row])), node.expr.span)
    cells = sums.spread(is_summed)
    return Frame(floats.labels, floats.values, present | (cells.index >= 0), cells, floats.drops_name)
