"""The rule manager, which evaluates each rule group at its own interval."""

import asyncio
import logging
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final

from sextant._shared.foundation.component import Host, Status
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.concurrency.tasks import TaskSet
from sextant._shared.foundation.instruments import Meter
from sextant._shared.promlib.model.labels import NAME, Matcher, MatchOp
from sextant._systems.prometheus.model.keyed import Appendable
from sextant._systems.prometheus.model.storage import Queryable
from sextant._systems.prometheus.promql import Engine, Expr, Limits, QueryError, ValueType
from sextant._systems.prometheus.promql.evaluation.plan import Times
from sextant._systems.prometheus.querycost import Budget
from sextant._systems.prometheus.querylog import QueryLog
from sextant._systems.prometheus.rules.alerts import Notify
from sextant._systems.prometheus.rules.evaluation import ALERTS_FOR_STATE, Query, Vector
from sextant._systems.prometheus.rules.groups import Group, RuleOutputs
from sextant._systems.prometheus.rules.restore import Tolerance, restore
from sextant._systems.prometheus.summary import Summary

_CLEANUP_INTERVALS: Final = 2
"""Intervals to wait before marking a removed group's series stale, so that a renamed group can continue them."""


@dataclass(frozen=True, slots=True)
class ManagerOptions:
    """Options of the rule manager. Durations are in seconds."""

    resend_delay: float = 60.0
    budget: Callable[[], Budget] = Budget
    tolerance: Tolerance = field(default_factory=Tolerance)


@dataclass(slots=True)
class _Running:
    group: Group
    tasks: TaskSet
    is_evaluating: bool = False
    has_ended: bool = False
    successor: Group | None = None

    def can_go_on_with(self, group: Group) -> bool:
        return not self.has_ended and (self.is_evaluating or self.group.interval == group.interval)

    def hand_over(self) -> None:
        """Replace the group by its reloaded version, unless an evaluation is in progress."""
        if self.successor is not None and not self.is_evaluating:
            self.successor.take_over(self.group)
            self.group, self.successor = self.successor, None


