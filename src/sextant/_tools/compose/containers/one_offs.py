"""The container of ``run``: a replica of its service with another process, and without a restart policy."""

import os

from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.compose import labels
from sextant._tools.compose.convergence.creation import Convergence
from sextant._tools.compose.engine import terminal
from sextant._tools.compose.engine.client import CONFLICT, NOT_FOUND, ignoring
from sextant._tools.compose.engine.lifecycle import after_start
from sextant._tools.compose.engine.project import Container, Project
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.requests import Run
from sextant._tools.compose.threads import Background

_EXIT_SECONDS = 2.0


def run(project: Project, convergence: Convergence, request: Run) -> int:
    container = _create(project, convergence, request)
    if not request.process.is_detached:
        return _run_attached(project, container, request)
    project.engine.post(f"{container.path}/start")
    after_start(project, container)
    print(container.id)
    return exit_codes.OK


def _settings(request: Run) -> JSONObject:
    """Return what a request sets in the container's ``Config``. ``Env`` has only the added variables."""
    process = request.process
    given = {"Cmd": list(process.command), "User": process.user, "WorkingDir": process.workdir}
    settings: JSONObject = {key: value for key, value in given.items() if value}
    if request.entrypoint is not None:
        settings |= {"Entrypoint": list(request.entrypoint) or [""], "Cmd": list(process.command)}
    settings |= dict.fromkeys(("OpenStdin", "AttachStdin", "StdinOnce"), process.has_stdin)
    return settings | {"Tty": process.has_terminal, "Env": list(map("=".join, process.env.items()))}


def _create(project: Project, convergence: Convergence, request: Run) -> Container:
    assert project.definition is not None
    settings = _settings(request)
    slug = os.urandom(32).hex()
    name = request.name or project.definition.qualified(request.service, "run", slug[:12])
    body = convergence.body(request.service, 1, name, uses_aliases=request.uses_aliases)
    variables = {entry.partition("=")[0]: entry for entry in (*body.get("Env", ()), *settings["Env"])}
    body |= settings | {"Env": list(variables.values())}
    body["Labels"][labels.SLUG] = slug
    body["HostConfig"] |= {"AutoRemove": request.is_removed, "RestartPolicy": {}}
    if body["Tty"]:
        body["HostConfig"]["ConsoleSize"] = terminal.console_size()
    endpoints = body.get("NetworkingConfig", {}).get("EndpointsConfig", {}).values()
    if any("IPAMConfig" in endpoint for endpoint in endpoints) and project.containers([request.service]):
        for endpoint in endpoints:  # the service's own container has the address
            endpoint.pop("IPAMConfig", None)
    project.output.event("Container", name, "Creating")
    created = convergence.create(body, convergence.engine_name(name) if request.name else name)
    project.output.event("Container", name, "Created")
    return Container(project.engine.get("/containers/json", {"all": True, "filters": {"id": [created]}})[0])


def _run_attached(project: Project, container: Container, request: Run) -> int:
    engine = project.engine
    has_stdin = request.process.has_stdin
    has_terminal = request.process.has_terminal
    try:
        output = terminal.attach_to(engine, container.id, has_stdin=has_stdin)
        ending = engine.stream(
            "POST", f"{container.path}/wait", {"condition": "removed" if request.is_removed else "next-exit"}
        )
        engine.post(f"{container.path}/start")
        with terminal.forwarding_signals(engine, container.id, kills_at_third=True):
            hooks = Background(lambda: after_start(project, container))
            terminal.relay(engine, output, container.path, has_stdin=has_stdin, has_terminal=has_terminal)
            if has_terminal and _has_detached(project, container):
                return exit_codes.OK
            code = int(ending.json()["StatusCode"])
    except BaseException:
        if request.is_removed:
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
