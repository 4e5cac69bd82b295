"""Evaluation of operators on sparse frames, one interval of steps at a time.

PromQL's operators and instant functions treat every step on its own, so each interval can use the dense implementation
with only the series that are present in it.
"""

from collections.abc import Callable, Sequence

import numpy as np

from sextant._systems.prometheus.promql.values import sparse
from sextant._systems.prometheus.promql.values.frames import Floats, Frame
from sextant._systems.prometheus.promql.values.source import Guard
from sextant._systems.prometheus.promql.values.sparse import SparseFrame

type DenseValue = Frame | Floats


def evaluate_in_intervals(
    operands: Sequence[DenseValue | SparseFrame],
    evaluate: Callable[[list[DenseValue], slice], DenseValue],
    guard: Guard,
    max_steps: int = 0,
) -> DenseValue | SparseFrame:
    """Evaluate an operator at all steps. ``evaluate`` gives its result for dense operands at a slice of the steps.

    At least one operand is a vector. ``max_steps``, if given, limits the length of an interval.

    Raises:
        TooManySamplesError: the result has more samples than the query may hold.

    """
    sparse_operands = [SparseFrame.of(operand) if isinstance(operand, Frame) else operand for operand in operands]
    vectors = [operand for operand in sparse_operands if isinstance(operand, SparseFrame)]
    count, limit = vectors[0].count, guard.limits.max_samples
    run_ends = np.cumsum([len(vector.offsets) for vector in vectors])
    scalars: list[Floats] = []
    parts: list[SparseFrame] = []
    sample_count = 0
    for first, end, run_indexes in sparse.partition(sparse.concatenated_runs(vectors), 0, count, limit, max_steps):
        guard.check()
        runs_by_vector = np.split(run_indexes, run_indexes.searchsorted(run_ends[:-1]))
        frames = (
            vector.between(first, end, vector_runs - (run_end - len(vector.offsets)))
            for vector, vector_runs, run_end in zip(vectors, runs_by_vector, run_ends, strict=True)
        )
        dense = [
            next(frames) if isinstance(operand, SparseFrame) else operand[first:end] for operand in sparse_operands
        ]
        result = evaluate(dense, slice(first, end))
        if isinstance(result, Frame):
            parts.append(SparseFrame.of(result, first, count))
            sample_count += len(parts[-1].values)
            guard.expect(sample_count)
        else:
            scalars.append(result)
    return np.concatenate(scalars) if scalars else sparse.compact(sparse.united(parts), limit)
