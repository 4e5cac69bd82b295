"""Objects without a class get the default one: DefaultStorageClass for claims, DefaultIngressClass for ingresses."""

from sextant.api.defaultclass import STORAGE_DEFAULTS, default_of, names_storage_class
from sextant.apimachinery import meta
from sextant.apiserver.admission.chain import CREATE, AdmissionRequest, BasePlugin
from sextant.apiserver.admission.listers import ObjectLister

_INGRESS_DEFAULTS = ("ingressclass.kubernetes.io/is-default-class",)
_INGRESS_ANNOTATION = "kubernetes.io/ingress.class"


class DefaultStorageClass(BasePlugin):
    name = "DefaultStorageClass"
    only_for = ("persistentvolumeclaims",)

    def __init__(self, live: ObjectLister) -> None:
        self._live = live

    async def mutate(self, request: AdmissionRequest) -> None:
        if request.operation != CREATE or not request.concerns("", "persistentvolumeclaims") or request.new is None:
            return
        if names_storage_class(request.new):
            return
        chosen = default_of(await self._live.list("storage.k8s.io", "storageclasses"), STORAGE_DEFAULTS)
        if chosen:
            request.spec()["storageClassName"] = chosen


class DefaultIngressClass(BasePlugin):
    name = "DefaultIngressClass"
    only_for = ("ingresses",)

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
