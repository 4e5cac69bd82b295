"""Helpers to get an API object that may not exist, and to create one if it is missing."""

from typing import Final

from sextant.apimachinery.status import StatusError
from sextant.client.resources import ResourceType
from sextant.client.rest import RestClient
from sextant.foundation.jsonio import JSONObject
from sextant.wire.http.messages import TransportError

FIELD_MANAGER: Final = "sextant-mesh"
API_ERRORS: Final = (StatusError, TransportError, OSError)


def manifest(resource: ResourceType, fields: JSONObject) -> JSONObject:
    return {"apiVersion": resource.api_version, "kind": resource.kind, **fields}


async def find(client: RestClient, resource: ResourceType, name: str, namespace: str = "") -> JSONObject | None:
    try:
        return await client.get(resource, name, namespace)
    except StatusError as error:
        if error.code != 404:
            raise
        return None


async def ensure(client: RestClient, resource: ResourceType, fields: JSONObject) -> JSONObject:
    """Get the API object that the manifest ``fields`` names, creating it from ``fields`` if it does not exist."""
    name, namespace = fields["metadata"]["name"], fields["metadata"].get("namespace", "")
    try:
        return await find(client, resource, name, namespace) or await client.create(
            resource, manifest(resource, fields), namespace
        )
    except StatusError as error:
        if error.code != 409:
            raise
        return await client.get(resource, name, namespace)
