"""Earlier releases' helpers of PromQL's aggregations and binary operators, in terms of today's."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import TypeAlias

import numpy as np

from sextant.metrics.promql.columns.reductions import group_means, group_variances
from sextant.metrics.promql.columns.slices import row_quantiles
from sextant.metrics.promql.evaluation.operators import Operand, Outcome, of_operands
from sextant.metrics.promql.syntax.ast import VectorMatching
from sextant.metrics.promql.values.frames import Bools, Floats, Ints
from sextant.metrics.promql.values.grouping import Groups, grouping_keys, numbered
from sextant.prometheus.model.histogram import Histogram
from sextant.prometheus.model.labels import Labels

Key: TypeAlias = Callable[[Labels], Labels]


def keeping(names: Iterable[str]) -> Key:
    return match_key(VectorMatching(labels=tuple(names), is_on=True))


def dropping(names: Iterable[str]) -> Key:
    return match_key(VectorMatching(labels=tuple(names)))


def match_key(matching: VectorMatching) -> Key:
    return lambda labels: grouping_keys([labels], matching.labels, is_without=not matching.is_on)[0]


def grouped(
    all_labels: Sequence[Labels], key: Key, known: dict[Labels, int] | None = None
) -> tuple[Ints, list[Labels]]:
    numbers = {} if known is None else known
    return numbered(map(key, all_labels), numbers), list(numbers)


def members(self: Groups) -> Iterator[tuple[Ints, Ints]]:
    """For each n, yield the groups that have an n-th series, and the rows of those series."""
    by_size = np.argsort(-self.sizes, kind="stable")
    for position in range(self.sizes.max(initial=0)):
        groups = by_size[: np.count_nonzero(self.sizes > position)]
        yield groups, self.order[self.starts[groups] + position]


def means(groups: Groups, values: Floats, present: Bools, counts: Ints) -> Floats:
    with np.errstate(all="ignore"):
        return np.where(counts > 0, group_means(groups, values, present), np.nan)


def variances(groups: Groups, values: Floats, present: Bools, counts: Ints) -> Floats:
    with np.errstate(all="ignore"):
        return np.where(counts > 0, group_variances(groups, values, present), np.nan)


@np.errstate(all="ignore")
def column_quantiles(values: Floats, present: Bools, q: Floats) -> Floats:
    counts = present.sum(axis=0)
    return np.where(counts > 0, row_quantiles(np.where(present, values, np.inf).T, counts, q), np.nan)


def compensated_columns(increment: Floats, total: Floats, rest: Floats) -> tuple[Floats, Floats]:
    """Add ``increment`` to ``total`` element-wise, as one step of Kahan summation.

    Return the new totals and the new compensation terms. ``rest`` holds the previous compensation terms.
    """
    new = total + increment
    is_larger = np.abs(total) >= np.abs(increment)
    lost = np.where(is_larger, (total - new) + increment, (increment - new) + total)
    return new, np.where(np.isinf(new), 0.0, rest + lost)


def of_floats(op: str, left: Floats, right: Floats) -> Outcome:
    left, right = np.broadcast_arrays(left, right)
    present = np.ones(left.shape, np.bool_)
    with np.errstate(all="ignore"):
        return of_operands(op, Operand(left, present), Operand(right, present))


def sample(self: Operand, row: int, column: int) -> float | Histogram:
    cells = np.zeros_like(self.present)
    cells[row, column] = True
    return self.samples(cells)[0]
