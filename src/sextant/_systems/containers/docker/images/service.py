"""What the engine's other services need of images."""

import asyncio
from collections import Counter

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.oci.platform import normalize
from sextant._shared.kube.kinds.compose_labels import BUILT_IMAGE_PREFIX, IMAGE_NAME
from sextant._systems.containers.docker.container import Container
from sextant._systems.containers.docker.daemon import Daemon
from sextant._systems.containers.docker.errors import NotFoundError
from sextant._systems.containers.docker.filters import Filters
from sextant._systems.containers.docker.images import uploads, views
from sextant._systems.containers.docker.images.catalog import Catalog
from sextant._systems.containers.docker.images.names import parse_platform
from sextant._systems.containers.docker.images.removal import Removal
from sextant._systems.containers.docker.store.service import ContainerStore
from sextant._systems.containers.runtime.image.store import Image


class Images:
    """The images of containers."""

    def __init__(self, daemon: Daemon, store: ContainerStore) -> None:
        self.catalog = Catalog(daemon)
        self._store = store

    async def recover(self) -> None:
        self.catalog.load()
        for container in self._store.all():
            _show_composes_name(container)
        await asyncio.to_thread(uploads.remove_leftovers, self.catalog.daemon)
        for image in filter(self.catalog.node.is_claimed, self.catalog.node.all()):
            claim = self.catalog.claim_of(image)
            containers = {container.id for container in self._store.all() if container.image_id == image.id}
            if claim.containers != containers:
                claim.containers = containers
                await self.catalog.save_containers(image)
        await self._sweep()

    def resolve(self, reference: str, platform: str = "") -> Image:
        """Return an image by its name or ID. One that only the cluster has is found too, and needs no pull."""
        image = self.catalog.get(reference)
        if platform:
            wanted, config = parse_platform(platform), self.catalog.node.config(image)
            actual = normalize(config.os, config.architecture, config.variant)
            if (wanted.os, wanted.architecture) != (actual.os, actual.architecture):
                raise NotFoundError(
                    f"image with reference {reference} was found but does not match the specified platform: "
                    f"wanted {wanted}, actual: {actual}"
                )
        return image

    def find(self, reference: str) -> Image | None:
        return self.catalog.find(reference)

    def descendants(self, reference: str) -> set[str]:
        """Return the IDs of an image and of those that were made from it."""
        found = set()
        pending = [image] if (image := self.find(reference)) else []
        for parent in pending:
            found.add(parent.id)
            pending.extend(child for child in self.catalog.children(parent) if child.id not in found)
        return found

    def config(self, image: Image) -> JSONObject:
        return views.docker_config(self.catalog.node.config(image).process)

    def register(self, container: Container) -> None:
        """List and pin the image of a new container."""
        image = self.image_of(container)
        _show_composes_name(container)
        if container.id in self.catalog.claim_of(image).containers:
            return
        self.catalog.adopt(image, _requested_image(container))
        self.catalog.claim_of(image).containers.add(container.id)
        self.catalog.daemon.spawn(self.catalog.save_containers(image), "save an image's containers")

    def image_of(self, container: Container) -> Image:
        image = self.catalog.node.find(container.image_id)
        if image is None:
            raise NotFoundError(f"No such image: {container.image_id}: load it again, or recreate the container")
        return image

    def pod_reference(self, container: Container) -> str:
        """Return the image for a container's pod: a name that policies can judge, and that no moved tag changes."""
        self.register(container)  # after a restore, the image may have come back without its claim
        return self.catalog.pod_name(self.image_of(container), _requested_image(container))

    async def release(self, container: Container) -> None:
        image = self.catalog.node.find(container.image_id)
        if image is None or not self.catalog.node.is_claimed(image):
            return
        self.catalog.claim_of(image).containers.discard(container.id)
        await self.catalog.save_containers(image)
        if self.catalog.claim_of(image).is_deleted:
            await self._sweep()

    async def _sweep(self) -> None:
        """Free the images that were kept only for containers which are gone."""
        if any(self.catalog.claim_of(image).is_deleted for image in self.catalog.node.all()):
            removal = await Removal.begin(self.catalog, self._store)
            removal.sweep()
            await self.catalog.node.collect_in_thread()

    def count(self) -> int:
        return len(self.catalog.all())

    def layers_size(self) -> int:
        return sum(self.catalog.layers(*self.catalog.all()).values())

    async def disk_usage(self) -> list[JSONObject]:
        users = Counter(container.image_id for container in self._store.all())
        listed = views.summaries(self.catalog, Filters(), with_parents=False, with_shared_size=True)
        return [summary | {"Containers": users[summary["Id"]]} for summary in listed]


def _requested_image(container: Container) -> str:
    return str((container.requested_config or container.config)["Image"])


def _show_composes_name(container: Container) -> None:
    """Name a built image as Compose does. The request has its internal name, which a namesake's build cannot take."""
    if container.extension and container.config["Image"].startswith(BUILT_IMAGE_PREFIX):
        name = container.labels.get(IMAGE_NAME) or container.config["Image"]
        container.config = container.config | {"Image": name}
