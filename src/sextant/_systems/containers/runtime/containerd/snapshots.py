"""The Snapshots service, over the one snapshotter that the runtime uses.

A record's ``backend`` is the snapshotter's key. Layers that the runtime unpacked have their chain id, and all
namespaces share them. What a client made has a random key, so that it cannot pass for another namespace's layer.

The snapshotter mounts a snapshot itself, in whatever way it likes, and the client gets a bind mount of the result.
Only a view of overlayfs's layers lists them, as in containerd. BuildKit then reads what a step has changed from the top
layer alone, and need not compare two whole trees.
"""

# ruff: noqa: N802 - the methods bear the names of the RPCs

import asyncio
import functools
import logging
import os
import uuid
from collections.abc import AsyncGenerator
from pathlib import Path

from sextant._shared.foundation.files.atomic import fsync_dir
from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.foundation.linux.privileges import is_in_user_namespace
from sextant._shared.images.oci.reference import is_digest
from sextant._systems.containers.runtime.containerd.collector import Collector
from sextant._systems.containers.runtime.containerd.filters import matcher
from sextant._systems.containers.runtime.containerd.mounting import relative_layers
from sextant._systems.containers.runtime.containerd.protocol import CRI_NAMESPACE, Call, checked_labels, mask_of, masked
from sextant._systems.containers.runtime.containerd.storage import Resource, Storage, uninterrupted
from sextant._systems.containers.runtime.errors import (
    AlreadyExistsError,
    FailedPreconditionError,
    InvalidArgumentError,
    NotFoundError,
    UnimplementedError,
)
from sextant._systems.containers.runtime.image.snapshots import CLIENT_OWNER, Snapshotter
from sextant._systems.containers.runtime.system.keyed_lock import KeyedLocks

logger = logging.getLogger("sextant.runtime.snapshots")

_MOUNT_SECONDS = 30.0
_PAGE_ITEMS = 100
_OPTION_BYTES = 4000
"""The kernel takes one page of mount options. Clients fit more layers into it with relative paths."""


