"""The PromQL engine, for instant and range queries."""

import numpy as np

from sextant.metrics.model.storage import Queryable
from sextant.metrics.promql.evaluation.evaluator import Evaluator
from sextant.metrics.promql.evaluation.plan import StepInvariance, Times, resolved
from sextant.metrics.promql.syntax.ast import Expr, MatrixSelector, StringLiteral, Subquery, unwrap, value_type
from sextant.metrics.promql.syntax.errors import QueryError
from sextant.metrics.promql.syntax.functions import ValueType
from sextant.metrics.promql.syntax.parser import ParserOptions, parse
from sextant.metrics.promql.values.annotations import Annotations
from sextant.metrics.promql.values.frames import Frame, Grid, Ints, drops_of, merged, stacked, without_reserved
from sextant.metrics.promql.values.histogram_stats import selectors_of_totals
from sextant.metrics.promql.values.result import Result
from sextant.metrics.promql.values.source import Guard, Limits, Options, Reader
from sextant.prometheus.model.histogram import Histogram

NO_LIMITS = Limits()


class Engine:
    """Evaluates expressions on any storage. It keeps no state: one engine may serve many threads."""

    def __init__(self, options: Options = Options(), dialect: ParserOptions = ParserOptions()) -> None:  # noqa: B008 - frozen
        self.options = options
        self.dialect = dialect

    def instant(self, query: str | Expr, source: Queryable, time: int, limits: Limits = NO_LIMITS) -> Result:
        """Evaluate an instant query at ``time``, in Unix milliseconds.

        Raises:
            ParseError: the query is invalid.
            QueryError: evaluation failed or exceeded a limit.

        """
        expr = parse(query, self.dialect) if isinstance(query, str) else query
        run = _Run(expr, str(query), Times(time, time, 0), Reader(source, self.options, Guard(limits)))
        kind = value_type(expr)
        if kind is ValueType.MATRIX:
            return run.matrix()
        if kind is ValueType.STRING:
            return run.text()
        return run.vector(kind)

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
        run = _Run(expr, str(query), Times(start, end, step), Reader(source, self.options, Guard(limits)))
        return run.vector(ValueType.MATRIX)


class _Run:
    """The state of one query evaluation."""

    def __init__(self, expr: Expr, query: str, times: Times, reader: Reader) -> None:
        self._expr = resolved(expr, times)
        self._query = query
        self._reader = reader
        reader.of_totals = frozenset(selectors_of_totals(expr))
        self._notes = Annotations()
        self._grid = Grid.between(times.start, times.end, times.step or 1)
        self._evaluator = Evaluator(self._grid, reader, self._notes, StepInvariance())

    def _result(self, kind: ValueType, frame: Frame, times: Ints) -> Result:
        return Result(
            kind,
            frame.labels,
            times,
            frame.values,
            frame.present,
            _by_row(frame),
            warnings=(*sorted(self._reader.warnings), *self._notes.warnings(self._query)),
            infos=self._notes.infos(self._query),
            samples=self._reader.guard.read,
            peak_samples=self._reader.guard.peak,
            series=self._reader.guard.series,
        )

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
        if not isinstance(value, Frame):
            value = Frame([()], value[np.newaxis, :], np.ones((1, len(value)), dtype=np.bool_))
        value = self._with_final_names(value.without_empty_rows())
        return self._result(kind, _in_order(value) if kind is ValueType.MATRIX else value, self._grid.times)

    def _with_final_names(self, frame: Frame) -> Frame:
        if not self._reader.options.removes_names_late or not drops_of(frame).any():
            return merged(frame)
        labels = [
            without_reserved(labels) if drops else labels
            for labels, drops in zip(frame.labels, drops_of(frame).tolist(), strict=True)
        ]
        return merged(Frame(labels, frame.values, frame.present, frame.histograms))

    @np.errstate(all="ignore")
    def matrix(self) -> Result:
        """Evaluate an instant query whose result is a range vector, and return the raw samples as a matrix result."""
        expr = unwrap(self._expr)
        if isinstance(expr, Subquery):
            frame, grid = self._evaluator.subquery(expr)
            frame = self._with_final_names(frame.without_empty_rows())
            return self._result(ValueType.MATRIX, _in_order(frame), grid.times)
        assert isinstance(expr, MatrixSelector)
        frame, times = self._evaluator.samples(expr)
        return self._result(ValueType.MATRIX, _in_order(frame), times)


def _in_order(frame: Frame) -> Frame:
    order = sorted(range(len(frame.labels)), key=frame.labels.__getitem__)
    return frame if order == list(range(len(order))) else frame.rows(np.array(order, dtype=np.int64))


def _by_row(frame: Frame) -> dict[int, dict[int, Histogram]]:
    found: dict[int, dict[int, Histogram]] = {}
    if frame.histograms is not None:
        for row, column in np.argwhere(frame.is_histogram).tolist():
            found.setdefault(row, {})[column] = frame.histograms[row, column]
    return found
