"""``up``, and ``create``, ``scale`` and ``watch``, which are parts of it."""

import contextlib
import threading
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Annotated

from sextant._tools.compose.backend import Follower
from sextant._tools.compose.commands.attached import AttachedOptions, AttachedUp
from sextant._tools.compose.containers.backend import ContainerBackend
from sextant._tools.compose.creation import Creation
from sextant._tools.compose.definition import Definition
from sextant._tools.compose.dispatch import Need, open_containers, open_for_up
from sextant._tools.compose.engine.client import NoEngineError
from sextant._tools.compose.engine.project import Container
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.flags import (
    WAIT_SUMMARY,
    Argument,
    Flag,
    Services,
    Timeout,
    WaitTimeout,
)
from sextant._tools.compose.output import Output
from sextant._tools.compose.overrides import scaled
from sextant._tools.compose.printer import Printer
from sextant._tools.compose.settings import Command, Settings
from sextant._tools.compose.steps.selecting import chosen_services
from sextant._tools.compose.steps.starting import Starter
from sextant._tools.compose.steps.stopping import stop_services
from sextant._tools.compose.threads import Background

_ATTACHING = "abort_on_container_exit abort_on_container_failure exit_code_from attach attach_dependencies watch"
_RECONNECT_SECONDS = 1.0


@dataclass(frozen=True, kw_only=True)
class UpOptions(AttachedOptions):
    detach: Annotated[bool, Flag("-d --detach", "Return once the containers have started.", excludes=_ATTACHING)] = (
        False
    )
    wait: Annotated[bool, Flag("--wait", WAIT_SUMMARY, excludes=_ATTACHING)] = False
    watch: Annotated[bool, Flag("-w --watch", "Sync or rebuild the services as their files change.")] = False
    no_start: Annotated[bool, Flag("--no-start", "Only create the containers.", excludes=f"{_ATTACHING} wait")] = False
    always_recreate_deps: Annotated[
        bool, Flag("--always-recreate-deps", "Replace the containers of dependencies too.")
    ] = False
    renew_anon_volumes: Annotated[
        bool, Flag("-V --renew-anon-volumes", "Replace the containers, with new anonymous volumes.")
    ] = False
    timeout: Timeout = None
    wait_timeout: WaitTimeout = None
    menu: Annotated[bool, Flag("--menu")] = False
    is_dev: bool = False
    """Whether the command is ``dev --docker``, which leaves the containers running."""


def up(settings: Settings, options: UpOptions) -> int | None:
    if options.menu:
        raise RefusalError("--menu is not supported")
    backend = open_for_up(settings, options.services, removes_orphans=options.remove_orphans)
    definition = _apply_flags(backend, options)
    chosen = options.chosen(definition)
    for name in (options.exit_code_from, *options.attach):
        if name and name not in chosen:
            raise RefusalError(f"no such service: {name}")
    if options.watch:
        _watch_attached(backend, options)
        return None
    if options.no_start:
        _create_only(backend, options)
        return None
    if options.detach or options.wait:
        _up_detached(backend, options)
        return None
    services = backend.create(options)
    return AttachedUp(backend, options, services).run() if definition.services else None


def _up_detached(backend: ContainerBackend, options: UpOptions) -> None:
    with backend.creating(options) as services:
        starter = Starter(backend, services)
        starter.start(options.wait_timeout)
    if options.wait:
        starter.wait_until_healthy(options.wait_timeout)


def _apply_flags(backend: ContainerBackend, creation: Creation) -> Definition:
    """Apply ``--scale`` and ``--quiet-build`` to the project, and return its definition."""
    project = backend.project
    assert project.definition is not None, "only a project with Compose files gets containers"
    project.output.shows_builds = not creation.quiet_build
    project.definition = scaled(project.definition, creation.scale)
    return project.definition


def _create_only(backend: ContainerBackend, creation: Creation) -> None:
    """Create the containers. As in Compose, a service that runs is not left stopped by that alone."""
    services = backend.create(creation)
    if inherited := [service for service in services if service.name in backend.inherited]:
        names = ", ".join(service.name for service in inherited)
        backend.project.output.progress(f"note: the services that ran as workloads go on running: {names}")
        Starter(backend, inherited).start()


