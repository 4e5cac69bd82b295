"""PersistentVolumeClaimResize: only a bound claim whose class allows expansion may grow."""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import status
from sextant._shared.kube.apimachinery.quantity import Quantity
from sextant._shared.kube.kinds.defaultclass import storage_class_of
from sextant._shared.kube.kinds.podresources import parse_list
from sextant._systems.kubernetes.apiserver.admission.chain import UPDATE, AdmissionRequest, BasePlugin, only_for
from sextant._systems.kubernetes.apiserver.admission.listers import ObjectLister


class PersistentVolumeClaimResize(BasePlugin):
    name = "PersistentVolumeClaimResize"

    def __init__(self, live: ObjectLister) -> None:
        self._live = live

    @only_for("persistentvolumeclaims", on=[UPDATE])
    async def validate(self, request: AdmissionRequest) -> None:
        assert request.new is not None
        assert request.old is not None
        if not _size(request.old) < _size(request.new):
            return
        if (request.old.get("status") or {}).get("phase") != "Bound":
            text = "Only bound persistent volume claims can be expanded"
            raise status.forbidden(request.group_resource, request.name, text)
        names = {storage_class_of(request.old), storage_class_of(request.new)}
        name = names.pop() if len(names) == 1 else ""
        found = await self._live.find("storage.k8s.io", "storageclasses", "", name)
        if found is None or not found.get("allowVolumeExpansion"):
            text = (
                "only dynamically provisioned pvc can be resized and the storageclass that provisions the pvc must "
                "support resize"
            )
            raise status.forbidden(request.group_resource, request.name, text)


def _size(claim: JSONObject) -> Quantity:
    requests = parse_list(((claim.get("spec") or {}).get("resources") or {}).get("requests"))
    return requests.get("storage", Quantity.of(0))
