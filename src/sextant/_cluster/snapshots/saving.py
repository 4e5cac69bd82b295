"""Saving a snapshot. Its objects and volumes are of one moment, and it exists whole or not at all."""

import enum
from functools import partial
from pathlib import Path

import msgspec

from sextant._cluster.capture import procedure
from sextant._cluster.capture.consistency import warn_of_omitted
from sextant._cluster.capture.copying import require_room
from sextant._cluster.capture.sinks import DirectorySink
from sextant._cluster.invocation import to_type
from sextant._cluster.layout import Layout
from sextant._cluster.nodes.members import require_cluster_directory
from sextant._cluster.settings import ClusterSettings, load_settings, supervisor_pid
from sextant._cluster.snapshots import catalog
from sextant._cluster.snapshots.catalog import SnapshotError
from sextant._cluster.supervision import archives, backups, pausing
from sextant._cluster.supervision.archives import Manifest
from sextant._cluster.supervision.snapshot_lock import locked
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.files.trees import remove_tree, walk
from sextant._shared.foundation.reporting import report_warning

ATTEMPTS = procedure.ATTEMPTS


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
        floor = catalog.eviction_floor(layout, target)
        require_room(target, 2 * _store_bytes(layout), floor)  # a running store is fetched, and then unpacked
        outcome = _capture_into(layout, target, catalog.paths_of(layout, manifest), floor, is_running=is_running)
        for record in (target / archives.IMAGE_RECORDS).glob("*"):
            if not (layout.root / archives.IMAGE_RECORDS / record.name).exists():  # its blobs may have gone too
                record.unlink()
        catalog.write_manifest(target, msgspec.structs.replace(manifest, containers=outcome.containers))
    if is_whole:
        warn_of_omitted(backups.left_out_data(layout, outcome), "the snapshot")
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


def _capture_into(layout: Layout, target: Path, paths: list[str], floor: int, *, is_running: bool) -> procedure.Outcome:
    """Copy the store and ``paths`` as of one moment."""
    scratch = target / procedure.STAGING
    scratch.mkdir()
    steady_store = partial(backups.steady_store, layout, is_running=is_running)
    request = procedure.Request(layout, paths, is_running, steady_store, scratch, scratch, floor, is_one_moment=True)
    outcome = procedure.capture(request, DirectorySink(target, floor))
    if outcome.inconsistent:
        volume = layout.root / outcome.inconsistent[0]
        raise SnapshotError(f"{volume} kept changing while its pods were frozen: stop the program that writes there")
    remove_tree(scratch)
    return outcome
