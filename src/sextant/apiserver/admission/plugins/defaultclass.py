"""Objects without a class get the default one: DefaultStorageClass for claims, DefaultIngressClass for ingresses."""

from collections.abc import Sequence

from sextant.apimachinery import meta
from sextant.apiserver.admission.chain import CREATE, AdmissionRequest, BasePlugin
from sextant.apiserver.admission.listers import ObjectLister
from sextant.foundation.jsonio import JSONObject

_STORAGE_DEFAULTS = (
    "storageclass.kubernetes.io/is-default-class",
    "storageclass.beta.kubernetes.io/is-default-class",
)
_CLAIM_ANNOTATION = "volume.beta.kubernetes.io/storage-class"
_INGRESS_DEFAULTS = ("ingressclass.kubernetes.io/is-default-class",)
_INGRESS_ANNOTATION = "kubernetes.io/ingress.class"


class DefaultStorageClass(BasePlugin):
    name = "DefaultStorageClass"

    def __init__(self, live: ObjectLister) -> None:
        self._live = live

    async def mutate(self, request: AdmissionRequest) -> None:
        if request.operation != CREATE or not request.concerns("", "persistentvolumeclaims") or request.new is None:
            return
        # An empty class name is a choice: no class at all.
        if request.spec().get("storageClassName") is not None or _CLAIM_ANNOTATION in meta.annotations(request.new):
            return
        chosen = default_of(await self._live.list("storage.k8s.io", "storageclasses"), _STORAGE_DEFAULTS)
        if chosen:
            request.spec()["storageClassName"] = chosen


class DefaultIngressClass(BasePlugin):
    name = "DefaultIngressClass"

    def __init__(self, live: ObjectLister) -> None:
        self._live = live

    async def mutate(self, request: AdmissionRequest) -> None:
        if request.operation != CREATE or not request.concerns("networking.k8s.io", "ingresses") or request.new is None:
            return
        if request.spec().get("ingressClassName") is not None or _INGRESS_ANNOTATION in meta.annotations(request.new):
            return
        chosen = default_of(await self._live.list("networking.k8s.io", "ingressclasses"), _INGRESS_DEFAULTS)
        if chosen:
            request.spec()["ingressClassName"] = chosen


def default_of(classes: Sequence[JSONObject], marks: Sequence[str]) -> str:
    """Return the name of the default StorageClass or IngressClass, or "" if there is none.

    ``marks`` are the annotations that mark a default. Among several, the newest wins, then the first by name.
    """
    defaults = [item for item in classes if any(meta.annotations(item).get(mark) == "true" for mark in marks)]
    newest = max((meta.creation_timestamp(item) or "" for item in defaults), default="")
    return min((meta.name(item) for item in defaults if (meta.creation_timestamp(item) or "") == newest), default="")
