"""Stops and removes services, each before those that it depends on."""

from collections.abc import Callable, Sequence

from sextant._tools.compose.backend import Container, Lifecycle, Service
from sextant._tools.compose.context import Context
from sextant._tools.compose.steps.order import dependents, graph_of, in_order
from sextant._tools.compose.threads import in_parallel


def dependents_first[C: Container](
    project: Context, services: Sequence[Service[C]], act: Callable[[Service[C]], object]
) -> None:
    def act_on_namesakes(name: str) -> None:
        in_parallel(act, [service for service in services if service.name == name])

    in_order(dependents(graph_of(project, services)), act_on_namesakes)


def stop_services[C: Container](
    backend: Lifecycle[C], services: Sequence[Service[C]], grace_seconds: int | None
) -> None:
    dependents_first(backend.project, services, lambda service: _stop(backend, service, grace_seconds))


def stop_and_remove[C: Container](
    backend: Lifecycle[C], services: Sequence[Service[C]], grace_seconds: int | None, *, with_volumes: bool = False
) -> None:
    """Stop and remove services, each before those that it depends on.

    ``with_volumes`` also deletes the anonymous volumes. As in Compose, those of orphans are spared.
    """

    def take_away(service: Service[C]) -> None:
        _stop(backend, service, grace_seconds)
        is_spared = backend.project.is_orphan(service.name) and not service.is_one_off
        remove(backend, service, with_volumes=with_volumes and not is_spared)

    dependents_first(backend.project, services, take_away)


def remove[C: Container](backend: Lifecycle[C], service: Service[C], *, with_volumes: bool = False) -> None:
    backend.project.output.report(service.containers, "Removing")
    backend.remove(service, with_volumes=with_volumes)
    backend.project.output.report(service.containers, "Removed")


def _stop[C: Container](backend: Lifecycle[C], service: Service[C], grace_seconds: int | None) -> None:
    backend.project.output.report(service.containers, "Stopping")
    backend.stop(service, grace_seconds)
    backend.project.output.report(service.containers, "Stopped")


def takes_orphans(project: Context, *, has_flag: bool) -> bool:
    return has_flag or project.is_set("COMPOSE_REMOVE_ORPHANS")
