"""``port``, ``top`` and ``volumes``."""

from dataclasses import dataclass
from typing import Annotated

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.compose.dispatch import open_containers, open_project
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.flags import Argument, Flag, Format, Index, OneService, Services
from sextant._tools.compose.formatting import address_text, format_rows, show_lines, table, to_json
from sextant._tools.compose.output import show
from sextant._tools.compose.settings import Command, Settings
from sextant._tools.compose.steps.selecting import running_container
from sextant._tools.compose.threads import in_parallel

_VOLUME_HEADERS = {name: name.upper() for name in ("Driver", "Labels", "Mountpoint", "Scope")} | {"Name": "VOLUME NAME"}
JSONOutput = Annotated[str | None, Flag("-o --output", "Print JSON.", choices="json")]


@dataclass(frozen=True, kw_only=True)
class PortOptions:
    protocol: Annotated[str, Flag("--protocol", "The port's protocol.", choices="tcp udp")] = "tcp"
    index: Index = 0
    output: JSONOutput = None
    service: OneService
    private_port: Annotated[int, Argument()]


def port(settings: Settings, options: PortOptions) -> None:
    with open_project(settings, [options.service]) as backend:
        container = running_container(backend, options.service, options.index)
        addresses: dict[str, JSONObject] = {}
        for one in backend.ports(container):
            if one["PublishedPort"]:
                addresses.setdefault(f"{one['TargetPort']}/{one['Protocol']}", one)
    if (wanted := f"{options.private_port}/{options.protocol}") not in addresses:
        raise RefusalError(f"no port {wanted} for container {container.name}: {', '.join(addresses)}")
    show(to_json(addresses[wanted]) if options.output else address_text(addresses[wanted]))


@dataclass(frozen=True, kw_only=True)
class TopOptions:
    output: JSONOutput = None
    services: Services = ()


def top(settings: Settings, options: TopOptions) -> None:
    project = open_containers(settings, options.services, "top").project
    containers = [one for one in project.containers(options.services, one_offs=True) if one.state != "restarting"]
    listings = in_parallel(lambda one: project.engine.get(f"{one.path}/top"), containers)
    rows = []
    for container, listing in zip(containers, listings, strict=True):
        rows += [[container.service, str(container.number or ""), *process] for process in listing["Processes"] or ()]
    if not rows:
        return
    titles = listings[0]["Titles"]
    if options.output:
        show_lines(to_json(dict(zip(["Service", "Replica", *titles], row, strict=True))) for row in rows)
    else:
        show_lines(table([["SERVICE", "#", *titles], *rows], min_width=4, padding=2))


@dataclass(frozen=True, kw_only=True)
class VolumesOptions:
    quiet: Annotated[bool, Flag("-q --quiet", "Only their names.")] = False
    format: Format = "table"
    services: Services = ()


def volumes(settings: Settings, options: VolumesOptions) -> None:
    backend = open_containers(settings, options.services, "volumes")
    rows = sorted(backend.volumes(options.services), key=lambda row: row["Name"])
    if options.quiet:
        show_lines(row["Name"] for row in rows)
    else:
        show_lines(format_rows(rows, options.format, _VOLUME_HEADERS, ("Driver", "Name")))


PORT = Command(PortOptions, port)
TOP = Command(TopOptions, top)
VOLUMES = Command(VolumesOptions, volumes)
