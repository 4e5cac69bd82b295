"""``docker ps``, ``exec``, ``logs``, ``cp``, ``start``, ``stop``, ``restart`` and ``rm``."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace
from datetime import datetime
from functools import partial
from types import SimpleNamespace
from typing import NamedTuple

from sextant._compose import labels
from sextant._compose.archives import copied_name
from sextant._compose.definition import Choice, load_definition
from sextant._compose.engine.follower import open_log
from sextant._compose.engine.project import Container as EngineContainer
from sextant._compose.engine.project import Project, place_of
from sextant._compose.engine.terminal import copy_output
from sextant._compose.errors import NotBuiltInError, RefusalError
from sextant._compose.flags import wants_terminal
from sextant._compose.formatting import format_rows
from sextant._compose.link import engine
from sextant._compose.link.selecting import Filters, choose_owner, for_each
from sextant._compose.output import show
from sextant._compose.verbs import cp, listing
from sextant._compose.verbs.exec import execute_in as execute_in_container
from sextant._compose.verbs.logs import log_query
from sextant._compose.workloads.copying import copy_with
from sextant._compose.workloads.executing import execute_in
from sextant._compose.workloads.lifecycle import save_unkept_files
from sextant._compose.workloads.listing import ACTIVE, row_of
from sextant._compose.workloads.logs import Printer, history_query, period_of, separate_streams
from sextant._compose.workloads.session import Container, Session, containers_of, run_verb
from sextant._project.records import Record, list_records, read_record
from sextant.api._projects import ProjectService, State, wanted_replicas
from sextant.apimachinery import meta
from sextant.client._projects import CREATION_SECONDS, start_service, stop_pods, stop_service
from sextant.foundation.clock import timeout
from sextant.foundation.errors import SextantError
from sextant.foundation.jsonio import JSONObject

_SHORTEST_ID = 3  # or "db" could reach any container
_TABLE = "table {{.ID}}\t{{.Image}}\t{{.Command}}\t{{.RunningFor}}\t{{.Status}}\t{{.Ports}}\t{{.Names}}"


class _NoSuchContainerError(RefusalError):
    """No container has a name or an id."""


class _EngineContainerError(NotBuiltInError):
    """A name or an id is that of a container of the engine."""

    def __init__(self, name: str, summary: JSONObject) -> None:
        super().__init__(f"{name} is a container of the Docker engine, not of 'sextant compose'")
        self.summary = summary


class _Found(NamedTuple):
    record: Record
    container: Container


async def ps(session: Session, flags: SimpleNamespace) -> None:
    filters = Filters(flags.filter, {"name": (), "id": (), "status": (*State, "paused", "dead")})

    def is_listed(name: str, container_id: str, state: str) -> bool:
        is_in_state = flags.all or "status" in filters.patterns or state in (*ACTIVE, "paused")
        return is_in_state and filters.admit(name=[name, f"/{name}"], id=[container_id], status=[state])

    dated_rows: list[tuple[float, JSONObject]] = []
    for record, container in await _all_containers(session):
        if is_listed(container.name, container.id, container.replica.state):
            session.record = record
            row = {"ID": container.id} if flags.quiet else await row_of(session, container, is_whole=flags.no_trunc)
            created = meta.creation_timestamp(container.replica.pod)
            dated_rows.append((datetime.fromisoformat(created).timestamp() if created else 0, row))
    for summary in await engine.list_containers(session):
        row = listing.row_of(EngineContainer(summary), is_whole=flags.no_trunc)
        if is_listed(row["Name"], summary["Id"], summary["State"]):
            dated_rows.append((summary["Created"], row))
    rows = [row for _, row in sorted(dated_rows, key=lambda dated: -dated[0])]
    if flags.quiet:
        lines = [row["ID"] if flags.no_trunc else row["ID"][:12] for row in rows if row["ID"]]
    else:
        lines = format_rows(rows, _TABLE if flags.format in (None, "table") else flags.format)
    for line in lines:
        show(line)


def execute(settings: SimpleNamespace, flags: SimpleNamespace) -> int | None:
    return _on_either(_execute_in_pod, execute_in_container, settings, flags)


def logs(settings: SimpleNamespace, flags: SimpleNamespace) -> int | None:
    return _on_either(_logs_of_pod, _logs_of_container, settings, flags)


def copy(settings: SimpleNamespace, flags: SimpleNamespace) -> int | None:
    return _on_either(_copy_with_pod, cp.copy_with, settings, flags)


def _on_either(
    on_pod: Callable[[Session, SimpleNamespace], Awaitable[int | None]],
    on_container: Callable[[Project, EngineContainer, SimpleNamespace], int | None],
    settings: SimpleNamespace,
    flags: SimpleNamespace,
) -> int | None:
    """Act on a project's pod or container. Any other container is left to Docker's client."""
    try:
        return run_verb(on_pod, settings, flags)
    except _EngineContainerError as found:
        if not place_of(found.summary):
            raise
        return on_container(Project(settings), EngineContainer(found.summary), flags)


def _logs_of_container(project: Project, container: EngineContainer, flags: SimpleNamespace) -> None:
    if log := open_log(project, container, log_query(flags) | {"follow": flags.follow}):
        with log:
            copy_output(log)


async def _execute_in_pod(session: Session, flags: SimpleNamespace) -> int:
    has_terminal = wants_terminal(flags)
    container = await _open(session, flags.container)
    if container.replica.state is not State.RUNNING:
        raise RefusalError(f"container {flags.container} is not running")
    return await execute_in(session, container, flags, has_terminal=has_terminal)


async def _logs_of_pod(session: Session, flags: SimpleNamespace) -> None:
    query = history_query(flags) | {"follow": str(flags.follow).lower()}
    printer = Printer(session, SimpleNamespace(**vars(flags), no_log_prefix=True), *period_of(flags))
    container = await _open(session, flags.container)
    printer.register([container])
    if container.replica.has_pod:
        await asyncio.gather(*(printer.copy(container, stream=stream, **query) for stream in separate_streams()))


async def _copy_with_pod(session: Session, flags: SimpleNamespace) -> None:
    await copy_with(session, await _open(session, copied_name(flags)), flags)


async def start(session: Session, flags: SimpleNamespace) -> int:
    await session.wake()
    return await for_each(flags.names, _or_in_engine(session, partial(_start, session), "/start"))


async def stop(session: Session, flags: SimpleNamespace) -> int:
    async def stop_one(name: str) -> None:
        await _stop(session, await _open(session, name), flags.timeout)

    return await for_each(flags.names, _or_in_engine(session, stop_one, "/stop", t=flags.timeout))


async def restart(session: Session, flags: SimpleNamespace) -> int:
    await session.wake()
    restart_one = partial(_start, session, stops_first=True, grace_seconds=flags.timeout)
    return await for_each(flags.names, _or_in_engine(session, restart_one, "/restart", t=flags.timeout))


async def remove(session: Session, flags: SimpleNamespace) -> int:
    await session.wake()
    harmless = (_NoSuchContainerError,) if flags.force else ()

    async def remove_one(name: str) -> None:
        try:
            await _remove(session, flags, name)
        except _EngineContainerError as found:
            await asyncio.to_thread(
                _remove_from_engine, Project(session.settings), EngineContainer(found.summary), flags
            )

    return await for_each(flags.names, remove_one, harmless)


def _remove_from_engine(project: Project, container: EngineContainer, flags: SimpleNamespace) -> None:
    from sextant._compose.convergence.cluster.services import withdraw
    from sextant._compose.convergence.removal import release_anonymous_volumes

    project.engine.delete(container.path, {"force": flags.force, "v": flags.volumes})
    if container.place:
        project.name, project.place = container.labels[labels.PROJECT], container.place
        withdraw(project)
        if not container.is_one_off:
            release_anonymous_volumes(project, [container], deletes=flags.volumes)


def _or_in_engine(
    session: Session, act: Callable[[str], Awaitable[None]], action: str, **query: object
) -> Callable[[str], Awaitable[None]]:
    """Extend ``act`` to the engine's containers, for which it is one request. A command may name both kinds."""

    async def act_on_either(name: str) -> None:
        try:
            await act(name)
        except _EngineContainerError as found:
            await engine.call(session, "POST", f"/containers/{found.summary['Id']}{action}", **query)

    return act_on_either


