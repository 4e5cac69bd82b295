"""The Job controller's reconcile loop."""

import asyncio
from dataclasses import dataclass, replace

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import controller_of
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.cache.indexer import split_key
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.resources import JOBS, PODS
from sextant._shared.kube.client.rest import STRATEGIC_PATCH
from sextant._systems.kubernetes.controllers import conditions, pods
from sextant._systems.kubernetes.controllers.context import ControllerContext
from sextant._systems.kubernetes.controllers.job import perindex, planning, success
from sextant._systems.kubernetes.controllers.job.accounting import (
    FINALIZER,
    PodCounters,
    has_finalizer,
    update_counters,
)
from sextant._systems.kubernetes.controllers.job.failures import (
    FinishedCondition,
    apply_policy,
    backoff_left,
    ending_of,
    seconds_to_deadline,
)
from sextant._systems.kubernetes.controllers.job.perindex import IndexFailures
from sextant._systems.kubernetes.controllers.own_writes import RETRY_SECONDS, OwnWrites
from sextant._systems.kubernetes.controllers.ownership import CONTROLLER_INDEX
from sextant._systems.kubernetes.controllers.podcontrol import PodControl

type Pods = list[JSONObject]

BURST = 500
MANAGER = "kubernetes.io/job-controller"


@dataclass(slots=True)
class _SyncContext:
    """The state computed for one Job sync: its pods, counters and final condition, if any."""

    job: JSONObject
    owned: Pods
    active: Pods
    ledger: PodCounters
    done: set[int]
    failures: IndexFailures
    ignored: set[str]
    ending: FinishedCondition | None
    now: float

    def pod_for(self, index: int | None) -> JSONObject:
        if index is None or not perindex.is_per_index(self.job):
            return planning.make_pod(self.job, index, None)
        return planning.make_pod(self.job, index, perindex.counts_for(self.job, self.failures.held.get(index)))