class RuleManager:
    """The component that schedules and evaluates rule groups.

    ``groups`` and everything in it may be read at any time on the event loop's thread; it is plain data. Expressions
    are evaluated in threads, alerts change on the event loop's thread alone.
    """

    def __init__(
        self,
        engine: Engine,
        source: Queryable,
        storage: Appendable,
        notify: Notify,
        options: ManagerOptions = ManagerOptions(),
        *,
        query_log: QueryLog | None = None,
        local: Queryable | None = None,
    ) -> None:
        """Create the rule manager.

        The alerts' ``for`` state is restored from the storage ``local``, by default ``source``. That happens on the
        event loop's thread.
        """
        self._local = source if local is None else local
        self.meter = Meter()
        count = self.meter.counter
        self._evaluations = count("prometheus_rule_evaluations_total", "Evaluations of rules.", "rule_group")
        self._failures = count("prometheus_rule_evaluation_failures_total", "Those that failed.", "rule_group")
        self._missed = count("prometheus_rule_group_iterations_missed_total", "Evaluations skipped.", "rule_group")
        self._iterations = count("prometheus_rule_group_iterations_total", "Evaluations that were due.", "rule_group")
        self._rule_durations = Summary("prometheus_rule_evaluation_duration_seconds", "Time of a rule.")
        self._group_durations = Summary(
            "prometheus_rule_group_duration_seconds", "Time of a group.", (0.01, 0.05, 0.5, 0.9, 0.99)
        )
        self.meter.collectors["durations"] = self._duration_lines
        self._query_log = query_log or QueryLog()
        self._engine = engine
        self._source = source
        self._outlet = RuleOutputs(storage, notify, options.resend_delay)
        self._options = options
        self._running: dict[tuple[str, str], _Running] = {}
        self._host: Host | None = None
        self._logger = logging.getLogger("sextant.metrics.rules.manager")
        self._waiting: list[Group] = []
        self._is_first = True
        self._cleaning = TaskSet(self._crashed)

    @property
    def groups(self) -> list[Group]:
        """The loaded rule groups, in the order of the rule files."""
        return [running.group for running in self._running.values()] or list(self._waiting)

    async def start(self, host: Host) -> None:
        self._host = host
        self._logger = host.logger
        await self.update(self._waiting)
        host.report(Status.READY)

    async def stop(self) -> None:
        running, self._running = self._running, {}
        for evaluation in running.values():
            await evaluation.tasks.cancel()
        await self._cleaning.cancel()
        self._host = None

    async def update(self, groups: Sequence[Group]) -> None:
        """Replace the rule groups. Groups that remain finish their current evaluation and keep their alert state."""
        if self._host is None:
            self._waiting = list(groups)
            return
        awaits_state = self._is_first and bool(groups) and (bool(self._waiting) or self._may_have_alert_state())
        old, self._running = self._running, {}
        for group in groups:
            known = old.pop(group.key, None)
            if known is not None and known.group is group:
                self._running[group.key] = known
                continue
            if known is not None and known.can_go_on_with(group):
                known.successor = group
                known.hand_over()
                self._running[group.key] = known
                continue
            if known is not None:
                await known.tasks.cancel()
                group.take_over(known.group)
            elif awaits_state:
                for rule in group.alerting_rules:
                    rule.is_restored = False
            running = self._running[group.key] = _Running(group, TaskSet(self._crashed))
            running.tasks.spawn(self._run(running), name=f"rules {group.name}")
        for gone in old.values():
            await gone.tasks.cancel()
            self._cleaning.spawn(self._clean(gone.group), name=f"end series of {gone.group.name}")
        self._is_first = self._is_first and not groups

    def _may_have_alert_state(self) -> bool:
        """Whether the first groups have state to restore, if they come after the start, as PrometheusRule objects do.

        Otherwise they write ``ALERTS`` from their first evaluation, as those that a reload adds to Prometheus.
        """
        assert self._host is not None
        now = self._host.clock.now()
        start, end = round((now - self._options.tolerance.outage) * 1000), round(now * 1000)
        try:
            return any(self._local.series([[Matcher(NAME, MatchOp.EQUAL, ALERTS_FOR_STATE)]], start, end, 1))
        except OSError:
            return True  # restoring tries again, and reports a failure

    def _crashed(self, error: BaseException) -> None:
        self._logger.error("rules are no longer evaluated", exc_info=error)
        if self._host is not None:
            self._host.report(Status.DEGRADED, f"rules are no longer evaluated: {error}")

    async def _run(self, running: _Running) -> None:
        try:
            await self._repeat(running)
        finally:
            running.has_ended = True

    async def _repeat(self, running: _Running) -> None:
        """Evaluate a group until cancelled. After startup, alert state is restored at the second evaluation."""
        assert self._host is not None
        clock = self._host.clock
        slot = running.group.slot(clock.now()) + running.group.interval
        evaluations = 0

        def until_slot() -> float:
            return min(max(slot - clock.now(), 0.0), 2 * running.group.interval)

        async for attempt in every(until_slot, "rule evaluation", clock, self._logger):
            if slot - clock.now() > running.group.interval:  # the clock was set back
                slot = running.group.slot(clock.now()) + running.group.interval
                continue
            group, running.is_evaluating = running.group, True
            with attempt:
                await self._evaluate(group, slot)
                evaluations += 1
                if evaluations == 2:
                    self._restore(group)
            running.is_evaluating = False
            missed = max((clock.now() - slot) // group.interval - 1, 0.0)
            self._missed.inc(";".join(group.key), by=missed)
            self._iterations.inc(";".join(group.key), by=missed)
            if missed:
                missing = {"group": group.name, "missed": int(missed)}
                self._logger.warning("rules take longer than their interval", extra=missing)
            slot += (missed + 1) * group.interval
            running.hand_over()
            if running.group.interval != group.interval:
                slot = running.group.slot(clock.now()) + running.group.interval

    async def _evaluate(self, group: Group, time: float) -> None:
        assert self._host is not None
        clock = self._host.clock
        started = clock.monotonic()
        for rule in group.rules:
            began = clock.monotonic()
            query = querying(self._engine, self._source, self._options.budget().limits(clock))
            found = await asyncio.to_thread(group.ask, rule, query, time)
            if problem := group.settle(rule, found, time, self._outlet):
                self._logger.warning(
                    "a rule failed", extra={"group": group.name, "rule": rule.name, "problem": problem}
                )
            rule.status.evaluated_at = clock.now()
            rule.status.duration = clock.monotonic() - began
            self._rule_durations.observe(rule.status.duration, clock.monotonic())
            self._evaluations.inc(";".join(group.key))
            self._failures.inc(";".join(group.key), by=rule.status.health == "err")
            at, origin = round(time * 1000), {"ruleGroup": {"file": group.file, "name": group.name}}
            self._query_log.record(clock, rule.expr, Times(at, at, 0), rule.status.duration, origin)
        group.evaluated_at, group.duration = time, clock.monotonic() - started
        self._group_durations.observe(group.duration, clock.monotonic())
        self._iterations.inc(";".join(group.key))
        self._end_series(group, time)

    def _duration_lines(self) -> list[str]:
        now = self._host.clock.monotonic() if self._host else 0.0
        return [*self._rule_durations.lines(now), *self._group_durations.lines(now)]

    def _end_series(self, group: Group, time: float) -> None:
        try:
            group.end_series(time, self._outlet.storage)
        except OSError as error:
            self._logger.warning("stale markers were not written", extra={"group": group.name, "problem": str(error)})

    def _restore(self, group: Group) -> None:
        assert self._host is not None
        for rule in group.alerting_rules:
            if not rule.is_restored:
                try:
                    restore(rule, self._local, self._host.clock.now(), self._options.tolerance)
                except OSError as error:
                    told = {"rule": rule.name, "problem": str(error)}
                    self._logger.warning("alerts begin anew, as their state cannot be read", extra=told)
                rule.is_restored = True

    async def _clean(self, group: Group) -> None:
        """Mark the series of a removed group stale."""
        assert self._host is not None
        clock = self._host.clock
        time = clock.now()
        for rule in group.rules:
            group.ended |= rule.reported
        await clock.sleep(_CLEANUP_INTERVALS * group.interval)
        self._end_series(group, time)


def querying(engine: Engine, source: Queryable, limits: Limits) -> Query:
    """Return a function that runs a rule's instant query on the storage ``source``, within ``limits``.

    A scalar result becomes a series without labels. The function raises ``QueryError`` if the result is neither a
    vector nor a scalar.
    """

    def query(expr: str | Expr, time: float) -> Vector:
        result = engine.instant(expr, source, round(time * 1000), limits)
        if result.type not in (ValueType.VECTOR, ValueType.SCALAR):
            raise QueryError("rule result is not a vector or scalar")
        values = result.values[:, 0].tolist()
        for row, histograms in result.histograms.items():
            values[row] = histograms[0]
        return list(zip(result.labels, values, strict=True))

    return query
