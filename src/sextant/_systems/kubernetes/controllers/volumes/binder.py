"""The PersistentVolume binder: binds PersistentVolumeClaims to PersistentVolumes.

Each step is written to the API before the next, so binding resumes after a crash and is not repeated.
"""

import contextlib
from collections.abc import Iterable

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import annotations, key_of
from sextant._shared.kube.apimachinery.quantity import Quantity
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import (
    NODES,
    PERSISTENTVOLUMECLAIMS,
    PERSISTENTVOLUMES,
    PODS,
    STORAGECLASSES,
)
from sextant._shared.kube.kinds.defaultclass import STORAGE_DEFAULTS, default_of, names_storage_class, storage_class_of
from sextant._systems.kubernetes.controllers.context import ControllerContext
from sextant._systems.kubernetes.controllers.volumes.matching import best_volume, is_reserved_for, mismatch

COMPLETED = "pv.kubernetes.io/bind-completed"
BY_CONTROLLER = "pv.kubernetes.io/bound-by-controller"
PROVISIONER = "volume.kubernetes.io/storage-provisioner"
BETA_PROVISIONER = "volume.beta.kubernetes.io/storage-provisioner"
PRE_RESIZE_CAPACITY = "volume.alpha.kubernetes.io/pre-resize-capacity"
SELECTED_NODE = "volume.kubernetes.io/selected-node"
NO_PROVISIONER = "kubernetes.io/no-provisioner"


def claims_of_pod(pod: JSONObject) -> Iterable[str]:
    """Return the keys of the claims that a pod mounts."""
    namespace, name = pod["metadata"]["namespace"], pod["metadata"]["name"]
    for volume in pod["spec"].get("volumes") or ():
        if volume.get("persistentVolumeClaim"):
            yield f"{namespace}/{volume['persistentVolumeClaim']['claimName']}"
        elif volume.get("ephemeral"):
            yield f"{namespace}/{name}-{volume['name']}"


def _by_awaited(claim: JSONObject) -> Iterable[str]:
    """Index function for PVCs: the volume that the claim names, or else its storage class."""
    spec = claim["spec"]
    if spec.get("volumeName"):
        return (f"volume {spec['volumeName']}",)
    return (f"class {storage_class_of(claim)}",)


def _by_offer(volume: JSONObject) -> Iterable[str]:
    """Index function for PersistentVolumes: the key of the ``claimRef``, or else the storage class."""
    spec = volume["spec"]
    if reference := spec.get("claimRef"):
        return (f"{reference.get('namespace', '')}/{reference.get('name', '')}",)
    return (f"class {storage_class_of(volume)}",)


