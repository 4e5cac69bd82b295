"""Runs one group of rule unit tests against a simulated clock."""

import json
import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from difflib import ndiff
from pathlib import Path
from typing import Final, NamedTuple

from sextant._shared.foundation.formats.go.durations import format_seconds
from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.promlib.model.durations import format_duration
from sextant._shared.promlib.model.histogram import Histogram
from sextant._shared.promlib.model.labels import Labels, labels_of
from sextant._systems.prometheus.memory import MemoryStorage
from sextant._systems.prometheus.model.storage import Sample
from sextant._systems.prometheus.promql import Engine, Limits, Options, ParseError, ParserOptions, QueryError
from sextant._systems.prometheus.promql.evaluation.vector_matching import labels_text
from sextant._systems.prometheus.promql.series_notation import (
    NotationError,
    describe_values,
    parse_metric,
    parse_samples,
    parse_values,
)
from sextant._systems.prometheus.rules.alerts import Alert, AlertState
from sextant._systems.prometheus.rules.evaluation import AlertContext
from sextant._systems.prometheus.rules.groups import Group, RuleOutputs
from sextant._systems.prometheus.rules.loader import Defaults, RulesError, load_groups
from sextant._systems.prometheus.rules.manager import querying
from sextant._systems.prometheus.rules.unittest_files import AlertTest, ExprTest, UnitTestGroup

MAX_STEPS: Final = 10_000_000
"""Maximum number of evaluation steps in one test."""
_INDENT: Final = " " * 12


@dataclass(frozen=True, slots=True)
class Settings:
    """Settings shared by all test groups of a file."""

    interval: float
    order: Mapping[str, int]
    rule_files: Sequence[Path]
    dialect: ParserOptions = field(default_factory=ParserOptions)
    removes_names_late: bool = False
    is_fuzzy: bool = False
    is_strict: bool = True
    """Whether unknown fields in rule files are refused."""
    shows_diff: bool = False


class _ComparableAlert(NamedTuple):
    """An alert, normalized so that expected and actual alerts can be compared."""

    labels: Labels
    annotations: Labels

    def __str__(self) -> str:
        return f"Labels:{labels_text(self.labels)}\nAnnotations:{labels_text(self.annotations)}"


class _Found(NamedTuple):
    """A sample, normalized so that expected and actual samples can be compared. Histograms are compared as text."""

    labels: Labels
    value: float
    histogram: str

    def __str__(self) -> str:
        return f"{labels_text(self.labels)} {self.histogram or _exponent(self.value)}"


def _exponent(value: float) -> str:
    """Format a float in scientific notation, like Go's ``E`` format."""
    if not math.isfinite(value):
        return "NaN" if math.isnan(value) else "+Inf" if value > 0 else "-Inf"
    digits = max(len(repr(value).partition("e")[0].replace(".", "").lstrip("-0").rstrip("0")) - 1, 0)
    return f"{value:.{digits}E}"


def ignore(expr: str, alerts: Sequence[Alert]) -> None:
    """Discard alerts. Rule unit tests use this in place of a notifier."""
    del expr, alerts