class JobController:
    """Reconciles Jobs: creates pods, counts their results and sets the final conditions."""

    def __init__(self, context: ControllerContext) -> None:
        self._client = context.client
        self._clock = context.clock
        self._recorder = context.recorder
        jobs, pod_informer = context.informers.informer(JOBS), context.informers.informer(PODS)
        self._jobs, self._pods = jobs.store, pod_informer.store
        self._writes = OwnWrites(self._jobs)
        self.runner = Runner("job", self.sync, context.clock, concurrency=context.concurrency("job"))
        self._control = PodControl(context, JOBS, self.runner)
        self._orphans = Runner("job-orphans", self._sync_orphan, context.clock)
        self._orphans.watch(pod_informer, when=lambda _old, new: new is not None and _is_tracked_orphan(new))

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(self.runner.run(), name="job.runner")
            group.create_task(self._orphans.run(), name="job.orphans")

    async def sync(self, key: str) -> Result | None:
        job = self._jobs.get(key)
        await self._free_orphans(key, job)
        if job is None:
            return None
        if _is_over(job) or _is_managed_elsewhere(job):
            return None
        if self._writes.is_behind(key):
            return Result(after=RETRY_SECONDS)
        owned, is_current = await self._control.claim(job)
        self.runner.pace(key, len(owned))
        sync = self._sync_context(job, owned)
        wait = await self._manage(sync) if is_current else 0.0
        job = await self._write_status(key, sync)
        await self._free_counted(job, sync)
        return Result(after=_earliest(wait, seconds_to_deadline(job, sync.now)))

    def _sync_context(self, job: JSONObject, owned: Pods) -> _SyncContext:
        active = [pod for pod in owned if pods.is_active(pod)]
        policy = apply_policy(job, owned)
        done = planning.completed_indexes(job, [pod for pod in owned if pods.phase(pod) == "Succeeded"])
        failures = perindex.index_failures(
            job, [pod for pod in owned if has_finalizer(pod) or pods.is_active(pod)], done
        )
        now = self._clock.now()
        counters = update_counters(job, owned, policy.ignored)
        ending = (
            planning.noted_ending(job)
            or policy.ending
            or ending_of(job, active, counters, now)
            or perindex.ending_of(job, failures, done)
            or success.ending_of(job, done)
        )
        if ending is None and planning.is_complete(job, active, counters, done):
            ending = planning.COMPLETIONS_REACHED
        if ending is not None:
            # nothing will be replaced any more: no pod waits for that
            failures = replace(failures, held={})
        elif failures.held:
            counters = update_counters(job, owned, policy.ignored | failures.held_uids)
        return _SyncContext(job, owned, active, counters, done, failures, policy.ignored, ending, now)

    async def _manage(self, sync: _SyncContext) -> float:
        """Create or delete a Job's pods to reach the desired number of active ones.

        Returns the seconds of backoff left before failed pods may be replaced, or 0.
        """
        if sync.ending is not None:
            if sync.ending.is_success:  # those that are no longer needed have not failed
                await asyncio.gather(*(self._free(pod) for pod in sync.active))
            await self._control.delete(sync.job, sync.active)
            return 0.0
        wanted = planning.wanted_active(sync.job, sync.active, sync.ledger, sync.done)
        doomed = planning.surplus(sync.job, sync.active, wanted, sync.now, sync.done)
        if doomed:
            # Pods that a suspension or a lower parallelism ends have not failed: without finalizers they are not
            # counted.
            await asyncio.gather(*(self._free(pod) for pod in doomed))
            await self._control.delete(sync.job, doomed)
            return 0.0
        terminating = sum(pods.is_terminating(pod) and not pods.is_finished(pod) for pod in sync.owned)
        count = min(planning.replaceable(sync.job, terminating, wanted - len(sync.active)), BURST)
        if count <= 0:
            return 0.0
        numbers: list[int | None] = [None] * count
        if planning.is_indexed(sync.job):
            free = planning.free_indexes(sync.job, sync.owned, sync.done | sync.failures.failed, count)
            free, wait = perindex.ready_again(free, sync.failures, sync.now)
            numbers = [*free]
        if not perindex.is_per_index(sync.job):
            wait = backoff_left(sync.job, sync.owned, sync.now)
        if wait == 0 and numbers:
            await self._control.create(sync.job, numbers, sync.pod_for)
        return wait

    async def _write_status(self, key: str, sync: _SyncContext) -> JSONObject:
        job = sync.job
        status = planning.next_status(job, sync.owned, sync.ledger, sync.done, sync.now, sync.failures.failed)
        status = planning.with_suspension(job, status, sync.now)
        if sync.ending is not None:
            # The last word waits until nothing runs and everything is counted.
            is_over = sync.ledger.is_settled and not any(not pods.is_finished(pod) for pod in sync.owned)
            status = planning.with_ending(status, sync.ending, is_over=is_over, now=sync.now)
            if is_over:
                self._tell(job, sync.ending)
        if status == (job.get("status") or {}):
            return job
        written = await self._client.update_status(JOBS, {**job, "status": status})
        self._writes.record(key, written)
        is_suspended = conditions.is_true(status.get("conditions"), "Suspended")
        if is_suspended != conditions.is_true((job.get("status") or {}).get("conditions"), "Suspended"):
            reason = "Suspended" if is_suspended else "Resumed"
            self._recorder.normal(job, reason, f"Job {reason.lower()}")
        return written

    def _tell(self, job: JSONObject, ending: FinishedCondition) -> None:
        if ending.is_success:
            self._recorder.normal(job, "Completed", "Job completed")
        else:
            self._recorder.warning(job, ending.reason, ending.message)

    async def _free_counted(self, job: JSONObject, sync: _SyncContext) -> None:
        """Remove the Job tracking finalizer from pods that no longer need it.

        These are the pods that the stored status lists in ``uncountedTerminatedPods``, and those whose failure is
        ignored.
        """
        uncounted = (job.get("status") or {}).get("uncountedTerminatedPods") or {}
        noted = {*(uncounted.get("succeeded") or ()), *(uncounted.get("failed") or ()), *sync.ignored}
        noted -= sync.failures.held_uids
        await asyncio.gather(
            *(self._free(pod) for pod in sync.owned if pod["metadata"]["uid"] in noted and has_finalizer(pod))
        )

    async def _free_orphans(self, key: str, job: JSONObject | None) -> None:
        """Remove the tracking finalizer from pods whose Job is deleted, terminating, replaced or finished."""
        namespace, name = split_key(key)
        alive = job["metadata"]["uid"] if job is not None and not _is_over(job) else ""
        for pod in self._pods.by_index(CONTROLLER_INDEX, f"{JOBS.kind}/{namespace}/{name}"):
            reference = controller_of(pod)
            if reference is not None and reference["uid"] != alive and has_finalizer(pod):
                await self._free(pod)

    async def _sync_orphan(self, key: str) -> None:
        """Remove the tracking finalizer from a pod whose Job is gone, so that the pod can be deleted."""
        pod = self._pods.get(key)
        if pod is not None and _is_tracked_orphan(pod):
            await self._free(pod)

    async def _free(self, pod: JSONObject) -> None:
        metadata = pod["metadata"]
        patch = {"metadata": {"uid": metadata["uid"], "$deleteFromPrimitiveList/finalizers": [FINALIZER]}}
        with suppress_status(404, 409):
            await self._client.patch(PODS, metadata["name"], patch, metadata["namespace"], content_type=STRATEGIC_PATCH)


def _is_over(job: JSONObject) -> bool:
    return planning.is_finished(job) or bool(job["metadata"].get("deletionTimestamp"))


def _is_tracked_orphan(pod: JSONObject) -> bool:
    return controller_of(pod) is None and has_finalizer(pod)


def _is_managed_elsewhere(job: JSONObject) -> bool:
    return bool(job["spec"].get("managedBy", MANAGER) != MANAGER)


def _earliest(wait: float, deadline: float | None) -> float:
    """Return the shorter of two requeue delays, where 0 means never."""
    times = [time for time in (wait, deadline) if time]
    return min(times, default=0.0)
