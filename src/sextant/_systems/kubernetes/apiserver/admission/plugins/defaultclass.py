"""Objects without a class get the default one: DefaultStorageClass for claims, DefaultIngressClass for ingresses."""

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.defaultclass import STORAGE_DEFAULTS, default_of, names_storage_class
from sextant._systems.kubernetes.apiserver.admission.chain import CREATE, AdmissionRequest, BasePlugin, only_for
from sextant._systems.kubernetes.apiserver.admission.listers import ObjectLister

_INGRESS_DEFAULTS = ("ingressclass.kubernetes.io/is-default-class",)
_INGRESS_ANNOTATION = "kubernetes.io/ingress.class"


class DefaultStorageClass(BasePlugin):
    name = "DefaultStorageClass"

    def __init__(self, live: ObjectLister) -> None:
        self._live = live

    @only_for("persistentvolumeclaims", on=[CREATE])
    async def mutate(self, request: AdmissionRequest) -> None:
        if names_storage_class(request.subject):
            return
        chosen = default_of(await self._live.list("storage.k8s.io", "storageclasses"), STORAGE_DEFAULTS)
        if chosen:
            request.spec()["storageClassName"] = chosen


class DefaultIngressClass(BasePlugin):
    name = "DefaultIngressClass"

    def __init__(self, live: ObjectLister) -> None:
        self._live = live

    @only_for("ingresses.networking.k8s.io", on=[CREATE])
    async def mutate(self, request: AdmissionRequest) -> None:
        is_annotated = _INGRESS_ANNOTATION in meta.annotations(request.subject)
        if is_annotated or request.spec().get("ingressClassName") is not None:
            return
        chosen = default_of(await self._live.list("networking.k8s.io", "ingressclasses"), _INGRESS_DEFAULTS)
        if chosen:
            request.spec()["ingressClassName"] = chosen
