"""Stops an operator's database, which cannot be deleted without its volume claims, and starts it again.

Only a switch that its operator documents as keeping the data is safe. An operator may take pods that were stopped
behind its back for failed members, or fewer replicas for a smaller cluster, and delete their claims.
So a kind that is not known here must name its switch.
"""

import re

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.rest import RestClient
from sextant._tools.project.errors import DevError

STOP_WITH = "sextant.dev/stop-with"
"""On an operator's object: ``spec.FIELD=VALUE``, the switch that stops it."""
_SETTING = re.compile(r'spec\.(\w+)=(true|false|0|"\w+")')
"""No more than a switch, as it is not part of what a user approves."""
_FIELD_MANAGER = "sextant-dev-hibernation"
"""Owns only the switch, so that waking leaves alone one that the user has set."""
_SWITCHES: dict[tuple[str, str], JSONObject] = {
    ("postgresql.cnpg.io", "Cluster"): {"metadata": {"annotations": {"cnpg.io/hibernation": "on"}}},
    ("postgres-operator.crunchydata.com", "PostgresCluster"): {"spec": {"shutdown": True}},
    ("moco.cybozu.com", "MySQLCluster"): {"spec": {"offline": True}},
}


def declared_switch(metadata: JSONObject) -> JSONObject | None:
    """Return the fields that an object's ``STOP_WITH`` stands for. Raise ``DevError`` if that is malformed."""
    if (text := (metadata.get("annotations") or {}).get(STOP_WITH)) is None:
        return None
    if not (setting := _SETTING.fullmatch(str(text))):
        raise DevError(f'{metadata["name"]}: {STOP_WITH} is {text!r}, not spec.FIELD= with true, false, 0 or a "word"')
    return {"spec": {setting[1]: orjson.loads(setting[2])}}


async def hibernate(client: RestClient, resource: ResourceType, metadata: JSONObject) -> bool:
    """Ask an object's operator to stop it. Return False if there is no known way."""
    switch = declared_switch(metadata) or _SWITCHES.get((resource.group, resource.kind))
    if switch:
        live = await client.get(resource, metadata["name"], metadata.get("namespace", ""))
        await _apply(client, resource, live, switch)
    return switch is not None


def is_hibernating(live: JSONObject) -> bool:
    return any(entry.get("manager") == _FIELD_MANAGER for entry in live["metadata"].get("managedFields") or ())


async def wake(client: RestClient, resource: ResourceType, live: JSONObject) -> JSONObject:
    """Undo ``hibernate``, and return the object. The switch is removed, unless an apply has taken it back."""
    return await _apply(client, resource, live, {})


async def _apply(client: RestClient, resource: ResourceType, live: JSONObject, fields: JSONObject) -> JSONObject:
    identity = {"name": meta.name(live), "namespace": meta.namespace(live), "uid": meta.uid(live)}
    metadata = fields.get("metadata", {}) | identity
    obj = fields | {"apiVersion": live["apiVersion"], "kind": live["kind"], "metadata": metadata}
    return await client.apply(resource, obj, field_manager=_FIELD_MANAGER, force=True)
