"""``start``, ``stop``, ``restart`` and ``kill``, which act on the containers that exist."""

import asyncio
import contextlib
from collections.abc import Collection, Iterator, Sequence
from functools import partial
from types import SimpleNamespace
from typing import TYPE_CHECKING

from sextant._compose.errors import RefusalError
from sextant._compose.output import show
from sextant._compose.workloads.runtime import NoContainerError
from sextant._compose.workloads.session import Session, containers_of
from sextant.api._projects import OPTIONAL_ANNOTATION, RESTARTS_WITH_ANNOTATION, ProjectService, State
from sextant.api.docker_annotations import KEEP_FILES, STOPPED, listed_names, signal_name
from sextant.apimachinery import meta
from sextant.client._projects import stop_service
from sextant.foundation.clock import timeout
from sextant.foundation.jsonio import JSONObject

if TYPE_CHECKING:
    from sextant._project.copy_back.application_data import ApplicationData


async def start(session: Session, flags: SimpleNamespace) -> None:
    await session.open(flags.services, wakes=True)
    names = session.definition.with_dependencies(flags.services) if session.definition else flags.services
    services = await session.services(names)
    required = flags.services or (session.definition.services if session.definition and not services else ())
    if absent := [name for name in required if all(service.name != name for service in services)]:
        raise RefusalError(f'service "{absent[0]}" has no container to start')
    if not services:
        raise RefusalError(f'no container found for project "{session.name}": not found')
    _require_mounts(session, services)
    await _start_existing(session, [service.workload for service in services], flags.wait_timeout)
    if flags.wait:
        await wait_until_healthy(session, names, flags.wait_timeout)


async def stop(session: Session, flags: SimpleNamespace) -> None:
    await session.open(flags.services)
    services = await session.services(flags.services)
    await save_unkept_files(session, services)
    await stop_in_order(session, services, flags.timeout)


async def restart(session: Session, flags: SimpleNamespace) -> None:
    await session.open(flags.services, wakes=True)
    names, definition = list(flags.services), session.definition
    if definition and not flags.no_deps:
        for name in names:
            others = [other for other in definition.services if other not in names]
            names += [other for other in others if definition.dependencies(other).get(name, {}).get("restart")]
    services = await session.services(names)
    _require_mounts(session, services)
    await save_unkept_files(session, services)
    for service in services:
        session.report(service, "Restarting")
    for wave in _dependents_first(services):
        await asyncio.gather(*(stop_service(session.client, service, flags.timeout) for service in wave))
    if services:
        await _start_existing(session, [_for_restart(service.workload) for service in services])


def _require_mounts(session: Session, services: Sequence[ProjectService]) -> None:
    from sextant._project.workloads.required_mounts import require_mounts_of_existing

    if definition := session.definition:
        require_mounts_of_existing(definition.model, definition.boundary, services)


async def save_unkept_files(session: Session, services: Sequence[ProjectService]) -> None:
    """Copy to the folder what a stop would delete: the files of containers that release 0.2.0 has deployed."""
    pods = (replica.pod for service in services for replica in service.replicas)
    if unkept := {meta.uid(pod) for pod in pods if not listed_names(pod, KEEP_FILES)}:
        data = application_data(session)
        await data.hand_over(lambda writer: meta.uid(writer.pod) in unkept)
        await data.resume()  # a frozen process would not act on its stop signal


def application_data(session: Session) -> "ApplicationData":
    from sextant._project.copy_back.application_data import ApplicationData
    from sextant._project.trust.asking import take_trust

    tell = partial(show, err=True)
    return ApplicationData(session.client, *session.place, session.layout.build_cache, tell, take_trust({}).confirm)


def _for_restart(workload: JSONObject) -> JSONObject:
    """Return a workload that only its dependencies with ``restart: true`` can keep from starting again."""
    from sextant._project.manifests.ordering import dependencies_of

    required = {*listed_names(workload, RESTARTS_WITH_ANNOTATION)} - {*listed_names(workload, OPTIONAL_ANNOTATION)}
    optional = ",".join(name for name in dependencies_of(workload) if name not in required)
    annotations = {**meta.annotations(workload), OPTIONAL_ANNOTATION: optional}
    return workload | {"metadata": workload["metadata"] | {"annotations": annotations}}


async def kill(session: Session, flags: SimpleNamespace) -> None:
    if not (signal := signal_name(flags.signal)):
        raise RefusalError(f"invalid signal: {flags.signal}")
    await session.open(flags.services)

    def is_chosen(name: str) -> bool:
        return session.is_chosen(name, flags.services) or (flags.remove_orphans and not flags.services)

    services = [service for service in await session.all_services() if is_chosen(service.name)]
    containers = [*containers_of(services), *(one for one in await session.one_offs() if is_chosen(one.service))]
    running = [container for container in containers if container.replica.state is State.RUNNING]
    if signal == "SIGKILL":  # as in Docker, no restart policy undoes that
        await kill_services(session, services)
    for container in running:
        if container.is_one_off or signal != "SIGKILL":
            await session.runtime.signal(container.id, signal)
        session.output.event("Container", container.name, "Killed")
    if not running:
        show("No container to kill", err=True)


async def kill_services(session: Session, services: Sequence[ProjectService]) -> None:
    await save_unkept_files(session, services)
    for container in containers_of(services):
        if STOPPED in meta.annotations(container.replica.pod) and container.id:  # the node sits out a grace period
            with contextlib.suppress(NoContainerError):
                await session.runtime.signal(container.id, "SIGKILL")
    await asyncio.gather(*(stop_service(session.client, service, 0) for service in services))


async def _start_existing(session: Session, workloads: Sequence[JSONObject], wait_seconds: int | None = None) -> None:
    from sextant._project.workloads.starting import start_in_order

    await start_in_order(session.client, *session.place, workloads, None, session.report, wait_seconds=wait_seconds)


async def stop_in_order(session: Session, services: Sequence[ProjectService], grace_seconds: int | None) -> None:
    async def stop_one(service: ProjectService) -> None:
        session.report(service, "Stopping")
        await stop_service(session.client, service, grace_seconds)
        session.report(service, "Stopped")

    for wave in _dependents_first(services):
        await asyncio.gather(*map(stop_one, wave))


def _dependents_first(services: Sequence[ProjectService]) -> Iterator[list[ProjectService]]:
    """Yield groups of services on which none of a later group depends."""
    from sextant._project.manifests.ordering import dependencies_of

    left = list(services)
    while left:
        needed = {name for service in left for name in dependencies_of(service.workload)}
        wave = [service for service in left if meta.name(service.workload) not in needed] or left
        yield wave
        left = [service for service in left if service not in wave]


async def wait_until_healthy(session: Session, names: Collection[str], seconds: int | None) -> None:
    from sextant._project.workloads.starting import COMPLETED, RUNNING_OR_HEALTHY, wait_for

    workloads = [service.workload for service in await session.services(names)]
    conditions = {meta.name(obj): COMPLETED if obj["kind"] == "Job" else RUNNING_OR_HEALTHY for obj in workloads}
    try:
        async with timeout(session.client.clock, seconds or None):
            await wait_for(session.client, *session.place, conditions, session.report)
    except TimeoutError as error:
        raise RefusalError(f"application not healthy after {seconds}s") from error
