"""Binds a PersistentVolume to another claim, without a moment at which its data could be reclaimed."""

from sextant._shared.foundation.concurrency.waiting import Patience
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.resources import PERSISTENTVOLUMES
from sextant._shared.kube.client.rest import RestClient

_BINDING_SECONDS = 60
_FINAL_POLICY = "sextant.dev/reclaim-policy.v1"
"""On a volume that is being rebound: its policy afterwards. A repeated call finds a temporary one in the spec."""


async def rebind(client: RestClient, claim: JSONObject, failure: Exception, *, keeps_policy: bool = False) -> None:
    """Bind the volume that a new claim names to that claim, with which its data is then deleted. It may be repeated.

    If the volume's policy is ``Retain`` and ``keeps_policy`` is set, it stays so, and the data outlasts the claim.

    A node deletes the data of a volume whose phase is ``Released`` and whose policy is ``Delete``, and the phase lags
    behind the claim. So the policy is ``Retain`` until the phase is ``Bound``. If that takes too long, this raises
    ``failure``.
    """
    name = claim["spec"]["volumeName"]
    before = await client.get(PERSISTENTVOLUMES, name)
    former_policy = meta.annotations(before).get(_FINAL_POLICY) or before["spec"]["persistentVolumeReclaimPolicy"]
    policy = former_policy if keeps_policy else "Delete"
    holder = {"namespace": meta.namespace(claim), "name": meta.name(claim), "uid": meta.uid(claim)}
    spec = {"claimRef": holder | {"resourceVersion": None}, "persistentVolumeReclaimPolicy": "Retain"}
    patch = {"metadata": {"annotations": {_FINAL_POLICY: policy}}, "spec": spec}
    volume = await client.patch(PERSISTENTVOLUMES, name, patch)
    patience = Patience(client.clock, _BINDING_SECONDS)
    while (volume.get("status") or {}).get("phase") != "Bound":
        await patience.sleep_or_raise(failure)
        volume = await client.get(PERSISTENTVOLUMES, name)
    final = {"metadata": {"annotations": {_FINAL_POLICY: None}}, "spec": {"persistentVolumeReclaimPolicy": policy}}
    await client.patch(PERSISTENTVOLUMES, name, final)
