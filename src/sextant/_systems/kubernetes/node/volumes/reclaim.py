"""Reclaiming released node-provisioned volumes: deletes the data, then the PersistentVolume."""

import asyncio
import logging
from pathlib import Path

from sextant._shared.foundation.errors import one_sentence
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.inventory import InventoryError
from sextant._shared.foundation.files.trees import remove_path
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import annotations
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.cache.informer import SharedInformer
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.events import EventRecorder
from sextant._shared.kube.client.resources import PERSISTENTVOLUMES
from sextant._shared.kube.client.rest import DeleteOptions, RestClient
from sextant._systems.kubernetes.node.volumes.claims import is_provisioned
from sextant._systems.kubernetes.node.volumes.provisioned import ProvisionedVolumes

DATA_DELETED = "DataDeleted"
"""The ``status.reason`` that the pv-protection controller waits for, so that a node that is down misses no volume."""
_RETRY_SECONDS = 15.0
_RECORD_SECONDS = 60.0

logger = logging.getLogger("sextant.node.volumes")


class VolumeReclaimer:
    """Deletes released volumes in ``own``, the node's provisioning directory, and never anything outside it.

    With ``provisioned``, it also keeps the records of the volumes that exist.
    """

    def __init__(
        self,
        client: RestClient,
        node: str,
        own: Path,
        *,
        provisioned: ProvisionedVolumes | None = None,
        events: EventRecorder | None = None,
    ) -> None:
        self._provisioned = provisioned
        self._events = events
        self._client, self._node, self._volumes_dir = client, node, own
        self._informer = SharedInformer(client, PERSISTENTVOLUMES)
        self._runner = Runner("volume-reclaimer", self._sync, client.clock)
        self._gone: dict[str, JSONObject] = {}
        self._runner.watch(self._informer, when=self._remember)

    def _remember(self, old: JSONObject | None, new: JSONObject | None) -> bool:
        """Track a PV deleted before its claim: the object disappears on release, before its data is deleted."""
        if new is None and old is not None:
            self._gone[old["metadata"]["name"]] = old
        return True

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(self._informer.run())
            group.create_task(self._runner.run())
            if self._provisioned:
                self._runner.enqueue_all(await asyncio.to_thread(self._provisioned.names))
                try:
                    while True:
                        self._runner.enqueue(await self._provisioned.created.get())
                finally:  # disks are changed while the node is stopped
                    for name in self._provisioned.names():
                        self._provisioned.record(name)

    async def _sync(self, name: str) -> Result | None:
        gone = self._gone.get(name)
        volume = self._informer.store.get(name) or gone
        is_due = volume is not None and is_to_go(volume, self._node, self._volumes_dir)
        if volume is not None and is_due and not await self._delete_data(volume):
            return Result(after=_RETRY_SECONDS)
        if self._gone.get(name) is gone:  # only now, so that a failed removal is retried
            self._gone.pop(name, None)
        if volume is None or volume is gone or not is_due:
            return await self._record(name)
        uid = volume["metadata"]["uid"]
        with suppress_status(404):
            if not volume["metadata"].get("deletionTimestamp"):
                await self._client.delete(PERSISTENTVOLUMES, name, options=DeleteOptions(uid=uid))
            elif volume["status"].get("reason") != DATA_DELETED:
                confirmation = {"metadata": {"uid": uid}, "status": {"reason": DATA_DELETED}}
                await self._client.patch(PERSISTENTVOLUMES, name, confirmation, subresource="status")
        return None

    async def _record(self, name: str) -> Result | None:
        """Record a volume that exists or should, and give up the record of one that has neither directory nor claim."""
        if self._provisioned is None:
            return None
        exists = await asyncio.to_thread(self._provisioned.record, name)
        volume = self._informer.store.get(name)
        is_released = volume is None or (volume.get("status") or {}).get("phase") == "Released"
        if is_released and not exists:
            await asyncio.to_thread(self._provisioned.discard, name)
        elif volume is not None and _is_own(volume, self._node, self._volumes_dir):
            if exists:
                with suppress_status(404):
                    await self._provisioned.annotate(volume)
            else:
                await asyncio.to_thread(self._provisioned.note_absence, volume)
        return Result(after=_RECORD_SECONDS) if exists else None

    async def _delete_data(self, volume: JSONObject) -> bool:
        """Delete a volume's directory, or say in an event why not."""
        name = volume["metadata"]["name"]
        directory = self._volumes_dir / name
        if self._provisioned is None and not presence.exists(directory) and not directory.is_symlink():
            return True  # as on a simulated node, whose cluster settles without waiting for threads
        try:
            kept = await asyncio.to_thread(self._remove, directory)
        except (OSError, InventoryError) as error:
            self._warn(volume, "VolumeFailedDelete", f"volume {name} is not deleted: {one_sentence(error)}")
            return False
        if kept:
            self._warn(volume, "VolumeDataKept", f"volume {name} was a link: its data stays in {kept}")
        return True

    def _remove(self, directory: Path) -> Path | None:
        """Delete a directory; or the link in its place, and return its target."""
        if self._provisioned:
            self._provisioned.require_disk()
            self._provisioned.discard(directory.name)  # first, so that no backup finds it missing
        target = directory.readlink() if directory.is_symlink() else None
        remove_path(directory)
        return target

    def _warn(self, volume: JSONObject, reason: str, message: str) -> None:
        logger.warning("%s", message)
        if self._events:
            self._events.warning(volume, reason, message)


def _is_own(volume: JSONObject, node: str, own: Path) -> bool:
    return is_provisioned(volume, own) and annotations(volume).get("volume.kubernetes.io/selected-node") == node


def is_to_go(volume: JSONObject, node: str, own: Path) -> bool:
    """Whether the node ``node`` must delete a PersistentVolume: provisioned there, released, and reclaim policy Delete.

    ``own`` is the node's directory of provisioned volumes. No I/O.
    """
    return (
        _is_own(volume, node, own)
        and volume["spec"].get("persistentVolumeReclaimPolicy") == "Delete"
        and (volume.get("status") or {}).get("phase") == "Released"
    )
