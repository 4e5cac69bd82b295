"""Admission plug-ins for multi-tenant hardening. All are off by default."""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import field, meta, status
from sextant._shared.kube.apimachinery.gvk import GroupKind, parse_api_version
from sextant._systems.kubernetes.apiserver.admission.chain import AdmissionRequest, BasePlugin
from sextant._systems.kubernetes.apiserver.objects.resources import ResourceRegistry
from sextant._systems.kubernetes.apiserver.request.authorization import Attributes, Authorizer


class AlwaysPullImages(BasePlugin):
    """Has containers and image volumes always pull, so that no pod uses an image that another's login fetched."""

    name = "AlwaysPullImages"

    async def mutate(self, request: AdmissionRequest) -> None:
        for container in _new_containers(request).values():
            container["imagePullPolicy"] = "Always"
        for source in _new_image_volumes(request).values():
            source["pullPolicy"] = "Always"

    async def validate(self, request: AdmissionRequest) -> None:
        for key, found in (("imagePullPolicy", _new_containers(request)), ("pullPolicy", _new_image_volumes(request))):
            for path, one in found.items():
                if one.get(key) != "Always":
                    error = field.not_supported(f"{path}.{key}", one.get(key), ["Always"])
                    raise status.forbidden(request.group_resource, request.name, field.aggregate([error]))


class DenyPrivileged(BasePlugin):
    """Rejects privileged containers, like kube-apiserver without ``--allow-privileged``."""

    name = "DenyPrivileged"

    async def validate(self, request: AdmissionRequest) -> None:
        if errors := [
            field.forbidden(f"{path}.securityContext.privileged", "disallowed by cluster policy")
            for path, container in _new_containers(request).items()
            if (container.get("securityContext") or {}).get("privileged")
        ]:
            raise status.invalid(GroupKind("", "Pod"), request.name, errors)


class DenyServiceExternalIPs(BasePlugin):
    """Rejects new ``externalIPs``, with which a Service could intercept any traffic. Existing ones may stay."""

    name = "DenyServiceExternalIPs"

    async def validate(self, request: AdmissionRequest) -> None:
        if request.concerns("", "services") and _external_ips(request.new) - _external_ips(request.old):
            text = "Use of external IPs is denied by admission control"
            raise status.forbidden(request.group_resource, request.name, text)


class OwnerReferencesPermissionEnforcement(BasePlugin):
    """Requires permission to set owner references, which can delete an object or block its owner's deletion."""

    name = "OwnerReferencesPermissionEnforcement"

    def __init__(self, registry: ResourceRegistry, authorizer: Authorizer) -> None:
        self._registry = registry
        self._authorizer = authorizer

    async def validate(self, request: AdmissionRequest) -> None:
        new, old = meta.owner_references(request.subject), meta.owner_references(request.old or {})
        if new == old:
            return
        if request.old is not None:
            asked = Attributes(request.user, "delete", *request.registered.key, "", request.namespace, request.name)
            await self._require(request, asked, "cannot set an ownerRef on a resource you can't delete")
        blocked = {owner["uid"] for owner in old if owner.get("blockOwnerDeletion")}
        for owner in (other for other in new if other.get("blockOwnerDeletion") and other["uid"] not in blocked):
            kind = self._registry.by_kind(*parse_api_version(owner["apiVersion"]), owner["kind"])
            key = kind.key if kind else ("*", "*", "*")
            namespace = request.namespace if kind and kind.resource.namespaced else ""
            asked = Attributes(request.user, "update", *key, "finalizers", namespace, owner["name"])
            text = "cannot set blockOwnerDeletion if an ownerReference refers to a resource you can't set finalizers on"
            await self._require(request, asked, text)

    async def _require(self, request: AdmissionRequest, asked: Attributes, text: str) -> None:
        if not (await self._authorizer.authorize(asked)).allowed:
            raise status.forbidden(request.group_resource, request.name, text)


def _external_ips(service: JSONObject | None) -> set[str]:
    return set(((service or {}).get("spec") or {}).get("externalIPs") or ())


def _new_containers(request: AdmissionRequest) -> dict[str, JSONObject]:
    """Return the containers, by path, that a write adds to a pod or gives another image."""
    if not request.concerns("", "pods") and not request.concerns("", "pods", subresource="ephemeralcontainers"):
        return {}
    old, new = _containers(request.old), _containers(request.new)
    return {path: one for path, one in new.items() if path not in old or old[path].get("image") != one.get("image")}


def _new_image_volumes(request: AdmissionRequest) -> dict[str, JSONObject]:
    """Return the sources of a new pod's image volumes, by path. No update can change a pod's volumes."""
    if not request.concerns("", "pods") or request.old is not None:
        return {}
    volumes = enumerate(((request.new or {}).get("spec") or {}).get("volumes") or ())
    return {f"spec.volumes[{position}].image": one["image"] for position, one in volumes if one.get("image")}


def _containers(pod: JSONObject | None) -> dict[str, JSONObject]:
    spec, kinds = (pod or {}).get("spec") or {}, ("initContainers", "containers", "ephemeralContainers")
    return {f"spec.{kind}[{position}]": one for kind in kinds for position, one in enumerate(spec.get(kind) or ())}
