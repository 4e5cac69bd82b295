"""Saving a snapshot. Its objects and volumes are of one moment, and it exists whole or not at all."""

import contextlib
import enum
import time
from pathlib import Path

import msgspec

from sextant.cluster.invocation import to_type
from sextant.cluster.layout import Layout
from sextant.cluster.nodes.members import require_cluster_directory
from sextant.cluster.settings import ClusterSettings, load_settings, supervisor_pid
from sextant.cluster.snapshots import catalog, pods
from sextant.cluster.snapshots.catalog import SnapshotError
from sextant.cluster.snapshots.copying import copy_tree, require_room
from sextant.cluster.supervision import archives, backups, pausing
from sextant.cluster.supervision.archives import Manifest
from sextant.cluster.supervision.snapshot_lock import locked
from sextant.foundation._reporting import report_warning
from sextant.foundation.clock import SystemClock
from sextant.foundation.trees import remove_tree, walk

ATTEMPTS = 3
_TICK_SECONDS = 0.02
"""Longer than a step of the kernel's clock for file times."""


class Contents(enum.Enum):
    """What a snapshot holds."""

    ALL = "all"
    STATE = "state"
    """Objects, keys and configuration only. No pod is frozen."""


def save_snapshot(layout: Layout, name: str, *, contents: Contents = Contents.ALL) -> Path:
    """Save a running or stopped cluster as the snapshot ``name``, and return its directory.

    For ``Contents.ALL`` of a rootless node, call it as root of the node's user namespace.

    Raises:
        SnapshotError: the name is invalid or taken, the contents cannot be consistent, or the disk is full.
        BackupError: there is no cluster.

    """
    directory, is_whole = catalog.directory_of(layout, name), contents is Contents.ALL
    backups.require_cluster(layout)
    _check_kind(layout, is_whole=is_whole)
    with locked(layout), catalog.creating(layout, name) as target:
        backups.require_cluster(layout)  # a restore may have been killed meanwhile
        is_running = supervisor_pid(layout) is not None
        if is_whole and is_running:
            pausing.require_pausable(layout)
        elif is_whole:
            backups.require_stopped(layout)
        manifest = Manifest(
            created=SystemClock().now(), origin=str(layout.root), has_volumes=is_whole, has_images=is_whole
        )
        paths = [path for path in catalog.paths_of(layout, manifest) if path != "store"]
        volumes = [path for path in paths if archives.IN_VOLUMES.match(path)]
        floor = catalog.eviction_floor(layout, target)
        require_room(target, 2 * _store_bytes(layout), floor)  # a running store is fetched, and then unpacked
        states = _save_moment(layout, target, volumes, floor, is_running=is_running)
        for path in paths:
            if path not in volumes and (layout.root / path).exists():
                copy_tree(layout.root / path, target / path, floor=floor)
        for record in (target / archives.IMAGE_RECORDS).glob("*"):
            if not (layout.root / archives.IMAGE_RECORDS / record.name).exists():  # its blobs may have gone too
                record.unlink()
        catalog.write_manifest(target, msgspec.structs.replace(manifest, containers=states))
    return directory


def _check_kind(layout: Layout, *, is_whole: bool) -> None:
    """Refuse what cannot be consistent in this kind of cluster, and warn of what is left out."""
    settings = load_settings(layout) or ClusterSettings()
    require_cluster_directory(layout, settings)
    backup = to_type("backup", "ARCHIVE", layout=layout)
    if settings.joined:
        lack = "the objects are on the control plane: save a snapshot there"
    elif backups.is_on_outside_etcd(layout):
        lack = "the objects are in an outside etcd: save them with 'sextant store snapshot save'"
    else:
        lack = ""
    if is_whole and lack:
        raise SnapshotError(f"{lack}, and this machine's keys and volumes with '{backup}'")
    if is_whole and settings.ha:
        raise SnapshotError(
            "the volumes of several control planes cannot be copied at one moment: "
            f"add --state-only for the objects, keys and configuration, or run '{backup}' on each machine"
        )
    if lack:
        report_warning(f"this snapshot has only keys and configuration; {lack}")
    elif is_whole and settings.advertise_address:
        report_warning("the volumes and images of machines that have joined are not in this snapshot")


def _store_bytes(layout: Layout) -> int:
    """Return the disk usage of the embedded store and of the managed etcd's database."""
    directories = (path.resolve() for path in (layout.store, layout.etcd / "data/member/snap") if path.is_dir())
    return sum(entry.status.st_blocks * 512 for directory in directories for entry in walk(directory))


def _save_moment(layout: Layout, target: Path, volumes: list[str], floor: int, *, is_running: bool) -> dict[str, str]:
    """Copy the store and the directories ``volumes`` as of one moment, and return the containers' states then."""
    for _ in range(ATTEMPTS):
        with pods.frozen(layout) if volumes and is_running else contextlib.nullcontext():
            time.sleep(_TICK_SECONDS)
            (scratch := target / ".store").mkdir()
            began, states = scratch.stat().st_ctime_ns, pods.container_states(layout)
            store = backups.steady_store(layout, scratch, is_running=is_running)
            if store.is_relative_to(scratch):
                store.rename(target / "store")
            else:
                copy_tree(store, target / "store", floor=floor)
            remove_tree(scratch)
            present = [path for path in volumes if (layout.root / path).exists()]
            for path in present:
                copy_tree(layout.root / path, target / path, is_volume=True, floor=floor)
            if not (changed := [path for path in present if is_running and _has_changed(layout.root / path, began)]):
                return states
        for copy in list(target.iterdir()):
            remove_tree(copy)
    raise SnapshotError(
        f"{layout.root / changed[0]} kept changing while its pods were frozen: stop the program that writes there"
    )


def _has_changed(directory: Path, moment_ns: int) -> bool:
    """Whether anything in a tree was written to, as by a container that was just starting, or a deleted volume."""
    top = directory.resolve()
    return top.stat().st_ctime_ns >= moment_ns or any(entry.status.st_ctime_ns >= moment_ns for entry in walk(top))
