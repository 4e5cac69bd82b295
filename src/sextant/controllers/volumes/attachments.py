"""Asks for CSI volumes to be attached to the nodes of their pods; the driver's external attacher does it.

A volume stays attached while a pod that names it exists. Upstream counterpart: pkg/controller/volume/attachdetach.
"""

import hashlib
from collections.abc import Iterator

from sextant.apimachinery import meta
from sextant.client.controller.runner import Result, Runner
from sextant.client.resources import CSIDRIVERS, PERSISTENTVOLUMECLAIMS, PERSISTENTVOLUMES, PODS, VOLUMEATTACHMENTS
from sextant.controllers.context import ControllerContext
from sextant.foundation.jsonio import JSONObject

_ALL = "attachments"
_MANY_NODES = {"ReadWriteMany", "ReadOnlyMany"}


class VolumeAttacher:
    """Keeps the attachments that are named as Kubernetes names its own; those of others are left alone."""

    def __init__(self, context: ControllerContext) -> None:
        self._client = context.client
        kinds = (PODS, PERSISTENTVOLUMECLAIMS, PERSISTENTVOLUMES, CSIDRIVERS, VOLUMEATTACHMENTS)
        pods, *others = informers = [context.informers.informer(kind) for kind in kinds]
        self._pods, self._claims, self._volumes, self._drivers, self._attachments = (one.store for one in informers)
        self.runner = Runner("attach-detach", self.sync, context.clock)
        self.runner.watch(pods, lambda pod: [_ALL] if any(_claim_keys(pod)) else [])
        for informer in others:
            self.runner.watch(informer, lambda _obj: [_ALL])

    async def run(self) -> None:
        await self.runner.run()

    async def sync(self, _key: str) -> Result | None:
        wanted = {_name(volume, node): (volume, node) for volume, node in self._in_use()}
        attached = set()
        for one in self._attachments.list():
            name, volume = meta.name(one), self._volumes.get(one["spec"]["source"].get("persistentVolumeName", ""))
            if volume is None or "csi" not in volume["spec"] or name != _name(volume, one["spec"]["nodeName"]):
                continue
            attached.add(meta.name(volume))
            if wanted.pop(name, None) is None and "deletionTimestamp" not in one["metadata"]:
                await self._client.delete(VOLUMEATTACHMENTS, name)
        for name, (volume, node) in wanted.items():
            if meta.name(volume) not in attached or _MANY_NODES & set(volume["spec"]["accessModes"]):
                attached.add(meta.name(volume))
                source = {"persistentVolumeName": meta.name(volume)}
                spec = {"attacher": volume["spec"]["csi"]["driver"], "nodeName": node, "source": source}
                await self._client.create(VOLUMEATTACHMENTS, {"metadata": {"name": name}, "spec": spec})
        return None

    def _in_use(self) -> Iterator[tuple[JSONObject, str]]:
        for pod in self._pods.list():
            for key in _claim_keys(pod):
                claim = self._claims.get(key)
                volume = self._volumes.get(claim["spec"].get("volumeName", "")) if claim else None
                if volume is not None and "csi" in volume["spec"]:
                    driver = self._drivers.get(volume["spec"]["csi"]["driver"])
                    if driver is None or driver["spec"].get("attachRequired", True):
                        yield volume, pod["spec"]["nodeName"]


def _claim_keys(pod: JSONObject) -> Iterator[str]:
    for volume in (pod["spec"].get("volumes") or ()) if pod["spec"].get("nodeName") else ():
        if "ephemeral" in volume:
            yield f"{meta.namespace(pod)}/{meta.name(pod)}-{volume['name']}"
        elif "persistentVolumeClaim" in volume:
            yield f"{meta.namespace(pod)}/{volume['persistentVolumeClaim']['claimName']}"


def _name(volume: JSONObject, node: str) -> str:
    source = volume["spec"]["csi"]
    return "csi-" + hashlib.sha256(f"{source['volumeHandle']}{source['driver']}{node}".encode()).hexdigest()
