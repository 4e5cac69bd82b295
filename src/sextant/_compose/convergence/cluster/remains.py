"""The end of ``down``: claims and images, which either form of the project may have made."""

from collections.abc import Sequence
from types import SimpleNamespace

from sextant._compose.convergence.cluster.claims import claims_in_use, wait_for_pods
from sextant._compose.convergence.cluster.sessions import in_session
from sextant._compose.convergence.images import is_built_by_docker_compose
from sextant._compose.engine.client import NOT_FOUND, ignoring
from sextant._compose.engine.project import Container, Project, list_containers
from sextant._compose.errors import RefusalError
from sextant._compose.workloads.removing import FILES_LEFT, remove_images, remove_unused_volumes, take_down
from sextant._compose.workloads.session import Session


def remove_remains(
    project: Project, flags: SimpleNamespace, removed: Sequence[Container], *, of_workloads: bool
) -> None:
    """Act on ``--volumes`` and ``--rmi``. ``of_workloads`` also removes what workloads may have left."""
    claims = claims_in_use(project)
    images = {one.summary["ImageID"] for one in list_containers(project.engine)}
    builds = _builds_of_docker_compose(project) if flags.rmi else set()

    async def remove(session: Session) -> None:
        if session.record:
            if of_workloads and not await take_down(session, SimpleNamespace(**vars(flags) | {"volumes": False})):
                raise RefusalError(FILES_LEFT)
            await wait_for_pods(session, removed)
            if flags.volumes:
                await remove_unused_volumes(session, flags.services, in_use=claims)
        if flags.rmi and session.definition:
            last_run = {(one.service, one.summary["ImageID"]) for one in removed} | builds
            await remove_images(session, session.definition, flags, in_use=images, last_run=last_run)

    in_session(remove)(project)


def _builds_of_docker_compose(project: Project) -> set[tuple[str, str]]:
    """Return the service and the ID of each image that Docker Compose has built for the project."""
    assert project.definition is not None, "--rmi needs one"
    found = set()
    for service in filter(project.definition.builder_of, project.definition.services):
        with ignoring(NOT_FOUND):
            image = project.engine.get(f"/images/{project.definition.image(service)}/json")
            if is_built_by_docker_compose(project, image):
                found.add((service, image["Id"]))
    return found
