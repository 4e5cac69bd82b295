"""NamespaceLifecycle: rejects creation in a missing or terminating namespace, and protects system namespaces."""

from sextant._shared.kube.apimachinery import meta, status
from sextant._shared.kube.apimachinery.gvk import GroupResource
from sextant._systems.kubernetes.apiserver.admission.chain import CREATE, DELETE, AdmissionRequest, BasePlugin
from sextant._systems.kubernetes.apiserver.admission.listers import ObjectLister

IMMORTAL = frozenset({"default", "kube-system", "kube-public"})
NAMESPACES = GroupResource("", "namespaces")


class NamespaceLifecycle(BasePlugin):
    name = "NamespaceLifecycle"

    def __init__(self, live: ObjectLister) -> None:
        self._live = live

    async def mutate(self, request: AdmissionRequest) -> None:
        """Reject a create in a missing or terminating namespace, before other plug-ins read from that namespace."""
        if request.operation == CREATE and request.namespace and not request.subresource:
            await self._check(request)

    async def validate(self, request: AdmissionRequest) -> None:
        if request.operation == DELETE and request.concerns("", "namespaces") and request.name in IMMORTAL:
            raise status.forbidden(NAMESPACES, request.name, "this namespace may not be deleted")

    async def _check(self, request: AdmissionRequest) -> None:
        found = await self._live.find("", "namespaces", "", request.namespace)
        if found is None:
            raise status.not_found(NAMESPACES, request.namespace)
        # Reviews of access are answered in a going namespace too.
        if not meta.deletion_timestamp(found) or request.concerns("authorization.k8s.io", "localsubjectaccessreviews"):
            return
        text = f"unable to create new content in namespace {request.namespace} because it is being terminated"
        error = status.forbidden(request.group_resource, request.shown_name, text)
        cause = {
            "reason": "NamespaceTerminating",
            "message": f"namespace {request.namespace} is being terminated",
            "field": "metadata.namespace",
        }
        error.status["details"] = error.details | {"causes": [cause]}
        raise error
