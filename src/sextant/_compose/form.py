"""Chooses the form of a project that is about to be started and has no containers: containers, or workloads.

Containers of the Docker engine are the default. The project runs as Kubernetes workloads in these cases:

1. It asks for them, in its file or with a variable.
2. Containers cannot run it: a service's secrets and configs are too large, or a volume is not a folder of this node.
3. It has workloads already. Only ``down`` ends those, so that no service runs twice.
4. It shares a network with a project that runs as workloads.

In all cases but the first, a note tells the user the reason.
"""

import contextlib
from collections.abc import Mapping

from sextant._compose.cluster.session import Session
from sextant._compose.configs.planning import plan_project
from sextant._compose.configs.plans import Place
from sextant._compose.convergence.cluster.services import labels_of_networks
from sextant._compose.convergence.cluster.storage import storage_obstacle
from sextant._project.errors import DevError
from sextant.api._containers import DROPPED_ANNOTATION
from sextant.api._projects import PROJECT_LABEL, State
from sextant.api.docker_annotations import SHARED_NETWORK
from sextant.apimachinery import meta
from sextant.client.resources import SERVICES
from sextant.client.rest import Selection
from sextant.foundation.jsonio import JSONObject


async def uses_workloads(session: Session, *, has_workloads: bool) -> bool:
    if session.asks_for_workloads():
        return True
    if obstacle := _oversized_service(session) or await storage_obstacle(session):
        note = f"this project runs as Kubernetes workloads, as {obstacle}"
    elif has_workloads:
        note = f"this project runs as Kubernetes workloads: {await _way_to_containers(session)}"
    elif neighbour := await _neighbour_with_workloads(session):
        note = f"this project runs as Kubernetes workloads, like {neighbour} on its network"
    else:
        return False
    session.output.progress(f"note: {note}")
    return True


async def _way_to_containers(session: Session) -> str:
    """Say which commands move a project. A plain ``down`` leaves one-offs, orphans and the services of profiles."""
    services = await session.all_services()
    left = [service.name for service in services if not session.is_chosen(service.name, ())]
    left += [one.name for one in await session.one_offs() if one.replica.state is not State.EXITED]
    if not left:
        return "'down', then 'up', moves it to containers with its data"
    command = '--profile "*" down --remove-orphans'
    return f"'{command}', then 'up', moves it to containers with its data. A plain 'down' leaves {', '.join(left)}"


def _oversized_service(session: Session) -> str:
    """Say which service has more secrets and configs than the engine can store for a container, or return "".

    Every service counts, and not only the named ones, because a later command may start it in the same form.
    """
    definition = session.definition
    assert definition is not None, "only a project with Compose files can get containers"
    place = Place(session.new_name, "default", session.layout.root)
    for key, entry in definition.services.items():
        if not (entry.get("secrets") or entry.get("configs")):
            continue
        with contextlib.suppress(DevError):  # the command that starts the service reports it
            plans = plan_project(definition, place, [key]).services.values()
            if any(plan.is_too_large for plan in plans):
                return f"the secrets and configs of {key} are too large for a container"
    return ""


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
            return project
    return ""


def _shares_a_network(own_networks: Mapping[str, str], service: JSONObject) -> bool:
    """Whether both are on a network of the same name, which at least one of them has declared as shared."""
    theirs = meta.labels(service)
    common = own_networks.keys() & theirs.keys()
    return any(SHARED_NETWORK in (own_networks[label], theirs[label]) for label in common)