class UnitTestRunner:
    """Runs one test group of a ``promtool test rules`` file."""

    def __init__(self, group: UnitTestGroup, settings: Settings) -> None:
        self._group = group
        self._settings = settings
        self._start = float(group.start_timestamp)
        self.storage = MemoryStorage()
        step = round(settings.interval * 1000)
        options = Options(subquery_step=lambda _: step, removes_names_late=settings.removes_names_late)
        self.query = querying(Engine(options, settings.dialect), self.storage, Limits())

    def run(self) -> list[str]:
        """Run the tests and return the failures."""
        try:
            waiting = self._input()
            groups = self._groups()
        except RulesError as error:
            return list(error.problems)
        nameless = next((test for test in self._group.alert_rule_test if not test.alertname), None)
        if nameless is not None:
            where = f" (in TestGroup {self._group.name})" if self._group.name else ""
            time = format_duration(nameless.eval_time.milliseconds)
            reason = "an item under alert_rule_test misses required attribute alertname at eval_time"
            return [f"{reason} {time}{where}"]
        if self._group.last_time / self._settings.interval > MAX_STEPS:
            return [f"rules would be evaluated more than {MAX_STEPS} times"]
        problems, is_complete = self._evaluate(groups, waiting)
        if is_complete:
            for test in self._group.promql_expr_test:
                problems += self._check_expr(test)
        return problems

    def dump(self) -> Iterator[str]:
        """Yield the lines of the debug dump: all samples of the input series and of the rules."""
        span = math.floor(self._group.last_time) + 1
        yield f"DEBUG: Dump of all data (input_series and rules) at {format_seconds(span)}:"
        found = Engine().instant(f'{{__name__=~".+"}}[{span + 1}]', self.storage, round((self._start + span) * 1000))
        for row, labels in enumerate(found.labels):
            yield f"{labels_text(labels)} =>"
            for column in found.present[row].nonzero()[0].tolist():
                value = found.histograms.get(row, {}).get(column, float(found.values[row, column]))
                yield f"{describe_values(value)} @[{found.times[column]}]"

    def _input(self) -> list[Sample]:
        """Return the samples of the input series up to the last ``eval_time``, in order of time."""
        interval = float(self._group.interval)
        needed = math.floor(self._group.last_time / interval) + 2 if interval else None
        samples: dict[Labels, list[Sample]] = {}
        for line, series in enumerate(
            self._group.input_series, 2
        ):  # promtool writes a script, whose first line is another
            try:
                labels, values = parse_samples(f"{series.series} {series.values}", needed)
            except NotationError as error:
                raise RulesError((error.placed(line),)) from error
            samples[labels] = [
                Sample(labels, round((self._start + place * float(self._group.interval)) * 1000), value)
                for place, value in values.items()
            ]
        return sorted(
            (sample for timeseries in samples.values() for sample in timeseries), key=lambda sample: sample.time
        )

    def _groups(self) -> list[Group]:
        surroundings = AlertContext(self._group.external_labels, self._group.external_url)
        defaults = Defaults(
            float(self._group.interval),
            surroundings=surroundings,
            dialect=self._settings.dialect,
            is_strict=self._settings.is_strict,
        )
        groups = load_groups(self._settings.rule_files, defaults)
        return sorted(groups, key=lambda group: self._settings.order.get(group.name, 0))

    def _evaluate(self, groups: list[Group], waiting: list[Sample]) -> tuple[list[str], bool]:
        """Evaluate the rules at every interval, and run the alert tests that fall due.

        The input samples in ``waiting`` are appended as their time comes. Return the failures, and whether every
        evaluation succeeded.
        """
        problems: list[str] = []
        outlet = RuleOutputs(self.storage, ignore)
        tests = sorted(self._group.alert_rule_test, key=lambda test: float(test.eval_time))
        position = step = 0
        while (elapsed := step * self._settings.interval) <= self._group.last_time:
            time = self._start + elapsed
            until = position
            while until < len(waiting) and waiting[until].time <= round(time * 1000):
                until += 1
            self.storage.append(waiting[position:until])
            position = until
            for group in groups:
                group.evaluate(self.query, time, outlet)
            if failed := list(_rule_errors(groups, time)):
                return problems + failed, False
            while tests and float(tests[0].eval_time) < elapsed + self._settings.interval:
                problems += self._check_alerts(tests.pop(0), groups)
            step += 1
        return problems, True

    def _check_alerts(self, test: AlertTest, groups: list[Group]) -> Iterator[str]:
        rules = [rule for group in groups for rule in group.alerting_rules if rule.name == test.alertname]
        got = sorted(
            _ComparableAlert(alert.labels, tuple(sorted(alert.annotations.items())))
            for rule in rules
            for alert in rule.active_alerts
            if alert.state is AlertState.FIRING
        )
        expected = sorted(
            _ComparableAlert(
                labels_of({**alert.exp_labels, "alertname": test.alertname}),
                tuple(sorted(alert.exp_annotations.items())),
            )
            for alert in test.exp_alerts
        )
        if got != expected:
            name = f"    name: {self._group.name},\n" if self._group.name else ""
            time = format_duration(test.eval_time.milliseconds)
            shown = [_alerts_text(alerts).replace("\n", f"\n{_INDENT}") for alerts in (expected, got)]
            head = f"{name}    alertname: {test.alertname}, time: {time}, "
            if self._settings.shows_diff:
                lines = ndiff(_alert_lines(expected), _alert_lines(got))
                yield f"\n{_INDENT}".join([f"{head}\n        diff:", *(line for line in lines if line[0] != "?")])
                return
            yield f"{head}\n        exp:{shown[0]}, \n        got:{shown[1]}"

    def _check_expr(self, test: ExprTest) -> Iterator[str]:
        head = f"    expr: {quote(test.expr)}, time: {format_duration(test.eval_time.milliseconds)},"
        try:
            vector = self.query(test.expr, self._start + float(test.eval_time))
        except (ParseError, QueryError) as error:
            yield f"{head} err: {error}"
            return
        got = sorted((_found(labels, value) for labels, value in vector), key=lambda found: found.labels)
        expected: list[_Found] = []
        for sample in test.exp_samples:
            try:
                expected.append(_expected(sample.labels, sample.value, sample.histogram))
            except NotationError as error:
                yield f"{head} err: labels {quote(sample.labels)}: {error.placed()}"
                return
        expected.sort(key=lambda found: found.labels)
        if not self._is_same(expected, got):
            yield f"{head}\n        exp: {_samples_text(expected)}\n        got: {_samples_text(got)}"

    def _is_same(self, expected: list[_Found], got: list[_Found]) -> bool:
        return len(expected) == len(got) and all(
            (one.labels, one.histogram) == (other.labels, other.histogram)
            and (one.value == other.value or (self._settings.is_fuzzy and is_near(one.value, other.value)))
            for one, other in zip(expected, got, strict=True)
        )


