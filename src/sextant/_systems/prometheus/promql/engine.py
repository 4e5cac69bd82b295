"""The PromQL engine, for instant and range queries."""

from collections.abc import Mapping
from typing import Any, Final, NamedTuple

import numpy as np

from sextant._shared.promlib.model.histogram import Histogram
from sextant._shared.promlib.model.labels import Labels
from sextant._systems.prometheus.model.arrays import marked_cells
from sextant._systems.prometheus.model.sorting import label_order
from sextant._systems.prometheus.model.storage import Queryable
from sextant._systems.prometheus.promql.evaluation.evaluator import Evaluator
from sextant._systems.prometheus.promql.evaluation.plan import StepInvariance, Times, depends_on_times, resolved
from sextant._systems.prometheus.promql.syntax.ast import (
    Expr,
    MatrixSelector,
    Span,
    StringLiteral,
    Subquery,
    unwrap,
    value_type,
)
from sextant._systems.prometheus.promql.syntax.errors import QueryError
from sextant._systems.prometheus.promql.syntax.functions import ValueType
from sextant._systems.prometheus.promql.syntax.parser import ParserOptions, parse
from sextant._systems.prometheus.promql.values.annotations import Annotations
from sextant._systems.prometheus.promql.values.frames import Frame, Grid, Ints, merged, stacked, without_reserved
from sextant._systems.prometheus.promql.values.histogram_cells import as_columns, has_histogram
from sextant._systems.prometheus.promql.values.histogram_stats import selectors_of_totals
from sextant._systems.prometheus.promql.values.label_cache import RANGE_SHARE, LabelCache, reusable
from sextant._systems.prometheus.promql.values.result import Result, ResultHistograms, SparseResult
from sextant._systems.prometheus.promql.values.source import Guard, Limits, Options, Reader
from sextant._systems.prometheus.promql.values.sparse import SparseFrame, Vector

NO_LIMITS = Limits()
_MAX_PLANS: Final = 1024


class Engine:
    """Evaluates expressions on any storage. One engine may serve many threads."""

    def __init__(self, options: Options = Options(), dialect: ParserOptions = ParserOptions()) -> None:  # noqa: B008 - frozen
        self.options = options
        self.dialect = dialect
        self.label_cache = LabelCache()

    def instant(self, query: str | Expr, source: Queryable, time: int, limits: Limits = NO_LIMITS) -> Result:
        """Evaluate an instant query at ``time``, in Unix milliseconds.

        Raises:
            ParseError: the query is invalid.
            QueryError: evaluation failed or exceeded a limit.

        """
        expr = parse(query, self.dialect) if isinstance(query, str) else query
        run = _Run(expr, Times(time, time, 0), Reader(source, self.options, Guard(limits)), query)
        kind = value_type(expr)
        if kind is ValueType.MATRIX:
            return run.matrix()
        if kind is ValueType.STRING:
            return run.text()
        return self.label_cache.run(id(expr), lambda: run.vector(kind))

    def range(
        self, query: str | Expr, source: Queryable, start: int, end: int, step: int, limits: Limits = NO_LIMITS
    ) -> Result:
        """Evaluate a range query from ``start`` to ``end`` at every ``step``, all in milliseconds.

        Raises:
            ParseError: the query is invalid.
            QueryError: the expression is not a scalar or instant vector, or evaluation failed or exceeded a limit.

        """
        expr = parse(query, self.dialect) if isinstance(query, str) else query
        kind = value_type(expr)
        if kind not in (ValueType.VECTOR, ValueType.SCALAR):
            text = f'invalid expression type "{kind.documented}" for range query'
            raise QueryError(f"{text}, must be Scalar or instant Vector")
        if step <= 0:
            raise QueryError("zero or negative query resolution step widths are not accepted. Try a positive integer")
        run = _Run(expr, Times(start, end, step), Reader(source, self.options, Guard(limits)), query)
        return self.label_cache.run((id(expr), step), lambda: run.vector(ValueType.MATRIX), RANGE_SHARE)


class _Plan(NamedTuple):
    """An expression prepared for evaluation."""

    parsed: Expr
    resolved: Expr
    of_totals: frozenset[Span]
    invariance: StepInvariance


_plans: Final[dict[int, _Plan]] = {}
"""The plans that hold at any time, by the ``id`` of their parsed expression, which ``parse`` caches."""


