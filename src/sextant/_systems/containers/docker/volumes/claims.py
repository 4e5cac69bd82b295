"""Keeps a volume's data in a PersistentVolume of this node, where backups and snapshots find it.

A client may use a volume before any pod does, so the engine provisions it as ``sextant.dev/local`` would. The node
deletes the data and the PersistentVolume once the claim is gone.

A project's claim is the one that ``dev`` would make, and either may have made it. So its directory is looked up.
"""

import asyncio
import re
import secrets
from pathlib import Path

from sextant._shared.foundation.concurrency.waiting import Patience
from sextant._shared.foundation.files.atomic import fsync_dir
from sextant._shared.foundation.files.inventory import InventoryError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.node_affinity import volume_fits_node
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.rebinding import rebind
from sextant._shared.kube.client.resources import (
    CRONJOBS,
    DEPLOYMENTS,
    NODES,
    PERSISTENTVOLUMECLAIMS,
    PERSISTENTVOLUMES,
    PODS,
    STATEFULSETS,
)
from sextant._shared.kube.client.rest import Selection
from sextant._shared.kube.kinds.containers import RECORD_LABEL, is_engine_pod
from sextant._shared.kube.kinds.docker_annotations import ENGINE_VOLUME, SAME_VOLUME, TWIN_OF, annotation
from sextant._shared.kube.kinds.projects import EXTERNAL_ANNOTATION, FIELD_MANAGER, PROJECT_LABEL
from sextant._shared.kube.kinds.workloads.templates import template_of
from sextant._systems.containers.docker.daemon import Daemon
from sextant._systems.containers.docker.errors import ConflictError, DockerError, NotFoundError, UnavailableError
from sextant._systems.containers.docker.model.extension import VolumeExtension
from sextant._systems.containers.docker.objects import NAMESPACE, create_object
from sextant._systems.containers.docker.volumes.volume import Volume
from sextant._systems.kubernetes.controllers.volumes.binder import SELECTED_NODE
from sextant._systems.kubernetes.controllers.volumes.provisioner import volume_for
from sextant._systems.kubernetes.node.volumes.claims import host_directory, make_shared_directory, persistent_directory
from sextant._systems.kubernetes.node.volumes.provisioned import ProvisionedVolumes
from sextant._systems.kubernetes.node.volumes.sources import VolumeSourceError

_SPEC = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}  # no size is enforced
_BINDING_SECONDS = 30


