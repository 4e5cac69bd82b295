"""``events`` and ``wait``."""

from dataclasses import dataclass
from typing import Annotated

from sextant._tools.compose.commands.removing import DownOptions, take_down
from sextant._tools.compose.containers.backend import ContainerBackend
from sextant._tools.compose.dispatch import open_containers
from sextant._tools.compose.engine.project import Container
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.flags import Argument, Flag, Services, Since, Until, parse_time
from sextant._tools.compose.formatting import to_json
from sextant._tools.compose.output import show
from sextant._tools.compose.requests import Event
from sextant._tools.compose.settings import Command, Settings
from sextant._tools.compose.threads import in_parallel


@dataclass(frozen=True, kw_only=True)
class EventsOptions:
    json: Annotated[bool, Flag("--json", "As JSON lines.")] = False
    since: Since = ""
    until: Until = ""
    services: Services = ()


def events(settings: Settings, options: EventsOptions) -> None:
    since = parse_time(options.since)
    until = parse_time(options.until)
    backend = open_containers(settings, options.services, "events")
    for event in backend.events(since, until):
        if not options.services or event.service in options.services:
            show(_as_json(event) if options.json else _as_text(event))


def _as_json(event: Event) -> str:
    time = event.time.astimezone().isoformat().replace("+00:00", "Z")
    fields = {"action": event.action, "attributes": event.attributes, "id": event.container_id}
    return to_json(fields | {"service": event.service, "time": time, "type": "container"})


def _as_text(event: Event) -> str:
    details = ", ".join(f"{name}={value}" for name, value in event.attributes.items())
    time = f"{event.time.astimezone():%Y-%m-%d %H:%M:%S.%f}"
    return f"{time} container {event.action} {event.container_id} ({details})\n"


@dataclass(frozen=True, kw_only=True)
class WaitOptions:
    down_project: Annotated[bool, Flag("--down-project", "Then run 'down'.")] = False
    services: Annotated[tuple[str, ...], Argument("SERVICE...", is_service=True)]


def wait(settings: Settings, options: WaitOptions) -> int:
    backend = open_containers(settings, options.services, "wait")
    code = _last_exit_code(backend, options)
    if options.down_project:
        take_down(backend, DownOptions(remove_orphans=True))
    return code


def _last_exit_code(backend: ContainerBackend, options: WaitOptions) -> int:
    codes: list[int] = []

    def wait_for(container: Container) -> None:
        code = backend.wait(container)
        codes.append(code)
        show(f'container "{container.id}" exited with status code {code}')

    if not (containers := backend.containers(options.services, one_offs=True)):
        raise RefusalError(f'no containers for project "{backend.project.name}"')
    in_parallel(wait_for, containers)
    return codes[-1]


EVENTS = Command(EventsOptions, events)
WAIT = Command(WaitOptions, wait)
