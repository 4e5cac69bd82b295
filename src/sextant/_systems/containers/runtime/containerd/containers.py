"""The Containers service: the records from which tasks are created."""

# ruff: noqa: N802 - the methods bear the names of the RPCs

from collections.abc import AsyncGenerator

from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.containers.runtime.containerd.daemon import Daemon
from sextant._systems.containers.runtime.containerd.execution.manager import TaskManager
from sextant._systems.containers.runtime.containerd.filters import select
from sextant._systems.containers.runtime.containerd.protocol import (
    Call,
    check_identifier,
    checked_labels,
    mask_of,
    masked,
)
from sextant._systems.containers.runtime.errors import (
    AlreadyExistsError,
    FailedPreconditionError,
    InvalidArgumentError,
    NotFoundError,
)

_MUTABLE = ("labels", "spec", "extensions", "image", "snapshotKey")


class Containers:
    """Clients' containers, and a read-only view of those of pods."""

    def __init__(self, daemon: Daemon, manager: TaskManager) -> None:
        self._daemon = daemon
        self._manager = manager
        self._table = daemon.records.table("container")

    def stored(self, namespace: str, id_: str) -> JSONObject:
        """Return a container that a client may change."""
        if self._manager.pods.find(namespace, id_):
            raise FailedPreconditionError(f"container {quote(id_)} belongs to a pod, and is changed through the CRI")
        if (container := self._table.find(namespace, id_)) is None:
            raise NotFoundError(f"container {quote(id_)} in namespace {quote(namespace)}")
        return container

    async def Get(self, request: JSONObject, call: Call) -> JSONObject:
        key = call.namespace, request["id"]
        return {"container": self._manager.pods.find(*key) or self.stored(*key)}

    async def List(self, request: JSONObject, call: Call) -> JSONObject:
        containers = [*self._table.all(call.namespace), *self._manager.pods.all(call.namespace)]
        return {"containers": select(sorted(containers, key=lambda one: one["id"]), request["filters"])}

    async def ListStream(self, request: JSONObject, call: Call) -> AsyncGenerator[JSONObject]:
        for container in (await self.List(request, call))["containers"]:
            yield {"container": container}

    async def Create(self, request: JSONObject, call: Call) -> JSONObject:
        now = self._daemon.now()
        container: JSONObject = _validated(request.get("container", {})) | {"createdAt": now, "updatedAt": now}
        if self._manager.pods.find(call.namespace, container["id"]):
            raise AlreadyExistsError(f"container {quote(container['id'])}")
        self._table.create(call.namespace, container["id"], container)
        self._daemon.events.publish(call.namespace, "/containers/create", container)
        return {"container": container}

    async def Update(self, request: JSONObject, call: Call) -> JSONObject:
        new, paths = request.get("container", {}), mask_of(request)
        old = self.stored(call.namespace, check_identifier(new.get("id", ""), "container.ID"))
        if not paths and new["snapshotter"] != old["snapshotter"]:
            raise InvalidArgumentError("container.Snapshotter field is immutable")
        if not paths and new.get("runtime", {}).get("name") != old["runtime"]["name"]:
            raise InvalidArgumentError("container.Runtime.Name field is immutable")
        return {"container": self.replace(call.namespace, masked(old, new, paths, _MUTABLE, quote(old["id"])))}

    def replace(self, namespace: str, changed: JSONObject) -> JSONObject:
        container: JSONObject = _validated(changed) | {"updatedAt": self._daemon.now()}
        self._table.put(namespace, container["id"], container)
        self._daemon.events.publish(namespace, "/containers/update", container)
        return container

    async def Delete(self, request: JSONObject, call: Call) -> JSONObject:
        id_ = self.stored(call.namespace, request["id"])["id"]
        if self._manager.exists(call.namespace, id_):  # its snapshot would be collected under it
            raise FailedPreconditionError(f"cannot delete running task {id_}")
        self._table.delete(call.namespace, id_)
        self._daemon.events.publish(call.namespace, "/containers/delete", {"id": id_})
        return {}


def _validated(container: JSONObject) -> JSONObject:
    check_identifier(container.get("id", ""), "container.ID")
    if "" in container["extensions"]:
        raise InvalidArgumentError("container.Extension keys must not be zero-length")
    if not container.get("runtime", {}).get("name"):
        raise InvalidArgumentError("container.Runtime.Name must be set")
    if not container.get("spec"):
        raise InvalidArgumentError("container.Spec must be set")
    if container["snapshotKey"] and not container["snapshotter"]:
        raise InvalidArgumentError("container.Snapshotter must be set if container.SnapshotKey is set")
    return {**container, "labels": checked_labels(container["labels"])}
