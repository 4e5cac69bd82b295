"""``start``, ``stop``, ``restart``, ``kill``, ``pause`` and ``unpause``, which act on the containers that exist."""

from dataclasses import dataclass
from typing import Annotated, Any

from sextant._tools.compose.backend import Backend
from sextant._tools.compose.containers.backend import ContainerBackend
from sextant._tools.compose.dispatch import Need, open_containers, open_project
from sextant._tools.compose.engine.project import Container
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.flags import WAIT_SUMMARY, Flag, Services, Timeout, WaitTimeout
from sextant._tools.compose.output import show
from sextant._tools.compose.settings import Command, Settings
from sextant._tools.compose.steps.order import graph_of, reachable
from sextant._tools.compose.steps.restarting import restart_services
from sextant._tools.compose.steps.selecting import chosen_services
from sextant._tools.compose.steps.starting import Starter
from sextant._tools.compose.steps.stopping import stop_services, takes_orphans
from sextant._tools.compose.threads import in_parallel


@dataclass(frozen=True, kw_only=True)
class StartOptions:
    wait: Annotated[bool, Flag("--wait", WAIT_SUMMARY)] = False
    wait_timeout: WaitTimeout = None
    services: Services = ()


def start(settings: Settings, options: StartOptions) -> None:
    with open_project(settings, options.services, Need.WAKE) as backend:
        _start(backend, options)


def _start(backend: Backend[Any], options: StartOptions) -> None:
    project = backend.project
    existing = backend.services()
    defined = project.definition.services if project.definition else {}
    names = reachable(graph_of(project, existing, defined), options.services)
    services = [service for service in existing if project.is_chosen(service.name, names)]
    required = options.services or (() if services else defined)
    for name in required:
        if all(service.name != name for service in services):
            raise RefusalError(f'service "{name}" has no container to start')
    if not services:
        raise RefusalError(f'no container found for project "{project.name}": not found')
    if isinstance(backend, ContainerBackend):
        backend.check_start(services)
    starter = Starter(backend, services)
    starter.start(options.wait_timeout)
    if options.wait:
        starter.wait_until_healthy(options.wait_timeout)


@dataclass(frozen=True, kw_only=True)
class StopOptions:
    timeout: Timeout = None
    services: Services = ()


def stop(settings: Settings, options: StopOptions) -> None:
    backend = open_containers(settings, options.services, "stop")
    stop_services(backend, chosen_services(backend, options.services), options.timeout)


@dataclass(frozen=True, kw_only=True)
class RestartOptions:
    no_deps: Annotated[
        bool, Flag("--no-deps", "Do not restart the services that depend on them with 'restart: true'.")
    ] = False
    timeout: Timeout = None
    services: Services = ()


def restart(settings: Settings, options: RestartOptions) -> None:
    with open_project(settings, options.services, Need.WAKE) as backend:
        restart_services(backend, options.services, options.timeout, with_dependents=not options.no_deps)


@dataclass(frozen=True, kw_only=True)
class KillOptions:
    signal: Annotated[str, Flag("-s --signal", "The signal.  [default: SIGKILL]", "SIGNAL")] = "SIGKILL"
    remove_orphans: Annotated[
        bool, Flag("--remove-orphans", "Also to services that the Compose file does not have.")
    ] = False
    services: Services = ()


def kill(settings: Settings, options: KillOptions) -> None:
    from sextant._shared.kube.kinds.docker_annotations import signal_name

    if not (signal := signal_name(options.signal)):
        raise RefusalError(f"invalid signal: {options.signal}")
    backend = open_containers(settings, options.services, "kill")
    project = backend.project
    containers = backend.containers(options.services, one_offs=True)
    if not takes_orphans(project, has_flag=options.remove_orphans):
        containers = [one for one in containers if project.is_chosen(one.service, options.services)]
    if not containers:
        show("No container to kill", err=True)
        return
    project.output.report(containers, "Killing")
    backend.kill(containers, signal)
    project.output.report(containers, "Killed")


@dataclass(frozen=True, kw_only=True)
class PauseOptions:
    services: Services = ()


def pause(settings: Settings, options: PauseOptions) -> None:
    _ask_each(settings, options, "pause", "Paused")


def unpause(settings: Settings, options: PauseOptions) -> None:
    _ask_each(settings, options, "unpause", "Unpaused")


def _ask_each(settings: Settings, options: PauseOptions, action: str, status: str) -> None:
    project = open_containers(settings, options.services, action).project

    def ask(container: Container) -> None:
        project.engine.post(f"{container.path}/{action}")
        project.output.report([container], status)

    in_parallel(ask, [one for one in project.containers() if project.is_chosen(one.service, options.services)])


START = Command(StartOptions, start)
STOP = Command(StopOptions, stop)
RESTART = Command(RestartOptions, restart)
KILL = Command(KillOptions, kill)
PAUSE = Command(PauseOptions, pause)
UNPAUSE = Command(PauseOptions, unpause)
