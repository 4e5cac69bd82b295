"""The inventories of ``manifests/``: for each control plane, a ConfigMap that lists the objects its folder has had."""

from typing import Final, NamedTuple

import msgspec

from sextant._shared.foundation.errors import SextantError
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.resources import CONFIGMAPS
from sextant._shared.kube.client.rest import RestClient, Selection

NAMESPACE: Final = "kube-system"
_LABEL: Final = "sextant.dev/manifests-inventory"
_PREFIX: Final = "sextant-manifests."
_VERSION: Final = "1"


class ObjectId(NamedTuple):
    """What identifies an object in any version of its API."""

    group: str
    kind: str
    namespace: str
    name: str

    def __str__(self) -> str:
        return f"{self.kind.lower()}/{self.name}{f' in {self.namespace}' if self.namespace else ''}"


class Entry(NamedTuple):
    """A folder's claim on an object. Without a ``digest``, the object has left the folder and awaits pruning.

    Where the folders of control planes differ, the claim with the highest ``generation`` is the latest edit.
    """

    file: str
    digest: str
    generation: int


Inventory = dict[ObjectId, Entry]


def config_map_of(machine: str) -> str:
    return _PREFIX + machine


async def read_inventories(client: RestClient) -> dict[str, Inventory]:
    """Return the inventories of all control planes, by machine."""
    inventories = {}
    for obj in (await client.list(CONFIGMAPS, NAMESPACE, selection=Selection(labels=_LABEL)))["items"] or ():
        data = obj.get("data") or {}
        try:
            rows = msgspec.json.decode(data.get("objects", ""), type=list[tuple[ObjectId, Entry]])
        except msgspec.DecodeError:
            rows = None
        if rows is None or data.get("version") != _VERSION:
            raise SextantError(
                f"configmap/{meta.name(obj)} in {NAMESPACE} is not an inventory of version {_VERSION}: "
                "use the newer Sextant that wrote it, or delete it"
            )
        inventories[meta.name(obj).removeprefix(_PREFIX)] = dict(rows)
    return inventories


async def write_inventory(client: RestClient, machine: str, inventory: Inventory, field_manager: str) -> None:
    rows = b",\n".join(map(msgspec.json.encode, sorted(inventory.items()))).decode()
    metadata = {"name": config_map_of(machine), "namespace": NAMESPACE, "labels": {_LABEL: "true"}}
    obj = {"metadata": metadata, "data": {"version": _VERSION, "objects": f"[{rows}]"}}
    await client.apply(CONFIGMAPS, obj, field_manager=field_manager, force=True)
