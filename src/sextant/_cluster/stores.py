"""The stores and volumes that a cluster's data directory must have.

The data directory's inventory lists the systems' stores, and each node's inventory lists its volumes. A missing store
fails the start. A missing volume fails only the pods that mount it.
"""

import asyncio
import logging
import os
from collections.abc import Container, Iterable
from pathlib import Path
from typing import NamedTuple

from sextant._cluster.invocation import forget_advice, to_type
from sextant._cluster.keys import essentials
from sextant._cluster.layout import Layout
from sextant._cluster.migrations import migrate_data_directory
from sextant._cluster.settings import load_settings
from sextant._shared.foundation.clock import Clock, SystemClock
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.files.inventory import (
    FILE_NAME,
    Entry,
    Inventory,
    InventoryError,
    Missing,
    find_missing,
    is_broken_link,
    is_empty,
)
from sextant._shared.foundation.reporting import report_warning

logger = logging.getLogger("sextant.supervisor")

_RECORD_SECONDS = 60.0


class Store(NamedTuple):
    """A directory of a system, and the patterns of the files of which it always has one."""

    system: str
    holds: tuple[str, ...]
    may_be_deleted: bool = False
    """Whether deleting it is the way to reset it. An empty mount point still counts as missing."""


STORES = {
    "store": Store("control-plane", ("[0-9]*.log", "state.db", "migrated.json")),
    "etcd": Store("etcd", ("member.json",)),
    "pki": Store("control-plane", ("*.crt", "*.key")),
    "history": Store("control-plane", ("history.db", "history.damaged"), may_be_deleted=True),
    "node": Store("node", (FILE_NAME, "volumes")),
    "mesh": Store("mesh", ("*.pem",), may_be_deleted=True),
    "metrics": Store("metrics", ("log", "blocks", "wal")),
    "telemetry": Store("telemetry", ("explorer.*", "pod-output.*", "pod-logs")),
    "registry": Store("registry", ("registry-format",)),
    "alertmanager": Store("alertmanager", ("silences", "nflog")),
}


def store_inventory(layout: Layout) -> Inventory:
    return Inventory(layout.root, layout.run / FILE_NAME)


def volume_inventories(layout: Layout) -> list[Inventory]:
    """Return the inventories of this machine's nodes."""
    return [Inventory(node) for node in (layout.node, *sorted(layout.further_nodes.glob("*/node")))]


def missing_stores(layout: Layout) -> list[Missing]:
    """Return the stores that were made and are not there."""
    inventory = store_inventory(layout)
    recorded = inventory.entries()
    found = []
    for name, store in STORES.items():
        path = layout.root / name
        if store.may_be_deleted and not os.path.lexists(path):
            continue
        if path == layout.store and _is_on_etcd(layout):
            continue
        is_expected = name in recorded if inventory.file.exists() else _was_made_unrecorded(layout, name)
        if is_expected or is_broken_link(path):
            found.append(find_missing(path, Entry(store.holds)))
    return [missing for missing in found if missing is not None]


def _was_made_unrecorded(layout: Layout, name: str) -> bool:
    """Whether there is evidence that a release without an inventory has made the store ``name``."""
    path = layout.root / name
    if not (layout.logs / f"{STORES[name].system}.log").exists():
        return False
    if path == layout.store:
        return layout.cluster_file.exists() and (layout.pki / "ca.crt").exists()
    if path == layout.pki and not find_missing(layout.store, Entry(STORES["store"].holds)):
        return layout.cluster_file.exists()
    return path.is_symlink() and path.is_dir() and is_empty(path)


def _is_on_etcd(layout: Layout) -> bool:
    settings = load_settings(layout)
    return settings is not None and bool(settings.store)


def missing_volumes(layout: Layout) -> list[Missing]:
    """Return the volumes that were made and are not there, and the links in their place that lead nowhere."""
    found: dict[Path, Missing] = {}
    for inventory in volume_inventories(layout):
        links = filter(is_broken_link, _volume_places(inventory))
        unrecorded = [find_missing(link, Entry()) for link in links]
        found |= {missing.path: missing for missing in (*unrecorded, *inventory.missing()) if missing}
    return list(found.values())


