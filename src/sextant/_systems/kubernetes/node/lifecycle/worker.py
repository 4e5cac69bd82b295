"""Pod workers: one sync loop per pod UID, which observes, plans, acts, reports status and then sleeps.

A worker is syncing, terminating or terminated. The Pod is deleted only after its containers, sandbox and volumes are
gone. A hung call stalls only that pod's worker. Slow work (pulls, hooks, probes) runs in other tasks, and a deletion
interrupts waiting for a container to stop. Upstream counterpart: kubelet's ``pod_workers`` and ``kuberuntime``.
"""

import asyncio
import logging
from collections.abc import Awaitable
from dataclasses import replace
from pathlib import Path
from typing import Any

from sextant._shared.foundation import tracing
from sextant._shared.foundation.clock import polling
from sextant._shared.foundation.concurrency.tasks import TaskSet, first_of
from sextant._shared.foundation.errors import one_sentence
from sextant._shared.foundation.files.atomic import write_atomic
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import parse_rfc3339, rfc3339
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.kinds.docker_annotations import KEEP_FILES, listed_names
from sextant._shared.kube.kinds.projects import State, replica_of
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.kubernetes.node.cri import CRIError
from sextant._systems.kubernetes.node.lifecycle.container_gc import remove_runs
from sextant._systems.kubernetes.node.lifecycle.containers import ContainerStarter, StartError
from sextant._systems.kubernetes.node.lifecycle.faults import FaultStreak, is_shutdown
from sextant._systems.kubernetes.node.lifecycle.hooks import PostStartHooks
from sextant._systems.kubernetes.node.lifecycle.images import ImagePending
from sextant._systems.kubernetes.node.lifecycle.kept_files import UncopiedFilesError, outlast_deletion
from sextant._systems.kubernetes.node.lifecycle.metrics import PodTimer
from sextant._systems.kubernetes.node.lifecycle.prober import ProbeManager
from sextant._systems.kubernetes.node.lifecycle.resizing import PodResizer
from sextant._systems.kubernetes.node.lifecycle.shared import PodServices
from sextant._systems.kubernetes.node.lifecycle.termination import PodTerminator, finished_before
from sextant._systems.kubernetes.node.logs.termination import TerminationMessages
from sextant._systems.kubernetes.node.pod.actions import FINAL_PHASES, Kill, PodActions, Probes, Start, compute, garbage
from sextant._systems.kubernetes.node.pod.containerstatus import StatusInputs, WaitingReason
from sextant._systems.kubernetes.node.pod.dns import dns_problems
from sextant._systems.kubernetes.node.pod.ignored import ignored_fields
from sextant._systems.kubernetes.node.pod.restart_all import with_rounds
from sextant._systems.kubernetes.node.pod.spec import find_container, grace_seconds, log_directory
from sextant._systems.kubernetes.node.pod.status import failed_status, merge_conditions, pod_status
from sextant._systems.kubernetes.node.runtime_status import RuntimePodStatus
from sextant._systems.kubernetes.node.volumes.sources import VolumePendingError, VolumeSourceError

REFRESH_SECONDS = 60.0
RELIST_SECONDS = 300.0
"""How long a pod's runtime status is trusted without an event, as with the kubelet's evented PLEG."""
RETRY_SECONDS = 5.0
CLAIM_SECONDS = 0.1
AT_ONCE_SECONDS = 0.05
FROZEN_SECONDS = 0.5
_INHERIT_SECONDS = 0.5
EVICTION_GRACE_SECONDS = 1

logger = logging.getLogger("sextant.node.pod")


