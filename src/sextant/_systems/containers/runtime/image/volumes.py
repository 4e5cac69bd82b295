"""Image volumes: an image's contents mounted at a directory of a container.

Promises: the mount is read-only and shows the image as of container creation; no path in the image can escape it.
Upstream counterpart: containerd's ``mutateImageMount``.
"""

import asyncio
import os
from pathlib import Path
from typing import Any

from sextant._systems.containers.runtime.errors import CRIError, InvalidArgumentError
from sextant._systems.containers.runtime.image.snapshots import Snapshotter
from sextant._systems.containers.runtime.image.store import ImageStore
from sextant._systems.containers.runtime.unpack.inroot import open_in_root


class ImageVolumes:
    """Mounts image volumes. Each is a snapshot whose key begins with its container's id."""

    def __init__(self, images: ImageStore, snapshotter: Snapshotter) -> None:
        self._images = images
        self._snapshotter = snapshotter

    async def resolve(self, container_id: str, mounts: list[dict[str, Any]]) -> list[dict[str, Any]]:
        """Mount a container's image volumes, and return its CRI mounts with their host paths filled in."""
        return [
            await self._mounted(f"{container_id}/{number}", mount) if mount.get("image") else mount
            for number, mount in enumerate(mounts)
        ]

    async def _mounted(self, key: str, mount: dict[str, Any]) -> dict[str, Any]:
        target, name = mount.get("containerPath"), str(mount["image"].get("image") or "")
        problem = _refusal(mount, name)
        if problem:
            raise InvalidArgumentError(f"ImageVolumeMountFailed: mount {target!r}: {problem}")
        try:
            chain = await self._images.unpack(self._images.get(name))
            root = await asyncio.to_thread(self._snapshotter.prepare, key, chain)
            source = _directory(root, str(mount.get("imageSubPath") or ""))
        except (CRIError, OSError) as error:
            raise InvalidArgumentError(
                f"ImageVolumeMountFailed: mount {target!r} of image {name!r}: {error}"
            ) from error
        return {**mount, "image": None, "hostPath": str(source)}

    def mount(self, container_id: str) -> None:
        """Remount a container's image volumes after a runtime restart."""
        for key in self._keys(container_id):
            self._snapshotter.mount(key)

    def remove(self, container_id: str) -> None:
        for key in self._keys(container_id):
            self._snapshotter.remove(key)

    def _keys(self, container_id: str) -> list[str]:
        return [snapshot.key for snapshot in self._snapshotter.all() if snapshot.key.startswith(f"{container_id}/")]


def owner_of(key: str) -> str:
    """Return the id of the container that owns the writable snapshot with this key."""
    return key.partition("/")[0]


def _refusal(mount: dict[str, Any], name: str) -> str:
    if not name:
        return "the image is not specified"
    if mount.get("hostPath"):
        return f"hostPath must be empty where an image is mounted, not {mount['hostPath']!r}"
    return "" if mount.get("readonly") else "readonly must be true where an image is mounted"


def _directory(root: Path, part: str) -> Path:
    """Resolve a subdirectory of the read-only image, following symbolic links only inside it."""
    if not part:
        return root
    top = os.open(root, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        found = open_in_root(top, part, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            return Path(f"/proc/self/fd/{found}").readlink()
        finally:
            os.close(found)
    finally:
        os.close(top)
