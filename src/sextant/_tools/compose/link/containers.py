"""``docker ps``, ``start``, ``stop``, ``restart`` and ``rm``, and the search for a container by its name."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from datetime import datetime
from functools import partial
from typing import Annotated, NamedTuple

from sextant._shared.foundation.concurrency.waiting import Patience
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.projects import CREATION_SECONDS, start_service, stop_pods, stop_service
from sextant._shared.kube.kinds.projects import ProjectService, State, wanted_replicas
from sextant._tools.compose import labels
from sextant._tools.compose.cluster.session import Container, Session, containers_of
from sextant._tools.compose.commands.ps import NoTrunc, OnlyIds
from sextant._tools.compose.containers import describing
from sextant._tools.compose.engine.project import Container as EngineContainer
from sextant._tools.compose.engine.project import Project, place_of
from sextant._tools.compose.errors import NotBuiltInError, RefusalError
from sextant._tools.compose.flags import Flag, Format
from sextant._tools.compose.formatting import format_rows
from sextant._tools.compose.link import engine
from sextant._tools.compose.link.commands import session_command
from sextant._tools.compose.link.selecting import Filters, Names, choose_owner, for_each
from sextant._tools.compose.output import show
from sextant._tools.compose.workloads.describing import row_of
from sextant._tools.compose.workloads.states import has_started
from sextant._tools.project.records import Record, list_records, read_record

_SHORTEST_ID = 3  # or "db" could reach any container
_TABLE = "table {{.ID}}\t{{.Image}}\t{{.Command}}\t{{.RunningFor}}\t{{.Status}}\t{{.Ports}}\t{{.Names}}"


class _NoSuchContainerError(RefusalError):
    """No container has a name or an id."""


class EngineContainerError(NotBuiltInError):
    """A name or an id is that of a container of the engine."""

    def __init__(self, name: str, summary: JSONObject) -> None:
        super().__init__(f"{name} is a container of the Docker engine, not of 'sextant compose'")
        self.summary = summary


class _Found(NamedTuple):
    record: Record
    container: Container


@dataclass(frozen=True, kw_only=True)
class PsOptions:
    all: Annotated[bool, Flag("-a --all", "Also stopped containers.")] = False
    filter: Annotated[
        tuple[str, ...], Flag("-f --filter", "Only those with this name, id or status; repeatable.", "KEY=VALUE")
    ] = ()
    quiet: OnlyIds = False
    format: Format = ""
    no_trunc: NoTrunc = False


async def ps(session: Session, options: PsOptions) -> None:
    filters = Filters(options.filter, {"name": (), "id": (), "status": (*State, "paused", "dead")})

    def is_listed(name: str, container_id: str, state: str) -> bool:
        is_in_state = options.all or "status" in filters.patterns or state in ("running", "restarting", "paused")
        return is_in_state and filters.admit(name=[name, f"/{name}"], id=[container_id], status=[state])

    dated_rows: list[tuple[float, JSONObject]] = []
    for record, container in await _all_containers(session):
        if is_listed(container.name, container.id, container.replica.state):
            session.record = record
            row = {"ID": container.id} if options.quiet else await row_of(session, container, is_whole=options.no_trunc)
            created = meta.creation_timestamp(container.replica.pod)
            dated_rows.append((datetime.fromisoformat(created).timestamp() if created else 0, row))
    for summary in await engine.list_containers(session):
        row = describing.row_of(EngineContainer(summary), is_whole=options.no_trunc)
        if is_listed(row["Name"], summary["Id"], summary["State"]):
            dated_rows.append((summary["Created"], row))
    rows = [row for _, row in sorted(dated_rows, key=lambda dated: -dated[0])]
    if options.quiet:
        lines = [row["ID"] if options.no_trunc else row["ID"][:12] for row in rows if row["ID"]]
    else:
        lines = format_rows(rows, _TABLE if options.format in ("", "table") else options.format)
    for line in lines:
        show(line)


@dataclass(frozen=True, kw_only=True)
class StartOptions:
    names: Names


async def start(session: Session, options: StartOptions) -> int:
    await session.wake()
    return await for_each(options.names, _or_in_engine(session, partial(_start, session), "/start"))


@dataclass(frozen=True, kw_only=True)
class StopOptions:
    timeout: Annotated[int | None, Flag("-t --timeout --time", "How long a container may take to stop.", "SECONDS")] = (
        None
    )
    names: Names


async def stop(session: Session, options: StopOptions) -> int:
    async def stop_one(name: str) -> None:
        await _stop(session, await open_container(session, name), options.timeout)

    return await for_each(options.names, _or_in_engine(session, stop_one, "/stop", t=options.timeout))


async def restart(session: Session, options: StopOptions) -> int:
    await session.wake()
    restart_one = partial(_start, session, stops_first=True, grace_seconds=options.timeout)
    return await for_each(options.names, _or_in_engine(session, restart_one, "/restart", t=options.timeout))


@dataclass(frozen=True, kw_only=True)
class RemoveOptions:
    force: Annotated[
        bool, Flag("-f --force", "Also running ones, which are killed. Succeed even if one does not exist.")
    ] = False
    volumes: Annotated[bool, Flag("-v --volumes", "Also their anonymous volumes.")] = False
    names: Names


async def remove(session: Session, options: RemoveOptions) -> int:
    await session.wake()
    harmless = (_NoSuchContainerError,) if options.force else ()

    async def remove_one(name: str) -> None:
        try:
            await _remove(session, options, name)
        except EngineContainerError as found:
            await asyncio.to_thread(
                _remove_from_engine, Project(session.settings), EngineContainer(found.summary), options
            )

    return await for_each(options.names, remove_one, harmless)


def _remove_from_engine(project: Project, container: EngineContainer, options: RemoveOptions) -> None:
    from sextant._tools.compose.convergence.cluster.services import withdraw
    from sextant._tools.compose.convergence.removal import release_anonymous_volumes

    project.engine.delete(container.path, {"force": options.force, "v": options.volumes})
    if container.place:
        project.name, project.place = container.labels[labels.PROJECT], container.place
        withdraw(project)
        if not container.is_one_off:
            release_anonymous_volumes(project, [container], deletes=options.volumes)


def _or_in_engine(
    session: Session, act: Callable[[str], Awaitable[None]], action: str, **query: object
) -> Callable[[str], Awaitable[None]]:
    """Extend ``act`` to the engine's containers, for which it is one request. A command may name both kinds."""

    async def act_on_either(name: str) -> None:
        try:
            await act(name)
        except EngineContainerError as found:
            await engine.call(session, "POST", f"/containers/{found.summary['Id']}{action}", **query)

    return act_on_either


