"""Watches for objects that the mesh acts on. It must notice everything that makes the ``Reconciler`` write."""

from collections.abc import Callable
from functools import partial

from sextant._shared.foundation.concurrency.tasks import first_of
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.cache.informer import SharedInformer
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.rest import RestClient
from sextant._systems.mesh.gatewayapi.classes import CONTROLLER, DEFAULT_CLASS, class_status
from sextant._systems.mesh.inject.opt_in import is_wanted
from sextant._systems.mesh.kubernetes.definitions import bare, define, follow_definitions
from sextant._systems.mesh.kubernetes.objects import API_ERRORS
from sextant._systems.mesh.model.config import TLS_HOSTS_KEY, Config, config_of
from sextant._systems.mesh.model.kinds import CORE_KINDS


async def watch_demand(client: RestClient, namespace: str, wake: Callable[[str], None], *, installs: bool) -> None:
    """Define the mesh's kinds and accept its GatewayClass, then call ``wake`` with each cause, until cancelled."""
    served = await define(client, installs=installs)
    if "GatewayClass" in served:
        await _accept_new_class(client, served["GatewayClass"])

    def inspect(kind: str, document: JSONObject) -> JSONObject:
        if _needs_mesh(config := config_of(kind, document), document.get("status") or {}):
            wake(config.origin)
        return bare(document)

    async def compare_kinds() -> None:
        try:
            if await define(client, installs=False) != served:
                wake("a change of its CRDs")
        except API_ERRORS as error:
            wake(f"CRDs that may have changed ({error})")

    kinds = served | {kind: CORE_KINDS[kind] for kind in ("ConfigMap", "Ingress", "Namespace", "Pod")}
    informers = [
        SharedInformer(
            client, resource, namespace=namespace if kind == "ConfigMap" else "", transform=partial(inspect, kind)
        )
        for kind, resource in kinds.items()
    ]
    await first_of(follow_definitions(client, compare_kinds), *(informer.run() for informer in informers))


def _needs_mesh(config: Config, status: JSONObject) -> bool:
    match config.kind:
        case "Pod":
            return bool(config.spec["hasProxy"])
        case "Namespace":
            return is_wanted({}, {}, config.labels)
        case "ConfigMap":
            return bool(config.spec.get("mesh") or config.spec.get(TLS_HOSTS_KEY))
        case "GatewayClass":
            is_ours = config.spec.get("controllerName") == CONTROLLER
            return is_ours and _dated(status, "") != _dated(class_status(config), "")
    return True


async def _accept_new_class(client: RestClient, resource: ResourceType) -> None:
    # The watch sees the outcome. If that is not the wanted status, the reconciler tries again and logs a rejection.
    with suppress_status(400, 403, 404, 409, 422):
        stored = await client.get(resource, DEFAULT_CLASS)
        config, conditions = config_of("GatewayClass", stored), (stored.get("status") or {}).get("conditions") or ()
        is_pending = all(condition.get("status") == "Unknown" for condition in conditions)
        if is_pending and config.spec.get("controllerName") == CONTROLLER:
            status = _dated(class_status(config), meta.rfc3339(client.clock.now()))
            patch = {"metadata": {"resourceVersion": meta.resource_version(stored)}, "status": status}
            await client.patch(resource, DEFAULT_CLASS, patch, subresource="status")


def _dated(status: JSONObject, time: str) -> JSONObject:
    conditions = [condition | {"lastTransitionTime": time} for condition in status.get("conditions") or ()]
    return status | {"conditions": conditions}
