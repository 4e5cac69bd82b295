"""Removes the protection finalizer from deleted claims and volumes once they are unused.

Upstream counterparts: pkg/controller/volume/pvcprotection and pvprotection.
"""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import annotations, controller_of, finalizers, key_of, labels, uid
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.resources import NODES, PERSISTENTVOLUMECLAIMS, PERSISTENTVOLUMES, PODS
from sextant._shared.kube.kinds.docker_annotations import TWIN_OF, twin_volume_name
from sextant._systems.kubernetes.controllers.context import ControllerContext
from sextant._systems.kubernetes.controllers.volumes.binder import SELECTED_NODE, claims_of_pod
from sextant._systems.kubernetes.controllers.volumes.provisioner import NAME, PROVISIONED_BY

FINALIZER = "kubernetes.io/pvc-protection"
VOLUME_FINALIZER = "kubernetes.io/pv-protection"
CONFIRMS_DELETION = "sextant.dev/confirms-volume-deletion"
"""The annotation of nodes that set a local volume's ``status.reason`` to ``DATA_DELETED``; older nodes do not."""
DATA_DELETED = "DataDeleted"
_LENT_POLL_SECONDS = 2.0


class PVCProtectionController:
    """Keeps a deleted claim until no pod uses it, which is confirmed with the server rather than the cache."""

    def __init__(self, context: ControllerContext) -> None:
        self._client = context.client
        claims, pods = context.informers.informer(PERSISTENTVOLUMECLAIMS), context.informers.informer(PODS)
        self._claims, self._pods = claims.store, pods.store
        self._pods.add_index("claim", claims_of_pod)
        self._claims.add_index("held", _namespace_if_held)
        self._claims.add_index("twin-of", _original_if_twin)
        self._unused: dict[str, str] = {}  # UIDs by key: deleted claims that the server knew no pod for
        self.runner = Runner("pvc-protection", self.sync, context.clock)
        self.runner.watch(claims, when=lambda _old, new: new is not None and _is_held(new))
        self.runner.watch(pods, claims_of_pod, when=_may_release_claims)

    async def run(self) -> None:
        await self.runner.run()

    async def sync(self, key: str) -> Result | None:
        claim, unused = self._claims.get(key), self._unused.pop(key, None)
        if claim is None or not _is_held(claim) or any(_keeps(pod, claim) for pod in self._pods.by_index("claim", key)):
            return None
        if await self._is_lent(claim):
            return Result(after=_LENT_POLL_SECONDS)
        if unused != uid(claim):
            await self._find_unused(claim["metadata"]["namespace"])
            if self._unused.pop(key, None) is None:
                return None
        kept = [name for name in finalizers(claim) if name != FINALIZER]
        freed = {**claim, "metadata": {**claim["metadata"], "finalizers": kept}}
        await self._client.update(PERSISTENTVOLUMECLAIMS, freed)
        return None

    async def _is_lent(self, claim: JSONObject) -> bool:
        """Whether a pod mounts the claim's volume by a twin. A tenant can set the label, but can make no volume."""
        for twin in list(self._claims.by_index("twin-of", uid(claim))):
            namespace = twin["metadata"]["namespace"]
            volume = twin_volume_name(claim["spec"].get("volumeName", ""), namespace)
            if twin["spec"].get("volumeName") == volume and (twin.get("status") or {}).get("phase") == "Bound":
                pods = (await self._client.list(PODS, namespace))["items"] or ()
                if any(_keeps(pod, twin) for pod in pods):
                    return True
        return False

    async def _find_unused(self, namespace: str) -> None:
        """Record which terminating PVCs of a namespace no pod uses.

        One live pod list serves all PVCs deleted before it.
        """
        held = {key_of(claim): claim for claim in self._claims.by_index("held", namespace)}
        pods = (await self._client.list(PODS, namespace))["items"]
        used = {key for pod in pods for key in claims_of_pod(pod) if key in held and _keeps(pod, held[key])}
        self._unused.update({key: uid(claim) for key, claim in held.items() if key not in used})


