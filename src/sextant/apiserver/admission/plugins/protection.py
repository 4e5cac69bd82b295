"""Admission plug-ins that add the finalizer which delays deleting an object while it is in use."""

from sextant.apimachinery.meta import finalizers
from sextant.apiserver.admission.chain import CREATE, AdmissionRequest, BasePlugin

FINALIZER = "kubernetes.io/pvc-protection"
_STORAGE_FINALIZERS = {
    ("", "persistentvolumeclaims"): FINALIZER,
    ("", "persistentvolumes"): "kubernetes.io/pv-protection",
    ("storage.k8s.io", "volumeattributesclasses"): "kubernetes.io/vac-protection",
}


class StorageObjectInUseProtection(BasePlugin):
    name = "StorageObjectInUseProtection"
    only_for = tuple(plural for _, plural in _STORAGE_FINALIZERS)

    async def mutate(self, request: AdmissionRequest) -> None:
        for (group, resource), finalizer in _STORAGE_FINALIZERS.items():
            _protect(request, group, resource, finalizer)


class PodGroupProtection(BasePlugin):
    name = "PodGroupProtection"
    only_for = ("podgroups",)

    async def mutate(self, request: AdmissionRequest) -> None:
        _protect(request, "scheduling.k8s.io", "podgroups", "scheduling.k8s.io/podgroup-protection")


def _protect(request: AdmissionRequest, group: str, resource: str, finalizer: str) -> None:
    is_new = request.operation == CREATE and request.concerns(group, resource)
    if is_new and request.new is not None and finalizer not in finalizers(request.new):
        request.new["metadata"]["finalizers"] = [*finalizers(request.new), finalizer]
