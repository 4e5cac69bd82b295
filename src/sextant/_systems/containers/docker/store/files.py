"""A container's files on the node: its folder and its writable layer. See docs/format/docker.md.

Backups have the records but not these files, so after a restore either can lack the other. A missing layer is made
again from the image. A missing record is read from its copy in the folder. That copy is the last thing that ``create``
writes and the first that ``rm`` deletes, so only a folder with neither record nor copy is debris.
"""

import asyncio
import logging
import stat
from collections.abc import Collection
from pathlib import Path

import msgspec

from sextant._shared.foundation.files.trees import remove_tree, walk
from sextant._systems.containers.docker.container import Container
from sextant._systems.containers.docker.daemon import Daemon
from sextant._systems.containers.docker.errors import ConflictError
from sextant._systems.containers.runtime.image.snapshots import PINNED_OWNER
from sextant._systems.containers.runtime.image.store import Image

logger = logging.getLogger("sextant.docker")
_RECORD_COPY = "record.v1.json"


def layer_key(container_id: str) -> str:
    return f"{PINNED_OWNER}/{container_id}"


def describe_missing_image(container: Container) -> str:
    problem = f"the image of container {container.name} is no longer on this node"
    if container.extension:  # the name of a project's built image is internal
        return f"{problem}: run 'sextant compose up' in its project"
    return f"{problem}: build, pull or load {container.config['Image']}"


class ContainerFiles:
    """The folders and layers of all containers. The methods that are no coroutines block."""

    def __init__(self, daemon: Daemon) -> None:
        self.root = daemon.directory / "containers"
        self._images = daemon.metadata.images
        self._snapshotter = daemon.metadata.snapshotter

    def find_image(self, container: Container) -> Image | None:
        """Return a container's image. If that is lost along with the layer, the image that now has its name will do."""
        image = self._images.find(container.image_id)
        if image is None and not self._snapshotter.get(layer_key(container.id)):
            return self._images.find(container.config["Image"])
        return image

    async def mount(self, container: Container) -> Path:
        """Return the root file system, which is made if it is missing. It stays mounted until ``rm`` or ``down``."""
        key = layer_key(container.id)
        if self._snapshotter.get(key):
            return await asyncio.to_thread(self._snapshotter.mount, key)
        image = self._images.find(container.image_id)
        if image is None:
            raise ConflictError(describe_missing_image(container))
        (self.root / container.id).mkdir(mode=0o700, exist_ok=True)
        async with self._images.lease():
            parent = await self._images.unpack(image)
            return await asyncio.to_thread(self._snapshotter.prepare, key, parent)

    def copy_record(self, container_id: str, encoded: bytes) -> None:
        temporary = self.root / container_id / "record.new"
        try:
            temporary.write_bytes(encoded)
            temporary.replace(temporary.with_name(_RECORD_COPY))
        except OSError as error:
            logger.warning("the copy of the record of container %s is out of date: %s", container_id, error)

    def forget_record(self, container_id: str) -> None:
        (self.root / container_id / _RECORD_COPY).unlink(missing_ok=True)

    def remove(self, container_id: str) -> None:
        try:
            self._snapshotter.remove(layer_key(container_id))
            if (self.root / container_id).exists():
                remove_tree(self.root / container_id)
        except OSError as error:
            logger.warning("the files of container %s are removed at the node's next start: %s", container_id, error)

    def reconcile(self, recorded: Collection[Container]) -> list[Container]:
        """Give each ``recorded`` container its folder, delete debris, and return the containers that lack a record."""
        self.root.mkdir(mode=0o700, exist_ok=True)
        for container in recorded:
            (self.root / container.id).mkdir(mode=0o700, exist_ok=True)
            self.copy_record(container.id, msgspec.json.encode(container))
            if not self._snapshotter.get(layer_key(container.id)):
                logger.warning("container %s has lost its files, and gets those of its image", container.name)
        orphans = []
        for name in {folder.name for folder in self.root.iterdir()} - {container.id for container in recorded}:
            try:
                orphans.append(msgspec.json.decode((self.root / name / _RECORD_COPY).read_bytes(), type=Container))
            except FileNotFoundError:
                self.remove(name)
            except (OSError, msgspec.DecodeError) as error:
                logger.warning("%s belongs to no container, and is left alone: %s", self.root / name, error)
        return orphans

    def sizes(self, container: Container) -> tuple[int, int]:
        """Return the bytes in the files that a container has written, and those together with its image's."""
        snapshot = self._snapshotter.get(layer_key(container.id))
        if snapshot is None:
            return 0, 0
        try:
            statuses = (entry.status for entry in walk(self._snapshotter.files(snapshot), crosses_mounts=False))
            by_inode = {status.st_ino: status.st_size for status in statuses if not stat.S_ISDIR(status.st_mode)}
        except FileNotFoundError:  # it was removed meanwhile
            return 0, 0
        own = sum(by_inode.values())
        inherited = 0
        while snapshot := self._snapshotter.get(snapshot.parent):
            inherited += snapshot.size
        if self._snapshotter.use_overlay:
            return own, own + inherited
        return max(0, own - inherited), own
