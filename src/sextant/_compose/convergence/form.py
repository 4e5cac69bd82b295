"""Whether a project that has no containers gets them, or Kubernetes workloads."""

import contextlib

from sextant._compose.configs.planning import plan_project
from sextant._compose.configs.plans import Place
from sextant._compose.convergence.cluster.services import labels_of_networks
from sextant._compose.convergence.cluster.sessions import in_session
from sextant._compose.convergence.cluster.storage import storage_obstacle
from sextant._compose.workloads.session import Session
from sextant._project.errors import DevError
from sextant.api._containers import DROPPED_ANNOTATION
from sextant.api._projects import PROJECT_LABEL, State
from sextant.api.docker_annotations import SHARED_NETWORK
from sextant.apimachinery import meta
from sextant.client.resources import SERVICES
from sextant.client.rest import Selection


@in_session
async def uses_workloads(session: Session, *, has_workloads: bool) -> bool:
    if session.asks_for_workloads():
        return True
    if obstacle := _oversized_service(session) or await storage_obstacle(session):
        session.output.progress(f"note: this project runs as Kubernetes workloads, as {obstacle}")
        return True
    if has_workloads:
        session.output.progress(f"note: this project runs as Kubernetes workloads: {await _way_to_containers(session)}")
        return True
    if neighbour := await _neighbour_with_workloads(session):
        session.output.progress(f"note: this project runs as Kubernetes workloads, like {neighbour} on its network")
    return bool(neighbour)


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
    """Say which service the engine could not store, or return "". All count, as a later command may start any."""
    assert session.definition is not None
    place = Place(session.new_name, "default", session.layout.root)
    for key, entry in session.definition.services.items():
        if entry.get("secrets") or entry.get("configs"):
            with contextlib.suppress(DevError):  # the command that starts the service reports it
                if any(plan.is_too_large for plan in plan_project(session.definition, place, [key]).services.values()):
                    return f"the secrets and configs of {key} are too large for a container"
    return ""


async def _neighbour_with_workloads(session: Session) -> str:
    """Return another project that has workloads on one of this one's networks, or ""."""
    assert session.definition is not None
    own = labels_of_networks(session.definition.model.document, session.definition.services)
    for service in (await session.client.list(SERVICES, selection=Selection(labels=PROJECT_LABEL)))["items"] or ():
        theirs = meta.labels(service)
        is_own = session.record and (theirs[PROJECT_LABEL], meta.namespace(service)) == session.place
        is_joined = any(SHARED_NETWORK in (own[label], theirs[label]) for label in own.keys() & theirs.keys())
        if is_joined and not is_own and DROPPED_ANNOTATION not in meta.annotations(service):
            return theirs[PROJECT_LABEL]
    return ""
