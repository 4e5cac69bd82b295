"""Liveness, readiness and startup probes, each in its own task so that a slow one delays no other.

Promises: liveness counts reset with each container instance; readiness runs for the container's whole life and never
restarts it; other probes wait until the startup probe passes. A changed result wakes the pod worker immediately. After
an agent restart, results are seeded from the pod's status. Upstream counterpart: kubelet's ``prober``.
"""

import asyncio
import logging
import math
import random
from collections.abc import AsyncIterator, Callable, Collection
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.concurrency.tasks import TaskSet
from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._shared.kube.kinds.docker_annotations import PROBE_UNTIL_READY, UNHEALTHY_AFTER, annotation, seconds_in
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.kubernetes.node.cri import CRIClient, CRIError
from sextant._systems.kubernetes.node.lifecycle.freezer import Freezer
from sextant._systems.kubernetes.node.lifecycle.handlers import InconclusiveError, UnsupportedHandlerError, attempt
from sextant._systems.kubernetes.node.lifecycle.metrics import ProbeMetrics
from sextant._systems.kubernetes.node.pod.actions import Probes
from sextant._systems.kubernetes.node.pod.environment import expand
from sextant._systems.kubernetes.node.pod.spec import app_containers, init_containers
from sextant._systems.kubernetes.node.runtime_status import Container, RuntimePodStatus

KINDS = ("startupProbe", "livenessProbe", "readinessProbe")
EXEC_MARGIN_SECONDS = 5.0
TIMEOUT_STEPS = 20
TICK_SLACK_SECONDS = 0.5
"""A probe that takes less than this is repeated exactly one period after its start."""
MAX_PROBE_ATTEMPTS = 3
_ERRORS = (UnsupportedHandlerError, InconclusiveError, CRIError)

logger = logging.getLogger("sextant.node.probes")


@dataclass(slots=True)
class ProbeResult:
    """A probe's consecutive results. ``passed`` is None until the success or failure threshold is reached."""

    success_threshold: int
    failure_threshold: int
    passed: bool | None = None
    _run: int = 0
    _last: bool | None = None

    @property
    def failures(self) -> int:
        """How many of the last results in a row were failures."""
        return 0 if self._last else self._run

    def add(self, succeeded: bool) -> bool:
        """Record one probe result; return whether ``passed`` changed."""
        self._run = self._run + 1 if succeeded == self._last else 1
        self._last = succeeded
        threshold = self.success_threshold if succeeded else self.failure_threshold
        if self._run < threshold or self.passed == succeeded:
            return False
        self.passed = succeeded
        return True