class Snapshots:
    """containerd's Snapshots service."""

    def __init__(self, storage: Storage, collector: Collector) -> None:
        self._storage = storage
        self._snapshotter = storage.snapshotter
        self._collector = collector
        self._locks = KeyedLocks()

    async def Prepare(self, request: JSONObject, call: Call) -> JSONObject:
        return await uninterrupted(self._create(request, call, "ACTIVE"))

    async def View(self, request: JSONObject, call: Call) -> JSONObject:
        return await uninterrupted(self._create(request, call, "VIEW"))

    async def Mounts(self, request: JSONObject, call: Call) -> JSONObject:
        async with self._locks.hold(call.namespace):
            record = self._get(request, call, request["key"])
            if record["kind"] == "COMMITTED":
                raise FailedPreconditionError(f"requested snapshot {request['key']} not active or view")
            root = self._snapshotter.mount(record["backend"])
            return {"mounts": [self._mount(record["backend"], root, record["kind"])]}

    async def Commit(self, request: JSONObject, call: Call) -> JSONObject:
        self._storage.require_owner()
        await uninterrupted(self._commit(request, call))
        return {}

    async def Remove(self, request: JSONObject, call: Call) -> JSONObject:
        name = request["key"]
        async with self._locks.hold(call.namespace):
            record = self._get(request, call, name)
            if any(other["parent"] == name for other in self._all(request, call)):
                raise FailedPreconditionError("cannot remove snapshot with child")
            self._storage.daemon.records.ensure_namespace(call.namespace)
            self._storage.delete_snapshot(call.namespace, self._storage.snapshot(name).key)
            self._storage.release(call, self._storage.snapshot(name))
        if record["kind"] != "COMMITTED":
            await asyncio.to_thread(self._snapshotter.remove, record["backend"])
        return {}

    async def Stat(self, request: JSONObject, call: Call) -> JSONObject:
        return {"info": self._get(request, call, request["key"])}

    async def Update(self, request: JSONObject, call: Call) -> JSONObject:
        given = request.get("info", {})
        old = self._get(request, call, given.get("name", ""))
        record = masked(old, given, mask_of(request), ["labels"], f"snapshot {quote(old['name'])}")
        record["updatedAt"] = self._storage.daemon.now()
        self._storage.snapshots.put(call.namespace, self._storage.snapshot(old["name"]).key, record)
        return {"info": record}

    async def List(self, request: JSONObject, call: Call) -> AsyncGenerator[JSONObject]:
        passes = matcher(request["filters"])
        found = [record for record in self._all(request, call) if passes({**record, "kind": record["kind"].lower()})]
        for start in range(0, len(found), _PAGE_ITEMS):
            yield {"info": found[start : start + _PAGE_ITEMS]}

    async def Usage(self, request: JSONObject, call: Call) -> JSONObject:
        backend = self._get(request, call, request["key"])["backend"]
        size, inodes = await asyncio.to_thread(self._snapshotter.usage, backend)
        return {"size": size, "inodes": inodes}

    async def Cleanup(self, request: JSONObject, _: Call) -> JSONObject:
        self._storage.require_snapshotter(request["snapshotter"])
        await self._collector.collect()
        return {}

    def _all(self, request: JSONObject, call: Call) -> list[JSONObject]:
        self._storage.require_snapshotter(request["snapshotter"])
        records = self._storage.snapshots.all(call.namespace)
        return [record for record in records if record["snapshotter"] == request["snapshotter"]]

    def _find(self, request: JSONObject, call: Call, name: str) -> JSONObject | None:
        self._storage.require_snapshotter(request["snapshotter"])
        return self._storage.snapshots.find(call.namespace, self._storage.snapshot(name).key)

    def _get(self, request: JSONObject, call: Call, name: str) -> JSONObject:
        record = self._find(request, call, name)
        if record is None:
            raise NotFoundError(f"snapshot {name} does not exist")
        return record

    def _claim(self, request: JSONObject, call: Call, name: str) -> None:
        """Lease a name, and require it to be free. A client that lost a race for it goes on with the winner's."""
        if not name:
            raise InvalidArgumentError("a snapshot needs a name")
        self._storage.hold(call, self._storage.snapshot(name))
        if self._find(request, call, name):
            raise AlreadyExistsError(f"snapshot {quote(name)}")

    async def _create(self, request: JSONObject, call: Call, kind: str) -> JSONObject:
        storage, name, parent = self._storage, request["key"], request["parent"]
        info = {"name": name, "parent": parent, "kind": kind, "labels": checked_labels(request["labels"])}
        async with self._locks.hold(call.namespace), storage.daemon.metadata.images.lease(()):
            if target := info["labels"].get("containerd.io/snapshot.ref"):
                self._claim(request, call, target)
            self._claim(request, call, name)
            below = self._get(request, call, parent) if parent else {"kind": "COMMITTED", "backend": ""}
            if below["kind"] != "COMMITTED":
                raise InvalidArgumentError(f"parent {quote(parent)} is not committed snapshot")
            storage.daemon.records.ensure_namespace(call.namespace)  # so that a crash is followed by a collection
            backend = _new_key()
            with storage.using(call.namespace, storage.snapshot(parent), Resource("backend", backend)):
                root = await asyncio.to_thread(self._prepare, backend, below["backend"])
                storage.add_snapshot(call, info, backend)
        if kind == "ACTIVE":
            storage.daemon.events.publish(call.namespace, "/snapshot/prepare", request)
        return {"mounts": [self._mount(backend, root, kind)]}

    def _mount(self, backend: str, root: Path, kind: str) -> JSONObject:
        """Describe how a client mounts a snapshot that the snapshotter has mounted at ``root``."""
        if kind != "VIEW":
            return _bind(root, "rw")
        layers = self._layers_below(backend)
        if len(layers) == 1:
            return _bind(layers[0], "ro")
        lower = ":".join(map(str, layers))
        if not layers or "," in lower or lower.count(":") >= len(layers):
            return _bind(root, "ro")
        if len(relative_layers(layers)[1]) > _OPTION_BYTES:
            return _bind(root, "ro")
        options = ["index=off", *(["userxattr"] if is_in_user_namespace() else []), f"lowerdir={lower}"]
        return {"type": "overlay", "source": "overlay", "options": options}

    def _layers_below(self, backend: str) -> list[Path]:
        """Return the directories of a snapshot's parents, the highest first, if they are layers of overlayfs."""
        snapshotter = self._snapshotter
        if not self._has_plain_overlays:
            return []
        layers = []
        snapshot = snapshotter.get(backend)
        while snapshot and (snapshot := snapshotter.get(snapshot.parent)):
            layers.append(snapshotter.files(snapshot).absolute())
        return layers

    def _prepare(self, key: str, parent: str) -> Path:
        root = self._snapshotter.prepare(key, parent)
        if below := self._snapshotter.get(parent):  # which a client may have given to a user namespace's root
            owner = self._snapshotter.files(below).stat()
            os.chown(root, owner.st_uid, owner.st_gid)
        self._sync_metadata(key)
        return root

    def _sync_metadata(self, key: str) -> None:
        """Let a snapshot and its parents outlast a power cut. Unlike a pod's, a client's cannot be made again."""
        while snapshot := self._snapshotter.get(key):
            metadata = self._snapshotter.files(snapshot).with_name("meta.json")
            status = metadata.stat()
            _sync_once(metadata, (key, status.st_ino, status.st_ctime_ns))
            key = snapshot.parent

    async def _commit(self, request: JSONObject, call: Call) -> None:
        storage, name, labels = self._storage, request["name"], checked_labels(request["labels"])
        async with self._locks.hold(call.namespace):
            self._claim(request, call, name)
            active = self._get(request, call, request["key"])
            if active["kind"] != "ACTIVE":
                raise FailedPreconditionError(f"snapshot {quote(request['key'])} is not active")
            if request["parent"] not in ("", active["parent"]):
                raise UnimplementedError("a snapshot cannot be committed on another parent")
            backend = name if self._is_cri_layer(call, name, active) else _new_key()
            old = storage.snapshot(active["name"])
            with storage.using(call.namespace, old, Resource("backend", backend)):
                intent = {"name": name, "labels": labels, "backend": backend}
                storage.snapshots.put(call.namespace, old.key, {**active, "committing": intent})
                try:
                    await self._commit_files(active["backend"], backend)
                except Exception:
                    storage.settle_commit(call.namespace, old.key)
                    raise
                await asyncio.to_thread(self._sync_metadata, backend)
                storage.settle_commit(call.namespace, old.key)
            storage.release(call, old)
        storage.daemon.events.publish(call.namespace, "/snapshot/commit", request)

    async def _commit_files(self, key: str, name: str) -> None:
        """Commit a snapshot, but leave its mount in place for a while.

        In containerd a commit moves no files, so BuildKit may mount what it was told just before another step's commit.
        """
        if not self._has_plain_overlays:
            await asyncio.to_thread(self._snapshotter.commit, key, name)
            return
        directory = await asyncio.to_thread(self._snapshotter.commit_mounted, key, name)
        self._storage.daemon.context.host.spawn(self._unmount_later(directory), name="unmount a committed snapshot")

    async def _unmount_later(self, directory: Path) -> None:
        try:
            await self._storage.daemon.context.clock.sleep(_MOUNT_SECONDS)
        finally:  # also when the runtime stops
            try:
                await uninterrupted(asyncio.to_thread(self._snapshotter.remove_mounted, directory))
            except OSError as error:
                logger.warning("%s stays until the next start: %s", directory, error)

    @property
    def _has_plain_overlays(self) -> bool:
        return type(self._snapshotter) is Snapshotter and self._snapshotter.use_overlay

    def _is_cri_layer(self, call: Call, name: str, active: JSONMapping) -> bool:
        """Whether a client has unpacked a layer for the CRI, which then need not unpack it again."""
        snapshot = self._snapshotter.get(active["backend"])
        is_on_shared_layers = snapshot is not None and snapshot.parent == active["parent"]
        is_layer = is_digest(name) and is_on_shared_layers and self._snapshotter.use_overlay
        return call.namespace == CRI_NAMESPACE and is_layer


@functools.lru_cache(maxsize=4096)
def _sync_once(metadata: Path, _version: object) -> None:
    """Sync a snapshot's metadata file, unless this version of it was synced before.

    ``_version`` is only a part of the cache's key. Without the cache, each step of a build would sync all earlier ones.
    """
    with metadata.open("rb") as file:
        os.fsync(file.fileno())
    fsync_dir(metadata.parent)
    fsync_dir(metadata.parent.parent)


def _new_key() -> str:
    return f"{CLIENT_OWNER}/{uuid.uuid4().hex}"


def _bind(root: Path, access: str) -> JSONObject:
    return {"type": "bind", "source": str(root.absolute()), "options": [access, "rbind"]}