def is_near(left: float, right: float) -> bool:
    """Whether two floats differ by one unit in the last place."""
    return right in (math.nextafter(left, -math.inf), math.nextafter(left, math.inf))


def _rule_errors(groups: list[Group], time: float) -> Iterator[str]:
    for group in groups:
        for rule in group.rules:
            if rule.status.last_error:
                yield f"    rule: {rule.name}, time: {format_seconds(round(time))}, err: {rule.status.last_error}"


def _alerts_text(alerts: list[_ComparableAlert]) -> str:
    if not alerts:
        return "[]"
    shown = [f"{place}:" + f"\n{alert}".replace("\n", "\n  ") for place, alert in enumerate(alerts)]
    return "[\n" + ",\n".join(shown) + "\n]"


def _alert_lines(alerts: list[_ComparableAlert]) -> list[str]:
    plain = [{"Labels": dict(alert.labels), "Annotations": dict(alert.annotations)} for alert in alerts]
    return json.dumps(plain, indent=2, ensure_ascii=False).splitlines()


def _samples_text(samples: list[_Found]) -> str:
    return ", ".join(map(str, samples)) or "nil"


def _found(labels: Labels, value: float | Histogram) -> _Found:
    if isinstance(value, Histogram):
        return _Found(labels, 0.0, describe_values(value))
    return _Found(labels, value, "")


def _expected(labels: str, value: float, histogram: str) -> _Found:
    """Parse an item of a rule unit test's ``exp_samples``. If ``histogram`` is given, it replaces ``value``.

    Raises:
        NotationError: the labels or the histogram are invalid.

    """
    found, end = parse_metric(labels) if labels else ((), 0)
    if labels[end:].strip():
        raise NotationError(f"unexpected {quote(labels[end:].strip())}")
    if not histogram:
        return _Found(found, value, "")
    values = parse_values(histogram)
    if len(values) != 1:
        raise NotationError(f"expected 1 value, got {len(values)}")
    if not isinstance(values[0].sample, Histogram):
        raise NotationError(f"expected histogram, got {histogram}")
    return _Found(found, value, describe_values(values[0].sample))
