"""The records of content, snapshots and images, and the leases that hold them."""

import asyncio
import uuid
from collections.abc import Awaitable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import NamedTuple

from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.images.oci.reference import is_digest
from sextant._systems.containers.runtime.containerd.daemon import Daemon
from sextant._systems.containers.runtime.containerd.protocol import Call
from sextant._systems.containers.runtime.errors import FailedPreconditionError, InvalidArgumentError, NotFoundError
from sextant._systems.containers.runtime.image.sharing import BorrowedImageStore

GC = "containerd.io/gc."
"""The prefix of the labels that direct garbage collection."""


class Resource(NamedTuple):
    """A record in some namespace, by its table's kind and its key. A snapshot's key is ``<snapshotter>/<name>``."""

    kind: str
    key: str


class Storage:
    """The tables of the storage services, and the changes that several of those make."""

    def __init__(self, daemon: Daemon) -> None:
        self.daemon = daemon
        self.blobs = daemon.metadata.content
        self.snapshotter = daemon.metadata.snapshotter
        self.content = daemon.records.table("content")
        self.ingests = daemon.records.table("ingest")
        self.snapshots = daemon.records.table("snapshot")
        self.images = daemon.records.table("image")
        self.leases = daemon.records.table("lease")
        self.in_use: dict[str, tuple[str, set[Resource]]] = {}
        """The namespace and resources of each call in progress: leases that cannot outlive the runtime."""
        self.has_garbage = asyncio.Event()
        self.importing = asyncio.Lock()
        """Held while an archive is read, since two that share a layer would write to one ingest file."""
        self.is_borrowed = isinstance(daemon.metadata.images, BorrowedImageStore)

    def require_owner(self) -> None:
        """Refuse to change an image store that belongs to another node's runtime, which would collect the change."""
        if self.is_borrowed and (sharing := self.daemon.context.config.image_sharing):
            raise FailedPreconditionError(f"this node shares the images of {sharing.owner_socket}: change them there")

    @contextmanager
    def using(self, namespace: str, *resources: Resource) -> Iterator[set[Resource]]:
        """Protect resources, present or to come, from garbage collection. More may be added to the set."""
        token, held = uuid.uuid4().hex, set(resources)
        self.in_use[token] = (namespace, held)
        try:
            yield held
        finally:
            del self.in_use[token]

    def hold(self, call: Call, resource: Resource) -> None:
        """Add a resource to the caller's lease, if it has one."""
        if call.lease:
            lease = self.leases.get(call.namespace, call.lease)
            if list(resource) not in lease["resources"]:
                resources = [*lease["resources"], list(resource)]
                self.leases.put(call.namespace, call.lease, {**lease, "resources": resources})

    def release(self, call: Call, resource: Resource) -> None:
        lease = self.leases.find(call.namespace, call.lease)
        if lease and list(resource) in lease["resources"]:
            resources = [one for one in lease["resources"] if one != list(resource)]
            self.leases.put(call.namespace, call.lease, {**lease, "resources": resources})

    def stamped(self, record: JSONMapping) -> JSONObject:
        now = self.daemon.now()
        return {**record, "createdAt": now, "updatedAt": now}

    def add_content(self, call: Call, digest: str, labels: Mapping[str, str]) -> None:
        """Show a stored blob in the caller's namespace, or add labels to it there."""
        self.hold(call, Resource("content", digest))
        if old := self.content.find(call.namespace, digest):
            if not labels.items() <= old["labels"].items():
                changes = {"labels": {**old["labels"], **labels}, "updatedAt": self.daemon.now()}
                self.content.put(call.namespace, digest, old | changes)
            return
        info = {"digest": digest, "size": self.blobs.path(digest).stat().st_size, "labels": dict(labels)}
        self.content.put(call.namespace, digest, self.stamped(info))
        self.daemon.events.publish(call.namespace, "/content/create", info)

    def blob_info(self, call: Call, digest: str) -> JSONObject:
        info = self.content.find(call.namespace, checked_digest(digest))
        if info is None:
            raise NotFoundError(f"content digest {digest}")
        return info

    def snapshot(self, name: str) -> Resource:
        return Resource("snapshot", f"{self.daemon.snapshotter_name}/{name}")

    def require_snapshotter(self, name: str) -> None:
        if name != self.daemon.snapshotter_name:
            raise InvalidArgumentError(
                f"snapshotter not loaded: {name} (this runtime uses {self.daemon.snapshotter_name})"
            )

    def add_snapshot(self, call: Call, info: JSONMapping, backend: str) -> None:
        """Show the snapshotter's snapshot ``backend`` in the caller's namespace."""
        resource = self.snapshot(info["name"])
        record = {**info, "snapshotter": self.daemon.snapshotter_name, "backend": backend}
        self.hold(call, resource)
        self.snapshots.create(call.namespace, resource.key, self.stamped(record))

    def settle_commit(self, namespace: str, key: str) -> None:
        """Complete the commit that an active snapshot's record announces or, if it did not happen, call it off."""
        active = dict(self.snapshots.get(namespace, key))
        intent = active.pop("committing")
        if self.snapshotter.get(intent["backend"]) is None:
            self.snapshots.put(namespace, key, active)
            return
        committed = self.stamped({**active, **intent, "kind": "COMMITTED"})
        self.snapshots.put(namespace, self.snapshot(intent["name"]).key, committed)
        self.snapshots.delete(namespace, key)

    def add_layers(self, call: Call, config: str, chains: Sequence[str]) -> None:
        """Show an image's unpacked layers, by chain id, and let its ``config`` blob refer to them."""
        for parent, chain in zip(["", *chains], chains, strict=False):
            if self.snapshots.find(call.namespace, self.snapshot(chain).key) is None:
                self.add_snapshot(call, {"name": chain, "parent": parent, "kind": "COMMITTED", "labels": {}}, chain)
                event = {"key": chain, "name": chain, "parent": parent, "snapshotter": self.daemon.snapshotter_name}
                self.daemon.events.publish(call.namespace, "/snapshot/prepare", event)
                self.daemon.events.publish(call.namespace, "/snapshot/commit", event)
        if chains:
            self.add_content(call, config, {f"{GC}ref.snapshot.{self.daemon.snapshotter_name}": chains[-1]})

    def put_image(self, namespace: str, image: JSONObject) -> None:
        is_update = self.images.find(namespace, image["name"]) is not None
        self.images.put(namespace, image["name"], image)
        self.daemon.events.publish(namespace, "/images/update" if is_update else "/images/create", image)
        if is_update:
            self.has_garbage.set()

    def show_derived_labels(self, namespace: str, image: JSONObject) -> None:
        """Update an image whose record differs only in the labels that the CRI's image store decides."""
        self.images.replace_in_memory(namespace, image["name"], image)
        self.daemon.events.publish(namespace, "/images/update", image)

    def delete_image(self, namespace: str, name: str) -> None:
        self.images.delete(namespace, name)
        self.daemon.events.publish(namespace, "/images/delete", {"name": name})

    def delete_ingest(self, namespace: str, ref: str) -> None:
        self.blobs.ingest_path(self.ingests.get(namespace, ref)["backend"]).unlink(missing_ok=True)
        self.ingests.delete(namespace, ref)

    def delete_snapshot(self, namespace: str, key: str) -> None:
        record = self.snapshots.get(namespace, key)
        self.snapshots.delete(namespace, key)
        self.daemon.events.publish(namespace, "/snapshot/remove", {**record, "key": record["name"]})


def checked_digest(digest: str) -> str:
    if not is_digest(digest):
        raise InvalidArgumentError(f"{quote(digest)} failed validation: want sha256:<64 hex digits>")
    return digest


async def uninterrupted[T](work: Awaitable[T]) -> T:
    """Await ``work``. If the client goes away meanwhile, the cancellation takes effect only when ``work`` has ended."""
    task = asyncio.ensure_future(work)
    try:
        return await asyncio.shield(task)
    finally:
        if not task.done():
            await asyncio.wait([task])
