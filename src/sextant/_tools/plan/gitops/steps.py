"""Runs the steps of one unit on the copy: its objects, and the hooks around them."""

from collections.abc import Iterable, Mapping, Sequence
from itertools import groupby

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.resources import CORE_EVENTS
from sextant._shared.kube.kinds.workloads.rollout import is_awaited, is_rolled_out
from sextant._systems.kubernetes.controllers import pods
from sextant._systems.kubernetes.controllers.job import planning as jobs
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.caveats import Caveat
from sextant._tools.plan.gitops.flux.owners import with_metadata
from sextant._tools.plan.gitops.model import Policy, Step, digest
from sextant._tools.plan.gitops.secrets import is_encrypted
from sextant._tools.plan.gitops.writer import Writer
from sextant._tools.plan.model import Refusal
from sextant._tools.plan.report import Unchecked
from sextant._tools.simulation.outcomes import ANNOTATION_PREFIX

_HOOKS = Caveat("These hooks were assumed to succeed once started, and whatever their containers create is missing")
_DEADLOCK = "it gets ready only with an object of a later wave, and that wave waits until it is ready"
_IS_FINISHED = {("batch", "Job"): jobs.is_finished, ("", "Pod"): pods.is_finished}


class StepRunner:
    """Applies the steps of one unit to the copy, in one attempt.

    An object that equals its ``earlier`` form, that of the base commit, is not sent.
    """

    def __init__(self, writer: Writer, policy: Policy, earlier: Mapping[ObjectRef, JSONObject]) -> None:
        self.refusals: list[Refusal] = []
        self.deadlocks: list[Refusal] = []
        self.not_checked: list[Unchecked] = []
        self._writer = writer
        self._policy = policy
        self._earlier = earlier
        self._workloads: list[ObjectRef] = []
        self._overtaken: set[ObjectRef] = set()
        """The workloads that were stuck when a step would have waited for them."""

    async def run(self, steps: Sequence[Step]) -> None:
        """Apply the steps in their order, and stop after the first in which something is refused."""
        temporary: list[ObjectRef] = []
        for are_hooks, neighbours in groupby(steps, lambda step: step.is_hook):
            for step in neighbours:
                if step is not steps[0]:
                    await self._writer.copy.settle()
                if step.awaits_rollouts:
                    self._overtaken.update(filter(self._is_stuck, self._workloads))
                    self._workloads.clear()
                if are_hooks:
                    temporary += await self._run_hooks(step)
                else:
                    await self._apply(step)
                if self.refusals:
                    return
            if not self._policy.keeps_hooks:
                await self._remove_hooks(temporary)
                temporary.clear()
        await self._remove_hooks(temporary)
        if self._overtaken:
            await self._writer.copy.settle()
            self.deadlocks = [
                Refusal(ref, "sync wave", _DEADLOCK) for ref in sorted(self._overtaken) if not self._is_stuck(ref)
            ]

    def _is_stuck(self, ref: ObjectRef) -> bool:
        live = self._writer.stored(ref)
        return live is not None and not is_rolled_out(live)

    async def _apply(self, step: Step) -> None:
        for manifest in step.objects:
            obj = await self._writer.placed(manifest, self._policy)
            ref = ObjectRef.of(obj)
            live = self._writer.stored(ref)
            is_left = live and (step.only_creates(obj) or self._policy.ignores(live))
            if is_left or obj == self._earlier.get(ref) or self._policy.ignores(obj):
                continue
            if is_encrypted(obj):
                reason = "only the keys of its encrypted values can be read"
                self.not_checked.append(Unchecked("encrypted values", reason, ref, digest(obj)[:16]))
            if is_awaited(obj):
                self._workloads.append(ref)
            if live:
                obj = step.adjusts(obj, live)
            if refusal := await self._writer.apply(obj, self._policy, self._earlier.get(ref)):
                self.refusals.append(refusal)

    async def _run_hooks(self, step: Step) -> list[ObjectRef]:
        """Create hooks anew and wait for them. Return the temporary ones."""
        placed = [await self._writer.placed(hook, self._policy) for hook in step.objects]
        hooks = {ObjectRef.of(hook): hook for hook in placed}
        await self._remove_hooks(hooks)
        for ref, hook in hooks.items():
            ends = {f"{ANNOTATION_PREFIX}run-for": "0"} if ref.kind == "Pod" else {}
            if refusal := await self._writer.apply(with_metadata(hook, annotations=ends), self._policy):
                self.refusals.append(refusal)
            self._writer.written.pop(ref, None)
        await self._writer.copy.settle()
        for ref in hooks:
            self._check_hook(ref)
        return [ref for ref, hook in hooks.items() if step.is_temporary(hook)]

    def _check_hook(self, ref: ObjectRef) -> None:
        live = self._writer.stored(ref)
        is_finished = _IS_FINISHED.get((ref.group, ref.kind))
        if not live or not is_finished:
            return
        if is_finished(live):
            self._writer.assume(_HOOKS, ref)
            return
        events = (one for one in self._writer.copy.objects(CORE_EVENTS) if one.get("reason") == "FailedCreate")
        cause = next(
            (f". {one['message']}" for one in events if one["involvedObject"].get("uid") == meta.uid(live)), ""
        )
        self.refusals.append(
            Refusal(ref, "hook", f"this hook never finishes, so what follows it is not applied{cause}")
        )

    async def _remove_hooks(self, refs: Iterable[ObjectRef]) -> None:
        for ref in refs:
            if ref.kind != "CustomResourceDefinition" and self._writer.stored(ref):
                if refusal := await self._writer.delete(ref):
                    self.refusals.append(refusal)
                self._writer.written.pop(ref, None)
                await self._writer.copy.settle()
