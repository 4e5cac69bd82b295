"""Applies the units of a commit to the copy, as their controllers would reconcile them.

A unit goes after the one that deploys its owner, and after its dependencies. Controllers retry, so a unit that is
refused is tried again for as long as others succeed. Pruning follows, and may make room for another attempt.
Then all owners act again; see ``convergence``.
"""

from collections.abc import Container, Iterator
from dataclasses import replace
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.wording import listing
from sextant._tools.plan.api_groups import is_custom
from sextant._tools.plan.caveats import Caveat
from sextant._tools.plan.changes.chart_values import read_chart, unread_values
from sextant._tools.plan.gaps import UnknownDeployment
from sextant._tools.plan.gitops.convergence import Convergence
from sextant._tools.plan.gitops.model import Policy, RenderError, Step
from sextant._tools.plan.gitops.pruning import Pruner
from sextant._tools.plan.gitops.steps import StepRunner
from sextant._tools.plan.gitops.walk import Commit, Outcome, Walker
from sextant._tools.plan.gitops.writer import UNKNOWN_API, Writer
from sextant._tools.plan.model import Applied, Refusal
from sextant._tools.plan.report import Entry, Unchecked
from sextant._tools.plan.tools import UnavailableError

_FORCE = "spec.upgrade.force"
"""It makes a client-side upgrade replace objects, and has no effect on a server-side one."""
_AS_INSTALLED = "it was taken to be server-side, as for an install since Flux 2.8. Otherwise unknown fields pass."


