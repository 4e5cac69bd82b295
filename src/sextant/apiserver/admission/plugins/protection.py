"""StorageObjectInUseProtection: a claim that is deleted stays until no pod uses it; a controller then lets it go."""

from sextant.apiserver.admission.chain import CREATE, AdmissionRequest, PassivePlugin

FINALIZER = "kubernetes.io/pvc-protection"


class StorageObjectInUseProtection(PassivePlugin):
    name = "StorageObjectInUseProtection"

    async def mutate(self, request: AdmissionRequest) -> None:
        if request.operation != CREATE or not request.concerns("", "persistentvolumeclaims") or request.new is None:
            return
        finalizers = request.new["metadata"].setdefault("finalizers", [])
        if FINALIZER not in finalizers:
            finalizers.append(FINALIZER)
