"""``start``, which creates nothing."""

from types import SimpleNamespace

from sextant._compose.convergence.order import graph_of, reachable
from sextant._compose.convergence.starting import Starter
from sextant._compose.engine.project import Container, Project
from sextant._compose.errors import RefusalError
from sextant._compose.ports import lost_ports


def start(project: Project, flags: SimpleNamespace) -> None:
    containers = project.containers(all=True)
    defined = project.definition.services if project.definition else {}
    names = reachable(graph_of(project, containers, defined), flags.services)
    chosen = [one for one in containers if project.is_chosen(one.service, names)]
    for name in flags.services or (() if chosen else defined):
        if all(one.service != name for one in chosen):
            raise RefusalError(f'service "{name}" has no container to start')
    if not chosen:
        raise RefusalError(f'no container found for project "{project.name}": not found')
    _require_ports(project, chosen)
    starter = Starter(project, chosen)
    starter.start(flags.wait_timeout)
    if flags.wait:
        starter.wait_until_healthy(flags.wait_timeout)


def _require_ports(project: Project, containers: list[Container]) -> None:
    """Refuse if another project has taken a container's port meanwhile: its clients would reach the wrong server."""
    others = [one.summary for one in project.others()]
    if lost := [port for one in containers for port in lost_ports(one.summary, others)]:
        raise RefusalError(f"Bind for 127.0.0.1:{lost[0]} failed: port is already allocated; 'up' takes another")