class Reconciliation:
    """Takes the copy to the commit ``head``, whose tree is ``root``. With a ``base``, only what differs is applied."""

    def __init__(
        self,
        walker: Walker,
        writer: Writer,
        root: Path,
        head: Commit,
        base: Commit | None,
        refused_in_base: Container[str],
    ) -> None:
        self._refused_in_base = refused_in_base
        self._walker = walker
        self._writer = writer
        self._root = root
        self._head = head
        self._base = base
        self._applied = Applied(followed=set(head))
        self._pruner = Pruner(walker, writer, self._applied, head, base or {})
        self._convergence = Convergence(writer, self._pruner, self._applied, head, base or {})
        self._changed = {ref for ref, outcome in head.items() if not outcome.is_same((base or {}).get(ref))}
        self._installed = {ref for ref in head if writer.stored(ref)}
        self._failed = {ref for ref in self._changed if isinstance(head[ref].error, RenderError)}
        self._attempts: dict[ObjectRef, StepRunner] = {}
        self._guessed_methods: set[ObjectRef] = set()

    async def run(self) -> Applied:
        units = [one for one in self._in_order() if one.ref in self._changed]
        pending = [one for one in units if not one.error and not one.policy.is_suspended]
        unpruned: list[Outcome] = []
        while True:
            for number, outcome in enumerate(pending, 1):
                self._walker.progress(f"Applying the commit: {number:,} of {len(pending):,}")
                await self._attempt(outcome)
            succeeded = [one for one in pending if one.ref not in self._failed]
            pending = [one for one in pending if one.ref in self._failed]
            unpruned += (one for one in succeeded if one.ref in self._attempts)
            if not succeeded and not unpruned:
                break
            if not succeeded:
                await self._prune(unpruned)
                unpruned = []
        for outcome in units:
            self._report(outcome)
        await self._convergence.run(self._failed)
        return self._applied

    def _in_order(self) -> list[Outcome]:
        """Sort the units. A cycle is cut, since units may well deploy each other's owners."""
        graph = {ref: list(self._predecessors(outcome)) for ref, outcome in self._head.items()}
        while True:
            try:
                return [self._head[ref] for ref in TopologicalSorter(graph).static_order()]
            except CycleError as error:
                cycle = error.args[1]
                graph[cycle[1]].remove(cycle[0])
                self._report_cycle(cycle)

    def _report_cycle(self, cycle: list[ObjectRef]) -> None:
        def is_deadlock(commit: Commit) -> bool:
            return all(second in commit and first in commit[second].depends_on for first, second in pairwise(cycle))

        is_untouched = is_deadlock(self._base or {}) and self._changed.isdisjoint(cycle)
        if is_deadlock(self._head) and not is_untouched:
            message = f"these wait for each other: {listing(sorted(set(cycle)))}"
            self._applied.refusals.append(Refusal(min(cycle), "dependency", message))

    def _predecessors(self, outcome: Outcome) -> Iterator[ObjectRef]:
        return (ref for ref in (outcome.parent, *outcome.depends_on) if ref and ref in self._head)

    def _blocker(self, outcome: Outcome) -> ObjectRef | None:
        """Return the unit that keeps this one from being applied."""
        parent = self._head[outcome.parent] if outcome.parent else None
        if parent and parent.policy.is_suspended and parent.ref in self._changed:
            return parent.ref
        return next((ref for ref in self._predecessors(outcome) if ref in self._failed), None)

    async def _attempt(self, outcome: Outcome) -> None:
        ref = outcome.ref
        self._failed.discard(ref)
        if self._blocker(outcome):
            self._failed.add(ref)
            return
        if ref not in self._attempts:
            if outcome.policy.upgrade_method and ref in self._installed:
                outcome.policy = self._upgrading(outcome)
            if await self._is_in_sync(outcome):
                return
            await self._compare_with_deployed(outcome)
        if any(dependency in self._attempts for dependency in outcome.depends_on):
            await self._writer.copy.settle()
        is_new = ref not in self._installed and outcome.parent is not None
        runner = self._attempts[ref] = StepRunner(self._writer, outcome.policy, {} if is_new else self._earlier(ref))
        await runner.run(steps_of(outcome, is_new=is_new))
        if any(not self._may_be_served(refusal) for refusal in runner.refusals):
            self._failed.add(ref)

    def _upgrading(self, outcome: Outcome) -> Policy:
        """Return the policy of a release's upgrade. "auto" keeps the last method, which the objects' managers show."""
        policy = outcome.policy
        if policy.upgrade_method != "auto":
            return policy.applying(by_server=policy.upgrade_method == "enabled")
        refs = self._writer.kinds.by_ref(outcome.rendered.objects, policy.namespace)
        methods = set()
        for live in filter(None, map(self._writer.stored, refs)):
            entries = live["metadata"].get("managedFields") or ()
            operations = {one.get("operation") for one in entries if one.get("manager") == policy.field_manager}
            if operations and self._walker.controllers[outcome.ref.group, outcome.ref.kind].mark_of(live):
                methods.add("Apply" in operations)
        if all(methods) and (self._writer.is_of_commit or not methods):
            self._guessed_methods.add(outcome.ref)
        return policy.applying(by_server=all(methods)) if methods else policy

    def _earlier(self, ref: ObjectRef) -> dict[ObjectRef, JSONObject]:
        before = (self._base or {}).get(ref)
        if not before or (before.policy.is_suspended and not self._writer.is_of_commit):
            return {}
        return self._writer.kinds.by_ref(before.rendered.objects, before.policy.namespace)

    def _has_new_inputs(self, outcome: Outcome) -> bool:
        return any(ref in self._writer.written for ref in (outcome.ref, *outcome.inputs))

    async def _is_in_sync(self, outcome: Outcome) -> bool:
        """Whether the cluster's controller has nothing to do, so that no hook runs and no random value changes."""
        live = self._writer.stored(outcome.ref)
        if self._base is not None or not live or self._has_new_inputs(outcome):
            return False
        is_owner_exact = outcome.parent and self._head[outcome.parent].policy.is_server_side(outcome.owner)
        if is_owner_exact and outcome.unit and outcome.unit.is_current(live):
            return True
        steps = steps_of(outcome, is_new=False)
        if outcome.policy.tolerates:
            tolerant = replace(outcome.policy, adjusts=outcome.policy.tolerates)
            if not await self._differs(replace(outcome, policy=tolerant), steps):
                outcome.policy = tolerant
        if any(step.is_hook for step in steps) and not await self._differs(outcome, steps):
            outcome.rendered = replace(
                outcome.rendered, steps=[step for step in outcome.rendered.steps if not step.is_hook]
            )
        return False

    async def _differs(self, outcome: Outcome, steps: list[Step]) -> bool:
        for obj in (obj for step in steps if not step.is_hook for obj in step.objects if not step.only_creates(obj)):
            if await self._writer.would_change(await self._writer.placed(obj, outcome.policy), outcome.policy):
                return True
        return False

    async def _compare_with_deployed(self, outcome: Outcome) -> None:
        """Name the values that a chart no longer reads, and uninstall a release that gets another identity."""
        ref = outcome.ref
        before = (self._base or {}).get(ref)
        if not before and outcome.rendered.charts and ref in self._walker.live and self._has_new_inputs(outcome):
            before = await self._walker.as_deployed(self._root, ref)
        if not before or not before.unit or not outcome.unit:
            return
        for old, new in zip(before.rendered.charts, outcome.rendered.charts, strict=False):
            self._applied.notes += unread_values(
                ref, read_chart(old.path), read_chart(new.path), new.values, old.values
            )
        if moved := [
            key for key, value in outcome.unit.identity.items() if before.unit.identity.get(key, value) != value
        ]:
            message = f"is uninstalled and installed anew, since the release gets another {listing(moved)}"
            self._applied.notes.append(Entry("deleted", ref, message))
            await self._pruner.uninstall(ref, before.policy)
            await self._writer.copy.settle()
            self._installed.discard(ref)

    async def _prune(self, outcomes: list[Outcome]) -> None:
        for outcome in outcomes:
            before = (self._base or {}).get(outcome.ref, outcome)
            await self._pruner.prune(outcome, self._earlier(outcome.ref) or None, before.policy)
        await self._writer.copy.settle()

    def _may_be_served(self, refusal: Refusal) -> bool:
        """Whether an unknown API may come with a part that could not be rendered, or a cluster that was not read."""
        if refusal.by != UNKNOWN_API:
            return False
        if not is_custom(refusal.object.group):  # an alpha or an old one that the base commit uses too
            return refusal.message in self._refused_in_base
        unrendered = (one for one in self._head.values() if isinstance(one.error, UnavailableError))
        return any(map(self._has_new_inputs, unrendered))

    def _report(self, outcome: Outcome) -> None:
        ref = outcome.ref
        applied = self._applied
        if runner := self._attempts.get(ref):
            applied.not_checked += runner.not_checked
            applied.refusals += runner.deadlocks
            if runner.refusals and ref in self._guessed_methods and outcome.policy.is_server_side(outcome.owner):
                applied.caveats.append(Caveat(f"How {ref} was last applied is unknown; {_AS_INSTALLED}"))
            for refusal in runner.refusals:
                if self._may_be_served(refusal):
                    reason = f"{refusal.message}, as far as can be seen here"
                    applied.not_checked.append(Unchecked(UnknownDeployment.title(ref), reason, refusal.object))
                else:
                    applied.refusals.append(refusal)
            is_known = ref in self._installed and ref not in self._guessed_methods
            ignores_force = is_known and outcome.policy.is_server_side(outcome.owner)
            gaps = outcome.rendered.not_checked
            applied.not_checked += (gap for gap in gaps if not (ignores_force and gap.what == _FORCE))
        elif outcome.policy.is_suspended:
            applied.not_checked.append(UnknownDeployment.of(ref, "it is suspended"))
        elif not outcome.error and (blocker := self._blocker(outcome)):
            reason = f"it waits for {blocker}, which is not applied"
            applied.not_checked.append(UnknownDeployment.of(ref, reason))


def steps_of(outcome: Outcome, *, is_new: bool) -> list[Step]:
    wanted = {"always", "install" if is_new else "upgrade"}
    return [step for step in outcome.rendered.steps if step.objects and step.on in wanted]