async def _remove(session: Session, options: RemoveOptions, name: str) -> None:
    from sextant._tools.compose.cluster.removal import Remover
    from sextant._tools.compose.link.volumes import release_anonymous
    from sextant._tools.compose.workloads.removing import FILES_LEFT, Removal

    container = await open_container(session, name)
    if container.replica.state not in (State.EXITED, State.CREATED) and not options.force:
        remedy = "stop the container before removing or force remove"
        raise RefusalError(f'cannot remove container "{name}": container is {container.replica.state}: {remedy}')
    services = [] if container.is_one_off else await session.services([container.service])
    if any(wanted_replicas(service.workload) > 1 for service in services):
        raise RefusalError(f"the replicas of {container.service} are removed together: use 'docker compose rm'")
    removal = Removal(session, services)
    await removal.begin()
    if container.is_one_off:
        await session.end_one_off(container, 0)
    for service in services:
        await Remover(session.client, *session.place).delete_workload(service, 0)
    await removal.end()
    await release_anonymous(session, services, removes=options.volumes)
    if removal.has_left_files:
        raise RefusalError(FILES_LEFT)


async def _start(session: Session, name: str, *, stops_first: bool = False, grace_seconds: int | None = None) -> None:
    container = await open_container(session, name)
    if container.is_one_off:
        raise RefusalError(f"{name} is a container of 'compose run', which runs only once")
    if stops_first:
        await _stop(session, container, grace_seconds)
    service = await _alone(session, container)
    await start_service(session.client, service)
    patience = Patience(session.clock, CREATION_SECONDS)
    while not all(map(has_started, await session.services([service.name]))):
        await patience.sleep_or_raise(RefusalError(f"{name} has not started in time: see 'sextant why'"))


async def _stop(session: Session, container: Container, grace_seconds: int | None) -> None:
    if container.is_one_off:
        pod = container.replica.pod
        seconds = pod["spec"]["terminationGracePeriodSeconds"] if grace_seconds is None else grace_seconds
        await stop_pods(session.client, container.name, [pod], seconds)
    else:
        await stop_service(session.client, await _alone(session, container), grace_seconds)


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
    if session.finds_cluster():
        for record in await list_records(session.client):
            session.record = record
            containers = [*containers_of(await session.all_services()), *await session.one_offs()]
            found += [_Found(record, container) for container in containers]
    return found


async def open_container(session: Session, name: str) -> Container:
    """Return the container with a name, or else with an id that begins so, and make its project the session's."""
    every = await _all_containers(session)
    summaries = await engine.list_containers(session)
    namesakes = [one for one in every if one.container.name == name.removeprefix("/")]
    of_engine = [one for one in filter(place_of, summaries) if EngineContainer(one).name == name.removeprefix("/")]
    if namesakes or of_engine:
        owners = [one.record for one in namesakes] + [await _owner(session, one) for one in of_engine]
        index = await choose_owner(session, name, owners)
        if index >= len(namesakes):
            raise EngineContainerError(name, of_engine[index - len(namesakes)])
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
            raise EngineContainerError(name, summary)
    matches = [one for one in summaries if len(name) >= _SHORTEST_ID and one["Id"].startswith(name)]
    if len(matches) + other_matches > 1:
        raise RefusalError(f"multiple IDs found with provided prefix: {name}")
    if matches:
        raise EngineContainerError(name, matches[0])


PS = session_command(PsOptions, ps)
START = session_command(StartOptions, start)
STOP = session_command(StopOptions, stop)
RESTART = session_command(StopOptions, restart)
RM = session_command(RemoveOptions, remove)
