"""The ConfigMap ``kube-public/local-registry-hosting`` (KEP-1755), by which Tilt and others find the local registry."""

from sextant.client.resources import CONFIGMAPS
from sextant.client.rest import RestClient
from sextant.cluster.bundled.objects import ensure, find, is_bundled

_NAME, _NAMESPACE = "local-registry-hosting", "kube-public"


async def sync_registry_hosting(client: RestClient, host: str) -> None:
    """Announce the registry at ``host``, or none if that is empty. A user's ConfigMap of that name is kept."""
    if host:
        data = {"localRegistryHosting.v1": f'host: "{host}"\n'}
        await ensure(client, CONFIGMAPS, {"metadata": {"name": _NAME, "namespace": _NAMESPACE}, "data": data})
    elif (found := await find(client, CONFIGMAPS, _NAME, _NAMESPACE)) and is_bundled(found):
        await client.delete(CONFIGMAPS, _NAME, _NAMESPACE)
