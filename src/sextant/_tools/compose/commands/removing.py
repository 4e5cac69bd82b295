"""``down`` and ``rm``. A volume is removed only if that is asked for, the project has made it, and nothing uses it."""

from dataclasses import dataclass, replace
from functools import partial
from typing import Annotated

from sextant._tools.compose.backend import AnonymousVolumes, Backend, Container, Service
from sextant._tools.compose.context import Context
from sextant._tools.compose.dispatch import Need, open_all_forms, open_containers
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.flags import Flag, RemoveOrphans, Services, Timeout
from sextant._tools.compose.output import show
from sextant._tools.compose.requests import TakeDown
from sextant._tools.compose.settings import Command, Settings
from sextant._tools.compose.steps.questions import confirm
from sextant._tools.compose.steps.selecting import chosen_services, one_off_services
from sextant._tools.compose.steps.stopping import remove, stop_and_remove, stop_services, takes_orphans
from sextant._tools.compose.threads import in_parallel


@dataclass(frozen=True, kw_only=True)
class DownOptions:
    volumes: Annotated[
        bool, Flag("-v --volumes --volume", "Also remove the project's volumes, except external ones.")
    ] = False
    rmi: Annotated[
        str | None,
        Flag("--rmi", "Also remove the built images that have no name of their own, or all.", choices="local all"),
    ] = None
    remove_orphans: RemoveOrphans = False
    timeout: Timeout = None
    services: Services = ()


def down(settings: Settings, options: DownOptions) -> None:
    with open_all_forms(settings, options.services) as backends:
        *others, last = backends
        if options.volumes:
            _require_own_volumes(last.project, "down")
        if options.rmi and not last.project.definition:
            raise RefusalError("--rmi needs a Compose file")
        for backend in others:  # the last form still uses the volumes and images
            take_down(backend, replace(options, volumes=False, rmi=None))
        take_down(last, options)


def take_down[C: Container](backend: Backend[C], options: DownOptions) -> None:
    project = backend.project
    removed = []
    left = []
    for service in (*backend.services(), *one_off_services(backend)):
        if _is_removed(project, service, options):
            removed.append(service)
        else:
            left.append(service.containers[0].name if service.is_one_off else service.name)
    with backend.taking_down(removed, TakeDown(options.services, options.volumes, options.rmi or "")):
        stop_and_remove(backend, removed, options.timeout, with_volumes=options.volumes)
        if left and not options.services:
            project.output.warn(f"{', '.join(left)} not removed: that takes --remove-orphans, or a service's --profile")


def _is_removed[C: Container](project: Context, service: Service[C], options: DownOptions) -> bool:
    with_orphans = takes_orphans(project, has_flag=options.remove_orphans)
    is_chosen = project.is_chosen(service.name, options.services) or (with_orphans and project.is_orphan(service.name))
    if not service.is_one_off:
        return is_chosen
    may_end = with_orphans or not service.containers[0].is_active
    return may_end and (is_chosen or not options.services)


@dataclass(frozen=True, kw_only=True)
class RemoveOptions:
    force: Annotated[bool, Flag("-f --force", "Do not ask.")] = False
    stop: Annotated[bool, Flag("-s --stop", "Stop them first.")] = False
    volumes: Annotated[bool, Flag("-v --volumes", "Also remove their anonymous volumes.")] = False
    all: Annotated[bool, Flag("-a --all")] = False
    services: Services = ()


def rm(settings: Settings, options: RemoveOptions) -> None:
    backend = open_containers(settings, options.services, "rm", Need.WAKE)
    if options.volumes:
        _require_own_volumes(backend.project, "rm")
    if options.stop:
        stop_services(backend, chosen_services(backend, options.services), None)
    stopped = []
    for service in chosen_services(backend, options.services):
        idle = [one for one in service.containers if not one.is_active]
        if idle:
            stopped.append(service._replace(containers=idle))
    if not stopped:
        show("No stopped containers", err=True)
        return
    question = f"Going to remove {', '.join(one.name for service in stopped for one in service.containers)}"
    if options.force:
        show(question)
    elif not confirm(question):
        return
    with backend.removing(stopped, AnonymousVolumes.DELETE if options.volumes else AnonymousVolumes.LEAVE_DANGLING):
        in_parallel(partial(remove, backend, with_volumes=options.volumes), stopped)


def _require_own_volumes(project: Context, verb: str) -> None:
    """Refuse to delete volumes of a project that was only guessed to have moved here."""
    if project.former_folder:
        raise RefusalError(
            "nothing is removed, as the volumes may be those of another project with this name\n"
            f"to delete them, name the project: sextant compose -p {project.name} {verb} -v"
        )


DOWN = Command(DownOptions, down)
RM = Command(RemoveOptions, rm)
