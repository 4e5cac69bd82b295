"""The writable layers of containers. One is its container's own, unless ``KEPT_LAYER`` names it.

The CRI restarts a container by creating another. A named layer is made for the first container that gives the name,
and is deleted with the last. A kubelet keeps a container's last run until its pod goes, so the layer lasts as long as
the pod, and needs neither a record nor a collector. It is mounted once, however many containers have it.

With ``LAYER_LINGERS``, a timer holds the layer for a successor. After a restart, recovery deletes what timers held.
"""

import asyncio
import contextlib
import logging
import shutil
from pathlib import Path

from sextant.cri.annotations import LAYER_LINGERS
from sextant.foundation.clock import Clock
from sextant.runtime.errors import FailedPreconditionError, NotFoundError
from sextant.runtime.image.snapshots import Snapshotter
from sextant.runtime.image.store import Image, ImageStore
from sextant.runtime.pods.state import EXITED, Container, State
from sextant.runtime.pods.usermounts import IDMappedMounts
from sextant.runtime.spec.idmaps import id_maps
from sextant.runtime.system.keyed_lock import KeyedLocks

logger = logging.getLogger("sextant.runtime")

LINGER_SECONDS = 600
_MAX_SHARE_OF_FREE_SPACE = 0.1
"""A larger layer does not linger, as its pod may have been evicted to make room."""


class WritableLayers:
    """Makes, finds and deletes them."""

    def __init__(
        self, state: State, images: ImageStore, snapshotter: Snapshotter, user_mounts: IDMappedMounts, clock: Clock
    ) -> None:
        self._state = state
        self._images = images
        self._snapshotter = snapshotter
        self._user_mounts = user_mounts
        self._locks = KeyedLocks()
        self._clock = clock
        self._lingering: dict[str, asyncio.Task[None]] = {}

    def image_for(self, container: Container) -> Image:
        """Return the image below a container's layer. A kept layer stays on it when its tag moves to another."""
        for other in self._state.sharing_layer(container):
            with contextlib.suppress(NotFoundError):
                return self._images.get(other.image_id)
        return self._images.get(container.image_id)

    async def mount(self, container: Container, image: Image) -> Path:
        """Return the root file system of a new container."""
        key = container.snapshot_key
        async with self._locks.hold(key):
            for other in self._state.sharing_layer(container):
                if other.state == EXITED:
                    self._user_mounts.release(other.id)
                elif self._is_mapped(container) or self._is_mapped(other):  # it would take a second overlay
                    raise FailedPreconditionError(f"container {other.id!r} uses the layer in another user namespace")
            if key != container.id and self._snapshotter.get(key):
                return await asyncio.to_thread(self._snapshotter.mount, key)
            parent = await self._images.unpack(image)
            return await asyncio.to_thread(self._snapshotter.prepare, key, parent)

    async def release(self, container: Container) -> None:
        """Delete a container's layer, unless another has it too or it lingers."""
        key = container.snapshot_key
        async with self._locks.hold(key):
            if (container.config.get("annotations") or {}).get(LAYER_LINGERS) == "true":
                if timer := self._lingering.pop(key, None):
                    timer.cancel()
                if await asyncio.to_thread(self._has_room_for, key):
                    self._lingering[key] = asyncio.create_task(self._expire(container))
            await asyncio.to_thread(self.discard, container)

    def discard(self, container: Container) -> None:
        """Delete a container's layer at once, unless another container or a timer holds it."""
        if container.snapshot_key not in self._lingering and not self._state.sharing_layer(container):
            self._snapshotter.remove(container.snapshot_key)

    def _has_room_for(self, key: str) -> bool:
        size, _ = self._snapshotter.usage(key)
        return size < _MAX_SHARE_OF_FREE_SPACE * shutil.disk_usage(self._snapshotter.directory).free

    async def _expire(self, container: Container) -> None:
        await self._clock.sleep(LINGER_SECONDS)
        async with self._locks.hold(container.snapshot_key):
            del self._lingering[container.snapshot_key]
            try:
                await asyncio.to_thread(self.discard, container)
            except OSError as error:
                logger.warning("the layer of container %s stays until the next start: %s", container.id, error)

    def _is_mapped(self, container: Container) -> bool:
        sandbox = self._state.sandboxes.get(container.sandbox_id)
        return sandbox is not None and id_maps(sandbox.config) is not None
