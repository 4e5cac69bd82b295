"""Getting an API object that may not exist, and creating one if it is missing."""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.rest import RestClient


async def find(client: RestClient, resource: ResourceType, name: str, namespace: str = "") -> JSONObject | None:
    """Get an object, or return None if it does not exist."""
    with suppress_status(404):
        return await client.get(resource, name, namespace)
    return None


async def ensure(client: RestClient, resource: ResourceType, fields: JSONObject) -> JSONObject:
    """Get the object that ``fields`` names, creating it if needed. An existing object is never changed."""
    name, namespace = meta.name(fields), meta.namespace(fields)
    if found := await find(client, resource, name, namespace):
        return found
    with suppress_status(409):
        return await client.create(
            resource, {"apiVersion": resource.api_version, "kind": resource.kind, **fields}, namespace
        )
    return await client.get(resource, name, namespace)  # another client has created it meanwhile
