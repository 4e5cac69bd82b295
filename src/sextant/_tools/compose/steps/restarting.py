"""Restarts services. Of ``depends_on``, only the entries with ``restart: true`` must hold again."""

from collections.abc import Callable, Collection, Sequence

from sextant._tools.compose.backend import Backend, Container, Service
from sextant._tools.compose.steps.order import Graph, dependents, graph_of, in_order, reachable
from sextant._tools.compose.steps.selecting import chosen_services
from sextant._tools.compose.steps.starting import Starter
from sextant._tools.compose.steps.stopping import dependents_first
from sextant._tools.compose.threads import in_parallel


def restart_services[C: Container](
    backend: Backend[C], named: Collection[str], grace_seconds: int | None, *, with_dependents: bool = True
) -> None:
    """Restart the ``named`` services, or else all, and perhaps those that follow them."""
    names = reachable(dependents(_followed(backend)), named) if with_dependents else named
    services = [service for service in chosen_services(backend, ()) if backend.project.is_chosen(service.name, names)]
    backend.restart_all(services, grace_seconds)


def _followed[C: Container](backend: Backend[C]) -> Graph:
    """Return the active services, each with those of its dependencies that have ``restart: true``."""
    graph = graph_of(backend.project, chosen_services(backend, ()))
    return {key: {name: entry for name, entry in needs.items() if entry.get("restart")} for key, needs in graph.items()}


def restart_in_place[C: Container](
    backend: Backend[C], services: Sequence[Service[C]], restart: Callable[[C], None]
) -> None:
    """Call ``restart`` for each container, once the dependencies that its service follows are met again."""
    followed = _followed(backend)
    starter = Starter(backend, services)

    def restart_container(container: C) -> None:
        backend.project.output.report([container], "Restarting")
        restart(container)
        backend.project.output.report([container], "Started")

    def restart_service(name: str) -> None:
        starter.wait_for(followed[name])
        in_parallel(restart_container, starter.services[name].containers)

    order = {key: followed[key].keys() & starter.services.keys() for key in starter.services}
    in_order(order, restart_service, starter.cancel)


def stop_and_start[C: Container](
    backend: Backend[C], services: Sequence[Service[C]], grace_seconds: int | None
) -> None:
    """Stop all services, and then start them. Each waits for all its dependencies, but needs only the followed ones."""
    for service in services:
        backend.project.output.report(service.containers, "Restarting")
    dependents_first(backend.project, services, lambda service: backend.stop(service, grace_seconds))
    graph: Graph = {
        key: {name: entry | {"required": entry["required"] and entry.get("restart")} for name, entry in needs.items()}
        for key, needs in graph_of(backend.project, services).items()
    }
    Starter(backend, services, graph).start()
