"""Writes the record of epochs, which revokes the certificates of node names. See ``kinds.removed_nodes``."""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import CONFIGMAPS
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds.removed_nodes import CONFIG_MAP, NAMESPACE


async def read_record(client: RestClient) -> JSONObject:
    """Return the record. A missing one is created by an apply, since RBAC can limit only that to one name."""
    if record := await find(client, CONFIGMAPS, CONFIG_MAP, NAMESPACE):
        return record
    empty = {"metadata": {"name": CONFIG_MAP, "namespace": NAMESPACE}}
    return await client.apply(CONFIGMAPS, empty, field_manager="sextant")


async def write_epoch(client: RestClient, record: JSONObject, name: str, epoch: int) -> None:
    """Revoke the certificates of ``name`` below ``epoch``. It is a conflict if ``record`` is no longer current."""
    await client.update(CONFIGMAPS, {**record, "data": {**(record.get("data") or {}), name: str(epoch)}})
