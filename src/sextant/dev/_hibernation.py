"""Stops an operator's database, which cannot be deleted without its volume claims, and starts it again.

Only a switch that its operator documents as keeping the data is safe. An operator may take pods that were stopped
behind its back for failed members, or fewer replicas for a smaller cluster, and delete their claims.
"""

from sextant.apimachinery import meta
from sextant.client.resources import ResourceType
from sextant.client.rest import RestClient
from sextant.foundation.jsonio import JSONObject

_FIELD_MANAGER = "sextant-dev-hibernation"
"""Owns only the switch, so that waking leaves alone one that the user has set."""
_SWITCHES: dict[tuple[str, str], JSONObject] = {
    ("postgresql.cnpg.io", "Cluster"): {"metadata": {"annotations": {"cnpg.io/hibernation": "on"}}},
    ("postgres-operator.crunchydata.com", "PostgresCluster"): {"spec": {"shutdown": True}},
    ("moco.cybozu.com", "MySQLCluster"): {"spec": {"offline": True}},
}


async def hibernate(client: RestClient, resource: ResourceType, metadata: JSONObject) -> bool:
    """Ask an object's operator to stop it. Return False if there is no known way."""
    switch = _SWITCHES.get((resource.group, resource.kind))
    if switch:
        await _apply(client, resource, await client.get(resource, metadata["name"], metadata["namespace"]), switch)
    return switch is not None


async def wake(client: RestClient, resource: ResourceType, live: JSONObject) -> JSONObject:
    """Undo ``hibernate``, if that was done to the object, and return it."""
    managers = {entry.get("manager") for entry in live["metadata"].get("managedFields") or ()}
    return await _apply(client, resource, live, {}) if _FIELD_MANAGER in managers else live


async def _apply(client: RestClient, resource: ResourceType, live: JSONObject, fields: JSONObject) -> JSONObject:
    identity = {"name": meta.name(live), "namespace": meta.namespace(live), "uid": meta.uid(live)}
    metadata = fields.get("metadata", {}) | identity
    obj = fields | {"apiVersion": live["apiVersion"], "kind": live["kind"], "metadata": metadata}
    return await client.apply(resource, obj, field_manager=_FIELD_MANAGER, force=True)