class VolumeBinder:
    """Binds claims to volumes, with one work queue for claims and one for volumes."""

    def __init__(self, context: ControllerContext) -> None:
        self._client, self._recorder = context.client, context.recorder
        informers = context.informers
        claims, volumes = informers.informer(PERSISTENTVOLUMECLAIMS), informers.informer(PERSISTENTVOLUMES)
        classes, pods = informers.informer(STORAGECLASSES), informers.informer(PODS)
        self._claims, self._volumes, self._classes = claims.store, volumes.store, classes.store
        self._pods, self._nodes = pods.store, informers.informer(NODES).store
        self._pods.add_index("claim", claims_of_pod)
        self._claims.add_index("awaited", _by_awaited)
        self._volumes.add_index("offer", _by_offer)
        self.runner = Runner("persistentvolume-binder", self.sync, context.clock)
        self.runner.watch(claims)
        self.runner.watch(claims, lambda claim: filter(None, [claim["spec"].get("volumeName")]))
        self.runner.watch(volumes)
        self.runner.watch(volumes, self._claims_for)
        self.runner.watch(classes, lambda one: self._awaiting(f"class {one['metadata']['name']}"))
        self.runner.watch(classes, lambda _possible_default: self._awaiting("class "))
        self.runner.watch(pods, claims_of_pod, when=lambda old, new: new is not None and _is_placed(old, new))

    async def run(self) -> None:
        await self.runner.run()

    def _awaiting(self, what: str) -> list[str]:
        return [key_of(claim) for claim in self._claims.by_index("awaited", what)]

    def _claims_for(self, volume: JSONObject) -> Iterable[str]:
        (offer,) = _by_offer(volume)
        takers = [offer] if volume["spec"].get("claimRef") else self._awaiting(offer)
        return takers + self._awaiting(f"volume {volume['metadata']['name']}")

    async def sync(self, key: str) -> Result | None:
        if "/" not in key:
            volume = self._volumes.get(key)
            if volume is not None:
                await self._sync_volume(volume)
            return None
        claim = self._claims.get(key)
        if claim is None or claim["metadata"].get("deletionTimestamp"):
            return None
        if COMPLETED in annotations(claim):
            await self._check_bound(claim)
        else:
            await self._sync_claim(claim)
        return None

    # ----------------------------------------------------------------------------------------------------------- claims
    async def _sync_claim(self, claim: JSONObject) -> None:
        if chosen := claim["spec"].get("volumeName"):
            if named := self._volumes.get(chosen):
                await self._bind_named(claim, named)
            return
        node = self._node_of(claim)
        is_waiting = node is None and self._waits_for_pod(claim)
        offers = [key_of(claim)] if is_waiting else [key_of(claim), *_by_awaited(claim)]
        offered = (volume for offer in offers for volume in self._volumes.by_index("offer", offer))
        if volume := best_volume(claim, offered, node):
            await self._bind(claim, volume)
        elif is_waiting:
            text = "waiting for first consumer to be created before binding"
            self._recorder.normal(claim, "WaitForFirstConsumer", text)
        elif not names_storage_class(claim) and (default := default_of(self._classes.list(), STORAGE_DEFAULTS)):
            spec = {**claim["spec"], "storageClassName": default}
            await self._client.update(PERSISTENTVOLUMECLAIMS, {**claim, "spec": spec})
        else:
            await self._ask_provisioner(claim)

    async def _bind_named(self, claim: JSONObject, volume: JSONObject) -> None:
        name, is_free = volume["metadata"]["name"], not volume["spec"].get("claimRef")
        if is_free and (reason := mismatch(volume, claim)):
            self._recorder.warning(claim, "VolumeMismatch", f'Cannot bind to requested volume "{name}": {reason}')
        elif is_free or is_reserved_for(volume, claim):
            await self._bind(claim, volume)
        else:
            self._recorder.warning(claim, "FailedBinding", f'volume "{name}" already bound to a different claim.')

    def _class(self, claim: JSONObject) -> JSONObject | None:
        return self._classes.get(storage_class_of(claim))

    def _waits_for_pod(self, claim: JSONObject) -> bool:
        return (self._class(claim) or {}).get("volumeBindingMode") == "WaitForFirstConsumer"

    def _node_of(self, claim: JSONObject) -> JSONObject | None:
        """Return the node of a pod that uses the claim, or the one that a scheduler has chosen for such a pod."""
        names = [pod["spec"].get("nodeName") for pod in self._pods.by_index("claim", key_of(claim))]
        names.append(annotations(claim).get(SELECTED_NODE))
        return next((node for name in names if name and (node := self._nodes.get(name))), None)

    async def _ask_provisioner(self, claim: JSONObject) -> None:
        """Annotate a claim with its provisioner's name, which makes that provisioner act on it."""
        wanted, found = storage_class_of(claim), self._class(claim)
        if found is None:
            text = f'storageclass.storage.k8s.io "{wanted}" not found'
            if not wanted:
                text = "no persistent volumes available for this claim and no storage class is set"
            self._recorder.event(
                claim, "Warning" if wanted else "Normal", "ProvisioningFailed" if wanted else "FailedBinding", text
            )
            return
        provisioner, node = found["provisioner"], self._node_of(claim)
        if provisioner == NO_PROVISIONER:
            self._recorder.normal(claim, "FailedBinding", "no persistent volumes available for this claim")
            return
        marks = {PROVISIONER: provisioner, BETA_PROVISIONER: provisioner}
        if node is not None and self._waits_for_pod(claim):
            marks[SELECTED_NODE] = node["metadata"]["name"]
        if not marks.items() <= annotations(claim).items():
            await self._client.update(PERSISTENTVOLUMECLAIMS, _marked(claim, marks))
        text = f"Waiting for a volume to be created either by the external provisioner '{provisioner}' or manually"
        self._recorder.normal(claim, "ExternalProvisioning", f"{text} by the system administrator")

    async def _bind(self, claim: JSONObject, volume: JSONObject) -> None:
        metadata, reference = claim["metadata"], volume["spec"].get("claimRef")
        if not reference or reference.get("uid") != metadata["uid"]:
            named = {key: metadata[key] for key in ("namespace", "name", "uid", "resourceVersion")}
            spec = {**volume["spec"], "claimRef": {"apiVersion": "v1", "kind": "PersistentVolumeClaim", **named}}
            marked = volume if reference else _marked(volume, {BY_CONTROLLER: "yes"})
            volume = await self._client.update(PERSISTENTVOLUMES, {**marked, "spec": spec})
        volume = await self._set_phase(volume, "Bound")
        marks = {COMPLETED: "yes"} | ({} if claim["spec"].get("volumeName") else {BY_CONTROLLER: "yes"})
        spec = {**claim["spec"], "volumeName": volume["metadata"]["name"]}
        claim = await self._client.update(PERSISTENTVOLUMECLAIMS, {**_marked(claim, marks), "spec": spec})
        await self._check_bound(claim, volume)

    async def _check_bound(self, claim: JSONObject, volume: JSONObject | None = None) -> None:
        name = claim["spec"].get("volumeName") or ""
        volume = volume or self._volumes.get(name)
        if volume is None or not is_reserved_for(volume, claim):
            # The cache may not show yet what was bound a moment ago; only the server knows of a loss.
            volume = await find(self._client, PERSISTENTVOLUMES, name)
        status = claim.get("status") or {}
        if volume is None or not is_reserved_for(volume, claim):
            if status.get("phase") == "Lost":
                return
            text = "Bound claim has lost its PersistentVolume. Data on the volume is lost!"
            self._recorder.warning(claim, "ClaimLost", text)
            wanted = {**status, "phase": "Lost"}
        else:
            wanted = _bound_status(status, volume)
        if wanted != status:
            await self._client.update_status(PERSISTENTVOLUMECLAIMS, {**claim, "status": wanted})

    # ---------------------------------------------------------------------------------------------------------- volumes
    async def _sync_volume(self, volume: JSONObject) -> None:
        reference = volume["spec"].get("claimRef") or {}
        if not reference.get("uid"):
            await self._set_phase(volume, "Available")
        elif await self._is_gone(reference):
            await self._set_phase(volume, "Released")

    async def _is_gone(self, reference: JSONObject) -> bool:
        """Whether the PVC that a volume's ``claimRef`` names has been deleted.

        A cache miss is confirmed with the API server, since the PVC may be too new for the cache.
        """
        claim = self._claims.get(f"{reference['namespace']}/{reference['name']}")
        if claim is None or claim["metadata"]["uid"] != reference["uid"]:
            claim = await find(self._client, PERSISTENTVOLUMECLAIMS, reference["name"], reference["namespace"])
        return claim is None or bool(claim["metadata"]["uid"] != reference["uid"])

    async def _set_phase(self, volume: JSONObject, phase: str) -> JSONObject:
        status = volume.get("status") or {}
        if status.get("phase") == phase:
            return volume
        return await self._client.update_status(PERSISTENTVOLUMES, {**volume, "status": {**status, "phase": phase}})


def _bound_status(status: JSONObject, volume: JSONObject) -> JSONObject:
    """Return the status of a claim that is bound to ``volume``.

    The capacity is copied only at binding. Later it tells the resizer and the node whether an expansion is finished.
    """
    spec = volume["spec"]
    bound = {**status, "phase": "Bound", "accessModes": spec["accessModes"]}
    if status.get("phase") != "Bound" or not status.get("capacity"):
        bound["capacity"] = spec["capacity"]
        with contextlib.suppress(KeyError, ValueError):  # the file system has yet to grow, if the annotation is valid
            bound["capacity"] = {"storage": str(Quantity.parse(annotations(volume)[PRE_RESIZE_CAPACITY]))}
        if attributes_class := spec.get("volumeAttributesClassName"):
            bound["currentVolumeAttributesClassName"] = attributes_class
    return bound


def _marked(obj: JSONObject, marks: dict[str, str]) -> JSONObject:
    return {**obj, "metadata": {**obj["metadata"], "annotations": {**annotations(obj), **marks}}}


def _is_placed(old: JSONObject | None, new: JSONObject) -> bool:
    return bool(new["spec"].get("nodeName")) and (old is None or not old["spec"].get("nodeName"))
