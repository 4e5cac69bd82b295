"""Keeps a volume's data in a PersistentVolume of this node, where backups and snapshots find it.

A client may use a volume before any pod does, so the engine provisions it as ``sextant.dev/local`` would. The node
deletes the data and the PersistentVolume once the claim is gone.
"""

import asyncio
import re
import secrets
from pathlib import Path

from sextant._docker.daemon import Daemon
from sextant._docker.errors import DockerError, UnavailableError
from sextant._docker.objects import KIND_LABEL, NAMESPACE, create_object
from sextant.apimachinery.status import suppress_status
from sextant.client.resources import NODES, PERSISTENTVOLUMECLAIMS, PERSISTENTVOLUMES
from sextant.client.rest import Selection
from sextant.controllers.volumes.provisioner import volume_for
from sextant.foundation._inventory import InventoryError
from sextant.foundation.files import fsync_dir
from sextant.node.volumes._provisioned import ProvisionedVolumes
from sextant.node.volumes.claims import make_shared_directory, persistent_directory

_NAME_ANNOTATION = "sextant.dev/docker-volume"
_SIZE = "1Gi"  # the node does not enforce it
_BINDING_SECONDS = 30


class Claims:
    """The claims of the engine's volumes."""

    def __init__(self, daemon: Daemon) -> None:
        self._client = daemon.client
        self._node = daemon.node
        self._provisioned = ProvisionedVolumes(daemon.client, daemon.node.data_dir)

    def directory(self, claim: str) -> Path:
        return persistent_directory(self._node.data_dir) / claim

    async def names(self) -> set[str]:
        """Return the claims that are not being deleted."""
        selection = Selection(labels=f"{KIND_LABEL}=volume")
        return {
            claim["metadata"]["name"]
            async for page in self._client.list_pages(PERSISTENTVOLUMECLAIMS, NAMESPACE, selection=selection)
            for claim in page["items"]
            if not claim["metadata"].get("deletionTimestamp")
        }

    async def create(self, name: str, volume_name: str) -> None:
        """Create a bound claim with an empty directory. After a failure, ``delete`` removes what is there."""
        metadata = {
            "name": name,
            "namespace": NAMESPACE,
            "labels": {KIND_LABEL: "volume"},
            "annotations": {_NAME_ANNOTATION: volume_name},
        }
        spec = {
            "accessModes": ["ReadWriteOnce"],
            "resources": {"requests": {"storage": _SIZE}},
            "storageClassName": "",
            "volumeName": name,
        }
        claim = await create_object(self._client, PERSISTENTVOLUMECLAIMS, {"metadata": metadata, "spec": spec})
        volume = volume_for(claim, {"reclaimPolicy": "Delete"}, await self._client.get(NODES, self._node.name))
        volume["metadata"]["name"] = name
        volume["spec"]["local"]["path"] = str(self.directory(name))
        volume = await self._client.create(PERSISTENTVOLUMES, volume)
        await asyncio.to_thread(self._make_directory, name)
        await self._wait_until_bound(name)
        await self._provisioned.annotate(volume)

    def _make_directory(self, name: str) -> None:
        directory = self.directory(name)
        try:
            self._provisioned.require_disk()
        except InventoryError as error:
            raise DockerError(str(error)) from error
        directory.parent.mkdir(mode=0o700, exist_ok=True)
        make_shared_directory(directory, 0o755)
        fsync_dir(directory.parent)
        self._provisioned.record(name)

    async def _wait_until_bound(self, name: str) -> None:
        selection = Selection(fields=f"metadata.name={name}")
        watch = await self._client.watch(
            PERSISTENTVOLUMECLAIMS, NAMESPACE, selection=selection, timeout_seconds=_BINDING_SECONDS
        )
        async with watch:
            async for event in watch:
                if (event.object.get("status") or {}).get("phase") == "Bound":
                    return
        raise UnavailableError(f"the claim {NAMESPACE}/{name} was not bound: see whether the controllers run")

    async def delete(self, name: str) -> None:
        with suppress_status(404):
            await self._client.delete(PERSISTENTVOLUMECLAIMS, name, NAMESPACE)


def new_claim_name(volume_name: str) -> str:
    """Return a name that resembles the volume's. It is unique, as the claim of a removed namesake may linger."""
    stem = re.sub("[^a-z0-9]+", "-", volume_name.lower())[:32].rstrip("-")
    return f"docker-{stem}-{secrets.token_hex(5)}"