def _plan(expr: Expr, times: Times) -> _Plan:
    plan = _plans.get(id(expr))
    if plan is None:
        plan = _Plan(expr, resolved(expr, times), frozenset(selectors_of_totals(expr)), StepInvariance())
        if not depends_on_times(expr):
            if len(_plans) >= _MAX_PLANS:
                _plans.clear()
            _plans[id(expr)] = plan
    return plan


class _Run:
    """The state of one query evaluation."""

    def __init__(self, expr: Expr, times: Times, reader: Reader, query: str | Expr) -> None:
        plan = _plan(expr, times)
        self._expr = plan.resolved
        self._query = query
        self._reader = reader
        reader.of_totals = plan.of_totals
        self._notes = Annotations()
        self._grid = Grid.between(times.start, times.end, times.step or 1)
        self._evaluator = Evaluator(self._grid, reader, self._notes, plan.invariance)

    def _result(self, kind: ValueType, frame: Vector, times: Ints) -> Result:
        guard = self._reader.guard
        query = str(self._query) if self._notes else ""
        others: dict[str, Any] = {
            "type": kind,
            "times": times,
            "histograms": _by_row(frame),
            "warnings": (*sorted(self._reader.warnings), *self._notes.warnings(query)),
            "infos": self._notes.infos(query),
            "samples": guard.read,
            "peak_samples": guard.peak,
            "series": guard.series,
        }
        if isinstance(frame, SparseFrame):
            return SparseResult(frame, **others)
        return Result(labels=frame.labels.copy(), values=frame.values, present=frame.present.copy(), **others)

    def text(self) -> Result:
        expr = unwrap(self._expr)
        assert isinstance(expr, StringLiteral)
        return Result(
            ValueType.STRING, [], self._grid.times, np.zeros((0, 1)), np.zeros((0, 1), np.bool_), text=expr.value
        )

    @np.errstate(all="ignore")
    def vector(self, kind: ValueType) -> Result:
        if not self._grid.count:
            return self._result(kind, stacked([], 0), self._grid.times)
        value = self._evaluator.evaluate(self._expr)
        if isinstance(value, np.ndarray):
            value = Frame([()], value[np.newaxis, :], np.ones((1, len(value)), dtype=np.bool_))
        value = self._with_final_names(value)
        return self._result(kind, _in_order(value) if kind is ValueType.MATRIX else value, self._grid.times)

    def _with_final_names(self, frame: Vector) -> Vector:
        if isinstance(frame, Frame):
            frame = frame.without_empty_rows()
        labels = frame.labels
        if self._reader.options.removes_names_late and frame.drops_name is not None:
            drops = frame.drops_name.tolist()
            labels = [without_reserved(old) if drop else old for old, drop in zip(labels, drops, strict=True)]
        if isinstance(frame, SparseFrame):
            return frame.relabeled(labels, frame.drops_name)
        return merged(Frame(labels, frame.values, frame.present, frame.histograms))

    @np.errstate(all="ignore")
    def matrix(self) -> Result:
        """Evaluate an instant query whose result is a range vector, and return the raw samples as a matrix result."""
        expr = unwrap(self._expr)
        if isinstance(expr, Subquery):
            frame, grid = self._evaluator.subquery(expr)
            return self._result(ValueType.MATRIX, _in_order(self._with_final_names(frame)), grid.times)
        assert isinstance(expr, MatrixSelector)
        frame, times = self._evaluator.samples(expr)
        return self._result(ValueType.MATRIX, _in_order(frame), times)


def _in_order(frame: Vector) -> Vector:
    if isinstance(frame, SparseFrame):
        return frame.relabeled(frame.labels, frame.drops_name, in_order=True)
    if len(frame.labels) < 2:
        return frame
    order = _label_order(frame.labels)
    return frame if order is None else frame.rows(order)


@reusable
def _label_order(series: list[Labels]) -> Ints | None:
    """Return the rows sorted by their labels, or None if they are in that order."""
    order = label_order(series)
    return None if order == list(range(len(order))) else np.array(order, dtype=np.int64)


def _by_row(frame: Vector) -> Mapping[int, Mapping[int, Histogram]]:
    if frame.histograms is None:
        return {}
    if isinstance(frame, Frame):
        cells = frame.is_histogram
        rows, columns = marked_cells(cells)
    else:
        cells = has_histogram(frame.histograms)
        rows, columns = np.arange(len(frame.labels)).repeat(frame.sample_counts)[cells], frame.columns[cells]
    return ResultHistograms(rows, columns, as_columns(frame.histograms[cells]))
