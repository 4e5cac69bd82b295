"""What the cluster tells of a project's pods: their rows of ``ps``, and their ports."""

from collections.abc import Sequence
from datetime import datetime

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.resources import SERVICES
from sextant._shared.kube.client.rest import Selection
from sextant._shared.kube.kinds.projects import (
    PROJECT_LABEL,
    Health,
    PublishedPort,
    Replica,
    State,
    published_ports,
)
from sextant._systems.containers.docker.times import human_duration
from sextant._tools.compose.cluster.session import Container, Session
from sextant._tools.compose.formatting import container_row, publisher

_ADDRESS = "127.0.0.1"


async def _ports(session: Session, container: Container) -> list[PublishedPort]:
    project, namespace = session.place
    listed = await session.client.list(SERVICES, namespace, selection=Selection(labels=f"{PROJECT_LABEL}={project}"))
    pod = container.replica.pod
    numbers = {
        one.get("name"): one["containerPort"] for each in pod["spec"]["containers"] for one in each.get("ports", ())
    }
    ports = (one for service in listed["items"] or () for one in published_ports(service, pod))
    return [PublishedPort(one.published, numbers.get(one.target, one.target), one.protocol) for one in ports]


async def row_of(session: Session, container: Container, *, is_whole: bool) -> JSONObject:
    replica = container.replica
    definition = session.definition
    now = session.client.clock.now()
    spec = replica.pod["spec"]["containers"][0]
    created = meta.creation_timestamp(replica.pod) or ""
    config = await session.runtime.image_config(spec["image"])
    command = _command(spec, config)
    service = definition.services.get(container.service, {}) if definition else {}
    exposed = [*(config.get("ExposedPorts") or ()), *service.get("expose", ())]
    publishers = await publishers_of(session, container, exposed)
    return container_row(
        container.name,
        container.id,
        command,
        datetime.fromisoformat(created),
        publishers,
        is_whole=is_whole,
        ExitCode=(replica.exit_code or 0) if replica.state is State.EXITED else 0,
        Health=replica.health.value,
        Image=_image_name(session, container),
        Project=session.name,
        Service=container.service,
        State=replica.state.value,
        Status=_status(replica, now),
    )


async def publishers_of(session: Session, container: Container, exposed: Sequence[str] = ()) -> list[JSONObject]:
    is_running = container.replica.state is State.RUNNING
    return _publishers(await _ports(session, container), exposed) if is_running else []


def _image_name(session: Session, container: Container) -> str:
    """Return the name of a container's image: Compose's if the project has built it."""
    name = str(container.replica.pod["spec"]["containers"][0]["image"])
    definition = session.definition
    if definition and container.service in definition.services and name.startswith("sextant.local/"):
        return definition.image(container.service)
    return name


def _command(spec: JSONObject, config: JSONObject) -> str:
    program, arguments = ([word.replace("$$", "$") for word in spec.get(key, ())] for key in ("command", "args"))
    if not program:
        program = config.get("Entrypoint") or []
        arguments = arguments or config.get("Cmd") or []
    return " ".join(f"'{word}'" if " " in word else word for word in (*program, *arguments))


def _publishers(published: list[PublishedPort], exposed: Sequence[str]) -> list[JSONObject]:
    parts = (text.partition("/") for text in exposed)
    others = {(int(number), protocol or "tcp") for number, _, protocol in parts if number.isdecimal()}
    taken = [(one.target, one.protocol) for one in published]
    ports = [*(PublishedPort(0, *one) for one in sorted(others) if one not in taken), *published]
    return [publisher(_ADDRESS, one.target, one.published, one.protocol) for one in ports]


def _status(replica: Replica, now: float) -> str:
    if replica.state is State.RUNNING:
        health = "health: starting" if replica.health is Health.STARTING else replica.health
        return f"Up {_age(replica.started_at, now)}" + (f" ({health})" if health else "")
    if replica.state in (State.EXITED, State.RESTARTING) and replica.finished_at:
        return f"{replica.state.title()} ({replica.exit_code}) {_age(replica.finished_at, now)} ago"
    return "Removal In Progress" if replica.state is State.REMOVING else replica.state.title()


def _age(timestamp: str, now: float) -> str:
    return human_duration(int(now - datetime.fromisoformat(timestamp).timestamp()))
