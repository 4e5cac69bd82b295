"""What follows the removal of containers."""

from collections.abc import Collection, Sequence

from sextant._tools.compose import labels
from sextant._tools.compose.convergence.anonymous import anonymous_volumes
from sextant._tools.compose.convergence.stopping import remove_container
from sextant._tools.compose.engine.client import CONFLICT, NOT_FOUND, EngineError, ignoring
from sextant._tools.compose.engine.project import Container, Project, list_containers, place_of
from sextant._tools.compose.engine.volumes import claim_of


def remove_failed_hooks(project: Project, services: Collection[str]) -> None:
    """Remove the containers that Docker Compose keeps after a failed ``pre_start``. They hold networks and volumes."""
    for container in list_containers(project.engine, f"{labels.PROJECT}={project.name}"):
        if labels.HOOK in container.labels and container.service in services and not container.is_active:
            remove_container(project, container)


def release_anonymous_volumes(project: Project, removed: Sequence[Container], *, deletes: bool) -> None:
    """Delete the anonymous volumes of removed containers, or else leave them dangling."""
    volumes = anonymous_volumes(project, removed)
    if deletes:
        for volume in volumes:
            with ignoring(NOT_FOUND, CONFLICT):  # another container has borrowed it
                project.engine.delete(f"/volumes/{volume['Name']}")
    elif claims := [claim_of(project, volume) for volume in volumes if labels.UNNAMED not in volume["Labels"]]:
        from sextant._tools.compose.convergence.cluster.claims import release_claims

        release_claims(project, claims, removed)


def remove_dataless_volumes(project: Project, *, with_tmpfs: bool) -> None:
    """Remove the engine's names for external claims, and perhaps the tmpfs volumes."""
    for volume in filter(place_of, project.volumes()):
        is_tmpfs = with_tmpfs and bool(volume["Options"])
        if is_tmpfs or volume["Sextant"]["External"]:
            with ignoring(NOT_FOUND, CONFLICT):  # it is still in use
                project.engine.delete(f"/volumes/{volume['Name']}")
                if is_tmpfs:
                    project.output.event("Volume", volume["Labels"][labels.VOLUME_NAME], "Removed")


def remove_volumes_of_docker_compose(project: Project, services: Collection[str]) -> None:
    """Remove the named volumes of ``services``, or of all, that Docker Compose has made and no ``up`` has adopted."""
    from sextant._tools.compose.cluster.removal import named_claims

    volumes = project.volumes()
    made = {volume["Name"]: volume for volume in volumes if not place_of(volume)}
    if definition := project.definition:
        names = made.keys() & named_claims(definition, services or definition.services).values()
    else:
        names = set() if services else set(made)
    with_claims = {(volume["Labels"] or {}).get(labels.VOLUME_NAME) for volume in volumes}
    for name in sorted(names):
        if name in with_claims and labels.FOLDER_KEY not in made[name]:
            project.output.warn(f"keeping Docker Compose's volume {name}, which may be another folder's")
            continue
        project.output.event("Volume", name, "Removing")
        try:
            project.engine.delete(f"/volumes/{name}", {"force": True})
        except EngineError as error:
            if error.status != CONFLICT:
                raise
            project.output.event("Volume", name, "Resource is still in use")
        else:
            project.output.event("Volume", name, "Removed")
