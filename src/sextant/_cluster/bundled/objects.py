"""Creating and recognizing bundled objects. An object that exists is never overwritten, so users may edit it."""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.lookup import ensure
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.rest import RestClient

MANAGED_BY = {"app.kubernetes.io/managed-by": "sextant"}


async def ensure_bundled(client: RestClient, resource: ResourceType, wanted: JSONObject) -> JSONObject:
    """Return the object with the name of ``wanted``. If there is none, it is created and labelled as bundled."""
    metadata = {**wanted["metadata"], "labels": {**meta.labels(wanted), **MANAGED_BY}}
    return await ensure(client, resource, {**wanted, "metadata": metadata})


def is_bundled(obj: JSONObject) -> bool:
    return MANAGED_BY.items() <= meta.labels(obj).items()