class ProbeManager:
    """The probe manager of one pod. ``changed`` is called when a result changes; ``failed`` records an event.

    No probe counts that overlaps a freeze of the node's ``freezer``.
    """

    def __init__(
        self,
        cri: CRIClient,
        clock: Clock,
        changed: Callable[[], None],
        failed: Callable[[str, str], None],
        freezer: Freezer | None = None,
    ) -> None:
        self._epoch = freezer.epoch if freezer is not None else lambda: 0
        self._cri = cri
        self._clock = clock
        self._changed = changed
        self._report = failed
        self._verdicts: dict[tuple[str, str], ProbeResult] = {}
        self._probing: dict[tuple[str, str], asyncio.Task[None]] = {}
        self._started: dict[str, asyncio.Event] = {}
        self._running: frozenset[str] = frozenset()
        self._is_terminating = False
        self._unhealthy_after: int | None = None
        self._probes_until_ready = False
        self.metrics = ProbeMetrics()
        self._tasks = TaskSet(lambda error: logger.error("a probe crashed", exc_info=error))

    def results(
        self, pod: JSONMapping, observed: RuntimePodStatus, address: str, in_post_start: Collection[str] = ()
    ) -> Probes:
        """Return the pod's current probe results, starting probes of new containers and stopping those of exited ones.

        ``observed`` is the pod's runtime status and ``address`` its IP. ``in_post_start`` holds the ids of containers
        whose postStart hook is still running; they are not probed yet.
        """
        self._unhealthy_after = seconds_in(pod, UNHEALTHY_AFTER)
        self._probes_until_ready = annotation(pod, PROBE_UNTIL_READY) == "true"
        awaiting, unready, dead = set(), set(), set()
        runs = [
            (container, observed.latest(container["name"]))
            for container in (*app_containers(pod), *init_containers(pod))
        ]
        self._running = frozenset(run.id for _, run in runs if run is not None and run.is_running)
        self._forget_dead()
        for container, run in runs:
            if run is None or not run.is_running or run.id in in_post_start:
                continue
            self._ensure(pod, container, run, address)
            has_started = self._passed(container, run, "startupProbe")
            if has_started is not True:
                awaiting.add(run.id)
            if has_started is not True or self._passed(container, run, "readinessProbe") is not True:
                unready.add(run.id)
            if has_started is False or self._passed(container, run, "livenessProbe") is False:
                dead.add(run.id)
        return Probes(frozenset(dead), frozenset(awaiting), frozenset(unready))

    def keep_only_readiness(self) -> None:
        """Stop liveness and startup probes of a terminating pod.

        Readiness continues, since it still controls traffic.
        """
        self._is_terminating = True
        for (_, kind), task in self._probing.items():
            if kind != "readinessProbe":
                task.cancel()

    async def stop(self) -> None:
        await self._tasks.cancel()
        self._verdicts.clear()

    def _forget_dead(self) -> None:
        for run_id, kind in list(self._verdicts):
            if run_id not in self._running:
                self._probing.pop((run_id, kind)).cancel()
                self._started.pop(run_id, None)
                del self._verdicts[run_id, kind]

    def _passed(self, container: JSONMapping, run: Container, kind: str) -> bool | None:
        if not container.get(kind):
            return True
        return self._verdicts[run.id, kind].passed

    def _ensure(self, pod: JSONMapping, container: JSONMapping, run: Container, address: str) -> None:
        for kind in KINDS:
            probe = container.get(kind)
            if probe and (run.id, kind) not in self._verdicts:
                successes = probe.get("successThreshold") or 1
                verdict = ProbeResult(successes, probe.get("failureThreshold") or 3, _remembered(pod, run, kind))
                self._verdicts[run.id, kind] = verdict
                self._probing[run.id, kind] = self._tasks.create(
                    self._probe(kind, container, run, address), name=f"{kind} {run.name}"
                )

    async def _probe(self, kind: str, container: JSONMapping, run: Container, address: str) -> None:
        probe = container[kind]
        period = probe.get("periodSeconds") or 10
        verdict = self._verdicts[run.id, kind]
        if (kind == "startupProbe" and verdict.passed) or (self._is_terminating and kind != "readinessProbe"):
            return
        age = max(self._clock.now() - run.started_at, 0)  # the clock may have been set back since the start
        delay = (probe.get("initialDelaySeconds") or 0) - age
        await self._clock.sleep(max(delay, 0))
        if kind != "startupProbe":
            await self._await_startup(run, container)
        if delay <= 0 and age > period:
            # an agent that has just restarted finds all containers at once: their probes are spread
            await self._clock.sleep(random.random() * period)  # noqa: S311 - spreads load, guards no secret
        ends_when_passed = self._probes_until_ready and kind == "readinessProbe" and "tcpSocket" in probe

        def pause() -> float:
            return _until_tick(self._clock.monotonic(), period) if verdict.passed else period

        async for turn in every(pause, "container probe", self._clock, logger, first_after=0):
            if run.id not in self._running or (ends_when_passed and verdict.passed):
                return
            with turn:
                if await self._once(kind, container, run, address) and kind == "startupProbe":
                    return

    async def _once(self, kind: str, container: JSONMapping, run: Container, address: str) -> bool:
        """Run a container's probe once and count the result. ``kind`` is the spec field, such as ``livenessProbe``.

        Return True if the success or failure threshold has been reached.
        """
        verdict = self._verdicts[run.id, kind]
        began = self._clock.monotonic()
        if (epoch := self._epoch()) is None:
            return False
        try:
            error = await self._attempt_with_retries(kind, container, run, address)
        except _ERRORS as problem:
            if self._unhealthy_after is None or kind == "livenessProbe":
                # neither success nor failure: a probe that the node cannot run kills nothing and makes nothing ready
                self._report("Unhealthy", f"{_title(kind)} probe errored and resulted in unknown state: {problem}")
                return False
            error = str(problem)  # as in Docker, where a check whose program is missing fails
        if error and self._epoch() != epoch:
            return False
        self.metrics.record(run.name, _title(kind), None if error else self._clock.monotonic() - began)
        if error and run.id in self._running:
            self._report("Unhealthy", f"{_title(kind)} probe failed: {error}")
        has_changed = verdict.add(not error)
        if kind == "startupProbe":
            has_changed |= self._settle_health(container, run)
        if has_changed:
            if kind == "startupProbe" and verdict.passed:
                self._start_event(run).set()
            self._changed()
        return verdict.passed is not None

    def _settle_health(self, container: JSONMapping, run: Container) -> bool:
        """End the start of a container with Docker's health check, once that has passed or used up its retries.

        The check is both the startup and the readiness probe, which takes over the result. Return whether it has.
        """
        if self._unhealthy_after is None or not container.get("readinessProbe"):
            return False
        startup, readiness = self._verdicts[run.id, "startupProbe"], self._verdicts[run.id, "readinessProbe"]
        is_late = self._clock.now() - run.started_at >= self._unhealthy_after
        if not (startup.passed or (is_late and startup.failures >= readiness.failure_threshold)):
            return False
        readiness.passed = bool(startup.passed)
        startup.passed = True
        return True

    async def _await_startup(self, run: Container, container: JSONMapping) -> None:
        if container.get("startupProbe") and self._verdicts[run.id, "startupProbe"].passed is not True:
            await self._start_event(run).wait()

    def _start_event(self, run: Container) -> asyncio.Event:
        return self._started.setdefault(run.id, asyncio.Event())

    async def _attempt_with_retries(self, kind: str, container: JSONMapping, run: Container, address: str) -> str:
        """Like ``_attempt``, and repeat at once a probe that errs. One that fails is not repeated."""
        for _ in range(MAX_PROBE_ATTEMPTS - 1):
            with suppress(*_ERRORS):
                return await self._attempt(kind, container, run, address)
        return await self._attempt(kind, container, run, address)

    async def _attempt(self, kind: str, container: JSONMapping, run: Container, address: str) -> str:
        """Run the probe's handler once; return the failure message, or "" on success."""
        probe = container[kind]
        seconds = probe.get("timeoutSeconds") or 1
        try:
            # the runtime itself ends a command in time; the margin is for its answer
            async with attentive_timeout(seconds + (EXEC_MARGIN_SECONDS if "exec" in probe else 0)):
                return await attempt(
                    probe,
                    container,
                    address,
                    lambda command: self._exec(run.id, _expanded(command, container), seconds),
                    lambda message: self._report("ProbeWarning", f"{_title(kind)} probe warning: {message}"),
                )
        except TimeoutError:
            return f"no answer within {seconds} s"
        except CRIError as error:
            if error.code == "DEADLINE_EXCEEDED":
                return f"command timed out after {seconds}s"
            raise  # the command did not run, which says nothing of the container
        except InconclusiveError:
            raise
        except (OSError, TransportError) as error:
            return str(error)

    async def _exec(self, container_id: str, command: list[str], seconds: int) -> str:
        output, code = await self._cri.exec_sync(container_id, command, seconds)
        return output.decode(errors="replace").strip() or f"command exited with code {code}" if code else ""


