"""Lets every owner act again after a commit has been applied, until nothing changes.

Applying a commit can disturb objects that other owners declare: pruning deletes a namespace, the garbage collector
deletes dependents, an autoscaler sets the replicas, or two owners declare one object. In each round, the owners that
were deleted take their objects with them, and the owners that correct drift apply their disturbed objects again.

The rounds end in one of three ways for an object. It is as its owners declare it. Or it is gone although an owner
declares it, which is a problem. Or an owner has to repair it again and again, because another writer wants something
else. Such a fight is a problem if the commit starts it.
"""

from collections import Counter, defaultdict
from collections.abc import Container, Iterator
from dataclasses import replace
from typing import NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.resources import HORIZONTALPODAUTOSCALERS
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.snapshot import group
from sextant._tools.diagnosis.wording import listing
from sextant._tools.plan.flattening import flattened
from sextant._tools.plan.gitops.flux.kustomizations import rank
from sextant._tools.plan.gitops.kinds import Kinds
from sextant._tools.plan.gitops.model import Step
from sextant._tools.plan.gitops.pruning import Pruner
from sextant._tools.plan.gitops.walk import Commit, Outcome
from sextant._tools.plan.gitops.writer import Writer
from sextant._tools.plan.model import Applied
from sextant._tools.plan.names import located
from sextant._tools.plan.report import Entry

_MOST_REPAIRS = 2
"""How often an owner applies one object again. This bounds the rounds."""


class Declaration(NamedTuple):
    """An object as one owner renders it."""

    outcome: Outcome
    step: Step
    obj: JSONObject