class Claims:
    """The claims of the engine's volumes."""

    def __init__(self, daemon: Daemon) -> None:
        self._client = daemon.client
        self._node = daemon.node
        self._provisioned = ProvisionedVolumes(daemon.client, daemon.node.data_dir)

    def directory(self, claim: str) -> Path:
        return persistent_directory(self._node.data_dir) / claim

    async def names(self) -> dict[str, str]:
        """Return the volumes' names by their claims in the engine's namespace, except those being deleted."""
        selection = Selection(labels=f"{RECORD_LABEL}=volume")
        return {
            meta.name(claim): annotation(claim, ENGINE_VOLUME)
            async for page in self._client.list_pages(PERSISTENTVOLUMECLAIMS, NAMESPACE, selection=selection)
            for claim in page["items"]
            if not claim["metadata"].get("deletionTimestamp")
        }

    async def create(self, name: str, volume_name: str) -> None:
        """Create a bound claim with an empty directory. After a failure, ``delete`` removes what is there."""
        metadata = {
            "name": name,
            "namespace": NAMESPACE,
            "labels": {RECORD_LABEL: "volume"},
            "annotations": {ENGINE_VOLUME: volume_name},
        }
        spec = _SPEC | {"storageClassName": "", "volumeName": name}
        claim = await create_object(self._client, PERSISTENTVOLUMECLAIMS, {"metadata": metadata, "spec": spec})
        volume = volume_for(claim, {"reclaimPolicy": "Delete"}, await self._client.get(NODES, self._node.name))
        volume["metadata"]["name"] = name
        volume["spec"]["local"]["path"] = str(self.directory(name))
        volume = await self._client.create(PERSISTENTVOLUMES, volume)
        await asyncio.to_thread(self._make_directory, name)
        await self._wait_until_bound(NAMESPACE, name)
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

    async def adopt(self, name: str, extension: VolumeExtension) -> Path:
        """Return the directory of a project's claim, which is created and bound if need be."""
        namespace = extension.namespace
        claim = await self._find_lasting(namespace, name) or await self._apply(name, extension)
        await self.declare(name, extension)
        if not claim["spec"].get("volumeName") and not annotation(claim, SELECTED_NODE):
            patch = {"metadata": {"annotations": {SELECTED_NODE: self._node.name}}}
            await self._client.patch(PERSISTENTVOLUMECLAIMS, name, patch, namespace)
        await self._wait_until_bound(namespace, name)
        volume = await self._persistent_volume(namespace, name)
        directory = await self._directory_of(volume) if volume else None
        if volume is None or directory is None:
            raise ConflictError(
                f"the claim {namespace}/{name} is no folder of this node: 'sextant dev' can mount any claim"
            )
        if directory == self.directory(meta.name(volume)):
            await self._provision(volume, directory)
        return directory

    async def move(self, claim: str, name: str, extension: VolumeExtension) -> None:
        """Bind the data of the engine's ``claim`` to the new claim ``name`` of a project. It may be repeated.

        The caller then deletes the old claim.
        """
        namespace = extension.namespace
        old = await self._client.get(PERSISTENTVOLUMECLAIMS, claim, NAMESPACE)
        volume_name = old["spec"]["volumeName"]
        await self._remove_twin(old, namespace, name)
        if (new := await self._find_lasting(namespace, name)) is None:
            # What a later apply of the project lacks would be removed if this were applied too.
            spec = _SPEC | {"storageClassName": "", "volumeName": volume_name}
            metadata = {"name": name, "namespace": namespace}
            new = await self._client.create(PERSISTENTVOLUMECLAIMS, {"metadata": metadata, "spec": spec})
        if new["spec"].get("volumeName") != volume_name:
            raise ConflictError(f"the claim {namespace}/{name} has other data")
        await self._apply(name, extension)
        await rebind(self._client, new, _not_bound(namespace, name), keeps_policy=True)
        for twin in await self._twins(old):
            patch = {"metadata": {"labels": {TWIN_OF: meta.uid(new)}}}
            await self._client.patch(PERSISTENTVOLUMECLAIMS, meta.name(twin), patch, meta.namespace(twin))
        await self._wait_until_bound(namespace, name)

    async def _remove_twin(self, original: JSONObject, namespace: str, name: str) -> None:
        """Delete a claim if it is a twin of ``original``, through which a project's workloads have had the data."""
        twin = await find(self._client, PERSISTENTVOLUMECLAIMS, name, namespace)
        if twin is None or meta.labels(twin).get(TWIN_OF) != meta.uid(original):
            return
        if any(_mounts(pod, name) for pod in (await self._client.list(PODS, namespace))["items"] or ()):
            raise ConflictError(f"a pod uses the claim {namespace}/{name}")
        await self.delete(namespace, name)

    async def _twins(self, claim: JSONObject) -> list[JSONObject]:
        selection = Selection(labels=f"{TWIN_OF}={meta.uid(claim)}")
        return (await self._client.list(PERSISTENTVOLUMECLAIMS, selection=selection))["items"] or []

    async def declare(self, name: str, extension: VolumeExtension) -> bool:
        """Note on a claim whether its project now calls it external. Return False if it is not that project's."""
        claim = await find(self._client, PERSISTENTVOLUMECLAIMS, name, extension.namespace)
        if claim is None or not _is_of_project(claim, extension):
            return False
        if _is_external(claim) != extension.external:
            patch = {"metadata": {"annotations": {EXTERNAL_ANNOTATION: str(extension.external).lower()}}}
            await self._client.patch(PERSISTENTVOLUMECLAIMS, name, patch, extension.namespace)
        return True

    async def outlasts(self, volume: Volume) -> bool:
        """Whether a volume's claim is external. ``dev`` notes that only on the claim."""
        if volume.is_external or not volume.extension:
            return volume.is_external
        claim = await find(self._client, PERSISTENTVOLUMECLAIMS, volume.claim, volume.namespace)
        return claim is not None and _is_external(claim)

    async def may_prune(self, volume: Volume) -> bool:
        """Whether a volume's claim is neither external nor adopted from somebody else, such as a chart."""
        if volume.is_external or not volume.extension:
            return not volume.is_external
        claim = await find(self._client, PERSISTENTVOLUMECLAIMS, volume.claim, volume.namespace)
        return claim is not None and _is_of_project(claim, volume.extension) and not _is_external(claim)

    async def _find_lasting(self, namespace: str, name: str) -> JSONObject | None:
        """Return a claim, or None. One that is being deleted is waited out."""
        patience = Patience(self._client.clock, _BINDING_SECONDS)
        stuck = ConflictError(
            f"the claim {namespace}/{name} is being deleted: remove the containers and pods that use it"
        )
        while claim := await find(self._client, PERSISTENTVOLUMECLAIMS, name, namespace):
            if not meta.deletion_timestamp(claim):
                break
            await patience.sleep_or_raise(stuck)
        return claim

    async def _apply(self, name: str, extension: VolumeExtension) -> JSONObject:
        if extension.external:
            raise NotFoundError(f'external volume "{name}" not found')
        metadata = {
            "name": name,
            "namespace": extension.namespace,
            "labels": extension.claim_labels,
            "annotations": extension.claim_annotations,
        }
        claim = {"apiVersion": "v1", "kind": PERSISTENTVOLUMECLAIMS.kind, "metadata": metadata, "spec": _SPEC}
        return await self._client.apply(PERSISTENTVOLUMECLAIMS, claim, field_manager=FIELD_MANAGER)

    async def _provision(self, volume: JSONObject, directory: Path) -> None:
        """Make the directory as the node would at a first mount, so one that has been lost does not start empty."""
        is_new = not await asyncio.to_thread(directory.exists)
        try:
            await asyncio.to_thread(self._provisioned.start)
            await self._provisioned.prepare_now(volume)
        except (InventoryError, VolumeSourceError) as error:
            raise DockerError(str(error)) from error
        if is_new:
            await asyncio.to_thread(directory.chmod, 0o755)

    async def locate(self, volume: Volume) -> Path | None:
        """Return the directory that a volume's claim has now, or None if the claim is gone or going."""
        persistent = await self._persistent_volume(volume.namespace, volume.claim)
        return await self._directory_of(persistent) if persistent else None

    async def _persistent_volume(self, namespace: str, name: str) -> JSONObject | None:
        claim = await find(self._client, PERSISTENTVOLUMECLAIMS, name, namespace)
        if claim is None or meta.deletion_timestamp(claim) or not claim["spec"].get("volumeName"):
            return None
        volume = await find(self._client, PERSISTENTVOLUMES, claim["spec"]["volumeName"], "")
        holder = (volume["spec"].get("claimRef") or {}) if volume else {}
        if volume is None or (holder.get("namespace"), holder.get("name")) != (namespace, name):
            return None
        if original := annotation(volume, SAME_VOLUME):
            return await find(self._client, PERSISTENTVOLUMES, original, "")
        return volume

    async def _directory_of(self, volume: JSONObject) -> Path | None:
        if not volume_fits_node(volume, await self._client.get(NODES, self._node.name)):
            return None
        return host_directory(volume, persistent_directory(self._node.data_dir))

    async def other_users(self, volume: Volume) -> list[str]:
        """Return the pods and workloads, other than the engine's, that mount a volume's claim or a twin of it."""
        claim = await find(self._client, PERSISTENTVOLUMECLAIMS, volume.claim, volume.namespace)
        if claim is None:
            return []
        users = []
        own = [claim] if volume.extension else []  # only the engine's pods are in its namespace
        for one in (*own, *await self._twins(claim)):
            namespace = meta.namespace(one)
            for resource in (PODS, DEPLOYMENTS, STATEFULSETS, CRONJOBS):
                objects = (await self._client.list(resource, namespace))["items"]
                users += [f"{namespace}/{meta.name(obj)}" for obj in objects if _mounts(obj, meta.name(one))]
        return users

    async def _wait_until_bound(self, namespace: str, name: str) -> None:
        selection = Selection(fields=f"metadata.name={name}")
        watch = await self._client.watch(
            PERSISTENTVOLUMECLAIMS, namespace, selection=selection, timeout_seconds=_BINDING_SECONDS
        )
        async with watch:
            async for event in watch:
                if (event.object.get("status") or {}).get("phase") == "Bound":
                    return
        raise _not_bound(namespace, name)

    async def delete(self, namespace: str, name: str) -> None:
        with suppress_status(404):
            await self._client.delete(PERSISTENTVOLUMECLAIMS, name, namespace)


def _not_bound(namespace: str, name: str) -> UnavailableError:
    return UnavailableError(f"the claim {namespace}/{name} was not bound: see whether the controllers run")


def _is_of_project(claim: JSONObject, extension: VolumeExtension) -> bool:
    return meta.labels(claim).get(PROJECT_LABEL) == extension.project


def _is_external(claim: JSONObject) -> bool:
    return annotation(claim, EXTERNAL_ANNOTATION) == "true"


def _mounts(obj: JSONObject, claim: str) -> bool:
    pod = template_of(obj)
    sources = (volume.get("persistentVolumeClaim") or {} for volume in pod["spec"].get("volumes") or ())
    return not is_engine_pod(pod) and any(source.get("claimName") == claim for source in sources)


def new_claim_name(volume_name: str) -> str:
    """Return a name that resembles the volume's. It is unique, as the claim of a removed namesake may linger."""
    stem = re.sub("[^a-z0-9]+", "-", volume_name.lower())[:32].rstrip("-")
    return f"docker-{stem}-{secrets.token_hex(5)}"
