"""The volumes of the containers that Docker Compose creates. They get the data that their project already has."""

import secrets
from collections.abc import Iterable

from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds import compose_labels as compose
from sextant._shared.kube.kinds.docker_annotations import annotation
from sextant._shared.kube.kinds.project_names import DISPOSABLE_ANNOTATION
from sextant._systems.containers.docker.container import Container
from sextant._systems.containers.docker.volumes import project_claims
from sextant._systems.containers.docker.volumes.catalog import Catalog


def project_folder(container: Container) -> str:
    """Return the folder in which Docker Compose has made a container, or "" if it has not."""
    return "" if container.extension else compose.folder_of_docker_compose(container.labels, container.image_id)


async def provide_named(client: RestClient, catalog: Catalog, container: Container, name: str) -> None:
    """Give a project's claim the ``name`` by which a container mounts it, if no volume has that name.

    Docker Compose creates no volume if the project has one with the same key, even under a name with a suffix.
    """
    if name in catalog.volumes:
        return
    project = container.labels[compose.PROJECT]
    if claim := await project_claims.find_named(client, project, name, project_folder(container)):
        labels = next((volume.labels for volume in catalog.with_claim(claim)), None)
        await catalog.create(name, "", labels, None, extension=project_claims.extension_for(claim))


def inherited_anonymous(catalog: Catalog, container: Container, others: Iterable[Container], target: str) -> str:
    """Return the anonymous volume at ``target`` of the container of ``sextant compose`` that this replaces, or "".

    Docker Compose replaces all such containers, and its ``run`` does so without passing their volumes on.
    The new container then has a temporary name that begins with the ID of the old one.
    """
    for old in others:
        if old.extension and container.name.startswith(f"{old.id[:12]}_"):
            name = next((entry.get("Name") for entry in old.mounts if entry["Destination"] == target), None)
            volume = catalog.volumes.get(name or "")
            if volume and (volume.labels or {}).get(compose.ANONYMOUS_OF) == container.labels[compose.SERVICE]:
                return volume.name
    return ""


async def provide_anonymous(client: RestClient, catalog: Catalog, container: Container, target: str) -> str:
    """Return the volume with the data that the service's workload has had at ``target``, or "" if it gets a new one."""
    labels = container.labels
    if labels.get(compose.NUMBER) != "1" or labels.get(compose.ONE_OFF) == "True":
        return ""
    service = labels[compose.SERVICE]
    claim = await project_claims.find_anonymous(
        client, labels[compose.PROJECT], service, target, project_folder(container)
    )
    if claim is None:
        return ""
    if volumes := catalog.with_claim(claim):
        is_renewed = any(catalog.users.get(volume.name) for volume in volumes)  # as by `up --renew-anon-volumes`
        has_ended = bool(annotation(claim, DISPOSABLE_ANNOTATION))  # with its container, as `dev` has not used it
        return "" if is_renewed or has_ended else volumes[0].name
    extension = project_claims.extension_for(claim)
    volume = await catalog.create(secrets.token_hex(32), "", {compose.ANONYMOUS_OF: service}, None, extension=extension)
    return volume.name
