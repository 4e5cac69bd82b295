"""Refuses a project that containers cannot run, before it gets its first one. ``dev`` can run it as workloads."""

from collections.abc import Mapping

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.resources import SERVICES
from sextant._shared.kube.client.rest import Selection
from sextant._shared.kube.kinds.containers import DROPPED_ANNOTATION
from sextant._shared.kube.kinds.docker_annotations import SHARED_NETWORK
from sextant._shared.kube.kinds.projects import COMPOSE_PROJECT_ANNOTATION, PROJECT_LABEL
from sextant._tools.compose.cluster.session import Session
from sextant._tools.compose.convergence.cluster.services import labels_of_networks
from sextant._tools.compose.convergence.cluster.storage import storage_obstacle
from sextant._tools.compose.errors import NoContainersError


async def require_no_obstacle(session: Session) -> None:
    if obstacle := await storage_obstacle(session):
        raise NoContainersError(obstacle)
    if neighbour := await _neighbour_with_workloads(session):
        raise NoContainersError(
            f"it shares a network with {neighbour}, which runs as workloads",
            alternative=f"take that down with 'sextant compose -p {neighbour} down', and start both with 'up'",
        )


async def _neighbour_with_workloads(session: Session) -> str:
    """Return another project that has workloads on one of this one's networks, or "".

    A Service has a label for each network that it is on, so the Services of all projects tell who is where.
    """
    definition = session.definition
    assert definition is not None, "only a project with Compose files can get containers"
    own_networks = labels_of_networks(definition.model.document, definition.services)
    own_place = session.place if session.record else None
    listed = await session.client.list(SERVICES, selection=Selection(labels=PROJECT_LABEL))
    for service in listed["items"] or ():
        project = meta.labels(service)[PROJECT_LABEL]
        is_own = (project, meta.namespace(service)) == own_place
        is_for_containers = DROPPED_ANNOTATION in meta.annotations(service)
        if not (is_own or is_for_containers) and _shares_a_network(own_networks, service):
            return meta.annotations(service).get(COMPOSE_PROJECT_ANNOTATION, project)
    return ""


def _shares_a_network(own_networks: Mapping[str, str], service: JSONObject) -> bool:
    """Whether both are on a network of the same name, which at least one of them has declared as shared."""
    theirs = meta.labels(service)
    common = own_networks.keys() & theirs.keys()
    return any(SHARED_NETWORK in (own_networks[label], theirs[label]) for label in common)
