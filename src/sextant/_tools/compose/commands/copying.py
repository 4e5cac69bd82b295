"""``cp`` and ``export``."""

import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, NamedTuple

from sextant._tools.compose.backend import Backend, Container
from sextant._tools.compose.dispatch import open_containers, open_project
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.flags import Argument, Flag, Index, OneService, OutputFile
from sextant._tools.compose.requests import Copy
from sextant._tools.compose.settings import Command, Settings
from sextant._tools.compose.steps.selecting import running_container


class Route(NamedTuple):
    """A copy, the service or container that one of its sides names, and whether that is the source."""

    copy: Copy
    owner: str
    is_outward: bool

    def take[C: Container](self, backend: Backend[C], container: C) -> None:
        if self.is_outward:
            backend.copy_out(container, self.copy)
        else:
            backend.copy_in(container, self.copy)


@dataclass(frozen=True, kw_only=True)
class RouteOptions:
    """The flags that ``docker cp`` has too."""

    archive: Annotated[bool, Flag("-a --archive", "Keep the owners of files that are copied in.")] = False
    follow_link: Annotated[bool, Flag("-L --follow-link", "Copy what SOURCE leads to, if it is a link.")] = False
    source: Annotated[str, Argument()]
    destination: Annotated[str, Argument()]

    def route(self) -> Route:
        origin, source = _split_side(self.source)
        target, destination = _split_side(self.destination)
        if bool(origin) == bool(target):
            raise RefusalError("copying between services is not supported" if origin else "unknown copy direction")
        if not (source and destination):
            raise RefusalError(f"{'destination' if source else 'source'} can not be empty")
        return Route(Copy(source, destination, self.archive, self.follow_link), origin or target, bool(origin))


def _split_side(argument: str) -> tuple[str, str]:
    """Return the service, if any, and the path of ``SERVICE:PATH`` or ``PATH``."""
    service, colon, path = argument.partition(":")
    return (service, path) if colon and not argument.startswith(("/", ".")) else ("", argument)


@dataclass(frozen=True, kw_only=True)
class CopyOptions(RouteOptions):
    all: Annotated[bool, Flag("--all", "Also copy into the containers of 'run'.")] = False
    index: Index = 0


def cp(settings: Settings, options: CopyOptions) -> None:
    route = options.route()
    source = route.copy.source
    destination = route.copy.destination
    with open_project(settings, [route.owner]) as backend:
        containers = _containers(backend, route.owner, options)
        if options.source == "-" and len(containers) > 1:
            raise RefusalError("standard input can be copied to one container only: choose it with --index")
        for container in containers[:1] if route.is_outward else containers:
            name = container.name
            details = f"{name}:{source} to {destination}" if route.is_outward else f"{source} to {name}:{destination}"
            backend.project.output.event("", name, "Copying", details)
            route.take(backend, container)
            backend.project.output.event("", name, "Copied", details)


def _containers[C: Container](backend: Backend[C], service: str, options: CopyOptions) -> list[C]:
    own = backend.containers([service], all=True, one_offs=True)
    containers = [one for one in own if one.state != "removing" and options.index in (0, one.number)]
    if not containers:
        number = f" #{options.index}" if options.index else ""
        raise RefusalError(f'no container{number} found for service "{service}"')
    replicas = [one for one in containers if not one.is_one_off]
    return replicas if replicas and not options.all else containers


@dataclass(frozen=True, kw_only=True)
class ExportOptions:
    output: OutputFile = None
    index: Index = 0
    service: OneService


def export(settings: Settings, options: ExportOptions) -> None:
    backend = open_containers(settings, [options.service], "export")
    container = running_container(backend, options.service, options.index)
    file = options.output
    if not file and sys.stdout.isatty():
        raise RefusalError("output option is required when exporting to terminal")
    if file and file.exists() and not file.is_file():
        raise RefusalError(f"failed to export container: {file} is not a regular file")
    backend.project.output.event("", container.name, "Exporting")
    with backend.project.engine.stream("GET", f"{container.path}/export") as reply:
        if not file:
            sys.stdout.buffer.writelines(reply.pieces())
            return
        with tempfile.TemporaryDirectory(dir=file.parent) as folder:  # a failure leaves no half of an archive
            with tempfile.NamedTemporaryFile(dir=folder, delete=False) as archive:
                archive.writelines(reply.pieces())
            Path(archive.name).replace(file)


CP = Command(CopyOptions, cp)
EXPORT = Command(ExportOptions, export)