def _watch_attached(backend: ContainerBackend, options: UpOptions) -> None:
    """Watch and print the output until interrupted, and then stop the named services."""
    project = backend.project
    if options.abort_on_container_exit or options.abort_on_container_failure or options.exit_code_from:
        project.output.warn("with --watch, the exit of a container does not end the command")

    def is_shown(container: Container) -> bool:
        started = options.chosen(project.definition) if project.definition else [container.service]
        return container.service in options.shown_services(project, started)

    printer = options.printer(project)
    follow = partial(backend.follow, printer, is_shown, is_shown)
    has_ended = threading.Event()
    Background(partial(_print_until, has_ended, follow(), follow, project.output))
    try:
        backend.watch(options, printer, starts=True, keeps_dependencies=False)
    except KeyboardInterrupt:
        if not options.is_dev:
            _stop_after_interruption(backend, options)
        raise
    finally:
        has_ended.set()


def _stop_after_interruption(backend: ContainerBackend, options: UpOptions) -> None:
    """Stop the named services, also those whose start is under way. Another interruption kills them."""
    project = backend.project
    project.output.event("Compose", "Stopping", "Gracefully Stopping... press Ctrl+C again to force")
    own = chosen_services(backend, options.services)
    unfinished = [service for service in own if any(one.state != "exited" for one in service.containers)]
    try:
        stop_services(backend, unfinished, options.timeout)
    except KeyboardInterrupt:
        running = [one for one in backend.containers() if project.is_chosen(one.service, options.services)]
        backend.kill(running, "SIGKILL")
        project.output.report(running, "Killed")


def _print_until(
    has_ended: threading.Event,
    first: Follower[Container],
    follow_again: Callable[[], Follower[Container]],
    output: Output,
) -> None:
    """Print the containers' output until the command ends, also after they have exited or the cluster has restarted."""
    from sextant._shared.wire.http.messages import TransportError

    follower: Follower[Container] | None = first
    last_failure = ""
    while not has_ended.is_set():
        try:
            with contextlib.suppress(NoEngineError, TransportError, ConnectionError):  # the cluster is stopped
                for _ in (follower or follow_again()).exits(is_endless=True):
                    pass
        except Exception as error:  # noqa: BLE001 - no thread waits for this one
            if str(error) != last_failure and not has_ended.is_set():
                output.warn(f"some of the services' output may be missing: {error}")
            last_failure = str(error)
        follower = None
        has_ended.wait(_RECONNECT_SECONDS)


@dataclass(frozen=True, kw_only=True)
class CreateOptions(Creation):
    no_start: bool = True


def create(settings: Settings, options: CreateOptions) -> None:
    backend = open_for_up(settings, options.services, removes_orphans=options.remove_orphans)
    _apply_flags(backend, options)
    _create_only(backend, options)


@dataclass(frozen=True, kw_only=True)
class ScaleOptions:
    no_deps: Annotated[bool, Flag("--no-deps", "Do not start the services that they depend on.")] = False
    assignments: Annotated[tuple[str, ...], Argument("SERVICE=NUMBER...")]


def scale(settings: Settings, options: ScaleOptions) -> None:
    names = tuple(text.partition("=")[0] for text in options.assignments)
    creation = Creation(services=names, scale=options.assignments, no_deps=options.no_deps)
    backend = open_for_up(settings, names)
    _apply_flags(backend, creation)
    Starter(backend, backend.create(creation)).start()


@dataclass(frozen=True, kw_only=True)
class WatchOptions:
    no_up: Annotated[bool, Flag("--no-up", "Do not build and start the services first.")] = False
    quiet: Annotated[bool, Flag("--quiet", "Do not print the output of builds.")] = False
    services: Services = ()


def watch(settings: Settings, options: WatchOptions) -> None:
    creation = Creation(services=options.services, quiet_build=options.quiet)
    if options.no_up:
        backend = open_containers(settings, options.services, "watch --no-up", Need.CREATE)
    else:
        backend = open_for_up(settings, options.services)
    _apply_flags(backend, creation)
    backend.watch(creation, Printer(backend.project.output), starts=not options.no_up, keeps_dependencies=True)


UP = Command(UpOptions, up)
CREATE = Command(CreateOptions, create)
SCALE = Command(ScaleOptions, scale)
WATCH = Command(WatchOptions, watch)