class Convergence:
    """Reconciles the owners again until the copy is stable, and reports those that fight over an object.

    Create it before the commit is applied, since it watches the copy from then on.
    """

    def __init__(self, writer: Writer, pruner: Pruner, applied: Applied, head: Commit, base: Commit) -> None:
        self._writer = writer
        self._pruner = pruner
        self._applied = applied
        self._head = head
        self._base = base
        self._declared: dict[ObjectRef, list[Declaration]] = {}
        self._declared_before: dict[ObjectRef, list[Declaration]] = {}
        self._original: dict[ObjectRef, JSONObject] = {}
        """The edited and deleted objects, as they were before the commit."""
        self._edited: dict[ObjectRef, JSONObject] = {}
        """The objects that were edited or deleted since the last round, in their latest form."""
        self._deleted: dict[ObjectRef, JSONObject] = {}
        self._repairs: Counter[tuple[ObjectRef, ObjectRef]] = Counter()
        """By object and owner."""
        self._obstacles: dict[ObjectRef, str] = {}
        """Why a deleted object could not be created again."""
        writer.copy.subscribe(self._observe)

    def _observe(self, old: JSONObject | None, new: JSONObject | None) -> None:
        if old is None or old["kind"] in ("Event", "Lease", "Pod"):
            return
        is_deleted = new is None or bool(meta.deletion_timestamp(new))
        if is_deleted or _content(old) != _content(new or {}):
            ref = ObjectRef.of(old)
            self._original.setdefault(ref, old)
            self._edited[ref] = new or old
            if is_deleted:
                self._deleted[ref] = old

    async def run(self, failed: Container[ObjectRef]) -> None:
        """Let the owners correct drift, round by round.

        The ``failed`` ones could not apply the commit, so they repair nothing.
        """
        self._declared = _declarations(self._head, self._writer.kinds)
        self._declared_before = _declarations(self._base, self._writer.kinds)
        suspects = set(filter(self._has_changed_among_owners, self._declared))
        while True:
            await self._follow_deleted_owners()
            suspects.update(self._take_disturbed())
            repaired = set()
            for ref in sorted(suspects, key=lambda ref: (rank(self._declared[ref][0].obj), ref)):
                for declaration in sorted(self._declared[ref], key=self._is_new):
                    if declaration.outcome.ref not in failed and await self._repair(ref, declaration):
                        repaired.add(ref)
            if not repaired:
                break
            suspects = {ref for ref in repaired if len(self._declared[ref]) > 1}
        self._report_rivalries()
        self._report_self_deletions()
        self._applied.problems += self._losses()

    # the rounds

    async def _follow_deleted_owners(self) -> None:
        """Delete the objects of deleted owners, until no further owner goes.

        An owner may itself go with its namespace or with its own owner.
        """
        await self._writer.copy.settle()
        while owners := [ref for ref in self._deleted if self._pruner.has_to_follow(ref)]:
            for ref in owners:
                await self._pruner.follow_deletion(ref, self._deleted[ref])
            await self._writer.copy.settle()

    def _take_disturbed(self) -> list[ObjectRef]:
        """Return the declared objects that were deleted, or last edited by something other than an owner."""
        edited = self._edited
        self._edited = {}
        by_others = {ref for ref, obj in edited.items() if meta.resource_version(obj) not in self._writer.versions}
        return [ref for ref in edited if ref in self._declared and (ref in self._deleted or ref in by_others)]

    def _has_changed_among_owners(self, ref: ObjectRef) -> bool:
        """Whether an object has or had several owners, and the commit changes what one of them declares."""
        before = self._declared_before.get(ref, [])
        after = self._declared[ref]
        if len(before) < 2 and len(after) < 2:
            return False
        if not self._base:
            return ref in self._writer.written
        return [one.obj for one in before] != [one.obj for one in after]

    def _is_new(self, declaration: Declaration) -> bool:
        """Whether the commit changes a declaration. Its owner acts last, so that a fight ends on the commit's side."""
        before = self._declared_before.get(ObjectRef.of(declaration.obj), [])
        return all(one.obj != declaration.obj for one in before)

    async def _repair(self, ref: ObjectRef, declaration: Declaration) -> bool:
        """Apply an object again if its owner would. Return whether it was applied."""
        outcome, step, obj = declaration
        if self._repairs[ref, outcome.ref] == _MOST_REPAIRS or not await self._needs_repair(ref, declaration):
            return False
        live = self._writer.stored(ref)
        if refusal := await self._writer.apply(step.adjusts(obj, live) if live else obj, outcome.policy):
            if not live:
                self._obstacles[ref] = refusal.message
            elif refusal not in self._applied.refusals:
                self._applied.refusals.append(refusal)
            return False
        self._repairs[ref, outcome.ref] += 1
        if not live:
            self._writer.written[ref] = "changed"
        return True

    async def _needs_repair(self, ref: ObjectRef, declaration: Declaration) -> bool:
        outcome, step, obj = declaration
        policy = outcome.policy
        live = self._writer.stored(ref)
        if policy.is_suspended or policy.ignores(obj) or not self._exists(outcome.ref):
            return False
        if live is None:
            is_installed_anew = outcome.ref in self._deleted
            return ref in self._deleted and (policy.repairs != "nothing" or is_installed_anew)
        if policy.repairs != "edits" or step.only_creates(obj) or policy.ignores(live) or not self._exists(ref):
            return False
        tolerant = replace(policy, adjusts=policy.tolerates or policy.adjusts)
        return await self._writer.would_change(step.adjusts(obj, live), tolerant)

    def _exists(self, ref: ObjectRef) -> bool:
        live = self._writer.stored(ref)
        return live is not None and not meta.deletion_timestamp(live)

    # the findings

    def _report_rivalries(self) -> None:
        for ref, owners in group(self._repairs.keys()).items():
            fighters = [owner for owner in owners if self._repairs[ref, owner] == _MOST_REPAIRS]
            if len(fighters) > 1:
                self._report_fight(ref, fighters)
            elif fighters and (autoscaler := self._autoscaler_of(ref)):
                self._report_fight_over_replicas(ref, fighters[0], autoscaler)
            elif ref not in self._deleted:
                self._report_reversal(ref, owners)

    def _report_fight(self, ref: ObjectRef, owners: list[ObjectRef]) -> None:
        disputed = _disputed(self._declared[ref])
        is_new = not disputed <= _disputed(self._declared_before.get(ref, []))
        message = f"{listing(sorted(owners))} overwrite each other at every reconciliation"
        paths = listing(sorted(path for path, _ in disputed))
        entry = Entry("setting", ref, message, (f"They differ in {paths}.",) if disputed else ())
        self._report(entry, is_new=is_new)

    def _report_fight_over_replicas(self, ref: ObjectRef, owner: ObjectRef, autoscaler: ObjectRef) -> None:
        """Report that an owner and an autoscaler keep overwriting a workload's replicas.

        The fight is old if the autoscaler had overruled the same number before the commit.
        """
        wanted = _replicas(self._declared[ref][0].obj)
        former = [_replicas(one.obj) for one in self._declared_before.get(ref, [])]
        is_old = former == [wanted] and _replicas(self._original.get(ref, {})) != wanted
        message = f"{owner} sets its replicas back to {wanted} at every reconciliation, against {autoscaler}"
        entry = Entry("scale", ref, message, ("Remove spec.replicas from its manifest.",))
        self._report(entry, is_new=not is_old)
        self._applied.contested.add(ref)

    def _report_reversal(self, ref: ObjectRef, repairers: list[ObjectRef]) -> None:
        """Report each new owner of an object whose writes one of the ``repairers`` undoes.

        An owner that applies only once loses against one that corrects drift.
        """
        for loser in filter(self._is_new, self._declared[ref]):
            if loser.outcome.policy.repairs != "edits" and loser.outcome.ref not in repairers:
                message = f"{listing(repairers)} also declares it, and undoes what {loser.outcome.ref} applies"
                self._report(Entry("setting", ref, message), is_new=True)

    def _report(self, rivalry: Entry, *, is_new: bool) -> None:
        """Add a rivalry to the problems if it is new, or else to the existing ones.

        Without a base commit, it is unknown whether the commit starts it, so it is only a note.
        """
        if not self._base:
            self._applied.notes.append(rivalry)
        else:
            (self._applied.problems if is_new else self._applied.existing).append(rivalry)

    def _autoscaler_of(self, ref: ObjectRef) -> ObjectRef | None:
        for autoscaler in self._writer.copy.objects(HORIZONTALPODAUTOSCALERS):
            if ObjectRef.named_by(autoscaler["spec"]["scaleTargetRef"], meta.namespace(autoscaler)) == ref:
                return ObjectRef.of(autoscaler)
        return None

    def _report_self_deletions(self) -> None:
        for ref in sorted(self._pruner.self_deleted):
            cause = "It deploys its own manifest, and the commit removes that from what it renders."
            if lost := sorted(one for one in self._deleted if one != ref and self._is_lost(one)):
                message = f"prunes itself, and that deletes what it deploys: {listing(map(located, lost), 10)}"
                self._applied.problems.append(Entry("deleted", ref, message, (cause,)))
            else:
                self._applied.notes.append(
                    Entry("deleted", ref, "prunes itself, and deploys no later commit", (cause,))
                )

    def _is_lost(self, ref: ObjectRef) -> bool:
        return ref in self._declared and not self._exists(ref)

    def _losses(self) -> Iterator[Entry]:
        """Yield each remaining owner whose objects the commit deletes for good."""
        refused = {refusal.object for refusal in self._applied.refusals}
        lost: defaultdict[ObjectRef, list[ObjectRef]] = defaultdict(list)
        for ref in sorted(filter(self._is_lost, self._deleted.keys() - refused)):
            for outcome, step, obj in self._declared[ref]:
                if self._exists(outcome.ref) and not step.only_creates(obj):
                    lost[outcome.ref].append(ref)
        for owner, refs in lost.items():
            obstacle = next(filter(None, map(self._obstacles.get, refs)), "")
            detail = f"It cannot create them again: {obstacle}" if obstacle else "They are missing until its next sync."
            message = f"still declares what the commit deletes: {listing(map(located, refs), 10)}"
            yield Entry("deleted", owner, message, (detail,))


def _declarations(commit: Commit, kinds: Kinds) -> dict[ObjectRef, list[Declaration]]:
    found: defaultdict[ObjectRef, list[Declaration]] = defaultdict(list)
    for outcome in commit.values():
        for step in (step for step in outcome.rendered.steps if not step.is_hook and step.on == "always"):
            for ref, obj in kinds.by_ref(step.objects, outcome.policy.namespace).items():
                found[ref].append(Declaration(outcome, step, obj))
    return dict(found)


def _content(obj: JSONObject) -> JSONObject:
    return {key: value for key, value in obj.items() if key not in ("metadata", "status")}


def _disputed(declarations: list[Declaration]) -> set[tuple[str, str]]:
    """Return the paths and values that only some of the declarations have."""
    fields = [set(flattened(_content(one.obj))) for one in declarations]
    return set.union(*fields) - set.intersection(*fields) if fields else set()


def _replicas(obj: JSONObject) -> object:
    return (obj.get("spec") or {}).get("replicas")