def unclaimed_volumes(layout: Layout, persistent_volumes: Container[str]) -> list[Path]:
    """Return the directories of this machine's provisioned volumes that have none of these names."""
    found = (path for inventory in volume_inventories(layout) for path in inventory.root.glob("volumes/pvc-*"))
    return sorted(path for path in found if path.name not in persistent_volumes)


def _volume_places(inventory: Inventory) -> list[Path]:
    volumes = inventory.root / "volumes"
    return [volumes, *sorted(volumes.glob("pvc-*"))]


def other_disks(layout: Layout) -> list[Path]:
    """Return the real paths of the cluster's directories that are links or mount points."""
    places = [layout.root / name for name in STORES]
    places += [layout.runtime, layout.further_nodes, layout.run, layout.logs]
    places += [inventory.root / "volumes" for inventory in volume_inventories(layout)]
    return [place.resolve() for place in places if place.is_symlink() or place.is_mount()]


def describe(layout: Layout, missing: Missing) -> str:
    if missing.path == layout.etcd:
        return f"{missing}. Mount the disk, or join again after {forget_advice(layout)}"
    command = to_type("start-afresh", str(missing.path), layout=layout)
    return f"{missing}. Mount the disk or restore a backup; to go on without this data, run '{command}'"


def volume_warnings(layout: Layout) -> list[str]:
    """Describe each missing volume, or why the volumes cannot be checked."""
    try:
        return [describe(layout, missing) for missing in missing_volumes(layout)]
    except (OSError, InventoryError) as error:
        return [f"the volumes cannot be checked: {error}"]


def require_stores(layout: Layout, systems: Iterable[str]) -> None:
    """Raise InventoryError if a store or an essential file of one of these systems is missing."""
    starting = set(systems)
    needed = [missing for missing in missing_stores(layout) if STORES[missing.path.name].system in starting]
    if needed:
        raise InventoryError("\n".join(describe(layout, missing) for missing in needed))
    for loss in essentials.losses(layout):
        if loss.essential.system not in starting:
            continue
        if loss.essential.is_required:
            raise InventoryError(essentials.describe(layout, loss))
        report_warning(essentials.describe(layout, loss))


def record_stores(layout: Layout) -> None:
    """Record the stores that exist. A full disk does not keep a cluster from starting, so it is only logged."""
    inventory = store_inventory(layout)
    try:
        for name, store in STORES.items():
            inventory.record(name, store.holds)
        inventory.begin(SystemClock().now())
    except (OSError, InventoryError) as error:
        logger.warning("the cluster's stores cannot be recorded: %s", error)


def open_data_directory(layout: Layout, systems: Iterable[str]) -> None:
    """Require the stores of the systems that a supervisor is about to start, and adopt an earlier release's."""
    require_stores(layout, systems)
    adopt_stores(layout)


def adopt_stores(layout: Layout) -> None:
    """Migrate the directory, and record its stores. Those that an earlier release made stay expected if missing."""
    migrate_data_directory(layout)
    inventory = store_inventory(layout)
    if not inventory.file.exists():
        for missing in missing_stores(layout):
            inventory.expect(missing.path.name, STORES[missing.path.name].holds)
    record_stores(layout)


async def keep_recording(layout: Layout, has_started: asyncio.Event, clock: Clock) -> None:
    """Record the stores once their systems have started, regularly, and when cancelled."""
    try:
        await has_started.wait()
        async for attempt in every(_RECORD_SECONDS, "record of stores", clock, logger, first_after=0):
            with attempt:
                await asyncio.to_thread(record_stores, layout)
    finally:
        record_stores(layout)


def record_restored(layout: Layout, replaced: Iterable[str] = (".",)) -> None:
    """Take what is now at and below the relative paths ``replaced`` for all that must exist there. Repeatable."""
    tops = [layout.root / name for name in replaced]
    for inventory in (store_inventory(layout), *volume_inventories(layout)):
        stale = [name for name in inventory.entries() if any(map((inventory.root / name).is_relative_to, tops))]
        inventory.discard(*stale)
    for inventory in volume_inventories(layout):
        for volume in inventory.root.glob("volumes/pvc-*"):
            inventory.record(f"volumes/{volume.name}")
    record_stores(layout)
