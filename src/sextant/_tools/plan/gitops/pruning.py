"""Deletes what a unit no longer renders, and what goes with a deleted owner."""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable
from functools import cached_property

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.apply.pruning import DATA_KINDS
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.wording import listing
from sextant._tools.plan.gitops.model import Policy, RenderError
from sextant._tools.plan.gitops.walk import Commit, Outcome, Walker
from sextant._tools.plan.gitops.writer import Writer
from sextant._tools.plan.model import Applied
from sextant._tools.plan.report import Entry, Unchecked
from sextant._tools.plan.source import FORBIDDEN
from sextant._tools.plan.tools import UnavailableError

_OWN_FINALIZERS = ("fluxcd.io", "argoproj.io")


class Pruner:
    """Finds an owner's objects by their marks. One that another owner has taken over in the meantime stays."""

    def __init__(self, walker: Walker, writer: Writer, applied: Applied, head: Commit, base: Commit) -> None:
        self._base = base
        self._head = head
        self._walker = walker
        self._writer = writer
        self._applied = applied
        self._marked: defaultdict[tuple[str, str], list[ObjectRef]] = defaultdict(list)
        self._deleted_owners: set[ObjectRef] = set()
        self.self_deleted: set[ObjectRef] = set()
        """The owners that have pruned their own manifests."""
        for obj in (obj for objects in writer.copy.snapshot.objects.values() for obj in objects):
            manager = meta.controller_of(obj)
            for (_, kind), controller in walker.controllers.items():
                if (not manager or manager.get("kind") == kind) and (mark := controller.mark_of(obj)):
                    self._marked[kind, mark].append(ObjectRef.of(obj))

    async def prune(self, outcome: Outcome, earlier: Collection[ObjectRef] | None, former: Policy) -> None:
        """Prune a unit. With the ``earlier`` objects, those of the base commit, only they can go.

        So can those that the ``former`` policy has left behind.
        """
        rendered = outcome.rendered
        policy = outcome.policy
        objects = [*(obj for step in rendered.steps for obj in step.objects), *(one.obj for one in rendered.withheld)]
        kept = self._writer.kinds.by_ref(objects, policy.namespace)
        own = self._marked[outcome.ref.kind, policy.mark]
        if earlier is not None:
            others = (ref for ref in own if ref not in earlier)
            own = [*earlier, *(ref for ref in others if (obj := self._writer.stored(ref)) and not former.prunes(obj))]
        elif outcome.ref in self._walker.live:
            self._name_unseen(outcome.ref, policy)
        await self._delete_all((ref for ref in own if ref not in kept), outcome.ref, policy, policy.prunes)
        for ref in sorted(set(earlier or ()) - kept.keys()):
            live = self._writer.stored(ref)
            resource = self._writer.kinds.any_version(ref.group, ref.kind)
            is_absent = not live and ref not in self._writer.written
            if is_absent and resource and not self._writer.copy.snapshot.has_seen(resource, ref.namespace):
                reason = f"it is removed from {outcome.ref}, but is not in the copy"
                self._applied.not_checked.append(Unchecked("deletions", reason, ref))
            if live and ref not in self._writer.written and not policy.prunes(live):
                self._applied.notes.append(
                    Entry("unused", ref, f"is removed from {outcome.ref}, which does not prune it")
                )

    async def uninstall(self, owner: ObjectRef, policy: Policy) -> None:
        """Delete an owner's objects. In a cluster made from the base commit, a shared one has an arbitrary mark."""
        own = set(self._marked[owner.kind, policy.mark])
        if self._writer.is_of_commit and owner.kind == "Kustomization" and (before := self._base.get(owner)):
            declared = self._writer.kinds.by_ref(before.rendered.objects, before.policy.namespace)
            own.update(ref for ref in declared if self._other_declarer(ref, owner))
        await self._delete_all(sorted(own), owner, policy, policy.cascades)
        self._name_orphans(owner, own, policy)
        self._name_unseen(owner, policy)

    def _name_orphans(self, owner: ObjectRef, own: set[ObjectRef], policy: Policy) -> None:
        """Add a note if an owner is deleted and takes none of its objects along."""
        left = {ref: obj for ref in own - self._writer.written.keys() if (obj := self._writer.stored(ref))}
        if left and left.keys() == own and not any(map(policy.cascades, left.values())):
            message = f"is deleted without its objects, which stay: {listing(sorted(left), 3)}"
            self._applied.notes.append(Entry("deleted", owner, message))

    def _name_unseen(self, owner: ObjectRef, policy: Policy) -> None:
        """Report that some of an owner's objects may be where their marks were not looked for."""
        snapshot = self._writer.copy.snapshot
        if policy.is_remote:
            place = "in another cluster"
        elif snapshot.namespaces is not None:
            place = "in namespaces that were not copied"
        elif not self._writer.is_of_commit and any(gap.reason == FORBIDDEN for gap in snapshot.gaps):
            place = "among the objects that could not be read"
        else:
            return
        self._applied.not_checked.append(Unchecked("deletions", f"what it deletes {place} is not known", owner))

    async def _delete_all(
        self, refs: Iterable[ObjectRef], owner: ObjectRef, policy: Policy, may_go: Callable[[JSONObject], bool]
    ) -> None:
        for ref in sorted(refs, key=lambda ref: ref.kind in {"Namespace", "CustomResourceDefinition"}):
            live = self._writer.stored(ref)
            if not live or not may_go(live):
                continue
            if owner.kind == "Kustomization" and (other := self._other_declarer(ref, owner)):
                self._name_shared(ref, owner, other)
            elif self._still_belongs(live, owner, policy):
                if ref == owner and ref not in self._deleted_owners:
                    self.self_deleted.add(ref)
                await self._delete(ref, live)
            elif ref.kind in DATA_KINDS or self._walker.controller_of(ref):
                message = f"moves away from {owner}, which deletes it if it is reconciled first"
                self._applied.notes.append(
                    Entry("deleted", ref, message, ("Turn off its pruning in an earlier commit.",))
                )

    @cached_property
    def _declarers(self) -> dict[ObjectRef, ObjectRef]:
        """Map each object to a Kustomization of the commit that applies it at every reconciliation."""
        declarers: dict[ObjectRef, ObjectRef] = {}
        for ref, outcome in self._head.items():
            if ref.kind == "Kustomization" and not outcome.policy.is_suspended:
                objects = [obj for obj in outcome.rendered.objects if not outcome.policy.ignores(obj)]
                declarers |= dict.fromkeys(self._writer.kinds.by_ref(objects, outcome.policy.namespace), ref)
        return declarers

    def _other_declarer(self, ref: ObjectRef, owner: ObjectRef) -> ObjectRef | None:
        """Return the Kustomization that goes on declaring an object, without having changed it in this plan."""
        other = self._declarers.get(ref)
        return other if other != owner and ref not in self._writer.written else None

    def _name_shared(self, ref: ObjectRef, owner: ObjectRef, other: ObjectRef) -> None:
        """Note that ``owner`` may prune an object that ``other`` still declares.

        Flux prunes an object only if it has the pruner's labels, which each Kustomization overwrites in its turn.
        """
        message = f"{owner} deletes it if it was the last to apply it, and {other} then creates it again"
        advice = "Turn off its pruning in an earlier commit."
        self._applied.notes.append(Entry("deleted", ref, message, (advice,)))
        if ref.kind in DATA_KINDS or self._walker.controller_of(ref):
            self._applied.not_checked.append(Unchecked("deletions", "what it holds may be lost in between", ref))

    def _still_belongs(self, live: JSONObject, owner: ObjectRef, policy: Policy) -> bool:
        if not policy.mark:
            return ObjectRef.of(live) not in self._writer.written
        return self._walker.controllers[owner.group, owner.kind].mark_of(live) == policy.mark

    async def _delete(self, ref: ObjectRef, live: JSONObject) -> None:
        if refusal := await self._writer.delete(ref):
            self._applied.refusals.append(refusal)
        else:
            await self.follow_deletion(ref, live)

    def has_to_follow(self, deleted: ObjectRef) -> bool:
        """Whether a deleted object is an owner whose own objects have not been dealt with."""
        return self._walker.controller_of(deleted) is not None and deleted not in self._deleted_owners

    async def follow_deletion(self, ref: ObjectRef, live: JSONObject) -> None:
        """Delete a deleted owner's objects, as the finalizers of Flux and Argo CD would, and remove the finalizers."""
        controller = self._walker.controller_of(ref)
        if controller and ref not in self._deleted_owners:
            self._deleted_owners.add(ref)
            self._applied.followed.add(ref)
            try:
                await self.uninstall(ref, controller.policy(live))
            except (RenderError, UnavailableError) as error:
                self._applied.not_checked.append(Unchecked(f"what goes with {ref}", str(error), ref))
        await self._finalize(ref)

    async def _finalize(self, ref: ObjectRef) -> None:
        """Remove the finalizers of the controllers whose work is done here."""
        live = self._writer.stored(ref) or {}
        others = [name for name in meta.finalizers(live) if not name.partition("/")[0].endswith(_OWN_FINALIZERS)]
        if others != meta.finalizers(live) and (resource := self._writer.kinds.any_version(ref.group, ref.kind)):
            await self._writer.client.patch(resource, ref.name, {"metadata": {"finalizers": others}}, ref.namespace)
