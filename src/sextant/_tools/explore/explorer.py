"""The exploration: clean runs, a quick run for each fault, and a patient second run before any accusation."""

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, replace

from sextant._tools.explore.blame import harmful_writes
from sextant._tools.explore.faults import ExploreError, Fault
from sextant._tools.explore.oracle import NEVER_SETTLES, STUCK, WRONGLY_DELETED, Difference, Reference
from sextant._tools.explore.planning import describe, plan_faults
from sextant._tools.explore.records import Record
from sextant._tools.explore.report import outputs
from sextant._tools.explore.results import Exploration, Result, Verdict
from sextant._tools.explore.run import RunSpec

CLEAN_RUNS = 3
_PATIENT_QUIET_SECONDS = 0.4
_LONG_HOLD_SECONDS = 32.0
"""Outlasts the default timeout of ``kubectl wait``."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ExploreOptions:
    budget: float
    patience: float
    jobs: int
    ignored: Sequence[str] = ()
    replay: Sequence[Fault] = ()


class Explorer:
    """Explores the run ``base``. ``execute`` carries out a run, and ``progress`` is given lines for the user."""

    def __init__(
        self,
        base: RunSpec,
        options: ExploreOptions,
        execute: Callable[[RunSpec], Awaitable[Record]],
        progress: Callable[[str], None],
    ) -> None:
        self._base, self._options, self._execute, self._progress = base, options, execute, progress
        self._patient = replace(
            base, patience=options.patience, quiet_seconds=_PATIENT_QUIET_SECONDS, hold_seconds=_LONG_HOLD_SECONDS
        )
        self._exploration = Exploration()
        self._tasks = asyncio.TaskGroup()
        self._deadline = asyncio.timeout(options.budget)
        self._clean: list[Record] = []
        self._control: asyncio.Task[Record] | None = None
        self._quick_slots = asyncio.Semaphore(options.jobs)
        # Patient runs mostly sleep, so they do not take the place of quick ones.
        self._patient_slots = asyncio.Semaphore(2 * options.jobs)
        self._is_serial = options.jobs == 1
        self._running = 0
        self._turn = asyncio.Condition()
        self._confirming: dict[frozenset[Difference], asyncio.Event] = {}
        self._confirmed: dict[frozenset[Difference], Result] = {}
        self._outwaiting: defaultdict[int, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._blocking_steps: set[int | None] = set()
        self._finished = 0

    async def explore(self) -> Exploration:
        """Explore until every fault has a verdict or the budget is spent.

        Raises:
            ExploreError: the scenario does not work without faults.

        """
        try:
            async with self._deadline, self._tasks:
                await self._begin()
        except TimeoutError:
            if self._exploration.signal:
                return self._exploration
            if not self._exploration.results:
                raise ExploreError(
                    "the budget ran out during the clean runs: the controller or the scenario hangs, "
                    "or needs a larger --budget"
                ) from None
            self._exploration.is_out_of_budget = True
        except ExceptionGroup as errors:
            raise errors.exceptions[0] from None
        return self._exploration

    def stop(self, signal: int = 0) -> None:
        """Make a running ``explore`` return what it has so far, as if the budget were spent or because of a signal."""
        self._exploration.signal = signal
        if not self._deadline.expired():
            self._deadline.reschedule(0)

    async def _begin(self) -> None:
        self._progress(f"Running the scenario {CLEAN_RUNS} times without faults")
        runs = [self._tasks.create_task(self._run_clean(number)) for number in range(CLEAN_RUNS)]
        records = [await run for run in runs]
        self._clean = [record for record in records if not record.unsettled]
        looping = next((record for record in records if record.unsettled), None)
        if looping and len(self._clean) < 2:
            found = Reference(records).compare(looping)
            self._exploration.results = [Result(None, "No fault is injected.", Verdict.FAILED, "", found, looping)]
            return
        first, reference = self._clean[0], Reference(self._clean, self._options.ignored)
        if not first.writes:
            raise ExploreError(f"the controller changed nothing during the scenario\n{outputs(first)}")
        faults = self._options.replay or plan_faults(self._clean)
        self._progress(
            f"Steps: {len(first.steps) - 1}, controller's writes: {len(first.writes)}, faults: {len(faults)}"
        )
        if not first.accepts_stale_reads:
            self._progress("No stale views: the controller asks only for consistent lists")
        self._exploration.masked = reference.masked()
        results = self._exploration.results = [Result(fault, describe(fault, first.steps)) for fault in faults]
        examinations = [self._tasks.create_task(self._examine(result, reference)) for result in results]
        if looping:
            reason = f"one of {CLEAN_RUNS} runs never settled: {looping.unsettled}"
            results.append(Result(None, "No fault is injected.", Verdict.INCONCLUSIVE, reason))
            self._finished += 1
        for examination in examinations:
            await examination
        if self._control:
            self._control.cancel()

    async def _run_clean(self, number: int) -> Record:
        record = await self._run(replace(self._base, skipped_revisions=17 * number), self._quick_slots)
        if record.error or (record.scenario_failure and not record.unsettled):
            problem = record.error or f"the scenario failed: {record.scenario_failure}"
            raise ExploreError(f"without any fault, {problem}\n{outputs(record)}")
        return record

    async def _run(self, spec: RunSpec, slots: asyncio.Semaphore) -> Record:
        async with slots:
            record, was_alone = await self._run_in_turn(spec)
            if record.has_port_conflict and not was_alone:
                if not self._is_serial:
                    self._progress("A fixed port is in use, so runs take turns. Turn the port off to run in parallel.")
                self._is_serial = True
                record, _ = await self._run_in_turn(spec)
        self._exploration.accesses |= record.accesses
        self._exploration.warnings.update(record.warnings)
        return record

    async def _run_in_turn(self, spec: RunSpec) -> tuple[Record, bool]:
        async with self._turn:
            await self._turn.wait_for(lambda: not (self._is_serial and self._running))
            self._running += 1
        is_alone = self._is_serial
        record = await self._execute(spec)
        async with self._turn:
            self._running -= 1
            self._turn.notify_all()
        return record, is_alone

    async def _inject(self, spec: RunSpec) -> Record:
        """Run a fault. If a wait of the scenario blocks it, try to outlast the wait, unless that has failed before."""
        record = await self._run(spec, self._quick_slots)
        if record.blocked_step is not None:
            async with self._outwaiting[record.blocked_step]:
                if record.blocked_step not in self._blocking_steps:
                    record = await self._run(replace(spec, hold_seconds=_LONG_HOLD_SECONDS), self._patient_slots)
                    self._blocking_steps.add(record.blocked_step)
        return record

    async def _examine(self, result: Result, reference: Reference) -> None:
        record = await self._inject(replace(self._base, fault=result.fault, reference=reference))
        is_complete = not record.error and record.blocked_step is None
        symptoms = frozenset(reference.compare(record, result.fault) if is_complete else ())
        if record.error or symptoms:
            result.verdict, result.reason = Verdict.INCONCLUSIVE, "it differed, and no time was left for a repeat"
            # Faults with equal symptoms wait for the first of them. Unless that is confirmed, each is repeated.
            repeated = asyncio.Event()
            if (first := self._confirming.setdefault(symptoms, repeated)) is not repeated:
                await first.wait()
            is_comparable = record.has_fired and not record.recovered_late and not record.error
            if is_comparable and (original := self._confirmed.get(symptoms)):
                result.verdict, result.duplicate_of = Verdict.FAILED, original
            else:
                self._progress(f"Repeating {result.name} with up to {self._options.patience:g} s to recover")
                await self._confirm(result, reference, symptoms)
            repeated.set()
        else:
            result.verdict, result.reason = _judge(record, [], symptoms)
        self._finished += 1
        self._progress(f"[{self._finished}/{len(self._exploration.results)}] {result.verdict}: {result.name}")
        for difference in result.differences:
            self._progress(f"  {difference.symptom}: {difference.subject}")

    async def _confirm(self, result: Result, reference: Reference, symptoms: frozenset[Difference]) -> None:
        if not self._is_serial:
            self._start_control()
        record = await self._run(replace(self._patient, fault=result.fault, reference=reference), self._patient_slots)
        found = reference.compare(record, result.fault)
        if _judge(record, found, symptoms)[0] is Verdict.FAILED:
            control = await self._start_control()
            if control.error or control.scenario_failure or control.unsettled:
                result.reason = "the scenario is unreliable: a further run without faults failed too"
                return
            reference = Reference([*self._clean, control], self._options.ignored)
            self._exploration.masked = reference.masked()
            found = reference.compare(record, result.fault)
        result.verdict, result.reason = _judge(record, found, symptoms)
        if result.verdict is Verdict.FAILED:
            result.differences, result.record = found, record
            result.causes = {difference: harmful_writes(difference, record, reference.names) for difference in found}
            self._confirmed[symptoms] = result

    def _start_control(self) -> asyncio.Task[Record]:
        """Start a clean run that waits as long as a patient one, to tell a fault's effects from those of time."""
        if self._control is None:
            self._control = self._tasks.create_task(self._run(self._patient, asyncio.Semaphore()))
        return self._control


