"""The Namespaces service. ``k8s.io`` always exists, since the CRI works in it."""

# ruff: noqa: N802 - the methods bear the names of the RPCs

from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._systems.containers.runtime.containerd.collector import Collector
from sextant._systems.containers.runtime.containerd.daemon import Daemon
from sextant._systems.containers.runtime.containerd.filters import select
from sextant._systems.containers.runtime.containerd.protocol import (
    CRI_NAMESPACE,
    Call,
    check_identifier,
    checked_labels,
    mask_of,
    masked,
)
from sextant._systems.containers.runtime.errors import AlreadyExistsError, FailedPreconditionError


class Namespaces:
    """containerd's Namespaces service."""

    def __init__(self, daemon: Daemon, collector: Collector) -> None:
        self._daemon = daemon
        self._collector = collector
        self._table = daemon.records.table("namespace")

    async def Get(self, request: JSONObject, _: Call) -> JSONObject:
        """Return a namespace's labels. As in containerd, it need not exist."""
        labels = self._record(request["name"])["labels"]
        if self._daemon.snapshotter_name != "overlayfs":  # which clients ask for, unless this label names another
            labels = {"containerd.io/defaults/snapshotter": self._daemon.snapshotter_name, **labels}
        return {"namespace": {"name": request["name"], "labels": labels}}

    async def List(self, request: JSONObject, _: Call) -> JSONObject:
        names = {CRI_NAMESPACE, *(record["name"] for record in self._table.all(""))}
        return {"namespaces": select(map(self._record, sorted(names)), [request["filter"]])}

    async def Create(self, request: JSONObject, _: Call) -> JSONObject:
        name = _name(request)
        if self._table.find("", name):
            raise AlreadyExistsError(f"namespace {quote(name)}")
        return self._save(name, checked_labels(request["namespace"]["labels"]), "/namespaces/create")

    async def Update(self, request: JSONObject, _: Call) -> JSONObject:
        name = _name(request)
        record = masked(self._record(name), request["namespace"], mask_of(request), ["labels"], "namespace")
        return self._save(name, record["labels"], "/namespaces/update")

    async def Delete(self, request: JSONObject, _: Call) -> JSONObject:
        name, records = request["name"], self._daemon.records
        if name == CRI_NAMESPACE:
            raise FailedPreconditionError(f"namespace {quote(name)} belongs to the CRI")
        self._table.get("", name)
        await self._collector.collect()
        kinds = {"image": "images", "content": "blobs", "container": "containers", "snapshot": "snapshots"}
        if left := [plural for kind, plural in kinds.items() if records.table(kind).all(name)]:
            raise FailedPreconditionError(f"namespace {quote(name)} must be empty, but it still has {', '.join(left)}")
        for lease in records.table("lease").all(name):
            records.table("lease").delete(name, lease["id"])
        self._table.delete("", name)
        self._daemon.events.publish(name, "/namespaces/delete", {"name": name})
        return {}

    def _record(self, name: str) -> JSONObject:
        return self._table.find("", name) or {"name": name, "labels": {}}

    def _save(self, name: str, labels: dict[str, str], topic: str) -> JSONObject:
        record = {"name": name, "labels": labels}
        self._daemon.records.ensure_namespace(name)
        self._table.put("", name, record)
        self._daemon.events.publish(name, topic, record)
        return {"namespace": record}


def _name(request: JSONMapping) -> str:
    return check_identifier(request.get("namespace", {}).get("name", ""), "namespace")
