"""Admission plug-ins that add the finalizer which delays deleting an object while it is in use."""

from sextant._shared.kube.apimachinery.meta import finalizers
from sextant._systems.kubernetes.apiserver.admission.chain import CREATE, AdmissionRequest, BasePlugin, only_for

FINALIZER = "kubernetes.io/pvc-protection"
_STORAGE_FINALIZERS = {
    "persistentvolumeclaims": FINALIZER,
    "persistentvolumes": "kubernetes.io/pv-protection",
    "volumeattributesclasses.storage.k8s.io": "kubernetes.io/vac-protection",
}


class StorageObjectInUseProtection(BasePlugin):
    name = "StorageObjectInUseProtection"

    @only_for(*_STORAGE_FINALIZERS, on=[CREATE])
    async def mutate(self, request: AdmissionRequest) -> None:
        _protect(request, _STORAGE_FINALIZERS[request.registered.group_resource])


class PodGroupProtection(BasePlugin):
    name = "PodGroupProtection"

    @only_for("podgroups.scheduling.k8s.io", on=[CREATE])
    async def mutate(self, request: AdmissionRequest) -> None:
        _protect(request, "scheduling.k8s.io/podgroup-protection")


def _protect(request: AdmissionRequest, finalizer: str) -> None:
    if request.new is not None and finalizer not in finalizers(request.new):
        request.new["metadata"]["finalizers"] = [*finalizers(request.new), finalizer]
