"""Graceful pod termination: preStop hooks, signals, grace periods and container order.

Upstream counterpart: kubelet's ``killContainersWithSyncResult`` and termination order of sidecars.
"""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from contextlib import suppress
from functools import partial
from typing import Any, Literal, Protocol

from sextant._shared.foundation.clock import Clock, timeout
from sextant._shared.foundation.errors import flatten
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.kubernetes.node.cri import CRIClient
from sextant._systems.kubernetes.node.lifecycle.hooks import run_hook
from sextant._systems.kubernetes.node.pod.spec import app_containers, every_container, grace_seconds, sidecars
from sextant._systems.kubernetes.node.runtime_status import Container, RuntimePodStatus, State

MINIMUM_GRACE_SECONDS = 2


class TerminationServices(Protocol):
    """The dependencies of pod termination."""

    @property
    def cri(self) -> CRIClient: ...

    @property
    def clock(self) -> Clock: ...

    def event(
        self,
        pod: Mapping[str, Any],
        kind: Literal["Normal", "Warning"],
        reason: str,
        message: str,
        container: Mapping[str, Any] | None = None,
    ) -> None: ...


async def finished_before(work: Coroutine[Any, Any, None], event: asyncio.Event) -> bool:
    """Run ``work`` until it finishes or ``event`` is set; return True if it finished first.

    Exceptions from ``work`` propagate.
    """
    task = asyncio.ensure_future(work)
    waiter = asyncio.ensure_future(event.wait())
    try:
        await asyncio.wait((task, waiter), return_when=asyncio.FIRST_COMPLETED)
    finally:
        waiter.cancel()
        if not task.done():
            task.cancel()
        await asyncio.wait((task, waiter))
    if task.cancelled():
        return False
    task.result()
    return True


class PodTerminator:
    """Terminates one pod. ``hurried`` is set when the grace period is shortened, which restarts the termination."""

    def __init__(self, services: TerminationServices, pod: JSONObject) -> None:
        self.hurried = asyncio.Event()
        self._services = services
        self._pod = pod
        self._grace = grace_seconds(pod)
        self._is_ending = False
        self._pre_stopped: dict[str, str] = {}  # by container, the last run whose preStop hook was started

    def update(self, pod: JSONObject) -> None:
        """Update the pod object. A shorter grace period takes effect immediately."""
        self._pod = pod
        grace = grace_seconds(pod)
        if self._is_ending:
            self.hurry(grace)
        else:
            self._grace = grace

    def hurry(self, grace: int) -> None:
        """Shorten the grace period to at most ``grace`` seconds."""
        if grace < self._grace:
            self._grace = grace
            self.hurried.set()

    async def end(self, observed: RuntimePodStatus) -> None:
        """Stop the pod: app containers concurrently, then sidecars in reverse order, then the sandbox.

        As in the kubelet, all preStop hooks start at once, so a sidecar learns of the end while the application runs,
        and no sidecar waits for its turn beyond the grace period, or for an init or ephemeral container.
        """
        self._is_ending = True
        self.hurried.clear()
        clock = self._services.clock
        deadline = clock.monotonic() + self._grace
        turns = {container["name"]: 0 for container in app_containers(self._pod)}
        turns |= {init["name"]: turn for turn, init in enumerate(reversed(sidecars(self._pod)), 1)}
        stopped = [(run, asyncio.Event()) for run in observed.running()]

        def left() -> int:
            return max(1, round(deadline - clock.monotonic())) if self._grace else 0

        async def stop_in_turn(run: Container, is_stopped: asyncio.Event) -> None:
            if turn := turns.get(run.name):
                await self._pre_stop_once(run, left(), observed)
                with suppress(TimeoutError):
                    async with timeout(clock, max(0, deadline - clock.monotonic())):
                        for earlier in (event for other, event in stopped if turns.get(other.name, turn) < turn):
                            await earlier.wait()
            await self.stop_run(run, left(), observed)
            is_stopped.set()

        await _together([partial(stop_in_turn, run, is_stopped) for run, is_stopped in stopped])
        for sandbox in observed.sandboxes:
            await self._services.cri.stop_sandbox(sandbox.id)

    async def stop_run(self, run: Container, grace: int, observed: RuntimePodStatus) -> None:
        """Stop the container instance ``run`` within a grace period of ``grace`` seconds.

        The preStop hook counts against the grace period, but the stop signal always gets at least two seconds.
        """
        started = self._services.clock.monotonic()
        await self._pre_stop_once(run, grace, observed)
        left = grace - int(self._services.clock.monotonic() - started)
        # a grace period of zero is a force deletion: even that leaves a second, as upstream does
        least = MINIMUM_GRACE_SECONDS if grace else 1
        await self._services.cri.stop_container(run.id, max(left, least))

    async def _pre_stop_once(self, run: Container, grace: int, observed: RuntimePodStatus) -> None:
        spec = next((container for container in every_container(self._pod) if container["name"] == run.name), {})
        hook = (spec.get("lifecycle") or {}).get("preStop")
        if hook and grace > 0 and run.state is State.RUNNING and self._pre_stopped.get(run.name) != run.id:
            self._pre_stopped[run.name] = run.id
            await self._pre_stop(hook, spec, run, observed, grace)

    async def _pre_stop(
        self, hook: JSONObject, spec: JSONObject, run: Container, observed: RuntimePodStatus, grace: int
    ) -> None:
        """Run the preStop hook. A failure is reported and does not block termination."""
        address = observed.sandbox.addresses[0] if observed.sandbox and observed.sandbox.addresses else ""
        address = address or (self._pod.get("status") or {}).get("podIP", "")  # on the host's network
        services = self._services
        error = await run_hook(hook, spec, run.id, address, services.cri, services.clock, grace)
        if error:
            services.event(self._pod, "Warning", "FailedPreStopHook", f"PreStopHook failed: {error}", spec)


async def _together(calls: list[Callable[[], Awaitable[None]]]) -> None:
    """Run the calls concurrently. The first failure cancels the rest and is raised."""
    try:
        async with asyncio.TaskGroup() as group:
            for call in calls:
                group.create_task(_call(call))
    except BaseExceptionGroup as errors:
        raise flatten(errors)[0] from errors


async def _call(call: Callable[[], Awaitable[None]]) -> None:
    await call()
