"""``ps``."""

from dataclasses import dataclass
from typing import Annotated

from sextant._tools.compose.dispatch import open_project
from sextant._tools.compose.flags import Flag, Format, Services, filter_value
from sextant._tools.compose.formatting import format_rows, show_lines
from sextant._tools.compose.settings import Command, Settings

_STATES = "created running restarting removing exited paused dead"
OnlyIds = Annotated[bool, Flag("-q --quiet", "Only their ids.")]
NoTrunc = Annotated[bool, Flag("--no-trunc", "Do not shorten ids and commands.")]


@dataclass(frozen=True, kw_only=True)
class PsOptions:
    all: Annotated[bool, Flag("-a --all", "Also stopped containers, and those of 'run'.")] = False
    quiet: OnlyIds = False
    only_services: Annotated[bool, Flag("--services", "Only their services.")] = False
    status: Annotated[tuple[str, ...], Flag("--status", "Only these.", choices=_STATES)] = ()
    filter: Annotated[str, Flag("--filter", "The same as --status.", "status=STATE")] = ""
    format: Format = ""  # the default may be in Docker's config.json
    no_trunc: NoTrunc = False
    orphans: Annotated[bool, Flag("--orphans", "Also services that the Compose file does not have, unless =false.")] = (
        True
    )
    services: Services = ()


def ps(settings: Settings, options: PsOptions) -> None:
    states = list(options.status)
    if options.filter:
        states.append(filter_value(options.filter, "status"))
    with open_project(settings, options.services) as backend:
        is_all = options.all or bool(states)
        containers = sorted(backend.containers(options.services, all=is_all, one_offs=is_all), key=lambda one: one.name)
        if states:
            containers = [one for one in containers if one.state in states]
        if not options.orphans:
            containers = [one for one in containers if backend.project.is_chosen(one.service, options.services)]
        if options.quiet:
            show_lines(one.id for one in containers if one.id)
        elif options.only_services:
            show_lines(dict.fromkeys(one.service for one in containers))
        else:
            rows = [backend.describe(one, is_whole=options.no_trunc) for one in containers]
            show_lines(format_rows(rows, options.format or backend.default_ps_format(), backend.ps_headers))


PS = Command(PsOptions, ps)
