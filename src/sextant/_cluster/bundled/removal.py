"""Removes the API objects of a bundled part that is turned off. A user's object of the same name stays."""

from collections.abc import Callable
from typing import Final

from sextant._cluster.bundled.local_path import LOCAL_PATH
from sextant._cluster.bundled.objects import is_bundled
from sextant._cluster.ports import INGRESS_GATEWAY, INGRESS_NAMESPACE
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client import resources
from sextant._shared.kube.kinds.bootstrap import storage_classes
from sextant._shared.kube.kinds.defaultclass import STORAGE_DEFAULTS, default_of
from sextant._shared.kube.kinds.loadbalancers import PUBLISHED_CONDITION, without_bundled_balancer, without_conditions
from sextant._systems.kubernetes.apiserver.aggregation import remote
from sextant._systems.kubernetes.apiserver.aggregation.local import MANAGED
from sextant._systems.kubernetes.apiserver.bootstrap import DNS_NAMESPACE, DNS_SERVICE
from sextant._systems.kubernetes.apiserver.objects.contract import DeleteOptions
from sextant._systems.kubernetes.apiserver.objects.resources import ResourceRegistry

_GATEWAY_RESOURCES: Final = (
    resources.DEPLOYMENTS,
    resources.SERVICES,
    resources.SERVICEACCOUNTS,
    resources.ROLEBINDINGS,
    resources.ROLES,
)
_CONTROLLER_MANAGER, _MESH = "kube-controller-manager", "sextant-mesh"


async def remove_dns_service(registry: ResourceRegistry) -> None:
    """Free the name and the cluster IP of kube-dns."""

    def is_bootstrapped(obj: JSONObject) -> bool:
        return meta.name(obj) == DNS_SERVICE and not obj.get("spec", {}).get("selector") and not _is_authored(obj)

    for resource in (resources.ENDPOINTSLICES, resources.SERVICES):
        await _delete(registry, resource.group, resource.plural, is_bootstrapped, DNS_NAMESPACE)


async def remove_ingress_gateway(registry: ResourceRegistry) -> None:
    """Remove the gateway, its IngressClass and its addresses. The namespace stays, since it holds users' Secrets."""

    def is_gateway(obj: JSONObject) -> bool:
        return is_bundled(obj) and meta.name(obj).startswith(INGRESS_GATEWAY)

    if any(map(is_gateway, (await registry.store_of("", "services").list(INGRESS_NAMESPACE))["items"])):
        await _remove_ingress_addresses(registry)
    await _delete(registry, resources.INGRESSCLASSES.group, resources.INGRESSCLASSES.plural, is_bundled)
    for resource in _GATEWAY_RESOURCES:
        await _delete(registry, resource.group, resource.plural, is_gateway, INGRESS_NAMESPACE)


async def _remove_ingress_addresses(registry: ResourceRegistry) -> None:
    """Clear the addresses that the mesh has given to Ingresses. After a restart it does not know them as its own."""

    async def transform(live: JSONObject | None) -> JSONObject:
        assert live is not None
        return {**live, "status": {"loadBalancer": {}}}

    store = registry.store_of(resources.INGRESSES.group, resources.INGRESSES.plural)
    for ingress in (await store.list())["items"]:
        if meta.field_managers(ingress, "status", "loadBalancer", "ingress") == {_MESH}:
            with suppress_status(404):
                await store.update(meta.namespace(ingress), meta.name(ingress), transform, subresource="status")


async def remove_load_balancer_addresses(registry: ResourceRegistry) -> None:
    """Clear the status of the Services whose address the bundled load balancer has set, and call none published."""

    def cleared(service: JSONObject) -> JSONObject:
        if _CONTROLLER_MANAGER in meta.field_managers(service, "status", "loadBalancer", "ingress"):
            return without_bundled_balancer(service["status"])
        return without_conditions(service["status"], PUBLISHED_CONDITION)

    async def transform(live: JSONObject | None) -> JSONObject:
        assert live is not None
        return {**live, "status": cleared(live)}

    store = registry.store_of("", "services")
    for service in (await store.list())["items"]:
        if service["spec"].get("type") == "LoadBalancer" and cleared(service) != service["status"]:
            with suppress_status(404):
                await store.update(meta.namespace(service), meta.name(service), transform, subresource="status")


async def remove_storage_class(registry: ResourceRegistry) -> None:
    """Remove the default StorageClass. Its volumes stay in use, and are still reclaimed."""
    (bundled,) = storage_classes()
    own = {(name, bundled["provisioner"]) for name in (meta.name(bundled), LOCAL_PATH)}
    await _delete(registry, "storage.k8s.io", "storageclasses", lambda obj: (meta.name(obj), obj["provisioner"]) in own)


async def restore_storage_class(registry: ResourceRegistry) -> None:
    """Create the bundled StorageClass again. It is the default only if no other class is."""
    store = registry.store_of("storage.k8s.io", "storageclasses")
    has_default = bool(default_of((await store.list())["items"], STORAGE_DEFAULTS))
    for storage_class in storage_classes():
        if has_default:
            del storage_class["metadata"]["annotations"]
        with suppress_status("AlreadyExists"):
            await store.create(storage_class)


async def remove_mesh_webhooks(registry: ResourceRegistry) -> None:
    """Remove the webhooks of a mesh system that no longer runs. Istio's chart has its own of the same names."""
    for plural in ("mutatingwebhookconfigurations", "validatingwebhookconfigurations"):
        await _delete(registry, "admissionregistration.k8s.io", plural, lambda obj: meta.field_managers(obj) == {_MESH})


def _is_authored(obj: JSONObject) -> bool:
    """Whether a client has written more than the metadata. The API server's own writes name no field manager."""
    return any(meta.field_managers(obj, field) for field in ("spec", "endpoints"))


async def _delete(
    registry: ResourceRegistry, group: str, plural: str, is_own: Callable[[JSONObject], bool], namespace: str = ""
) -> None:
    store = registry.store_of(group, plural)
    for obj in filter(is_own, (await store.list(namespace))["items"]):
        with suppress_status(404):
            await store.delete(namespace, meta.name(obj), DeleteOptions(uid=meta.uid(obj)))


async def remove_local_metrics_api(registry: ResourceRegistry) -> None:
    """Remove the stored APIServices of the bundled resource metrics, so that metrics-server's can take their names."""
    store = registry.store_of(remote.GROUP, "apiservices")
    for live in (await store.list())["items"]:
        is_local = MANAGED in meta.labels(live) and not live["spec"].get("service")
        if is_local and live["spec"].get("group") == "metrics.k8s.io":
            with suppress_status(404):
                await store.delete("", meta.name(live), DeleteOptions(uid=meta.uid(live)))
