"""``ps`` and ``port``, and ``ls``, which lists the projects of both forms."""

import asyncio
import re
from collections import Counter
from datetime import datetime
from types import SimpleNamespace

from sextant._compose import labels
from sextant._compose.engine.project import docker_compose_projects, project_containers
from sextant._compose.errors import RefusalError
from sextant._compose.flags import filter_value, wanted_states
from sextant._compose.formatting import container_row, format_rows, publisher, show_lines, table, to_json
from sextant._compose.output import show
from sextant._compose.workloads.session import Container, Session, containers_of
from sextant._docker.times import human_duration
from sextant._project.records import list_records
from sextant.api._projects import PROJECT_LABEL, Health, PublishedPort, Replica, State, published_ports
from sextant.apimachinery import meta
from sextant.client.resources import SERVICES
from sextant.client.rest import Selection
from sextant.foundation.jsonio import JSONObject

ACTIVE = (State.RUNNING, State.RESTARTING)
_ADDRESS = "127.0.0.1"


async def ps(session: Session, flags: SimpleNamespace) -> None:
    states = wanted_states(flags)
    await session.open(flags.services)
    containers = containers_of(await session.all_services())
    if flags.all or states:
        containers += await session.one_offs()
    states = states or list(State if flags.all else ACTIVE)
    containers = sorted((one for one in containers if one.replica.state in states), key=lambda one: one.name)
    if flags.services or not flags.orphans:
        containers = [one for one in containers if session.is_chosen(one.service, flags.services)]
    if flags.quiet:
        lines = [container.id for container in containers if container.id]
    elif flags.only_services:
        lines = list(dict.fromkeys(container.service for container in containers))
    else:
        rows = [await row_of(session, one, is_whole=flags.no_trunc) for one in containers]
        lines = format_rows(rows, flags.format or "table")  # psFormat may have fields that workloads lack
    show_lines(lines)


async def ls(session: Session, flags: SimpleNamespace) -> None:
    try:
        pattern = re.compile("|".join(filter_value(text, "name") for text in flags.filter))
    except re.error as error:
        raise RefusalError(f"invalid filter {', '.join(flags.filter)}: {error}") from error
    projects = []
    of_engine = await asyncio.to_thread(project_containers, session.layout)
    of_docker_compose = await asyncio.to_thread(docker_compose_projects, session.layout)
    for record in await list_records(session.client) if session.finds_cluster() else ():
        session.record = record
        containers = [*containers_of(await session.all_services()), *await session.one_offs()]
        states = Counter(one.replica.state.value for one in containers if flags.all or one.replica.state in ACTIVE)
        own = [one for one in of_engine if one.place == session.place]
        own += of_docker_compose.pop((record.compose_name, next(iter(record.compose_files), "")), [])
        states.update(one.state for one in own if flags.all or one.is_active)
        projects.append((record.compose_name or record.name, states, ",".join(record.compose_files) or record.folder))
    for (name, _), own in of_docker_compose.items():
        states = Counter(one.state for one in own if flags.all or one.is_active)
        projects.append((name, states, own[0].labels.get(labels.CONFIG_FILES, "")))
    rows = []
    for name, states, files in projects:
        if states and pattern.search(name):
            rows.append((name, ", ".join(f"{state}({count})" for state, count in sorted(states.items())), files))
    rows.sort()
    if flags.quiet:
        lines = [row[0] for row in rows]
    elif flags.format == "json":
        lines = [to_json([dict(zip(("Name", "Status", "ConfigFiles"), row, strict=True)) for row in rows])]
    else:
        lines = table([("NAME", "STATUS", "CONFIG FILES"), *rows], 20)
    show_lines(lines)


async def port(session: Session, flags: SimpleNamespace) -> None:
    await session.open([flags.service])
    container = (await session.running(flags.service, flags.index))[0]
    ports = {f"{one.target}/{one.protocol}": one.published for one in await _ports(session, container)}
    if (wanted := f"{flags.private_port}/{flags.protocol}") not in ports:
        raise RefusalError(f"no port {wanted} for container {container.name}: {', '.join(ports)}")
    show(f"{_ADDRESS}:{ports[wanted]}")


async def _ports(session: Session, container: Container) -> list[PublishedPort]:
    project, namespace = session.place
    listed = await session.client.list(SERVICES, namespace, selection=Selection(labels=f"{PROJECT_LABEL}={project}"))
    pod = container.replica.pod
    numbers = {
        one.get("name"): one["containerPort"] for each in pod["spec"]["containers"] for one in each.get("ports", ())
    }
    ports = (one for service in listed["items"] or () for one in published_ports(service, pod))
    return [PublishedPort(one.published, numbers.get(one.target, one.target), one.protocol) for one in ports]


async def row_of(session: Session, container: Container, *, is_whole: bool) -> JSONObject:
    replica, definition, now = container.replica, session.definition, session.client.clock.now()
    spec, created = replica.pod["spec"]["containers"][0], meta.creation_timestamp(replica.pod) or ""
    config = await session.runtime.image_config(spec["image"])
    command = _command(spec, config)
    service = definition.services.get(container.service, {}) if definition else {}
    exposed = [*(config.get("ExposedPorts") or ()), *service.get("expose", ())]
    publishers = _publishers(await _ports(session, container), exposed) if replica.state is State.RUNNING else []
    is_built = spec["image"].startswith("sextant.local/")
    return container_row(
        container.name,
        container.id,
        command,
        datetime.fromisoformat(created),
        publishers,
        is_whole=is_whole,
        ExitCode=(replica.exit_code or 0) if replica.state is State.EXITED else 0,
        Health=replica.health.value,
        Image=definition.image(container.service) if definition and service and is_built else spec["image"],
        Project=session.name,
        Service=container.service,
        State=replica.state.value,
        Status=_status(replica, now),
    )


def _command(spec: JSONObject, config: JSONObject) -> str:
    program, arguments = ([word.replace("$$", "$") for word in spec.get(key, ())] for key in ("command", "args"))
    if not program:
        program, arguments = config.get("Entrypoint") or [], arguments or config.get("Cmd") or []
    return " ".join(f"'{word}'" if " " in word else word for word in (*program, *arguments))


def _publishers(published: list[PublishedPort], exposed: list[str]) -> list[JSONObject]:
    parts = (text.partition("/") for text in exposed)
    others = {(int(number), protocol or "tcp") for number, _, protocol in parts if number.isdecimal()}
    taken = [(one.target, one.protocol) for one in published]
    ports = [*(PublishedPort(0, *one) for one in sorted(others) if one not in taken), *published]
    return [publisher(_ADDRESS, one.target, one.published, one.protocol) for one in ports]


def _status(replica: Replica, now: float) -> str:
    if replica.state is State.RUNNING:
        health = "health: starting" if replica.health is Health.STARTING else replica.health
        return f"Up {_age(replica.started_at, now)}" + (f" ({health})" if health else "")
    if replica.state in (State.EXITED, State.RESTARTING) and replica.finished_at:
        return f"{replica.state.title()} ({replica.exit_code}) {_age(replica.finished_at, now)} ago"
    return "Removal In Progress" if replica.state is State.REMOVING else replica.state.title()


def _age(timestamp: str, now: float) -> str:
    return human_duration(int(now - datetime.fromisoformat(timestamp).timestamp()))
