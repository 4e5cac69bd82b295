"""Which services and containers a command means."""

from collections.abc import Collection

from sextant._tools.compose.backend import Backend, Container, Service
from sextant._tools.compose.errors import NotRunningError


def chosen_services[C: Container](backend: Backend[C], names: Collection[str]) -> list[Service[C]]:
    """Return the services that exist and are named, or else those whose profiles are active."""
    return [service for service in backend.services() if backend.project.is_chosen(service.name, names)]


def one_off_services[C: Container](backend: Backend[C]) -> list[Service[C]]:
    """Return each container of ``run`` as a service of its own."""
    containers = backend.containers(all=True, one_offs=True)
    return [Service(one.service, [one], {}) for one in containers if one.is_one_off]


def running_container[C: Container](backend: Backend[C], service: str, index: int) -> C:
    """Return a service's first running container, one-offs last, or the one with an ``index``."""
    own = backend.containers([service], all=True, one_offs=True)
    candidates = [one for one in own if one.is_active and index in (0, one.number)]
    if not candidates:
        raise NotRunningError(service, index, has_containers=bool(own))
    return next((one for one in candidates if one.state == "running"), candidates[0])
