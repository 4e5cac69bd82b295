"""``ls``, which lists the projects of both forms, and those of Docker Compose."""

import asyncio
import re
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Annotated, NamedTuple

from sextant._tools.compose import labels
from sextant._tools.compose.backend import Container
from sextant._tools.compose.cluster.session import Session, containers_of
from sextant._tools.compose.dispatch import run_in_session
from sextant._tools.compose.engine.project import docker_compose_projects, project_containers
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.flags import Flag, filter_value
from sextant._tools.compose.formatting import show_lines, table, to_json
from sextant._tools.compose.settings import Command, Settings
from sextant._tools.project.records import list_records


@dataclass(frozen=True, kw_only=True)
class ListOptions:
    all: Annotated[bool, Flag("-a --all", "Also stopped projects.")] = False
    quiet: Annotated[bool, Flag("-q --quiet", "Only their names.")] = False
    filter: Annotated[
        tuple[str, ...], Flag("--filter", "Only those whose name matches; repeatable.", "name=PATTERN")
    ] = ()
    format: Annotated[str, Flag("--format", "The format.", choices="table json")] = "table"


class _Project(NamedTuple):
    name: str
    containers: Iterable[Container]
    files: str


def ls(settings: Settings, options: ListOptions) -> None:
    try:
        pattern = re.compile("|".join(filter_value(text, "name") for text in options.filter))
    except re.error as error:
        raise RefusalError(f"invalid filter {', '.join(options.filter)}: {error}") from error
    rows = []
    for project in run_in_session(settings, _all_projects):
        states = Counter(one.state for one in project.containers if options.all or one.is_active)
        if states and pattern.search(project.name):
            status = ", ".join(f"{state}({count})" for state, count in sorted(states.items()))
            rows.append((project.name, status, project.files))
    rows.sort()
    if options.quiet:
        show_lines(row[0] for row in rows)
    elif options.format == "json":
        show_lines([to_json([dict(zip(("Name", "Status", "ConfigFiles"), row, strict=True)) for row in rows])])
    else:
        show_lines(table([("NAME", "STATUS", "CONFIG FILES"), *rows], 20))


async def _all_projects(session: Session) -> list[_Project]:
    of_engine = await asyncio.to_thread(project_containers, session.layout)
    of_docker_compose = await asyncio.to_thread(docker_compose_projects, session.layout)
    projects = []
    if session.finds_cluster():
        for record in await list_records(session.client):
            session.record = record
            containers: list[Container] = [*containers_of(await session.all_services()), *await session.one_offs()]
            containers += [one for one in of_engine if one.place == session.place]
            containers += of_docker_compose.pop((record.compose_name, next(iter(record.compose_files), "")), [])
            files = ",".join(record.compose_files) or record.folder
            projects.append(_Project(record.compose_name or record.name, containers, files))
    for (name, _), own in of_docker_compose.items():
        projects.append(_Project(name, own, own[0].labels.get(labels.CONFIG_FILES, "")))
    return projects


LS = Command(ListOptions, ls)
