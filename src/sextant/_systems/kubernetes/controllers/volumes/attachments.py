"""The attach/detach controller: creates VolumeAttachments, which a CSI driver's external attacher fulfils.

A volume stays attached until its pods have ended or are gone, and their node has unmounted it or is given up.
Upstream counterpart: pkg/controller/volume/attachdetach.
"""

import math
from collections.abc import Iterator
from typing import NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.resources import (
    CSIDRIVERS,
    NODES,
    PERSISTENTVOLUMECLAIMS,
    PERSISTENTVOLUMES,
    PODS,
    VOLUMEATTACHMENTS,
)
from sextant._shared.kube.kinds.attachments import CONTROLLER_MANAGED, attachment_name, unique_volume_name
from sextant._systems.kubernetes.controllers.context import ControllerContext
from sextant._systems.kubernetes.controllers.pods import is_finished
from sextant._systems.kubernetes.controllers.volumes.binder import claims_of_pod

_MANY_NODES = {"ReadWriteMany", "ReadOnlyMany"}
_NODE_KEY = "nodes/"
_OUT_OF_SERVICE = "node.kubernetes.io/out-of-service"
FORCE_DETACH_SECONDS = 360.0
"""How long a node is not ready before the volumes that it reports as mounted are detached."""


class AttachDetachController:
    """Manages the VolumeAttachments that follow Kubernetes' naming scheme, and ignores others."""

    def __init__(self, context: ControllerContext) -> None:
        self._client = context.client
        kinds = (PODS, PERSISTENTVOLUMECLAIMS, PERSISTENTVOLUMES, CSIDRIVERS, VOLUMEATTACHMENTS)
        pods, claims, volumes, drivers, attachments = informers = [context.informers.informer(kind) for kind in kinds]
        self._pods, self._claims, self._volumes, self._drivers, self._attachments = (
            informer.store for informer in informers
        )
        self._pods.add_index("claim", claims_of_pod)
        self._claims.add_index("volume", _volume_of_claim)
        self._volumes.add_index("driver", _driver_of_volume)
        self._attachments.add_index("volume", _volume_of_attachment)
        self.runner = Runner("attach-detach", self.sync, context.clock)
        self.runner.watch(pods, self._volumes_of_pod)
        self.runner.watch(claims, _volume_of_claim)
        self.runner.watch(volumes)
        self.runner.watch(drivers, lambda driver: map(meta.name, self._volumes.by_index("driver", meta.name(driver))))
        self.runner.watch(attachments, _volume_of_attachment)
        nodes = context.informers.informer(NODES)
        self._nodes = nodes.store
        self._attachments.add_index("node", lambda attachment: [attachment["spec"]["nodeName"]])
        self.runner.watch(nodes, self._volumes_on, when=lambda old, new: _hold(old) != _hold(new))
        self.runner.watch(attachments, lambda attachment: [_NODE_KEY + attachment["spec"]["nodeName"]])
        self.runner.watch(
            nodes,
            lambda node: [_NODE_KEY + meta.name(node)],
            when=lambda old, new: old is None or _reported_attached(old) != _reported_attached(new),
        )

    async def run(self) -> None:
        await self.runner.run()

    async def sync(self, key: str) -> Result | None:
        if not key.startswith(_NODE_KEY):
            return await self._sync_volume(key)
        await self._report_attached(key.removeprefix(_NODE_KEY))
        return None

    async def _report_attached(self, name: str) -> None:
        """Write a Node's ``status.volumesAttached``, for which a kubelet waits before it mounts a volume."""
        node = self._nodes.get(name)
        if node is None or CONTROLLER_MANAGED not in meta.annotations(node):
            return
        volumes = (
            self._volumes.get(key)
            for attachment in self._attachments.by_index("node", name)
            if (attachment.get("status") or {}).get("attached") and "deletionTimestamp" not in attachment["metadata"]
            for key in _volume_of_attachment(attachment)
        )
        unique_names = {_unique_name(volume) for volume in volumes if volume and "csi" in volume["spec"]}
        if unique_names != {entry["name"] for entry in _reported_attached(node)}:
            attached = [{"name": unique_name, "devicePath": ""} for unique_name in sorted(unique_names)]
            await self._client.patch(NODES, name, {"status": {"volumesAttached": attached}}, subresource="status")

    async def _sync_volume(self, key: str) -> Result | None:
        """Reconcile the VolumeAttachments of the PersistentVolume named ``key`` with the pods that use it."""
        volume = self._volumes.get(key)
        if volume is None or "csi" not in volume["spec"]:
            return None
        wanted = {_name(volume, node): node for node in self._nodes_needing(volume)}
        is_attached, delay = False, math.inf
        for attachment in self._attachments.by_index("volume", key):
            if (name := meta.name(attachment)) != _name(volume, attachment["spec"]["nodeName"]):
                continue
            is_attached = True
            self.runner.enqueue(_NODE_KEY + attachment["spec"]["nodeName"])  # the volume may have come after it
            if wanted.pop(name, None) is None and "deletionTimestamp" not in attachment["metadata"]:
                if (wait := self._unmount_wait(volume, attachment["spec"]["nodeName"])) > 0:
                    delay = min(delay, wait)
                else:
                    await self._client.delete(VOLUMEATTACHMENTS, name)
        for name, node in wanted.items():
            if not is_attached or _MANY_NODES & set(volume["spec"]["accessModes"]):
                is_attached = True
                source = {"persistentVolumeName": key}
                spec = {"attacher": volume["spec"]["csi"]["driver"], "nodeName": node, "source": source}
                await self._client.create(VOLUMEATTACHMENTS, {"metadata": {"name": name}, "spec": spec})
        return Result(delay) if delay < math.inf else None

    def _nodes_needing(self, volume: JSONObject) -> list[str]:
        """Return the nodes that need a volume, the oldest pod's first, so that repeated syncs choose the same one."""
        driver = self._drivers.get(volume["spec"]["csi"]["driver"])
        if driver is not None and not driver["spec"].get("attachRequired", True):
            return []
        claims = self._claims.by_index("volume", meta.name(volume))
        users = [pod for claim in claims for pod in self._pods.by_index("claim", meta.key_of(claim))]
        self.runner.pace(meta.name(volume), len(users))
        users.sort(key=lambda pod: (pod["metadata"]["creationTimestamp"], meta.name(pod)))
        return [node for pod in users if (node := pod["spec"].get("nodeName")) and self._is_held(volume, pod)]

    def _is_held(self, volume: JSONObject, pod: JSONObject) -> bool:
        """Whether a pod needs the volume, or has ended on a node that does not report when it unmounts."""
        if not is_finished(pod):
            return True
        node = pod["spec"]["nodeName"]
        return _hold(self._nodes.get(node)) is None and self._attachments.get(_name(volume, node)) is not None

    def _unmount_wait(self, volume: JSONObject, node: str) -> float:
        """Return for how many more seconds a volume that no pod needs must stay attached to a node."""
        hold = _hold(self._nodes.get(node))
        if hold is None or _unique_name(volume) not in hold.volumes:
            return 0.0
        return hold.until - self._client.clock.now()

    def _volumes_on(self, node: JSONObject) -> Iterator[str]:
        for attachment in self._attachments.by_index("node", meta.name(node)):
            yield from _volume_of_attachment(attachment)

    def _volumes_of_pod(self, pod: JSONObject) -> Iterator[str]:
        for key in claims_of_pod(pod):
            if claim := self._claims.get(key):
                yield from _volume_of_claim(claim)


