"""``run``: one more container of a service, after its dependencies."""

import os
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

from sextant._tools.compose.backend import Backend, Container
from sextant._tools.compose.commands.execute import ProcessOptions, Words
from sextant._tools.compose.containers.backend import ContainerBackend
from sextant._tools.compose.context import Context
from sextant._tools.compose.creation import Build, Creation, NoDeps, Pull, QuietBuild, QuietPull
from sextant._tools.compose.definition import Definition
from sextant._tools.compose.dispatch import Need, open_project
from sextant._tools.compose.errors import RefusalError, RunByDevError
from sextant._tools.compose.flags import Flag, NoProgress, OneService, RemoveOrphans
from sextant._tools.compose.overrides import for_one_off
from sextant._tools.compose.requests import Run
from sextant._tools.compose.settings import Command, Settings
from sextant._tools.compose.steps.starting import Starter
from sextant._tools.compose.steps.stopping import takes_orphans
from sextant._tools.project.compose_file.syntax import split_command
from sextant._tools.project.compose_file.variables import read_env_file


@dataclass(frozen=True, kw_only=True)
class RunOptions(ProcessOptions):
    rm: Annotated[bool, Flag("--rm", "Remove the container when it exits.")] = False
    env_from_file: Annotated[
        tuple[str, ...], Flag("--env-from-file", "Set the variables in this file; repeatable.", "FILE")
    ] = ()
    entrypoint: Annotated[str | None, Flag("--entrypoint", "Replace the entry point.", "COMMAND")] = None
    name: Annotated[str, Flag("--name", "The container's name.", "NAME")] = ""
    volume: Annotated[
        tuple[str, ...],
        Flag("-v --volume --volumes", "Mount a path or volume; repeatable.", "SOURCE:TARGET"),
    ] = ()
    publish: Annotated[tuple[str, ...], Flag("-p --publish", "Publish a port; repeatable.", "LOCAL:CONTAINER")] = ()
    label: Annotated[tuple[str, ...], Flag("-l --label", "Set a label; repeatable.", "NAME=VALUE")] = ()
    cap_add: Annotated[tuple[str, ...], Flag("--cap-add", "Add a capability; repeatable.", "CAPABILITY")] = ()
    cap_drop: Annotated[tuple[str, ...], Flag("--cap-drop", "Drop a capability; repeatable.", "CAPABILITY")] = ()
    service_ports: Annotated[bool, Flag("-P --service-ports", "Publish the service's ports.", excludes="publish")] = (
        False
    )
    use_aliases: Annotated[bool, Flag("--use-aliases", "Let the service's names lead to this container too.")] = False
    quiet: NoProgress = False
    build: Build = False
    pull: Pull = "policy"
    no_deps: NoDeps = False
    quiet_build: QuietBuild = False
    quiet_pull: QuietPull = False
    remove_orphans: RemoveOrphans = False
    service: OneService
    command: Words = ()


def run(settings: Settings, options: RunOptions) -> int:
    with open_project(settings.quiet_if(options.quiet), [options.service], Need.CREATE) as backend:
        project = backend.project
        project.output.shows_builds = not options.quiet_build
        if not isinstance(backend, ContainerBackend):
            _refuse_flags_for_containers(options)
        if project.definition:
            project.definition = _with_flags(project.definition, options)
        request = _request(project, options)
        _refuse_conflicts(backend, options)
        starter = Starter(backend, backend.prepare_run(_creation(options)))
        starter.start()
        if project.definition:
            starter.wait_for(project.definition.dependencies(options.service))
        return backend.run(request)


def _refuse_flags_for_containers(options: RunOptions) -> None:
    """Refuse the flags that need a build, a pull or an approval. Under ``dev``, a one-off copies a deployed pod."""
    given = {
        "--volume": options.volume,
        "--publish": options.publish,
        "--service-ports": options.service_ports,
        "--label": options.label,
        "--cap-add": options.cap_add,
        "--cap-drop": options.cap_drop,
        "--build": options.build,
        "--pull always": options.pull == "always",
    }
    for flag, value in given.items():
        if value:
            raise RunByDevError(f"run {flag}")


def _creation(options: RunOptions) -> Creation:
    return Creation(
        services=(options.service,),
        one_off=options.service,
        build=options.build,
        no_recreate=not options.build,  # unlike in Compose: a replaced dependency would lose its files outside volumes
        pull=options.pull,
        no_deps=options.no_deps,
        remove_orphans=options.remove_orphans,
    )


def _with_flags(definition: Definition, options: RunOptions) -> Definition:
    """Apply the flags that are checked and approved like the keys of a file."""
    name = options.service
    definition = for_one_off(definition, name, options.volume, None if options.service_ports else options.publish)
    entry = definition.services[name]
    if options.cap_add or options.cap_drop:
        added = [one for one in (*entry.get("cap_add", ()), *options.cap_add) if one not in options.cap_drop]
        dropped = [one for one in entry.get("cap_drop", ()) if one not in options.cap_add]
        definition = definition.changing(name, cap_add=added, cap_drop=[*dropped, *options.cap_drop])
    if not all("=" in text for text in options.label):
        raise RefusalError("label must be set as KEY=VALUE")
    if options.label:
        given = dict(text.split("=", 1) for text in options.label)
        definition = definition.changing(name, labels=entry.get("labels", {}) | given)
    return definition


def _request(project: Context, options: RunOptions) -> Run:
    from_files: dict[str, str] = {}
    for file in options.env_from_file:
        from_files |= read_env_file(Path(file), os.environ, set())
    process = options.process(project, options.command)
    process = process._replace(env={**from_files, **process.env})
    try:
        entrypoint = None if options.entrypoint is None else split_command(options.entrypoint)[0]
    except ValueError as error:
        raise RefusalError(f"--entrypoint: {error}") from error
    return Run(options.service, process, options.name, entrypoint, options.rm, options.use_aliases)


def _refuse_conflicts[C: Container](backend: Backend[C], options: RunOptions) -> None:
    """Refuse a name or a port that one of the project's own containers has. The engine would move the port."""
    project = backend.project
    entries = project.definition.services[options.service].get("ports", ()) if project.definition else ()
    wanted = {(str(entry.get("published")), entry["protocol"]) for entry in entries}
    if not (wanted or options.name):
        return
    removes_ended = takes_orphans(project, has_flag=options.remove_orphans)
    for container in backend.containers(all=True, one_offs=True):
        is_leaving = removes_ended and container.is_one_off and container.state == "exited"
        if container.name == options.name and not is_leaving:
            raise RefusalError(f'Conflict. The container name "/{options.name}" is already in use')
        if container.service != options.service or container.is_one_off:
            continue
        for port in backend.ports(container):
            if port["PublishedPort"] and (str(port["PublishedPort"]), port["Protocol"]) in wanted:
                raise RefusalError(f"Bind for {port['URL']}:{port['PublishedPort']} failed: port is already allocated")


RUN = Command(RunOptions, run)
