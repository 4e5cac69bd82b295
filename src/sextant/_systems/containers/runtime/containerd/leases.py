"""The Leases service. A lease keeps what a client is still putting together from garbage collection."""

# ruff: noqa: N802 - the methods bear the names of the RPCs

import uuid

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._systems.containers.runtime.containerd.collector import Collector
from sextant._systems.containers.runtime.containerd.filters import select
from sextant._systems.containers.runtime.containerd.protocol import Call, checked_labels
from sextant._systems.containers.runtime.containerd.storage import Resource, Storage, checked_digest
from sextant._systems.containers.runtime.errors import InvalidArgumentError, UnimplementedError

_KINDS = {"content": "content", "ingests": "ingest", "images": "image", "snapshots": "snapshot"}
_TYPES = {kind: type_ for type_, kind in _KINDS.items()}


class Leases:
    """containerd's Leases service."""

    def __init__(self, storage: Storage, collector: Collector) -> None:
        self._storage = storage
        self._collector = collector

    async def Create(self, request: JSONObject, call: Call) -> JSONObject:
        id_, labels = request["id"] or uuid.uuid4().hex, checked_labels(request["labels"])
        lease: JSONObject = {"id": id_, "labels": labels, "createdAt": self._storage.daemon.now(), "resources": []}
        self._storage.leases.create(call.namespace, id_, lease)
        return {"lease": lease}

    async def Delete(self, request: JSONObject, call: Call) -> JSONObject:
        self._storage.leases.delete(call.namespace, request["id"])
        if request["sync"]:
            await self._collector.collect()
        return {}

    async def List(self, request: JSONObject, call: Call) -> JSONObject:
        return {"leases": select(self._storage.leases.all(call.namespace), request["filters"])}

    async def AddResource(self, request: JSONObject, call: Call) -> JSONObject:
        self._storage.hold(self._holder(request, call), _resource(request.get("resource", {})))
        return {}

    async def DeleteResource(self, request: JSONObject, call: Call) -> JSONObject:
        self._storage.release(self._holder(request, call), _resource(request.get("resource", {})))
        self._storage.has_garbage.set()
        return {}

    async def ListResources(self, request: JSONObject, call: Call) -> JSONObject:
        held = self._storage.leases.get(call.namespace, request["id"])["resources"]
        return {"resources": [_message(kind, key) for kind, key in sorted(held)]}

    def _holder(self, request: JSONObject, call: Call) -> Call:
        return Call(call.namespace, self._storage.leases.get(call.namespace, request["id"])["id"])


def _resource(message: JSONMapping) -> Resource:
    type_, id_ = message.get("type", ""), message.get("id", "")
    family, *snapshotter = type_.split("/")
    if family not in _KINDS:
        raise UnimplementedError(f"resource type {type_} not supported yet")
    if len(snapshotter) != (1 if family == "snapshots" else 0):
        raise InvalidArgumentError(f"invalid resource type {type_}")
    return Resource(_KINDS[family], checked_digest(id_) if family == "content" else "/".join([*snapshotter, id_]))


def _message(kind: str, key: str) -> JSONObject:
    if kind != "snapshot":
        return {"type": _TYPES[kind], "id": key}
    snapshotter, _, name = key.partition("/")
    return {"type": f"snapshots/{snapshotter}", "id": name}
