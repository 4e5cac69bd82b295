"""Selects the containers that ``docker ps`` lists."""

import re
from typing import get_args

from sextant._systems.containers.docker.container import Container, Status
from sextant._systems.containers.docker.containers.parts import Parts
from sextant._systems.containers.docker.containers.views import health_status
from sextant._systems.containers.docker.errors import DockerError, InvalidParameterError
from sextant._systems.containers.docker.filters import Filters
from sextant._systems.containers.docker.model.ports import parse_range

FILTERS = (
    "ancestor", "before", "exited", "expose", "health", "id", "is-task", "isolation", "label", "name", "network",
    "publish", "since", "status", "volume",
)  # fmt: skip
_PORT_FIELDS = {"expose": "PrivatePort", "publish": "PublicPort"}


def select(parts: Parts, filters: Filters, *, includes_stopped: bool, limit: int) -> list[Container]:
    """Return the containers that pass, newest first. A positive ``limit`` includes the stopped ones."""
    selector = _Selector(parts, filters)
    includes_stopped = includes_stopped or limit > 0 or bool(filters.get("status"))
    candidates = (container for container in parts.store.all() if includes_stopped or container.state.is_running)
    selected = sorted(filter(selector.matches, candidates), key=lambda container: -container.created_at)
    return selected[:limit] if limit > 0 else selected


class _Selector:
    def __init__(self, parts: Parts, filters: Filters) -> None:
        _validate(filters)
        self._parts = parts
        self._filters = filters
        self._exit_codes = set(map(int, filters.get("exited")))
        self._wants_swarm_tasks = filters.boolean("is-task")
        self._before = [parts.store.get(term).created_at for term in filters.get("before")]
        self._since = [parts.store.get(term).created_at for term in filters.get("since")]
        self._image_ids = {key for term in filters.get("ancestor") for key in parts.images.descendants(term)}
        self._ports = [_port_filter(name, text) for name in _PORT_FIELDS for text in filters.get(name)]

    def matches(self, container: Container) -> bool:
        filters, state = self._filters, container.state
        return (
            not self._wants_swarm_tasks
            and filters.matches_labels(container.labels)
            and filters.matches_prefix("id", container.id)
            and any(filters.matches_pattern("name", name) for name in (container.name, f"/{container.name}"))
            and filters.matches_value("status", state.status)
            and filters.matches_exactly("health", health_status(state))
            and all(container.created_at < moment for moment in self._before)
            and all(container.created_at > moment for moment in self._since)
            and (not self._exit_codes or (state.status == "exited" and state.exit_code in self._exit_codes))
            and (not filters.get("ancestor") or container.image_id in self._image_ids)
            and (not filters.get("volume") or self._has_volume(container))
            and (not filters.get("network") or self._has_network(container))
            and (not self._ports or self._has_port(container))
        )

    def _has_volume(self, container: Container) -> bool:
        wanted = self._filters.get("volume")
        return any(
            mount["Destination"] in wanted or mount.get("Name", mount["Source"]) in wanted for mount in container.mounts
        )

    def _has_network(self, container: Container) -> bool:
        wanted = tuple(self._filters.get("network"))
        return any(
            name in wanted or endpoint.network_id.startswith(wanted) for name, endpoint in container.networks.items()
        )

    def _has_port(self, container: Container) -> bool:
        return any(
            port["Type"] == protocol and port.get(field, 0) in numbers
            for port in self._parts.networks.port_summary(container)
            for field, numbers, protocol in self._ports
        )


def _validate(filters: Filters) -> None:
    for text in filters.get("exited"):
        if not re.fullmatch("[-+]?[0-9]{1,18}", text):
            raise InvalidParameterError(f"invalid filter 'exited={text}'")
    for text in filters.get("status"):
        if text not in get_args(Status):
            raise InvalidParameterError(f"invalid filter 'status={text}'")
    for text in filters.get("health"):
        if text not in ("starting", "healthy", "unhealthy", "none"):
            raise InvalidParameterError(f"unrecognized filter value for health: {text}")


def _port_filter(name: str, text: str) -> tuple[str, range, str]:
    """Return the field of a port's summary that a filter reads, and the numbers and protocol that it accepts."""
    numbers, _, protocol = text.partition("/")
    try:
        return _PORT_FIELDS[name], parse_range(numbers), protocol or "tcp"
    except InvalidParameterError as error:
        raise DockerError(f"error while looking up for {name} {text}: {error}") from None
