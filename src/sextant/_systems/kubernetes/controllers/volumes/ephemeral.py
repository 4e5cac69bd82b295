"""Creates the claims of generic ephemeral volumes. Each is owned by its pod and deleted with it.

Upstream counterpart: pkg/controller/volume/ephemeral.
"""

from collections.abc import Iterable

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import controller_of
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.resources import PERSISTENTVOLUMECLAIMS, PODS
from sextant._systems.kubernetes.controllers.context import ControllerContext
from sextant._systems.kubernetes.controllers.ownership import controller_reference

_KEPT = ("labels", "annotations")


class EphemeralVolumeController:
    """Creates the claims of pods' ``ephemeral`` volumes."""

    def __init__(self, context: ControllerContext) -> None:
        self._client, self._recorder = context.client, context.recorder
        pods, claims = context.informers.informer(PODS), context.informers.informer(PERSISTENTVOLUMECLAIMS)
        self._pods, self._claims = pods.store, claims.store
        self.runner = Runner("ephemeral-volume", self.sync, context.clock)
        self.runner.watch(pods, when=lambda _old, new: new is not None and any(claims_for(new)))

    async def run(self) -> None:
        await self.runner.run()

    async def sync(self, key: str) -> Result | None:
        pod = self._pods.get(key)
        if pod is None or pod["metadata"].get("deletionTimestamp"):
            return None
        for claim in claims_for(pod):
            metadata = claim["metadata"]
            found = self._claims.get(f"{metadata['namespace']}/{metadata['name']}")
            if found is None:
                await self._client.create(PERSISTENTVOLUMECLAIMS, claim)
            elif (controller_of(found) or {}).get("uid") != pod["metadata"]["uid"]:
                where = f"{metadata['namespace']}/{metadata['name']}"
                text = f"PVC {where} was not created for pod {key} (pod is not owner)"
                self._recorder.warning(pod, "FailedBinding", f"ephemeral volume: {text}")
        return None


def claims_for(pod: JSONObject) -> Iterable[JSONObject]:
    """Return the PersistentVolumeClaims for the pod's ``ephemeral`` volumes."""
    for volume in pod["spec"].get("volumes") or ():
        if template := (volume.get("ephemeral") or {}).get("volumeClaimTemplate"):
            metadata = {
                **{key: value for key, value in (template.get("metadata") or {}).items() if key in _KEPT},
                "name": f"{pod['metadata']['name']}-{volume['name']}",
                "namespace": pod["metadata"]["namespace"],
                "ownerReferences": [controller_reference(pod, PODS)],
            }
            yield {"metadata": metadata, "spec": template["spec"]}
