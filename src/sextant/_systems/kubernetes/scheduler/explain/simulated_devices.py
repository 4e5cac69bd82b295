"""What the ResourceClaim controller and device drivers would do in a what-if simulation."""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._systems.kubernetes.scheduler.devices import extended
from sextant._systems.kubernetes.scheduler.devices.claims import consumers_of
from sextant._systems.kubernetes.scheduler.devices.manager import DeviceManager
from sextant._systems.kubernetes.scheduler.podinfo import PodInfo


def release_claims(devices: DeviceManager, document: JSONObject) -> None:
    """Take a pod that leaves its node out of its claims, and deallocate those that no other pod uses."""
    if not devices.claims:
        return
    pod = PodInfo.of(document)
    if claim := devices.claims.get(f"{pod.namespace}/{extended.claim_name(document)}"):
        devices.claim_changed(claim, None)
    for reference in pod.resource_claims:
        claim = devices.claims.get(f"{pod.namespace}/{reference.claim_name}")
        if claim and consumers_of(claim):
            others = [consumer for consumer in consumers_of(claim) if consumer["uid"] != pod.uid]
            status = {**claim["status"], "reservedFor": others} if others else {}
            devices.claim_changed(claim, {**claim, "status": status})


def generate_claim(devices: DeviceManager, pod: JSONObject, name: str, template: JSONObject) -> None:
    """Add the claim for the pod's entry ``name``, and note it in the pod's status."""
    claim_name = f"{meta.name(pod)}-{name}"
    metadata = {
        "namespace": meta.namespace(pod),
        "name": claim_name,
        "uid": f"{meta.uid(pod)}-{name}",
        "ownerReferences": [{"uid": meta.uid(pod), "controller": True}],
    }
    devices.claim_changed(None, {"metadata": metadata, "spec": template["spec"].get("spec") or {}})
    statuses = pod.setdefault("status", {}).setdefault("resourceClaimStatuses", [])
    statuses.append({"name": name, "resourceClaimName": claim_name})


def copy_devices(devices: DeviceManager, model: str, node: str) -> None:
    """Give a new node unused copies of the devices that are local to the node ``model``."""
    for name, original in list(devices.inventory.slices.items()):
        spec = original.document["spec"]
        if spec.get("nodeName") == model:
            pool = {**spec["pool"], "name": f"{spec['pool']['name']}/{node}"}
            devices.inventory.set_slice(f"{name}/{node}", {"spec": {**spec, "nodeName": node, "pool": pool}})