class _Hold(NamedTuple):
    """The unique names of the volumes that a node has mounted, and the time until which that keeps them attached."""

    volumes: list[str]
    until: float


def _hold(node: JSONObject | None) -> _Hold | None:
    """Return a node's hold on its volumes; None if it does not report them."""
    if node is None or CONTROLLER_MANAGED not in meta.annotations(node):
        return None
    status, until = node.get("status") or {}, math.inf
    for condition in status.get("conditions") or ():
        if condition["type"] == "Ready" and condition["status"] != "True":
            since = condition.get("lastTransitionTime") or node["metadata"]["creationTimestamp"]
            until = meta.parse_rfc3339(since) + FORCE_DETACH_SECONDS
    if any(taint["key"] == _OUT_OF_SERVICE for taint in (node.get("spec") or {}).get("taints") or ()):
        until = 0.0
    return _Hold(status.get("volumesInUse") or [], until)


def _volume_of_claim(claim: JSONObject) -> list[str]:
    return [name] if (name := claim["spec"].get("volumeName")) else []


def _volume_of_attachment(attachment: JSONObject) -> list[str]:
    source = (attachment.get("spec") or {}).get("source") or {}
    return [name] if (name := source.get("persistentVolumeName")) else []


def _driver_of_volume(volume: JSONObject) -> list[str]:
    return [name] if (name := (volume["spec"].get("csi") or {}).get("driver")) else []


def _name(volume: JSONObject, node: str) -> str:
    source = volume["spec"]["csi"]
    return attachment_name(source["driver"], source["volumeHandle"], node)


def _unique_name(volume: JSONObject) -> str:
    source = volume["spec"]["csi"]
    return unique_volume_name(source["driver"], source["volumeHandle"])


def _reported_attached(node: JSONObject | None) -> list[JSONObject]:
    return ((node or {}).get("status") or {}).get("volumesAttached") or []
