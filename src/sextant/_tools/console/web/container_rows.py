"""What the console shows of a container of Docker's engine, whether it stands alone or runs a project's service."""

from collections.abc import Iterator
from urllib.parse import quote

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds.containers import ContainerState
from sextant._shared.kube.kinds.docker_inventory import Container, rights_for
from sextant._tools.console.web.addresses import bound_address
from sextant._tools.console.web.sessions import Session


def page_of(*segments: str) -> str:
    return "".join(f"/{quote(segment, safe='')}" for segment in segments)


async def container_row(session: Session, container: Container) -> JSONObject:
    """Return the row of a container that is no replica of a service. It has the keys of a service's row."""
    state = container.state
    return {
        "name": container.name,
        "project": container.project,
        "namespace": container.namespace,
        "id": container.id,
        "page": page_of("containers", container.namespace, container.name),
        "pod": container.pod,
        "image": state.image,
        "addresses": list(dict.fromkeys(map(bound_address, state.ports))),
        "targets": {f"{port.published}/{port.protocol}".removesuffix("/tcp"): str(port.target) for port in state.ports},
        "warnings": list(warnings_of(container.name, state)),
        "states": [state_text(state)],
        "since": state.started_at if state.status in ("running", "paused") else state.finished_at,
        "restarts": state.restart_count,
        "actions": _useful_actions(state) if await may_control(session, "start", container.namespace) else [],
        "isAutoRemoved": container.is_auto_removed,
    }


async def may_control(session: Session, action: str, namespace: str) -> bool:
    return all([await session.may(verb, resource, namespace) for verb, resource in rights_for(action, namespace)])


def _useful_actions(state: ContainerState) -> list[str]:
    if state.status == "removing":
        return []
    return ["stop", "restart"] if state.status in ("running", "paused", "restarting") else ["start"]


def state_text(state: ContainerState) -> str:
    if state.status in ("exited", "dead"):
        return "Stopped" if state.is_stopped_by_user else f"Exited ({state.exit_code})"
    if state.status == "restarting":
        return f"Restarting ({state.exit_code})"
    return (state.health or state.status).capitalize()


def warnings_of(name: str, state: ContainerState) -> Iterator[str]:
    """Yield why a start has failed, and why a port is not published as written."""
    if state.error:
        yield f"{name} has not started: {state.error}"
    yield from (f"{name} {note}" for note in state.port_notes)
