"""The expand controller, which acts on bound claims that request more storage than they have.

Upstream counterpart: ``pkg/controller/volume/expand``.
"""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import annotations
from sextant._shared.kube.apimachinery.quantity import Quantity
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.resources import PERSISTENTVOLUMECLAIMS, PERSISTENTVOLUMES
from sextant._systems.kubernetes.controllers.context import ControllerContext
from sextant._systems.kubernetes.controllers.volumes import provisioner


class VolumeExpander:
    """Raises the capacity of the local provisioner's volumes. For others it records that an external resizer is due."""

    def __init__(self, context: ControllerContext) -> None:
        self._client, self._recorder = context.client, context.recorder
        claims = context.informers.informer(PERSISTENTVOLUMECLAIMS)
        self._claims = claims.store
        self.runner = Runner("persistentvolume-expander", self.sync, context.clock)
        self.runner.watch(claims, when=lambda _old, new: new is not None and _has_outgrown(new))

    async def run(self) -> None:
        await self.runner.run()

    async def sync(self, key: str) -> Result | None:
        claim = self._claims.get(key)
        if claim is None or not _has_outgrown(claim):
            return None
        volume = await self._client.get(PERSISTENTVOLUMES, claim["spec"]["volumeName"])
        if annotations(volume).get(provisioner.PROVISIONED_BY) != provisioner.NAME:
            self._recorder.normal(claim, "ExternalExpanding", "waiting for an external controller to expand this PVC")
            return None
        if Quantity.parse(volume["spec"]["capacity"]["storage"]) < Quantity.parse(_requested(claim)):
            spec = {**volume["spec"], "capacity": {"storage": _requested(claim)}}
            volume = await self._client.update(PERSISTENTVOLUMES, {**volume, "spec": spec})
        capacity = volume["spec"]["capacity"]
        status = {**claim["status"], "capacity": capacity, "allocatedResources": capacity}
        await self._client.update_status(PERSISTENTVOLUMECLAIMS, {**claim, "status": status})
        self._recorder.normal(claim, "VolumeResizeSuccessful", f"ExpandVolume succeeded for volume {key}")
        return None


def _requested(claim: JSONObject) -> str:
    return str(claim["spec"]["resources"]["requests"]["storage"])


def _has_outgrown(claim: JSONObject) -> bool:
    status = claim.get("status") or {}
    capacity = (status.get("capacity") or {}).get("storage")
    if status.get("phase") != "Bound" or capacity is None:
        return False
    return Quantity.parse(capacity) < Quantity.parse(_requested(claim))
