"""``run``: one more container of a service, after its dependencies."""

import os
from pathlib import Path
from types import SimpleNamespace

from sextant._compose import labels
from sextant._compose.context import assignments
from sextant._compose.convergence.creation import Convergence
from sextant._compose.convergence.starting import Starter, after_start
from sextant._compose.definition import Definition
from sextant._compose.engine import terminal
from sextant._compose.engine.client import CONFLICT, NOT_FOUND, ignoring
from sextant._compose.engine.project import Container, Project
from sextant._compose.engine.threads import Background
from sextant._compose.errors import RefusalError
from sextant._compose.flags import wants_terminal
from sextant._compose.overrides import for_one_off
from sextant._project.compose_file.syntax import split_command
from sextant._project.compose_file.variables import read_env_file
from sextant.foundation import exit_codes
from sextant.foundation.jsonio import JSONObject

_ONLY_OF_UP = "services timeout yes no_build no_start force_recreate always_recreate_deps renew_anon_volumes"
_EXIT_SECONDS = 2.0


def run(project: Project, flags: SimpleNamespace) -> int:
    project.output.is_quiet |= flags.quiet
    project.output.shows_builds = not flags.quiet_build
    project.definition = definition = _define(project, flags)
    settings = _settings(project, flags)
    _refuse_conflicts(project, flags)
    names = [flags.service] if flags.no_deps else definition.with_dependencies([flags.service])
    # Unlike in Compose: a replaced dependency would lose its files outside volumes.
    implied = dict.fromkeys(_ONLY_OF_UP.split()) | {"no_recreate": not flags.build}
    convergence = Convergence(project, names, SimpleNamespace(**implied | vars(flags)), one_off=flags.service)
    starter = Starter(project, convergence.run())
    starter.start()
    starter.wait_for(definition.dependencies(flags.service))
    container = _create(project, convergence, flags, settings)
    if not flags.detach:
        return _run_attached(project, container, flags)
    project.engine.post(f"{container.path}/start")
    after_start(project, container)
    print(container.id)
    return exit_codes.OK


def _define(project: Project, flags: SimpleNamespace) -> Definition:
    """Apply the flags that are checked and approved like the keys of a file."""
    assert project.definition is not None, "a verb that creates has files"
    ports = None if flags.service_ports else flags.publish
    definition = for_one_off(project.definition, flags.service, flags.volume, ports)
    entry = definition.services[flags.service]
    if flags.cap_add or flags.cap_drop:
        added = [name for name in (*entry.get("cap_add", ()), *flags.cap_add) if name not in flags.cap_drop]
        dropped = [name for name in entry.get("cap_drop", ()) if name not in flags.cap_add]
        definition = definition.changing(flags.service, cap_add=added, cap_drop=[*dropped, *flags.cap_drop])
    if not all("=" in text for text in flags.label):
        raise RefusalError("label must be set as KEY=VALUE")
    if flags.label:
        given = dict(text.split("=", 1) for text in flags.label)
        definition = definition.changing(flags.service, labels=entry.get("labels", {}) | given)
    return definition


def _settings(project: Project, flags: SimpleNamespace) -> JSONObject:
    """Return what the other flags set in the container's ``Config``. ``Env`` has only the added variables."""
    variables: dict[str, str] = {}
    for file in flags.env_from_file:
        variables |= read_env_file(Path(file), os.environ, set())
    variables |= assignments(project, flags.env)
    given = {"Cmd": list(flags.command), "User": flags.user, "WorkingDir": flags.workdir}
    settings = {key: value for key, value in given.items() if value}
    if flags.entrypoint is not None:
        try:
            settings |= {"Entrypoint": split_command(flags.entrypoint)[0] or [""], "Cmd": list(flags.command)}
        except ValueError as error:
            raise RefusalError(f"--entrypoint: {error}") from error
    settings |= dict.fromkeys(("OpenStdin", "AttachStdin", "StdinOnce"), flags.interactive)
    return settings | {"Tty": wants_terminal(flags), "Env": list(map("=".join, variables.items()))}


def _refuse_conflicts(project: Project, flags: SimpleNamespace) -> None:
    """Refuse a name or a port that one of the project's own containers has. The engine would move the port."""
    assert project.definition is not None
    entries = project.definition.services[flags.service].get("ports", ())
    wanted = {(str(entry.get("published")), entry["protocol"]) for entry in entries}
    for container in project.containers(all=True, one_offs=True) if wanted or flags.name else ():
        if container.name == flags.name:
            raise RefusalError(f'Conflict. The container name "/{flags.name}" is already in use')
        for port in container.summary["Ports"] if container.service == flags.service else ():
            if (str(port.get("PublicPort", "-")), port["Type"]) in wanted and not container.is_one_off:
                raise RefusalError(f"Bind for {port['IP']}:{port['PublicPort']} failed: port is already allocated")


def _create(project: Project, convergence: Convergence, flags: SimpleNamespace, settings: JSONObject) -> Container:
    assert project.definition is not None
    slug = os.urandom(32).hex()
    name = flags.name or project.definition.qualified(flags.service, "run", slug[:12])
    body = convergence.body(flags.service, 1, name, uses_aliases=flags.use_aliases)
    variables = {entry.partition("=")[0]: entry for entry in (*body.get("Env", ()), *settings["Env"])}
    body |= settings | {"Env": list(variables.values())}
    body["Labels"][labels.SLUG] = slug
    body["HostConfig"] |= {"AutoRemove": flags.rm, "RestartPolicy": {}}
    if body["Tty"]:
        body["HostConfig"]["ConsoleSize"] = terminal.console_size()
    endpoints = body.get("NetworkingConfig", {}).get("EndpointsConfig", {}).values()
    if any("IPAMConfig" in endpoint for endpoint in endpoints) and project.containers([flags.service]):
        for endpoint in endpoints:  # the service's own container has the address
            endpoint.pop("IPAMConfig", None)
    project.output.event("Container", name, "Creating")
    created = convergence.create(body, convergence.engine_name(name) if flags.name else name)
    project.output.event("Container", name, "Created")
    return Container(project.engine.get("/containers/json", {"all": True, "filters": {"id": [created]}})[0])


def _run_attached(project: Project, container: Container, flags: SimpleNamespace) -> int:
    engine = project.engine
    try:
        output = terminal.attach_to(engine, container.id, has_stdin=flags.interactive)
        ending = engine.stream("POST", f"{container.path}/wait", {"condition": "removed" if flags.rm else "next-exit"})
        engine.post(f"{container.path}/start")
        has_terminal = wants_terminal(flags)
        with terminal.forwarding_signals(engine, container.id, kills_at_third=True):
            hooks = Background(lambda: after_start(project, container))
            terminal.relay(engine, output, container.path, has_stdin=flags.interactive, has_terminal=has_terminal)
            if has_terminal and _has_detached(project, container):
                return exit_codes.OK
            code = int(ending.json()["StatusCode"])
    except BaseException:
        if flags.rm:
            with ignoring(NOT_FOUND, CONFLICT):  # it removes itself
                engine.delete(container.path, {"force": True, "v": True})
        raise
    try:
        with ignoring(NOT_FOUND, CONFLICT):  # the command has ended before its hooks began
            hooks.result()
    except RefusalError as error:  # a short command takes its hooks along
        project.output.warn(str(error))
    return code


def _has_detached(project: Project, container: Container) -> bool:
    """Whether the output has ended by the detach keys. The engine knows of an exit a moment after the output's end."""
    ended = Background(lambda: project.engine.post(f"{container.path}/wait"))
    ended.join(_EXIT_SECONDS)
    return ended.is_alive()
