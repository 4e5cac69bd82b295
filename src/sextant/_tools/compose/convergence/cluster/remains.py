"""The end of ``down``: claims and images, which either form of the project may have made."""

from collections.abc import Collection, Sequence

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.compose.cluster.session import Session
from sextant._tools.compose.convergence.cluster.claims import claims_in_use, wait_for_pods
from sextant._tools.compose.convergence.cluster.sessions import in_session
from sextant._tools.compose.engine.client import CONFLICT, NOT_FOUND, ignoring
from sextant._tools.compose.engine.project import Container, Project, list_containers
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.requests import TakeDown
from sextant._tools.compose.workloads.removing import FILES_LEFT, remove_images, remove_leftovers, remove_unused_volumes


def remove_remains(project: Project, request: TakeDown, removed: Sequence[Container], *, of_workloads: bool) -> None:
    """Act on ``--volumes`` and ``--rmi``. ``of_workloads`` also removes what workloads may have left."""
    claims = claims_in_use(project)
    images = {one.summary["ImageID"] for one in list_containers(project.engine)}
    untagged = _untag_builds(project, request, images) if request.images else set()
    builds = _builds_of_docker_compose(project) if request.images else set()

    async def remove(session: Session) -> None:
        if session.record:
            if of_workloads and not await remove_leftovers(session, request.services):
                raise RefusalError(FILES_LEFT)
            await wait_for_pods(session, removed)
            if request.deletes_volumes:
                await remove_unused_volumes(session, request.services, in_use=claims)
        if request.images and session.definition:
            if not (
                services := [key for key in request.services or session.definition.services if key not in untagged]
            ):
                return
            rest = request._replace(services=services)
            last_run = {(one.service, one.summary["ImageID"]) for one in removed} | builds
            await remove_images(session, session.definition, rest, in_use=images, last_run=last_run)

    in_session(remove)(project)


def _untag_builds(project: Project, request: TakeDown, in_use: Collection[str]) -> set[str]:
    """Take Compose's name from the unused images that stay under their ``build.tags``, and return those services."""
    definition = project.definition
    engine = project.engine
    untagged = set()
    assert definition is not None, "--rmi needs one"
    for service in request.services or definition.services:
        entry = definition.services[service]
        name = definition.image(service)
        if not entry.get("build", {}).get("tags") or ("image" in entry and request.images != "all"):
            continue
        with ignoring(NOT_FOUND, CONFLICT):
            image = engine.get(f"/images/{name}/json")
            if image["Id"] in in_use or len(image["RepoTags"]) < 2:
                continue
            if project.is_build_of_docker_compose(image) or _is_own_build(project, service, image):
                engine.delete(f"/images/{name}")
                project.output.event("Image", name, "Removed")
                untagged.add(service)
    return untagged


def _is_own_build(project: Project, service: str, image: JSONObject) -> bool:
    assert project.definition is not None
    return bool(project.engine.get(f"/images/{project.definition.node_image(service)}/json")["Id"] == image["Id"])


def _builds_of_docker_compose(project: Project) -> set[tuple[str, str]]:
    """Return the service and the ID of each image that Docker Compose has built for the project."""
    assert project.definition is not None, "--rmi needs one"
    found = set()
    for service in filter(project.definition.builder_of, project.definition.services):
        with ignoring(NOT_FOUND):
            image = project.engine.get(f"/images/{project.definition.image(service)}/json")
            if project.is_build_of_docker_compose(image):
                found.add((service, image["Id"]))
    return found
