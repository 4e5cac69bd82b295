"""Starts, stops and removes the workload of a service.

The state of the services is polled, and the threads that wait share each answer.
"""

import asyncio
import math
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.projects import CREATION_SECONDS, start_service, stop_service
from sextant._shared.kube.kinds.projects import ProjectService, State, wanted_replicas
from sextant._shared.kube.kinds.workloads.rollout import find_problem
from sextant._tools.compose.backend import Service, Status
from sextant._tools.compose.cluster.blocking import BlockingSession
from sextant._tools.compose.cluster.session import Container, Session, containers_of
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.output import show
from sextant._tools.compose.workloads import states

if TYPE_CHECKING:
    from sextant._tools.project.copy_back.application_data import ApplicationData

_POLL_SECONDS = 0.1
_STUCK_SECONDS = 30.0
"""After how long a service that has not started is reported, with the reason."""
_POD_SECONDS = 5.0
"""How long an interrupted start waits for its pods to exist, so that a stop can find them."""


class WorkloadLifecycle:
    """The ``Lifecycle`` of workloads."""

    def __init__(self, cluster: BlockingSession) -> None:
        self.project = cluster.session
        self.call = cluster.call
        self._cluster = cluster
        self._listed: list[ProjectService] = []
        self._listed_at = -math.inf
        self._changed_at = -math.inf
        self._listing = asyncio.Lock()

    def services(self) -> list[Service[Container]]:
        return self._as_services(self.call(self.workloads()))

    def start(self, service: Service[Container], raise_if_cancelled: Callable[[], None]) -> Iterator[Container]:
        yield from self.call(self._start(service.name, raise_if_cancelled))

    def stop(self, service: Service[Container], grace_seconds: int | None) -> None:
        self.call(self._stop(service, grace_seconds))

    def remove(self, service: Service[Container], *, with_volumes: bool) -> None:
        del with_volumes  # they are claims, which `taking_down` deletes once the pods are gone
        self.call(self._remove(service))

    def statuses(self, service: Service[Container]) -> list[Status]:
        return states.statuses_of(self.call(self._require(service.name)))

    def subscribe(self) -> Iterator[None]:
        while True:
            time.sleep(_POLL_SECONDS)
            yield

    async def workloads(self, names: Collection[str] | None = None) -> list[ProjectService]:
        """Return all services, or those with some names. The answer is recent, and later than our last change."""
        clock = self.project.clock
        earliest = max(self._changed_at, clock.monotonic() - _POLL_SECONDS)
        async with self._listing:
            if self._listed_at <= earliest:
                began = clock.monotonic()
                self._listed = await self.project.all_services()
                self._listed_at = began
        return [service for service in self._listed if names is None or service.name in names]

    def _note_change(self) -> None:
        self._changed_at = self.project.clock.monotonic()

    def _as_services(self, workloads: Sequence[ProjectService]) -> list[Service[Container]]:
        names = {meta.name(one.workload): one.name for one in workloads}
        services = []
        for name in dict.fromkeys(names.values()):
            namesakes = [one for one in workloads if one.name == name]
            newest = _newest(namesakes).workload
            needs = states.dependencies_of(newest, names)
            is_job = newest["kind"] == "Job"
            services.append(Service(name, containers_of(namesakes), needs, is_job=is_job))
        return services

    async def _require(self, name: str) -> ProjectService:
        if found := await self.workloads([name]):
            return _newest(found)
        raise RefusalError(f'service "{name}" has no container to start')

    async def _start(self, name: str, raise_if_cancelled: Callable[[], None]) -> list[Container]:
        service = await self._require(name)
        earlier = service.replicas
        running = {meta.uid(one.pod) for one in earlier if one.state is State.RUNNING}
        idle = {meta.uid(one.pod) for one in earlier} - running
        if service.is_scaled_down or any(meta.uid(one.pod) in idle for one in service.current_replicas):
            await start_service(self.project.client, service)
            self._note_change()
        service = await self._wait_for_start(name, raise_if_cancelled)
        current = [one for one in containers_of([service]) if one.replica in service.current_replicas]
        return [one for one in current if meta.uid(one.replica.pod) not in running]

    async def _wait_for_start(self, name: str, raise_if_cancelled: Callable[[], None]) -> ProjectService:
        clock = self.project.clock
        began = clock.monotonic()
        has_warned = False
        while True:
            service = await self._require(name)
            waited = clock.monotonic() - began
            grace = service.workload["spec"]["template"]["spec"].get("terminationGracePeriodSeconds", 0)
            if states.has_started(service):
                if not states.is_shrinking(service) or waited > grace + _STUCK_SECONDS:
                    return service
            elif waited > _STUCK_SECONDS:
                reason = find_problem(service.workload, [one.pod for one in service.current_replicas]).text
                if waited > grace + CREATION_SECONDS:
                    raise RefusalError(f"{name} has not started in time: {reason}")
                if not has_warned:
                    self.project.output.warn(f"waiting for {name}: {reason}")
                    has_warned = True
            if len(service.current_replicas) >= wanted_replicas(service.workload) or waited > _POD_SECONDS:
                raise_if_cancelled()
            await clock.sleep(_POLL_SECONDS)

    async def _stop(self, service: Service[Container], grace_seconds: int | None) -> None:
        session = self.project
        if service.is_one_off:  # its pod cannot run again, so deleting the pod is its stop
            await session.end_one_off(service.containers[0], grace_seconds)
            return
        for workload in await self.workloads([service.name]):
            await stop_service(session.client, workload, grace_seconds)
        self._note_change()

    async def _remove(self, service: Service[Container]) -> None:
        from sextant._tools.compose.cluster.removal import Remover

        if service.is_one_off:
            await self.project.delete_pod(service.containers[0].replica.pod)
            return
        for workload in await self.workloads([service.name]):
            await Remover(self.project.client, *self.project.place).delete_workload(workload, None)
        self._note_change()


def _newest(namesakes: Sequence[ProjectService]) -> ProjectService:
    """Return the workload that was created last.

    A Job and a Deployment share a name until the one that the project no longer has is pruned.
    """
    return max(reversed(namesakes), key=lambda service: meta.creation_timestamp(service.workload) or "")


def application_data(session: Session) -> ApplicationData:
    from sextant._tools.project.copy_back.application_data import ApplicationData

    tell = partial(show, err=True)
    return ApplicationData(session.client, *session.place, session.layout.build_cache, tell, session.trust.confirm)
