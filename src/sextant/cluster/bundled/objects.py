"""Creating and finding bundled objects. An object that exists is never overwritten, so users may edit it."""

from sextant.apimachinery import meta
from sextant.apimachinery.status import StatusError
from sextant.client.resources import ResourceType
from sextant.client.response_status import is_not_found
from sextant.client.rest import RestClient
from sextant.foundation.jsonio import JSONObject

MANAGED_BY = {"app.kubernetes.io/managed-by": "sextant"}


async def find(client: RestClient, resource: ResourceType, name: str, namespace: str = "") -> JSONObject | None:
    try:
        return await client.get(resource, name, namespace)
    except StatusError as error:
        if not is_not_found(error):
            raise
        return None


async def ensure(client: RestClient, resource: ResourceType, wanted: JSONObject) -> JSONObject:
    """Return the object with the name of ``wanted``, creating it if there is none."""
    namespace = meta.namespace(wanted)
    if found := await find(client, resource, meta.name(wanted), namespace):
        return found
    metadata = {**wanted["metadata"], "labels": {**meta.labels(wanted), **MANAGED_BY}}
    return await client.create(resource, {**wanted, "metadata": metadata}, namespace)


def is_bundled(obj: JSONObject) -> bool:
    return MANAGED_BY.items() <= meta.labels(obj).items()
