"""A process's route to the registries of all control planes, for plug-ins, which get no settings of the cluster."""

from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager

from sextant._shared.images.remote.control_planes import ControlPlanes

type ClusterRoute = Callable[[], Awaitable[ControlPlanes]]
ALL_PORTS = range(1 << 16)
"""As ``own_ports``, it puts the control planes before any other registry of this machine."""
_offered: list[ClusterRoute] = []


@contextmanager
def offering(route: ClusterRoute) -> Iterator[None]:
    _offered.append(route)
    try:
        yield
    finally:
        _offered.remove(route)


def offered_route() -> ClusterRoute | None:
    return _offered[-1] if _offered else None