async def _remove(session: Session, flags: SimpleNamespace, name: str) -> None:
    from sextant._compose.link.volumes import release_anonymous
    from sextant._compose.workloads.removing import FILES_LEFT, remove_containers

    container = await _open(session, name)
    if container.replica.state not in (State.EXITED, State.CREATED) and not flags.force:
        remedy = "stop the container before removing or force remove"
        raise RefusalError(f'cannot remove container "{name}": container is {container.replica.state}: {remedy}')
    services = [] if container.is_one_off else await session.services([container.service])
    if any(wanted_replicas(service.workload) > 1 for service in services):
        raise RefusalError(f"the replicas of {container.service} are removed together: use 'docker compose rm'")
    session.output.is_quiet = True
    is_copied = await remove_containers(session, services, [container] if container.is_one_off else [], 0)
    await release_anonymous(session, services, removes=flags.volumes)
    if not is_copied:
        raise RefusalError(FILES_LEFT)


async def _start(session: Session, name: str, *, stops_first: bool = False, grace_seconds: int | None = None) -> None:
    from sextant._project.workloads.starting import STARTED, wait_for

    container = await _open(session, name)
    if container.is_one_off:
        raise RefusalError(f"{name} is a container of 'compose run', which runs only once")
    await _require_mounts(session, container.service)
    if stops_first:
        await _stop(session, container, grace_seconds)
    service = await _alone(session, container)
    await start_service(session.client, service)
    try:
        async with timeout(session.client.clock, CREATION_SECONDS):
            await wait_for(session.client, *session.place, {meta.name(service.workload): STARTED}, session.report)
    except TimeoutError as error:
        raise RefusalError(f"{name} has not started in time: see 'sextant why'") from error