def _judge(record: Record, found: Sequence[Difference], earlier: frozenset[Difference]) -> tuple[Verdict, str]:
    """Return the verdict on a run and its reason. ``earlier`` is what the first run with this fault showed."""
    before = {difference.symptom for difference in earlier}
    if record.error:
        return Verdict.INCONCLUSIVE, record.error
    if record.blocked_step is not None:
        step = record.steps[record.blocked_step]
        where = f"step {record.blocked_step} ({step.verb} {step.target})"
        return Verdict.NOT_FIRED, f"the scenario waits for the controller after {where}, so that state cannot be missed"
    if not record.has_fired:
        return Verdict.NOT_FIRED, "the write did not recur, or the controller had nothing to miss"
    if record.recovered_late:
        return Verdict.INCONCLUSIVE, "the scenario gave up while the controller was recovering; let it wait longer"
    seen = "; ".join(sorted(f"{difference.symptom}: {difference.subject}" for difference in {*earlier, *found}))
    if not found and not before & {WRONGLY_DELETED, NEVER_SETTLES}:  # more time cannot have undone these
        return Verdict.PASSED, f"only in a second run with more time; the first showed {seen}" if seen else ""
    if found and (STUCK in before or before & {difference.symptom for difference in found}):
        return Verdict.FAILED, ""
    return Verdict.INCONCLUSIVE, f"seen in only one of two runs: {seen}"
