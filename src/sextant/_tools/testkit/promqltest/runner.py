"""Runs the commands of a PromQL test script."""

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Final, NamedTuple

from sextant._systems.prometheus.memory import MemoryStorage
from sextant._systems.prometheus.model.storage import Sample
from sextant._systems.prometheus.promql import (
    EVERYTHING,
    Engine,
    Options,
    ParseError,
    ParserOptions,
    QueryError,
    Result,
    parse,
)
from sextant._systems.prometheus.promql.evaluation.plan import TIME_DEPENDENT
from sextant._systems.prometheus.promql.syntax.ast import Call, Expr, TimeShift, walk
from sextant._systems.prometheus.promql.syntax.rewriting import with_selectors
from sextant._tools.testkit.promqltest.compare import difference, vector_difference
from sextant._tools.testkit.promqltest.custom_buckets import native_forms
from sextant._tools.testkit.promqltest.script import Clear, Evaluation, Load, Text, parse_script

OPTIONS: Final = Options(removes_names_late=True, uses_start_times=True)
_OWN_TIMES: Final = re.compile(r"(start|end|range|step)\(\)")


class Failure(NamedTuple):
    """A failed check and its line in the test script."""

    line: int
    reason: str


@dataclass(slots=True)
class Outcome:
    passed: int = 0
    failures: list[Failure] = field(default_factory=list)


class _Ask(NamedTuple):
    query: str
    time: int


class _MismatchError(Exception):
    """A query's result differs from the expected one."""


def run_script(
    text: str, engine: Engine | None = None, new_storage: Callable[[], MemoryStorage] = MemoryStorage
) -> Outcome:
    """Run the PromQL test script ``text`` and return the outcome of its ``eval`` commands.

    Without ``engine``, a default PromQL engine is used. ``new_storage`` is called at the start and for each ``clear``.

    Raises:
        ScriptError: the script has a syntax error.

    """
    runner = _Runner(engine or Engine(OPTIONS, EVERYTHING), new_storage())
    outcome = Outcome()
    for command in parse_script(text):
        if isinstance(command, Evaluation):
            try:
                runner.evaluate(command)
            except _MismatchError as error:
                outcome.failures.append(Failure(command.line, str(error)))
            except Exception as error:  # noqa: BLE001 - a fault of the engine fails one evaluation, not those after it
                outcome.failures.append(Failure(command.line, f"unexpected error: {error!r}"))
            else:
                outcome.passed += 1
        elif isinstance(command, Clear):
            runner.storage = new_storage()
        else:
            try:
                runner.load(command)
            except ValueError as error:
                outcome.failures.append(Failure(command.line, str(error)))
    return outcome


class _Runner:
    def __init__(self, engine: Engine, storage: MemoryStorage) -> None:
        self._engine = engine
        self.storage = storage

    def load(self, command: Load) -> None:
        samples = list(_samples(command))
        if command.has_custom_buckets:
            samples += native_forms(command.series, command.step)
        if refused := self.storage.append(samples):
            sample, refusal = refused[0]
            raise ValueError(f"sample of {dict(sample.labels)} at {sample.time} ms was not taken: {refusal}")

    def evaluate(self, command: Evaluation) -> None:
        if command.step:
            self._check(command, command.query, lambda: self._range(command))
            return
        for ask in _asks(command, self._engine.dialect):
            result = self._check(command, ask.query, partial(self._instant, ask))
            if result is not None and command.matrix is None and command.text is None:
                self._check_as_range(command, ask)

    def _instant(self, ask: _Ask) -> Result:
        return self._engine.instant(ask.query, self.storage, ask.time)

    def _range(self, command: Evaluation) -> Result:
        return self._engine.range(command.query, self.storage, command.start, command.end, command.step)

    def _check(self, command: Evaluation, query: str, evaluate: Callable[[], Result]) -> Result | None:
        """Run a query by calling ``evaluate``, and check the outcome against what the ``eval`` command expects.

        Returns the result, or None for an expected failure. ``query`` is the text to quote in messages.
        """
        fails = command.expects.get("fail")
        try:
            result = evaluate()
        except (ParseError, QueryError) as error:
            if fails is None:
                raise _MismatchError(f"error evaluating {query}: {error}") from error
            if fails and not fails[0].matches(str(error)):
                raise _MismatchError(f"expected error {fails[0]} evaluating {query}, but got: {error}") from error
            return None
        if fails is not None:
            raise _MismatchError(f"expected error evaluating {query} but got none")
        _check_notes(command, query, result)
        if problem := difference(command, result):
            raise _MismatchError(f"{query}: {problem}")
        return result

    def _check_as_range(self, command: Evaluation, ask: _Ask) -> None:
        """Check that the middle step of a three-step range query equals the instant query's result."""
        if _OWN_TIMES.search(ask.query):
            return
        minute = 60_000
        try:
            result = self._engine.range(ask.query, self.storage, ask.time - minute, ask.time + minute, minute)
        except QueryError as error:
            raise _MismatchError(f"error evaluating {ask.query} in range mode: {error}") from error
        expected = replace(command, is_ordered=False)
        if not command.is_ordered and (problem := vector_difference(expected, result, 1)):
            raise _MismatchError(f"{ask.query} in range mode: {problem}")


def _samples(command: Load) -> Iterator[Sample]:
    for series in command.series:
        for position, value in enumerate(series.values):
            if value.sample is None:
                continue
            time = position * command.step
            distance = series.start_distances[position] if series.start_distances else None
            yield Sample(series.labels, time, value.sample, 0 if distance is None else time + distance)


def _check_notes(command: Evaluation, query: str, result: Result) -> None:
    for kind, found in (("warn", result.warnings), ("info", result.infos)):
        wanted = command.expects.get(kind)
        if f"no_{kind}" in command.expects and found:
            raise _MismatchError(f"unexpected {kind} annotations evaluating {query}: {list(found)}")
        if wanted is None:
            continue
        if not found:
            raise _MismatchError(f"expected {kind} annotations but none were found for {query}")
        _check_texts(kind, query, wanted, found)


def _check_texts(kind: str, query: str, wanted: list[Text], found: tuple[str, ...]) -> None:
    for text in wanted:
        if not any(map(text.matches, found)):
            raise _MismatchError(f"expected {kind} annotation {text} for {query}, found: {list(found)}")
    for note in found:
        if wanted and not any(text.matches(note) for text in wanted):
            raise _MismatchError(f"unexpected {kind} annotation {note!r} for {query}")


def _asks(command: Evaluation, dialect: ParserOptions) -> Iterator[_Ask]:
    """Yield the query as written, then pinned with ``@`` and evaluated at other times, which must not matter."""
    at = command.matrix[1] if command.matrix else command.start
    yield _Ask(command.query, at)
    try:
        expr = parse(command.query, dialect)
    except ParseError:
        return
    if any(isinstance(node, Call) and node.function.name in TIME_DEPENDENT for node in walk(expr)):
        return
    fixed = str(pinned(expr, at))
    for time in (-10 * at, 0, at // 5, at, 10 * at) if at else (-1000, 0, 1000):
        yield _Ask(fixed, time)


def pinned(expr: Expr, at: int) -> Expr:
    """Return ``expr`` with the PromQL modifier ``@``, set to ``at``, on every selector and subquery without a time."""

    def pin(shift: TimeShift) -> TimeShift:
        return shift if isinstance(shift.at, int) else replace(shift, at=at)

    return with_selectors(expr, pin)
