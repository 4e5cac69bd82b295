"""StorageObjectInUseProtection: adds the finalizer that delays deleting a claim or volume while it is in use."""

from sextant.apimachinery.meta import finalizers
from sextant.apiserver.admission.chain import CREATE, AdmissionRequest, BasePlugin

FINALIZER = "kubernetes.io/pvc-protection"
_FINALIZERS = {"persistentvolumeclaims": FINALIZER, "persistentvolumes": "kubernetes.io/pv-protection"}


class StorageObjectInUseProtection(BasePlugin):
    name = "StorageObjectInUseProtection"

    async def mutate(self, request: AdmissionRequest) -> None:
        if request.operation != CREATE or request.new is None:
            return
        for resource, finalizer in _FINALIZERS.items():
            if request.concerns("", resource) and finalizer not in finalizers(request.new):
                request.new["metadata"]["finalizers"] = [*finalizers(request.new), finalizer]
