"""Publishes the local image registry at startup, in a ConfigMap that the egress policy reads."""

from typing import Final

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.wire import egress
from sextant._systems.kubernetes.apiserver.server import ApiServer

_MANAGED: Final = {"app.kubernetes.io/managed-by": "sextant"}


async def publish_local_registry(address: str, server: ApiServer) -> None:
    """Publish the local image registry's address in the KEP-1755 ConfigMap; "" removes it.

    A ConfigMap that an administrator created is left unchanged.
    """
    store = server.registry.store_of("", "configmaps")
    namespace, name = egress.LOCAL_REGISTRY_NAMESPACE, egress.LOCAL_REGISTRY_NAME
    data = {egress.LOCAL_REGISTRY_KEY: f'host: "{address}"\n'}
    live = next((item for item in (await store.list(namespace))["items"] if meta.name(item) == name), None)
    if live is not None:
        if live.get("data") == data or not _MANAGED.items() <= meta.labels(live).items():
            return
        with suppress_status("NotFound"):  # another server of the cluster starts at the same time
            await store.delete(namespace, name)
    if address:
        await _create_config_map(server, namespace, name, data)


async def _create_config_map(server: ApiServer, namespace: str, name: str, data: dict[str, str]) -> None:
    config_map: JSONObject = {
        "metadata": {"name": name, "namespace": namespace, "labels": dict(_MANAGED)},
        "data": data,
    }
    with suppress_status("AlreadyExists"):  # another server of the cluster starts at the same time
        await server.registry.store_of("", "configmaps").create(config_map, namespace=namespace)
