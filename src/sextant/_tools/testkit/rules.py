"""Unit tests of Prometheus rules in Python, with input series in promtool's notation.

::

    rules = Rules("alerts.yml")
    rules.series('up{job="api"}', "1x4 0x10")
    assert rules.alerts(at="7m") == []
    assert [alert["alertname"] for alert in rules.alerts(at="12m")] == ["InstanceDown"]
"""

from collections.abc import Iterable, Mapping
from dataclasses import replace
from os import PathLike
from pathlib import Path

from sextant._shared.foundation.registry import Registry
from sextant._shared.promlib.model.durations import parse_duration
from sextant._shared.promlib.model.labels import Labels
from sextant._systems.prometheus.functions.definition import UserFunction, installed_functions
from sextant._systems.prometheus.memory import MemoryStorage
from sextant._systems.prometheus.model.storage import Sample
from sextant._systems.prometheus.promql import EVERYTHING, Engine, Limits, Options
from sextant._systems.prometheus.promql.series_notation import Value, parse_series
from sextant._systems.prometheus.rules.alerts import AlertState
from sextant._systems.prometheus.rules.evaluation import AlertContext, Vector
from sextant._systems.prometheus.rules.groups import Group, RuleOutputs
from sextant._systems.prometheus.rules.loader import Defaults, load_groups
from sextant._systems.prometheus.rules.manager import querying
from sextant._systems.prometheus.rules.unittest import ignore


class Rules:
    """Evaluates rule files against test series. Simulated time starts at zero and advances as queries require.

    Rules and queries may call the installed PromQL functions, and those in ``functions``.

    Raises:
        RulesError: a rule file is invalid.

    """

    def __init__(
        self,
        *files: str | PathLike[str],
        interval: str = "1m",
        external_labels: Mapping[str, str] | None = None,
        external_url: str = "",
        functions: Iterable[UserFunction] = (),
    ) -> None:
        registry = Registry()
        registry.load_entry_points()
        by_name = {function.signature.name: function for function in (*installed_functions(registry), *functions)}
        dialect = replace(EVERYTHING, functions=tuple(function.in_process() for function in by_name.values()))
        self._files = [Path(file) for file in files]
        self._step = parse_duration(interval)
        surroundings = AlertContext(external_labels or {}, external_url)
        self._defaults = Defaults(self._step / 1000, surroundings=surroundings, dialect=dialect)
        self._series: dict[Labels, list[Value]] = {}
        self._engine = Engine(Options(subquery_step=lambda _: self._step), dialect)
        self._begin()

    def _begin(self) -> None:
        self._groups: list[Group] = load_groups(self._files, self._defaults)
        self._storage = MemoryStorage()
        self._query = querying(self._engine, self._storage, Limits())
        self._next = 0

    def series(self, name: str, values: str) -> None:
        """Add an input series. This may change the results for earlier times.

        ``name`` is the metric with its labels, such as ``up{job="api"}``. ``values`` gives one value per interval in
        promtool's notation, such as ``1x10 _ 0x5``.

        Raises:
            NotationError: the notation is invalid.

        """
        labels, parsed = parse_series(f"{name} {values}")
        self._series[labels] = parsed
        self._begin()

    def _advance(self, at: str) -> float:
        """Evaluate all rules up to the simulated time ``at``, such as "5m", and return that time in seconds."""
        until = parse_duration(at)
        if until < (self._next - 1) * self._step:
            self._begin()
        outlet = RuleOutputs(self._storage, ignore)
        while self._next * self._step <= until:
            time = self._next * self._step
            self._storage.append(
                [
                    Sample(labels, time, value)
                    for labels, values in self._series.items()
                    if self._next < len(values) and (value := values[self._next].sample) is not None
                ]
            )
            for group in self._groups:
                group.evaluate(self._query, time / 1000, outlet)
            self._next += 1
        return until / 1000

    def alerts(self, *, at: str, state: str = "firing") -> list[dict[str, str]]:
        """Return the sorted label sets of the alerts in ``state`` ("firing" or "pending") at a simulated time.

        ``at`` is a duration since the start, such as "5m".
        """
        self._advance(at)
        wanted = AlertState[state.upper()]
        return [
            dict(labels)
            for labels in sorted(
                alert.labels
                for group in self._groups
                for rule in group.alerting_rules
                for alert in rule.active_alerts
                if alert.state is wanted
            )
        ]

    def annotations(self, alert: str, *, at: str) -> list[dict[str, str]]:
        """Return the annotations of each firing alert named ``alert`` at the simulated time ``at``."""
        self._advance(at)
        return [
            dict(active.annotations)
            for group in self._groups
            for rule in group.alerting_rules
            if rule.name == alert
            for active in rule.active_alerts
            if active.state is AlertState.FIRING
        ]

    def errors(self, *, at: str) -> list[str]:
        """Return the last error of each rule that fails at the simulated time ``at``, a duration such as "5m"."""
        self._advance(at)
        return [rule.status.last_error for group in self._groups for rule in group.rules if rule.status.last_error]

    def query(self, expr: str, *, at: str) -> Vector:
        """Evaluate a PromQL instant query over the input series and the rules' output, at a time ``at`` like "5m".

        Raises:
            ParseError: the expression is invalid.
            QueryError: it cannot be evaluated.

        """
        return sorted(self._query(expr, self._advance(at)), key=lambda sample: sample[0])