async def _require_mounts(session: Session, service: str) -> None:
    """Compare a service's mounts with its Compose files. As in Docker, it also starts when those are gone."""
    from sextant._project.workloads.required_mounts import require_mounts_of_existing

    record = session.record
    if not (record and record.compose_files):
        return
    try:
        definition = load_definition(Choice(record.compose_files, record.compose_name, record.folder, profiles=["*"]))
    except (SextantError, OSError) as error:
        session.output.warn(f"the mounts of {service} are not checked: {error}")
        return
    assert definition is not None, "its files are named"
    require_mounts_of_existing(definition.model, definition.boundary, await session.services([service]))


async def _stop(session: Session, container: Container, grace_seconds: int | None) -> None:
    if container.is_one_off:
        pod = container.replica.pod
        seconds = pod["spec"]["terminationGracePeriodSeconds"] if grace_seconds is None else grace_seconds
        await stop_pods(session.client, container.name, [pod], seconds)
    else:
        service = await _alone(session, container)
        await save_unkept_files(session, [service])
        await stop_service(session.client, service, grace_seconds)


async def _alone(session: Session, container: Container) -> ProjectService:
    """Return a container's service as it is now, without the other replicas."""
    for service in await session.services([container.service]):
        is_inseparable = service.is_only_created or service.workload["kind"] == "Job"
        if is_inseparable and wanted_replicas(service.workload) > 1:
            raise RefusalError(f"the replicas of {service.name} start and stop together: use 'docker compose'")
        if own := [one for one in service.replicas if meta.uid(one.pod) == meta.uid(container.replica.pod)]:
            return service if is_inseparable else replace(service, replicas=own)
    raise RefusalError(f"No such container: {container.name}")


async def _all_containers(session: Session) -> list[_Found]:
    found = []
    for record in await list_records(session.client) if session.finds_cluster() else ():
        session.record = record
        containers = [*containers_of(await session.all_services()), *await session.one_offs()]
        found += [_Found(record, container) for container in containers]
    return found


async def _open(session: Session, name: str) -> Container:
    """Return the container with a name, or else with an id that begins so, and make its project the session's."""
    every = await _all_containers(session)
    summaries = await engine.list_containers(session)
    namesakes = [one for one in every if one.container.name == name.removeprefix("/")]
    of_engine = [one for one in filter(place_of, summaries) if EngineContainer(one).name == name.removeprefix("/")]
    if namesakes or of_engine:
        owners = [one.record for one in namesakes] + [await _owner(session, one) for one in of_engine]
        index = await choose_owner(session, name, owners)
        if index >= len(namesakes):
            raise _EngineContainerError(name, of_engine[index - len(namesakes)])
        matches = [namesakes[index]]
    else:
        matches = [one for one in every if len(name) >= _SHORTEST_ID and one.container.id.startswith(name)]
        _raise_if_in_engine(summaries, name, other_matches=len(matches))
    if not matches:
        raise _NoSuchContainerError(f"No such container: {name}")
    session.record, container = matches[0]
    return container


async def _owner(session: Session, summary: JSONObject) -> Record:
    place = place_of(summary)
    assert place is not None, "it is a project's container"
    return await read_record(session.client, *place) or Record(*place)


def _raise_if_in_engine(summaries: list[JSONObject], name: str, *, other_matches: int) -> None:
    """Look for a name, and then for an id, with which ``other_matches`` of Compose's ids begin."""
    for summary in summaries:
        if f"/{name.removeprefix('/')}" in summary["Names"]:
            raise _EngineContainerError(name, summary)
    matches = [one for one in summaries if len(name) >= _SHORTEST_ID and one["Id"].startswith(name)]
    if len(matches) + other_matches > 1:
        raise RefusalError(f"multiple IDs found with provided prefix: {name}")
    if matches:
        raise _EngineContainerError(name, matches[0])
