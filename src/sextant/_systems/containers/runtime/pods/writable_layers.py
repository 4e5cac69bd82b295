"""The writable layers of containers. One is its container's own, unless ``KEPT_LAYER`` names it.

The CRI restarts a container by creating another. A named layer is made for the first container that gives the name,
and is deleted with the last. A kubelet keeps a container's last run until its pod goes, so the layer lasts as long as
the pod, and needs neither a record nor a collector. It is mounted once, however many containers have it.

A power loss can damage the records of containers and sandboxes. Their named layers then stay for the pods' next runs.

A layer that a hook names in ``PINNED_LAYER`` is neither made nor deleted here.
"""

import asyncio
import contextlib
from pathlib import Path

from sextant._systems.containers.runtime.errors import FailedPreconditionError, NotFoundError
from sextant._systems.containers.runtime.image.snapshots import Snapshotter
from sextant._systems.containers.runtime.image.store import Image, ImageStore
from sextant._systems.containers.runtime.pods.salvage import Salvage
from sextant._systems.containers.runtime.pods.state import EXITED, PINNED_LAYER, Container, State
from sextant._systems.containers.runtime.pods.usermounts import IDMappedMounts
from sextant._systems.containers.runtime.spec.idmaps import id_maps
from sextant._systems.containers.runtime.system.keyed_lock import KeyedLocks


class WritableLayers:
    """Makes, finds and deletes them."""

    def __init__(self, state: State, images: ImageStore, snapshotter: Snapshotter, user_mounts: IDMappedMounts) -> None:
        self._state = state
        self._images = images
        self._snapshotter = snapshotter
        self._user_mounts = user_mounts
        self._locks = KeyedLocks()
        self._salvage = Salvage(state.container_directory.parent, snapshotter)

    def image_for(self, container: Container) -> Image:
        """Return the image below a container's layer. A kept layer stays on it when its tag moves to another."""
        for other in self._state.sharing_layer(container):
            with contextlib.suppress(NotFoundError):
                return self._images.get(other.image_id)
        return self._images.get(container.image_id)

    def outlasts(self, container: Container) -> bool:
        """Whether the files in a container's layer are kept or salvaged when the container is removed."""
        return container.snapshot_key != container.id or self._salvage.is_asked_for(container)

    async def mount(self, container: Container, image: Image) -> Path:
        """Return the root file system of a new container."""
        key = container.snapshot_key
        async with self._locks.hold(key):
            for other in self._state.sharing_layer(container):
                if other.state == EXITED:
                    self._user_mounts.release(other.id)
                elif self._is_mapped(container) or self._is_mapped(other):  # it would take a second overlay
                    raise FailedPreconditionError(f"container {other.id!r} uses the layer in another user namespace")
            if PINNED_LAYER in container.config or (key != container.id and self._snapshotter.get(key)):
                return await asyncio.to_thread(self._snapshotter.mount, key)
            if self._salvage.is_asked_for(container):
                await asyncio.to_thread(self._salvage.require_room, container)
            parent = await self._images.unpack(image)
            return await asyncio.to_thread(self._snapshotter.prepare, key, parent)

    async def release(self, container: Container) -> None:
        """Delete a container's layer, unless another has it too."""
        async with self._locks.hold(container.snapshot_key):
            await asyncio.to_thread(self.discard, container)

    def discard(self, container: Container) -> None:
        """Like ``release``, without waiting for a mount in progress."""
        if PINNED_LAYER in container.config:
            return
        has_lost_sandbox = self._state.has_lost_records and container.sandbox_id not in self._state.sandboxes
        awaits_restart = has_lost_sandbox and container.snapshot_key != container.id
        if not (awaits_restart or self._state.sharing_layer(container)):
            self._salvage.take(container)
            self._snapshotter.remove(container.snapshot_key)

    def _is_mapped(self, container: Container) -> bool:
        sandbox = self._state.sandboxes.get(container.sandbox_id)
        return sandbox is not None and id_maps(sandbox.config) is not None