@asynccontextmanager
async def attentive_timeout(seconds: float) -> AsyncIterator[None]:
    """A probe timeout that tolerates stalls of this process, by counting down in ``TIMEOUT_STEPS`` steps.

    A stall of any length uses up only one step, so an overloaded node does not kill healthy containers.
    """
    loop = asyncio.get_running_loop()
    timer: asyncio.Handle

    def step(left: int) -> None:
        nonlocal timer
        if left:
            timer = loop.call_later(seconds / TIMEOUT_STEPS, step, left - 1)
        else:
            scope.reschedule(0)

    async with asyncio.timeout(None) as scope:
        timer = loop.call_soon(step, TIMEOUT_STEPS)
        try:
            yield
        finally:
            timer.cancel()


def _until_tick(now: float, period: int) -> float:
    """Return about ``period`` seconds, ending on a whole second: the node then wakes once for all probes due in it."""
    return math.ceil(now + period - TICK_SLACK_SECONDS) - now


def _expanded(command: list[str], container: JSONMapping) -> list[str]:
    """Expand ``$(NAME)`` in a probe command, using only the spec's literal values, as the kubelet does."""
    stated = {variable["name"]: variable.get("value") or "" for variable in container.get("env") or ()}
    return [expand(word, stated) for word in command]


def _title(kind: str) -> str:
    return kind.removesuffix("Probe").capitalize()


def _remembered(pod: JSONMapping, run: Container, kind: str) -> bool | None:
    """Return True if the pod status shows that the probe ``kind`` passed for the container instance ``run``, else None.

    This seeds the probe results after an agent restart.
    """
    status = pod.get("status") or {}
    for entry in (*(status.get("containerStatuses") or ()), *(status.get("initContainerStatuses") or ())):
        if entry["name"] == run.name and str(entry.get("containerID") or "").endswith(f"://{run.id}"):
            if kind == "startupProbe":
                return True if entry.get("started") else None
            if kind == "readinessProbe":
                return True if entry.get("ready") else None
    return None