class PodWorker:
    """Syncs one pod to its spec, and terminates it when it is deleted.

    ``predecessor`` is the worker of an older pod with the same name, which must finish first.
    """

    def __init__(self, pod: JSONObject, services: PodServices, predecessor: PodWorker | None = None) -> None:
        self.pod = pod
        self.is_removed = False
        self.done = asyncio.Event()
        self.released = asyncio.Event()
        """Set once the pod holds no memory or disk space any more."""
        self.faults = FaultStreak(services.clock)
        self._start_fault: BaseException | None = None
        self._syncing = asyncio.Lock()
        self._predecessor = predecessor
        self._services = services
        self._wake = asyncio.Event()
        self._ending = asyncio.Event()
        self.is_admitted = False
        self._troubles: dict[str, WaitingReason] = {}
        self._held: set[str] = set()
        self._unhealthy: dict[str, str] = {}  # by container, the last run that was stopped for a probe
        self._reported_probes = Probes()
        self._is_stuck = False
        self._is_finished = False
        self._eviction = ""
        self._eviction_grace = EVICTION_GRACE_SECONDS
        self._is_disruption = False
        self._told_backoffs: set[str] = set()
        self._retry = REFRESH_SECONDS
        self._deadline: float | None = None  # seconds until a back-off or activeDeadlineSeconds ends
        self._polling = polling(services.clock)
        self._claim_pause = CLAIM_SECONDS
        self._refreshed = -REFRESH_SECONDS
        self._runtime_status: RuntimePodStatus | None = None
        self._relist_at = 0.0
        pod_dir = services.volumes.pod_dir(self.uid)
        # By container, the last run that was stopped for a changed spec. On disk, as its exit status does not tell.
        self._outdated_dir = pod_dir / "outdated"
        self._outdated = {path.name: path.read_text() for path in self._outdated_dir.glob("[!.]*")}
        self._messages = TerminationMessages(pod_dir, log_directory(pod, services.log_root))
        probe_clock = services.probe_clock(pod) or services.clock
        self._probes = ProbeManager(services.cri, probe_clock, self.wake, self._warn, services.freezer)
        self.probe_metrics = self._probes.metrics
        self._hooks = PostStartHooks(services.cri, services.clock, pod_dir, self.wake, self._warn)
        self._starter = ContainerStarter(services, self.wake)
        self._timer = PodTimer(services.clock)
        self._resizer = PodResizer(services, pod)
        self._ender = PodTerminator(services, pod)
        self.update(pod)

    @property
    def uid(self) -> str:
        return str(self.pod["metadata"]["uid"])

    @property
    def name(self) -> tuple[str, str]:
        return self.pod["metadata"]["namespace"], self.pod["metadata"]["name"]

    @property
    def is_counted(self) -> bool:
        """Whether the pod counts against the node's resources: it was admitted and has not terminated."""
        status = self._current().get("status") or {}
        return bool(self.is_admitted or status.get("startTime")) and status.get("phase") not in FINAL_PHASES

    @property
    def is_busy(self) -> bool:
        """Whether the pod may still run, or is being terminated."""
        return not self.released.is_set() and (not self._is_over or self._ending.is_set() or bool(self._eviction))

    @property
    def is_evictable(self) -> bool:
        is_kept = listed_names(self.pod, KEEP_FILES) and len(self.pod["spec"]["containers"]) == 1
        if is_kept and replica_of(self._current(), "").state is State.EXITED:
            return False  # that would free nothing, and its successor would start
        return (self.is_counted or self._ending.is_set()) and not self._eviction and not self.released.is_set()

    @property
    def reserved(self) -> JSONObject:
        """The pod with its allocated resources."""
        return self._resizer.reserved(self.pod)

    @property
    def label(self) -> str:
        return f"{self.pod['metadata']['namespace']}/{self.pod['metadata']['name']}"

    def wake(self) -> None:
        self._wake.set()

    def update(self, pod: JSONObject) -> None:
        if _metadata_of(pod) != _metadata_of(self.pod):
            self._refreshed = -REFRESH_SECONDS  # downward API volumes show labels and annotations
        self.pod = pod
        self._ender.update(pod)
        if self._eviction:
            self._ender.hurry(self._eviction_grace)
        if "deletionTimestamp" in pod["metadata"]:
            self._ending.set()
        self.wake()

    def evict(self, reason: str, grace: int = EVICTION_GRACE_SECONDS, *, is_disruption: bool = False) -> None:
        """Evict the pod: terminate it permanently, within a grace period of ``grace`` seconds.

        ``reason`` is the eviction message. ``is_disruption`` adds the DisruptionTarget condition. Only the first call
        counts.
        """
        if not self._eviction:
            self._eviction, self._eviction_grace, self._is_disruption = reason, grace, is_disruption
            self._ender.hurry(grace)
            self._warn("Evicted", reason)
            self.wake()

    async def reclaim(self, *, only_memory: bool = False) -> None:
        """Free a finished pod's resources, or the dead containers that a running pod keeps for ``logs --previous``.

        With ``only_memory``, only a finished pod that has a memory-backed emptyDir is freed.
        """
        volumes = self.pod["spec"].get("volumes") or ()
        holds_memory = any((volume.get("emptyDir") or {}).get("medium") == "Memory" for volume in volumes)
        if self._syncing.locked() or self._ending.is_set() or self.released.is_set():
            return
        async with self._syncing:
            if self._is_over and (holds_memory or not only_memory):
                await self._release(await self._observe())
            elif not only_memory:
                for runs in (await self._observe()).containers.values():
                    await remove_runs(self._services, self.pod, [run for run in runs[1:] if run.is_over], kept_logs=0)

    @property
    def _is_over(self) -> bool:
        return self._is_finished and (self._current().get("status") or {}).get("phase") in FINAL_PHASES

    def remove(self, last: JSONObject) -> None:
        """Terminate the pod without reporting status, since its API object is already deleted.

        ``last`` is the last known version of the Pod.
        """
        self.is_removed = True
        self.update(last)
        self._ender.hurry(0)
        self._ending.set()

    async def run(self) -> None:
        """Run the sync loop until the pod is removed."""
        if self._predecessor is not None:
            await self._predecessor.done.wait()
            self._predecessor = None
        try:
            while not self._ending.is_set():
                await self._wait()
                if not self._ending.is_set():
                    await self._sync_safely()
            self._probes.keep_only_readiness()
            await self._hooks.stop()
            await self._terminate_until_done()
            self.done.set()
        finally:
            await self._probes.stop()
            await self._hooks.stop()

    async def _wait(self) -> None:
        """Sleep until woken, or until the time set by the last sync."""
        if not self._wake.is_set():
            waits: list[Awaitable[object]] = [self._wake.wait()]
            if self._deadline is not None:
                waits.append(self._services.clock.sleep(self._deadline))
            if self._retry < REFRESH_SECONDS or self._held or not self._services.is_simulated:
                waits.append(self._polling.sleep(self._retry))
            await (first_of(*waits) if len(waits) > 1 else waits[0])
        if self._wake.is_set() or self._retry < REFRESH_SECONDS or self._deadline is not None:
            self._runtime_status = None
        self._wake.clear()
        self._deadline = None

    # ---------------------------------------------------------------------------------------------------------- syncing
    async def _sync_safely(self) -> None:
        try:
            async with self._syncing:
                self._start_fault = None
                with self._timer.sync():
                    await self._sync()
                if self._eviction and self._is_over and not self.released.is_set():
                    await self._release(await self._observe())
                elif self._is_over:
                    await self._services.volumes.release(self.pod)
        except (CRIError, StatusError, TransportError, OSError) as error:
            logger.warning("pod %s: %s", self.label, one_sentence(error))
            self._retry, self._deadline = RETRY_SECONDS, None
            self.faults.note(error)
        else:
            self.faults.note(self._start_fault)
        if self.faults.problem:
            self._warn("FailedSync", self.faults.problem)

    async def _sync(self) -> None:
        if self.released.is_set():
            self._retry = REFRESH_SECONDS
            return
        observed = await self._observe(may_reuse=self._services.clock.monotonic() < self._relist_at)
        if not self.is_admitted and not await self._admit(observed):
            return
        status = self._current().get("status") or {}
        states = [container["state"] for container in status.get("containerStatuses") or ()]
        if (
            observed.is_empty
            and status.get("phase") in FINAL_PHASES
            and not any("running" in state for state in states)
        ):
            self._is_finished, self._retry = True, REFRESH_SECONDS
            return  # rejected, or its containers were reclaimed: the status stays as it is
        if await self._resizer.sync(self.pod, observed):
            self._refreshed = -REFRESH_SECONDS  # downward API volumes show sizes
        probes = self._ask_probes(observed)
        if status.get("phase") == "Running" and self._addresses(observed)[:1] not in ((), (status.get("podIP"),)):
            await self._services.isolate(self._services.addressed(self.pod, observed))  # before the new IP is reported
        if not (self._current().get("status") or {}).get("startTime"):
            self._report(observed, PodActions(), probes)
        plan = self._plan(observed, probes)
        self._retry, self._deadline = REFRESH_SECONDS, _next_deadline(plan)
        if plan.finish and not any(observed.running()):
            self._services.volumes.mark_unused(self.uid)  # before anyone can see that the pod has ended
        if plan.is_idle:
            await self._refresh_volumes(observed)
            await self._collect_garbage(observed)
        else:
            if plan.finish or any(run.is_superseded for run in observed.running()):
                self._report(observed, plan, probes)
            await self._carry_out(plan, observed)
            observed = await self._observe()
            probes = self._ask_probes(observed)
            after = self._plan(observed, probes)
            self._deadline = _next_deadline(plan, after)
            if not after.is_idle and not after.finish and not self._is_held_up(after):
                self._retry = AT_ONCE_SECONDS
                if _is_swap(plan, after):
                    return
            plan.waiting = after.waiting
        if self._resizer.conditions(self.pod):
            self._retry = min(self._retry, RETRY_SECONDS)
        self._tell_backoffs(plan, observed)
        self._report(observed, plan, probes)

    def _is_held_up(self, plan: PodActions) -> bool:
        """Whether all remaining sync actions are blocked on image pulls, missing objects or a retry delay."""
        is_only_starts = not plan.kill and not plan.create_sandbox
        return self._is_stuck or (is_only_starts and all(start.name in self._held for start in plan.start))

    async def _observe(self, *, may_reuse: bool = False) -> RuntimePodStatus:
        if not may_reuse or (observed := self._runtime_status) is None:
            observed = self._runtime_status = await self._services.cri.observe(self.uid)
            self._relist_at = self._services.clock.monotonic() + RELIST_SECONDS
        await self._services.forward_loopback(self.pod, observed)
        if self._services.flows is not None:
            await self._services.flows.sync(self.pod, observed.sandbox)
        observed = observed.with_unhealthy(self._unhealthy.values()).with_outdated(self._outdated.values())
        observed = with_rounds(self.pod, observed)
        if all(run.is_running for run in observed.runs()):
            return observed
        return await self._services.run_blocking(self._messages.fill, self.pod, observed)

    def _current(self) -> JSONObject:
        return self._resizer.actual(self._services.statuses.current(self.pod))

    def _plan(self, observed: RuntimePodStatus, probes: Probes) -> PodActions:
        pod = self._current()
        if self._eviction:
            return PodActions(finish=True, failure=("Evicted", self._eviction))
        started = (pod.get("status") or {}).get("startTime")
        moment = parse_rfc3339(started) if started else None
        return compute(pod, self._resizer.marked(observed), probes, self._services.clock.now(), moment)

    def _ask_probes(self, observed: RuntimePodStatus) -> Probes:
        address = next(iter(self._addresses(observed)), "")
        self._hooks.ensure(self.pod, observed, address)
        probes = self._probes.results(self._current(), observed, address, self._hooks.pending)
        return Probes(
            probes.failed_liveness,
            probes.awaiting_startup,
            probes.not_ready,
            frozenset(self._hooks.pending),
            frozenset(self._hooks.failed),
        )

    async def _admit(self, observed: RuntimePodStatus) -> bool:
        """Run kubelet admission and return whether the pod may run.

        A pod that has already run here is not rechecked.
        """
        status = self._current().get("status") or {}
        is_new = (
            observed.is_empty and status.get("phase", "Pending") == "Pending" and not status.get("containerStatuses")
        )
        rejection = await self._services.admit(self.pod) if is_new else None
        self.is_admitted = True
        if rejection is None:
            if is_new and (ignored := ", ".join(ignored_fields(self.pod))):
                self._warn("UnsupportedField", f"This node ignores {ignored}")
            return True
        self._warn(rejection.reason, rejection.message)
        failed = failed_status(self._current(), rejection.reason, rejection.message, self._services.clock.now())
        self._services.statuses.set(self.pod, {"conditions": [], **failed})
        self._retry = REFRESH_SECONDS
        return False

    async def _carry_out(self, plan: PodActions, observed: RuntimePodStatus) -> None:
        self._held, self._is_stuck = set(), False
        if plan.finish:
            if not self._is_finished or any(observed.running()):
                self._is_finished = await finished_before(self._end(observed, plan), self._ending)
            return
        for kill in plan.kill:
            await self._kill(kill, observed)
        if self._ending.is_set() or not (plan.start or plan.create_sandbox):
            return
        if (freezer := self._services.freezer) is not None and freezer.epoch() is None:
            self._is_stuck, self._retry = True, FROZEN_SECONDS
            return
        if lacks_drivers := observed.is_empty and self._services.lacks_drivers(self.pod):
            self._warn("FailedPrepareDynamicResources", "Sextant's nodes run no drivers for resource claims")
        if lacks_drivers or not await self._claim_files(observed):
            self._is_stuck = True
            return
        if plan.create_sandbox:
            await self._services.volumes.discard_secrets(self.pod)
        try:
            volumes = await self._services.make_volumes(self._current())
        except VolumeSourceError as error:
            self._is_stuck = True
            # claims are often bound only now that the pod has its node
            is_soon = isinstance(error, VolumePendingError) and self._claim_pause < RETRY_SECONDS
            self._retry = self._claim_pause if is_soon else RETRY_SECONDS
            self._claim_pause *= 2
            if not is_soon:
                self._warn("FailedMount", str(error))
            return
        if plan.create_sandbox:
            await self._new_sandbox(plan.sandbox_attempt, observed)
            observed = await self._observe()
            self._report(observed, PodActions(), Probes())
        await self._services.isolate(self._services.addressed(self.pod, observed))
        for start in plan.start:
            if not self._ending.is_set():
                await self._start(start, volumes, observed)

    async def _claim_files(self, observed: RuntimePodStatus) -> bool:
        """Return whether the pod has its kept files, or needs none. Otherwise schedule the next attempt."""
        kept = self._services.kept_files
        try:
            if not kept or await kept.claim(self.pod, is_new=observed.is_empty):
                return True
            self._retry = _INHERIT_SECONDS
        except UncopiedFilesError as error:
            self._warn("FailedCreatePodSandBox", str(error))
            self._retry = RETRY_SECONDS
        return False

    async def _new_sandbox(self, attempt: int, observed: RuntimePodStatus) -> None:
        services, pod = self._services, self._current()
        if attempt:
            services.event(pod, "Normal", "SandboxChanged", "Pod sandbox changed, it will be killed and re-created.")
        for old in observed.sandboxes:
            await services.cri.stop_sandbox(old.id)
        dns = services.dns
        for problem in dns_problems(pod, dns):
            self._warn("DNSConfigForming", problem)
        await services.run_blocking(services.cgroups.make, pod)
        try:
            if refusal := services.host_port_refusal(pod):
                raise CRIError("FAILED_PRECONDITION", refusal)  # noqa: TRY301 - retried like the runtime's refusals
            config = services.sandbox_config(pod, attempt)
            await services.run_blocking(Path(config["logDirectory"]).mkdir, parents=True, exist_ok=True, mode=0o755)
            with tracing.span(services.clock, "kubelet", "RunPodSandbox", pod["metadata"]):
                await services.cri.run_sandbox(config, await services.runtime_handler(pod))
        except CRIError as error:
            if not is_shutdown(error):
                self._warn("FailedCreatePodSandBox", f"Failed to create pod sandbox: {error}")
            raise

    async def _start(self, start: Start, volumes: dict[str, Path], observed: RuntimePodStatus) -> None:
        kept = self._services.kept_files
        pod = kept.applied(self._current()) if kept else self._current()
        try:
            await self._starter.start(pod, start, volumes, observed)
        except ImagePending:
            self._held.add(start.name)
        except StartError as error:
            if error.reason == "CreateContainerError":
                self._start_fault = error.__cause__
            self._held.add(start.name)
            self._troubles[start.name] = WaitingReason(error.reason, str(error))
            self._retry = min(self._retry, error.retry_seconds)
        else:
            self._troubles.pop(start.name, None)

    async def _kill(self, kill: Kill, observed: RuntimePodStatus) -> None:
        container = find_container(self.pod, kill.name)
        self._services.event(self.pod, "Normal", "Killing", kill.reason, container)
        if kill.cause:
            self._unhealthy[kill.name] = kill.id
        if kill.is_outdated:
            self._outdated[kill.name] = kill.id
            await self._services.run_blocking(self._outdated_dir.mkdir, parents=True, exist_ok=True, mode=0o750)
            await self._services.run_blocking(write_atomic, self._outdated_dir / kill.name, kill.id)
        stated = (container.get(kill.cause) or {}).get("terminationGracePeriodSeconds")
        run = observed.latest(kill.name)
        if run is not None and kill.grace_seconds == 0:
            await self._services.cri.stop_container(run.id, 0)
        elif run is not None:
            grace = kill.grace_seconds or (grace_seconds(self.pod) if stated is None else int(stated))
            await finished_before(self._ender.stop_run(run, 0 if run.is_superseded else grace, observed), self._ending)

    async def _refresh_volumes(self, observed: RuntimePodStatus) -> None:
        """Update ConfigMap, Secret and token volumes of running containers."""
        now = self._services.clock.monotonic()
        if now - self._refreshed < REFRESH_SECONDS or not any(run.is_running for run in observed.runs()):
            return
        self._refreshed = now
        try:
            await self._services.make_volumes(self._current())
        except VolumeSourceError as error:
            logger.info("pod %s: volumes were not refreshed: %s", self.label, error)

    async def _collect_garbage(self, observed: RuntimePodStatus) -> None:
        """Remove dead containers.

        A failure is logged and retried at the next sync, so it cannot block status updates.
        """
        runs, sandboxes = garbage(observed)
        try:
            await remove_runs(self._services, self.pod, runs)
            for sandbox in sandboxes:
                await self._services.cri.stop_sandbox(sandbox)
                await self._services.cri.remove_sandbox(sandbox)
        except (CRIError, OSError) as error:
            logger.warning("pod %s: its dead containers were not removed: %s", self.label, one_sentence(error))

    def _addresses(self, observed: RuntimePodStatus) -> tuple[str, ...]:
        if self.pod["spec"].get("hostNetwork"):
            return (self._services.host_ip, *self._services.other_host_ips)
        sandbox = observed.sandbox
        return sandbox.addresses if sandbox and sandbox.is_ready else ()

    def _report(self, observed: RuntimePodStatus, plan: PodActions, probes: Probes, *, is_ending: bool = False) -> None:
        services, pod = self._services, self._current()
        view = StatusInputs(
            self._resizer.marked(observed),
            plan,
            probes,
            self._troubles,
            services.host_ip,
            self._addresses(observed),
            is_ending,
            services.runtime_name,
            () if is_ending or plan.finish else self._resizer.conditions(self.pod),
            services.other_host_ips,
        )
        status = pod_status(pod, view, services.clock.now())
        if self._is_disruption:
            why = {"reason": "TerminationByKubelet", "message": self._eviction}
            target = {"type": "DisruptionTarget", "status": "True", **why}
            status["conditions"] = merge_conditions(status["conditions"], [target], rfc3339(services.clock.now()))
        self._reported_probes = probes
        self._timer.reported(status["phase"])
        services.statuses.set(self.pod, status)

    def _tell_backoffs(self, plan: PodActions, observed: RuntimePodStatus) -> None:
        self._told_backoffs &= {run.id for runs in observed.containers.values() for run in runs}
        for name in plan.waiting:
            run = observed.latest(name)
            if run is not None and run.id not in self._told_backoffs:
                self._told_backoffs.add(run.id)
                meta = self.pod["metadata"]
                where = f"{meta['name']}_{meta['namespace']}({meta['uid']})"
                text = f"Back-off restarting failed container {name} in pod {where}"
                self._services.event(self.pod, "Warning", "BackOff", text, find_container(self.pod, name))

    def _warn(self, reason: str, message: str) -> None:
        self._services.event(self.pod, "Warning", reason, message)

    # ------------------------------------------------------------------------------------------------------ terminating
    async def _end(self, observed: RuntimePodStatus, plan: PodActions) -> None:
        """Stop the containers while still reporting readiness, which drives the endpoint's ``serving`` condition."""
        if self.is_removed or not any(observed.running()):
            await self._ender.end(observed)
            return
        tasks = TaskSet(lambda error: logger.error("pod %s: readiness is not reported", self.label, exc_info=error))
        reporter = tasks.create(self._report_readiness(observed, plan), name="readiness")
        try:
            await self._ender.end(observed)
        finally:
            reporter.cancel()

    async def _report_readiness(self, observed: RuntimePodStatus, plan: PodActions) -> None:
        address = next(iter(self._addresses(observed)), "")
        in_post_start = self._reported_probes.in_post_start
        while not self.is_removed:
            probes = self._probes.results(self._current(), observed, address, in_post_start)
            if probes.not_ready != self._reported_probes.not_ready:
                self._report(observed, plan, replace(probes, in_post_start=in_post_start))
            await self._wake.wait()
            self._wake.clear()

    async def _terminate_until_done(self) -> None:
        while True:
            try:
                await self._terminate()
            except (CRIError, StatusError, TransportError, OSError) as error:
                logger.warning("pod %s cannot be ended yet: %s", self.label, one_sentence(error))
                self.faults.note(error)
                await self._services.clock.sleep(RETRY_SECONDS)
            else:
                self.faults.note(None)
                return

    async def _terminate(self) -> None:
        """Terminate and clean up the pod. Every step is idempotent."""
        services = self._services
        observed = await self._observe()
        for run in observed.running():
            container = {"name": run.name}
            services.event(self.pod, "Normal", "Killing", f"Stopping container {run.name}", container)
        while not await finished_before(self._end(observed, PodActions()), self._ender.hurried):
            observed = await self._observe()
        await self._probes.stop()
        observed = await self._observe()
        if not self.is_removed:
            is_over = (self._current().get("status") or {}).get("phase") in FINAL_PHASES
            if not (is_over and observed.is_empty):
                self._report(observed, PodActions(), Probes(), is_ending=True)
        try:
            if not self.is_removed:
                await services.statuses.flush(self.uid)
        finally:  # on a full disk the API server takes the status only after this has freed space
            await self._release(observed)
        if not self.is_removed:
            await services.delete_pod(self.pod)

    async def _release(self, observed: RuntimePodStatus) -> None:
        """Remove the containers, cgroup, volumes and logs of a pod in which nothing runs any more."""
        services = self._services
        keeps = self._is_disruption if self._eviction else not self._ending.is_set() or outlast_deletion(self.pod)
        if services.kept_files and self._eviction and not self._is_disruption:
            keeps = await services.kept_files.keep_without_heir(self.uid)
        if not (services.kept_files and await services.kept_files.release(self.uid, keeps=keeps)):
            for sandbox in observed.sandboxes:
                await services.cri.remove_sandbox(sandbox.id)
        await services.run_blocking(services.cgroups.remove, self._current())
        await services.volumes.remove(self.uid)
        await services.remove_logs(log_directory(self.pod, services.log_root))
        self.released.set()


def _is_swap(done: PodActions, after: PodActions) -> bool:
    """Whether the sync actions ``done`` only killed containers that the next actions, ``after``, start again.

    Like the kubelet, the node reports no status in between.
    """
    starting = {start.name for start in after.start}
    return bool(done.kill) and not done.start and all(kill.name in starting and not kill.cause for kill in done.kill)


def _next_deadline(*plans: PodActions) -> float | None:
    waits = (seconds for plan in plans for seconds in (*plan.waiting.values(), plan.deadline))
    return min((seconds for seconds in waits if seconds is not None), default=None)


def _metadata_of(pod: JSONObject) -> tuple[Any, Any]:
    return pod["metadata"].get("labels"), pod["metadata"].get("annotations")