def _keeps(pod: JSONObject, claim: JSONObject) -> bool:
    """Whether a pod keeps a claim that it mounts. One that has ended does: its node may still be unmounting.

    A pod without a node does not: it cannot be scheduled while its claim is being deleted. A pod that is shut down
    releases its ephemeral claims, since its foreground deletion waits for them.
    """
    if not pod["spec"].get("nodeName"):
        return False
    sources = (volume.get("persistentVolumeClaim") or {} for volume in pod["spec"].get("volumes") or ())
    if any(source.get("claimName") == claim["metadata"]["name"] for source in sources):
        return True
    return not _is_shut_down(pod) and (controller_of(claim) or {}).get("uid") == uid(pod)


def _may_release_claims(_old: JSONObject | None, new: JSONObject | None) -> bool:
    """Whether a pod is gone, shut down, or unscheduled, as one that has replaced its namesake is."""
    return new is None or _is_shut_down(new) or not new["spec"].get("nodeName")


def _is_shut_down(pod: JSONObject) -> bool:
    """Whether a pod is deleted, and only finalizers hold it."""
    return bool(pod["metadata"].get("deletionGracePeriodSeconds") == 0)


def _namespace_if_held(claim: JSONObject) -> list[str]:
    return [claim["metadata"]["namespace"]] if _is_held(claim) else []


def _original_if_twin(claim: JSONObject) -> list[str]:
    return [labels(claim)[TWIN_OF]] if TWIN_OF in labels(claim) else []


def _is_held(claim: JSONObject) -> bool:
    return bool(claim["metadata"].get("deletionTimestamp")) and FINALIZER in finalizers(claim)


def _node_with_data(volume: JSONObject) -> list[str]:
    """Return the node that has yet to delete the data of a released local volume, if there is one."""
    marks, status = annotations(volume), volume.get("status") or {}
    is_pending = (
        marks.get(PROVISIONED_BY) == NAME
        and volume["spec"].get("persistentVolumeReclaimPolicy") == "Delete"
        and status.get("phase") == "Released"
        and status.get("reason") != DATA_DELETED
    )
    return [marks[SELECTED_NODE]] if is_pending and SELECTED_NODE in marks else []


class PVProtectionController:
    """Keeps a deleted volume while it is bound, and adds the finalizer to volumes that lack it.

    A local volume with the reclaim policy Delete is also kept until its node has deleted the data or is gone.
    """

    def __init__(self, context: ControllerContext) -> None:
        self._client = context.client
        volumes = context.informers.informer(PERSISTENTVOLUMES)
        self._volumes = volumes.store
        self.runner = Runner("pv-protection", self.sync, context.clock)
        self.runner.watch(volumes)
        nodes = context.informers.informer(NODES)
        self._nodes = nodes.store
        self._volumes.add_index("node-with-data", _node_with_data)
        self.runner.watch(nodes, self._volumes_on)

    def _volumes_on(self, node: JSONObject) -> list[str]:
        return [key_of(volume) for volume in self._volumes.by_index("node-with-data", key_of(node))]

    def _is_needed(self, volume: JSONObject) -> bool:
        nodes = filter(None, map(self._nodes.get, _node_with_data(volume)))
        is_bound = (volume.get("status") or {}).get("phase") == "Bound"
        return is_bound or any(CONFIRMS_DELETION in annotations(node) for node in nodes)

    async def run(self) -> None:
        await self.runner.run()

    async def sync(self, key: str) -> Result | None:
        volume = self._volumes.get(key)
        if volume is None:
            return None
        held, is_deleted = finalizers(volume), volume["metadata"].get("deletionTimestamp")
        if not is_deleted and VOLUME_FINALIZER not in held:
            wanted = [*held, VOLUME_FINALIZER]
        elif is_deleted and VOLUME_FINALIZER in held and not self._is_needed(volume):
            wanted = [name for name in held if name != VOLUME_FINALIZER]
        else:
            return None
        await self._client.update(
            PERSISTENTVOLUMES, {**volume, "metadata": {**volume["metadata"], "finalizers": wanted}}
        )
        return None
