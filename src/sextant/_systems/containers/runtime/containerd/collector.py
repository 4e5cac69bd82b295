"""Garbage collection by containerd's rules, in two steps.

First records are marked and swept. The roots are images, containers, leases, calls in progress and whatever is labelled
``containerd.io/gc.root``. An image refers to its target, a container to its snapshot, a snapshot to its parent, and any
record to what its ``gc.ref.*`` labels name. A ``gc.bref.*`` label is a reference in the other direction.

Then the image store frees the blobs and layers that neither the CRI nor a remaining record uses.
"""

import asyncio
import logging
import re
from collections import defaultdict
from collections.abc import Iterator
from datetime import datetime

from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.trees import remove_tree
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._systems.containers.runtime.containerd.cri_images import CRIImages
from sextant._systems.containers.runtime.containerd.storage import GC, Resource, Storage, uninterrupted
from sextant._systems.containers.runtime.errors import CRIError
from sextant._systems.containers.runtime.image.snapshots import CLIENT_OWNER
from sextant._systems.containers.runtime.image.volumes import owner_of

_DELAY_SECONDS = 1.0
_INGEST_SECONDS = 24 * 3600
_REFERENCE = re.compile(
    re.escape(GC)
    + r"(?P<direction>b?ref)\.(?:snapshot\.(?P<snapshotter>[^/]+)|(?P<kind>content|image|container)(?:[./]|$))"
)
_CONDITIONAL_REFERENCE = re.compile(re.escape(GC) + r"cond\.snapshot[./]*(?P<snapshotter>[^/]+)")
_RFC3339 = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d([.,]\d+)?(Z|[+-]\d\d:\d\d)")

logger = logging.getLogger("sextant.runtime.gc")


class Collector:
    """Collects shortly after a deletion, and whenever the image store does."""

    def __init__(self, storage: Storage, cri: CRIImages) -> None:
        self._storage = storage
        self._cri = cri
        self._daemon = daemon = storage.daemon
        self._lock = asyncio.Lock()
        self._tables = [storage.leases, daemon.records.table("container"), storage.images]
        self._tables += [storage.snapshots, storage.content]
        for table in self._tables:
            table.on_release = storage.has_garbage.set
        daemon.metadata.images.held_elsewhere = self._sweep
        daemon.context.host.spawn(self._run(), name="garbage collection of containerd's records")

    async def recover(self) -> None:
        """Forget what has lost its files, as by a restore or in a snapshotter in memory; free what a crash left."""
        storage = self._storage
        for namespace, key, record in storage.snapshots.everything():
            if "committing" in record and record["snapshotter"] == self._daemon.snapshotter_name:
                storage.settle_commit(namespace, key)
        for namespace, key, record in storage.snapshots.everything():
            snapshot = storage.snapshotter.get(record["backend"])
            is_lost = snapshot is None or not presence.exists(storage.snapshotter.files(snapshot))
            if is_lost and record["snapshotter"] == self._daemon.snapshotter_name:
                logger.warning("snapshot %s in namespace %s has lost its files", key, namespace)
                storage.snapshots.delete(namespace, key)
        for namespace, name, image in storage.images.everything():
            target = image["target"]["digest"]
            if storage.content.find(namespace, target) and not storage.blobs.has(target):
                logger.warning("image %s in namespace %s has lost its content", name, namespace)
                storage.delete_image(namespace, name)
        for namespace, digest, _ in storage.content.everything():
            if not storage.blobs.has(digest):
                logger.warning("content %s in namespace %s has lost its file", digest, namespace)
                storage.content.delete(namespace, digest)
        self._cri.refresh()
        await asyncio.to_thread(remove_tree, self._daemon.directory / "imports", ignore_errors=True)
        storage.has_garbage.set()

    async def collect(self) -> None:
        await uninterrupted(self._collect())

    async def _run(self) -> None:
        while True:
            await self._storage.has_garbage.wait()
            await self._daemon.context.clock.sleep(_DELAY_SECONDS)
            self._storage.has_garbage.clear()
            try:
                await self._collect()
            except (CRIError, OSError) as error:
                logger.warning("garbage collection failed: %s", error)

    async def _collect(self) -> None:
        snapshotter = self._storage.snapshotter
        async with self._lock:
            held = self._sweep()
            for snapshot in snapshotter.all():
                if snapshot.kind == "active" and owner_of(snapshot.key) == CLIENT_OWNER and snapshot.key not in held:
                    await asyncio.to_thread(snapshotter.remove, snapshot.key)
            await self._daemon.metadata.images.collect_in_thread()

    def _sweep(self) -> set[str]:
        """Delete unreachable records, and return the digests and snapshotter's keys that are still needed."""
        storage = self._storage
        namespaces: dict[str, dict[Resource, JSONObject]] = defaultdict(dict)
        for table in (*self._tables, storage.ingests):
            for namespace, key, record in table.everything():
                namespaces[namespace][Resource(table.kind, key)] = record
        for namespace, records in namespaces.items():
            in_use = [one for own, held in storage.in_use.values() if own == namespace for one in held]
            live = _mark(records, in_use, self._daemon.context.clock.now())
            for resource in records.keys() - live:
                self._delete(namespace, resource)
        return {
            *(digest for _, digest, _ in storage.content.everything()),
            *(record["backend"] for _, _, record in storage.snapshots.everything()),
            *(resource.key for _, held in storage.in_use.values() for resource in held),
        }

    def _delete(self, namespace: str, resource: Resource) -> None:
        delete = {
            "lease": self._storage.leases.delete,
            "content": self._storage.content.delete,
            "ingest": self._storage.delete_ingest,
            "snapshot": self._storage.delete_snapshot,
            "image": self._cri.delete,
        }
        delete[resource.kind](namespace, resource.key)


