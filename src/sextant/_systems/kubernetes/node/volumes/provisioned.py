"""Making each provisioned volume's directory exactly once, so that no pod starts blank where there was data.

Two records say that a directory was made. The node's inventory also recognizes an empty mount point. The
PersistentVolume's annotation outlives the machine, and is in every backup of the objects.
"""

import asyncio
import logging
import os
import shlex
from pathlib import Path

from sextant._shared.foundation.files.inventory import (
    Entry,
    Inventory,
    InventoryError,
    Missing,
    find_missing,
    is_broken_link,
)
from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._shared.kube.apimachinery.meta import parse_rfc3339, rfc3339
from sextant._shared.kube.client.resources import PERSISTENTVOLUMES
from sextant._shared.kube.client.rest import RestClient
from sextant._systems.kubernetes.node.volumes.claims import host_directory, local_place, persistent_directory
from sextant._systems.kubernetes.node.volumes.privacy import close_folder, require_private_link
from sextant._systems.kubernetes.node.volumes.sources import VolumeSourceError

CREATED = "sextant.dev/directory-created"
_FIRST_MOUNT_SECONDS = 3600
"""A volume is provisioned for a pod that has its node, so it is mounted well within this time."""

logger = logging.getLogger("sextant.node.volumes")


class ProvisionedVolumes:
    """The directories of the volumes that a node provisions. Methods that are not coroutines block."""

    def __init__(self, client: RestClient, data_dir: Path) -> None:
        self._client = client
        self._directory = persistent_directory(data_dir)
        self._inventory = Inventory(data_dir)
        self._since = client.clock.now()
        self.created: asyncio.Queue[str] = asyncio.Queue()
        """The names of the volumes whose PersistentVolumes are to be annotated."""

    def start(self) -> None:
        try:
            self._since = self._inventory.begin(self._since)
        except (OSError, InventoryError) as error:  # pods without volumes can still run
            logger.warning("the node's volumes cannot be recorded: %s", error)
        try:
            close_folder(self._directory)
        except (OSError, InventoryError) as error:
            logger.warning("no further volume is mounted: %s", error)

    def predates_inventory(self, volume: JSONMapping) -> bool:
        """Whether a PersistentVolume of any type may have been used by an earlier release."""
        return _creation_time(volume) < self._since

    def names(self) -> list[str]:
        return [Path(name).name for name in self._inventory.entries() if name != self._directory.name]

    async def prepare(self, volume: JSONMapping, pod: JSONMapping) -> None:
        """Make the directory of a provisioned volume at its first use. Other volumes are left alone.

        Raises:
            VolumeSourceError: the directory was made before and is missing, or the directory of all volumes is,
                or other users can reach it.

        """
        try:
            if await asyncio.to_thread(self._prepare, volume, pod) and not _is_annotated(volume):
                self.created.put_nowait(volume["metadata"]["name"])
        except InventoryError as error:
            raise VolumeSourceError(str(error)) from error

    async def prepare_now(self, volume: JSONMapping) -> None:
        """Prepare and annotate a volume as for a pod that has just been made. A loss raises InventoryError."""
        pod = {"metadata": {"creationTimestamp": rfc3339(self._client.clock.now())}}
        if await asyncio.to_thread(self._prepare, volume, pod):
            await self.annotate(volume)

    def _prepare(self, volume: JSONMapping, pod: JSONMapping) -> bool:
        path = self._directory / volume["metadata"]["name"]
        if "local" not in volume["spec"] or host_directory(volume, self._directory) != path:
            return False
        self.require_disk()
        self._require(path, was_made=self._was_made(volume, pod))
        require_private_link(path)
        local_place(volume, self._directory)
        return self.record(path.name)

    def _was_made(self, volume: JSONMapping, pod: JSONMapping) -> bool:
        """Whether the API shows that the directory has existed. Earlier releases left only indirect evidence."""
        if _is_annotated(volume) or os.path.lexists(volume["spec"]["local"]["path"]):
            return True
        is_later_pod = _creation_time(pod) > _creation_time(volume) + _FIRST_MOUNT_SECONDS
        return self.predates_inventory(volume) and (is_later_pod or _has_run(pod))

    def require_disk(self) -> None:
        """Raise InventoryError if the directory of all volumes is missing, or cannot be closed to other users."""
        self._require(self._directory)
        close_folder(self._directory)

    def _require(self, path: Path, *, was_made: bool = False) -> None:
        entry = self._inventory.entries().get(self._key(path))
        is_expected = entry is not None or was_made or is_broken_link(path)
        if is_expected and (missing := find_missing(path, entry or Entry())):
            self._expect(path)
            raise InventoryError(self._describe(missing))

    def note_absence(self, volume: JSONMapping) -> None:
        """Record a volume that has no directory, if its PersistentVolume says that it had one."""
        path = self._directory / volume["metadata"]["name"]
        if _is_annotated(volume) and host_directory(volume, self._directory) == path:
            self._expect(path)

    def _expect(self, path: Path) -> None:
        """Make backups miss a directory too: they know only the inventory."""
        try:
            self._inventory.expect(self._key(path))
        except OSError as error:
            logger.warning("the absence of %s cannot be recorded: %s", path, error)

    def _describe(self, missing: Missing) -> str:
        words = ["sextant", "start-afresh", str(missing.path), "--data-dir", str(self._inventory.root.parent)]
        return f"{missing}. Mount the disk or restore a backup; to go on without this data, run '{shlex.join(words)}'"

    def record(self, name: str) -> bool:
        """Record a volume's directory as it is now, and return whether it exists."""
        path = self._directory / name
        if not path.is_dir():
            return False
        try:
            self._inventory.record(self._key(self._directory))
            self._inventory.record(self._key(path))
        except OSError as error:  # a full disk keeps no pod from its data
            logger.warning("volume %s is recorded later: %s", name, error)
        return True

    def discard(self, name: str) -> None:
        self._inventory.discard(self._key(self._directory / name))
        self._inventory.record(self._key(self._directory))

    async def annotate(self, volume: JSONMapping) -> None:
        if not _is_annotated(volume):
            patch = {"metadata": {"uid": volume["metadata"]["uid"], "annotations": {CREATED: "true"}}}
            # a node may write only this subresource
            await self._client.patch(PERSISTENTVOLUMES, volume["metadata"]["name"], patch, subresource="status")

    def _key(self, path: Path) -> str:
        return str(path.relative_to(self._inventory.root))


def _is_annotated(volume: JSONMapping) -> bool:
    return CREATED in (volume["metadata"].get("annotations") or {})


def _creation_time(obj: JSONMapping) -> float:
    text = obj["metadata"].get("creationTimestamp")
    return parse_rfc3339(text) if text else 0.0


def _has_run(pod: JSONMapping) -> bool:
    status = pod.get("status") or {}
    containers = [*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ())]
    return any(container.get("containerID") or container.get("lastState") for container in containers)