def _mark(records: dict[Resource, JSONObject], in_use: list[Resource], now: float) -> set[Resource]:
    """Return what the roots of one namespace reach. Below a lease that is labelled ``gc.flat``, labels do not count."""
    labelled = _label_references(records)
    roots = [*in_use, *(resource for resource, record in records.items() if _is_root(resource.kind, record, now))]
    pending = [(root, False) for root in roots]
    seen: set[tuple[Resource, bool]] = set()
    while pending:
        resource, is_flat = pending.pop()
        if (resource, is_flat) in seen:
            continue
        seen.add((resource, is_flat))
        if record := records.get(resource):  # one that is yet to be written may have back references already
            is_flat = is_flat or (resource.kind == "lease" and f"{GC}flat" in record["labels"])
            pending += [(child, is_flat) for child in _field_references(resource.kind, record)]
        if not is_flat:
            pending += [(child, False) for child in labelled.get(resource, ())]
    return {resource for resource, _ in seen}


def _is_root(kind: str, record: JSONMapping, now: float) -> bool:
    if kind == "ingest":
        return not record["isLeased"] and now < record["startedAt"]["seconds"] + _INGEST_SECONDS
    if kind in ("lease", "image"):
        return not _has_passed(record["labels"].get(f"{GC}expire", ""), now)
    return kind == "container" or any(label.startswith(f"{GC}root") for label in record["labels"])


def _has_passed(time: str, now: float) -> bool:
    """As in containerd, a time that is not of RFC 3339 never comes."""
    try:
        return bool(_RFC3339.fullmatch(time)) and datetime.fromisoformat(time).timestamp() <= now
    except ValueError:
        return False


def _field_references(kind: str, record: JSONMapping) -> Iterator[Resource]:
    if kind == "lease":
        yield from (Resource(*held) for held in record["resources"])
    elif kind == "image":
        yield Resource("content", record["target"]["digest"])
    elif kind == "ingest":
        yield Resource("content", record["expected"])
    elif kind in ("snapshot", "container"):
        name = record.get("parent" if kind == "snapshot" else "snapshotKey")
        yield Resource("snapshot", f"{record.get('snapshotter')}/{name}")


def _label_references(records: dict[Resource, JSONObject]) -> dict[Resource, list[Resource]]:
    references = defaultdict(list)
    for own, record in records.items():
        for label, value in record.get("labels", {}).items():
            if found := _REFERENCE.match(label):
                key = value if found["kind"] else f"{found['snapshotter']}/{value}"
                other = Resource(found["kind"] or "snapshot", key)
                source, target = (own, other) if found["direction"] == "ref" else (other, own)
                references[source].append(target)
            elif found := _CONDITIONAL_REFERENCE.match(label):  # CONDITION|NAME, and the condition counts as met
                references[own].append(Resource("snapshot", f"{found['snapshotter']}/{value.partition('|')[2]}"))
    return references
