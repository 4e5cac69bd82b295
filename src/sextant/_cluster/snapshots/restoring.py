"""Restoring a snapshot in place, on a running or a stopped cluster.

Everything that needs room or can be refused comes first. Writing the journal then commits the restore: before that a
kill leaves the old state, and after it the supervisor, ``up`` or the next snapshot command completes the new one.
"""

import contextlib
import filecmp
from collections.abc import Callable, Iterator
from functools import partial
from itertools import filterfalse
from pathlib import Path
from typing import Literal

import msgspec

from sextant._cluster.capture.copying import copy_tree, make_durable
from sextant._cluster.capture.disks import DiskWatch, require_mounted
from sextant._cluster.capture.pods import node_layouts, pods_of
from sextant._cluster.capture.revocations import carry_removals
from sextant._cluster.defaults.config_files import relocate_telemetry
from sextant._cluster.ha.member import member_file
from sextant._cluster.invocation import to_type
from sextant._cluster.keys.essentials import NOT_BACKED_UP
from sextant._cluster.layout import Layout
from sextant._cluster.nodes.members import require_cluster_directory, surplus_nodes
from sextant._cluster.settings import ClusterSettings, load_settings, require_restore_finished, supervisor_pid
from sextant._cluster.snapshots import catalog, exchange, history, pods, revisions, volumes
from sextant._cluster.snapshots import protections as protections_module
from sextant._cluster.snapshots.catalog import SnapshotError
from sextant._cluster.stores import record_restored
from sextant._cluster.supervision import archives, backups, node_setup, pausing
from sextant._cluster.supervision.archives import Manifest
from sextant._cluster.supervision.node_resources import has_running_pods
from sextant._cluster.supervision.snapshot_lock import locked
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.atomic import LockFile, LockHeldError, fsync_dir, write_atomic
from sextant._shared.foundation.reporting import report_warning
from sextant._systems.etcd.disk.wal import holds_store
from sextant._systems.etcd.errors import CorruptLogError
from sextant._systems.etcd.migration_marker import migrated_to
from sextant._systems.etcd.recovery import Booted
from sextant._systems.kubernetes.apiserver.pki.rotation import fingerprints, load_record

_OF_THE_MACHINE = ("kubeconfig", "backup.yaml", NOT_BACKED_UP, "outbound.json")
"""The paths that stay: a colleague's snapshot must not redirect this machine's backups or traffic."""
_USER_FOLDERS = ("manifests", "images", "certs.d")
"""The folders that stay if they are links or mount points: they may be a Git checkout, or shared with others."""
_OF_THE_OBJECTS = ("node_name", "nodes", "cluster_cidr", "service_cidr", "pod_cidr", "disabled", "kubernetes_version")
"""The settings that the objects depend on. The others, such as ports and the choice of systems, stay."""
_TRUSTED_KEYS = ("ca.crt", "sa.key")
_PODS_RUN = "pods-run"
"""A file in the scratch directory that exists until the pods have been stopped."""


class _Journal(msgspec.Struct):
    version: Literal[2]
    snapshot: str
    manifest: Manifest
    places: list[exchange.Place]
    restarts_all: bool
    """Whether the keys, nodes or address ranges change, so that all pods and the pod network must go."""
    refills: list[volumes.Refill] = []


def restore_snapshot(layout: Layout, name: str, stop_containers: Callable[[Layout], None]) -> None:
    """Replace the cluster's state with the snapshot ``name``. A supervisor starts its systems again afterwards.

    For a rootless node, call it as root of the node's namespaces. Processes that have lost their supervisor must have
    been stopped.

    Raises:
        SnapshotError: the snapshot is missing or damaged, does not suit this cluster, or does not fit on the disk.

    """
    catalog.existing(layout, name)
    with locked(layout):
        _finish(layout, stop_containers)
        source = Layout(catalog.existing(layout, name))
        manifest = catalog.read_manifest(source.root)
        if member_file(layout).exists():
            from sextant._cluster.snapshots.on_etcd import restore_objects

            restore_objects(layout, source, manifest, _without_backup(layout))
            return
        _require_unrevoked_keys(layout, source)
        settings = _restored_settings(layout, source, manifest)
        pausing.require_pausable(layout)
        disks = DiskWatch(layout, catalog.paths_of(layout, manifest))
        require_mounted(layout, catalog.paths_of(layout, manifest))
        outcome = f"{name!r} is not restored, and the cluster is as it was"
        remedy = f"'{to_type('down', layout=layout)}' lifts that threshold"
        try:
            with catalog.explaining_full_disk(layout, outcome, remedy if supervisor_pid(layout) is not None else ""):
                plan, saved, store = _prepare(layout, source, manifest, settings)
                refills = _prepare_volumes(plan, layout, source, manifest)
                plan.make_durable()
                journal = _Journal(2, name, manifest, plan.places, _changes_identity(layout, source, settings), refills)
                with pausing.paused(layout), _without_backup(layout):
                    _keep_removals(layout, source, saved)
                    _keep_clients_blobs(plan, layout)
                    _renumber(layout, saved, store)
                    disks.require_same()
                    write_atomic(layout.restore_journal, msgspec.json.encode(journal))
        finally:  # a paused supervisor waits for the lock
            _finish(layout, stop_containers)
        if not manifest.has_volumes:
            volumes.warn_of_unclaimed(layout, saved)


@contextlib.contextmanager
def _without_backup(layout: Layout) -> Iterator[None]:
    """Exclude a backup, which would get parts of both states. A pause has already ended a scheduled one."""
    with contextlib.ExitStack() as stack:
        try:
            stack.enter_context(LockFile(layout.run / "backup.lock"))
        except LockHeldError as error:
            raise SnapshotError(f"nothing is restored while a backup is being written: {error}") from error
        yield


def finish_restore(layout: Layout, stop_containers: Callable[[Layout], None]) -> None:
    """Complete a restore of a snapshot that was killed after its commit, or delete what one had prepared."""
    with locked(layout):
        _finish(layout, stop_containers)


def _restored_settings(layout: Layout, source: Layout, manifest: Manifest) -> ClusterSettings | None:
    """Return the settings that the cluster will have. Raises if the snapshot cannot be restored into it."""
    present, saved = load_settings(layout), load_settings(source)
    _require_single(layout, present or ClusterSettings())
    if not holds_store(source.store) or migrated_to(source.store):
        raise SnapshotError(
            f"the snapshot {source.root.name!r} has no objects: they were in etcd or on another machine"
        )
    if present is None or saved is None:
        return present or saved
    taken = {field: getattr(saved, field) for field in _OF_THE_OBJECTS}
    settings = msgspec.structs.replace(present, **taken | {"node_name": saved.node_name or present.node_name})
    if settings.node and settings.nodes > 1 and (cause := node_setup.obstacle(layout, settings)):
        raise SnapshotError(f"the snapshot {source.root.name!r} has {settings.nodes} nodes: {cause}")
    if not manifest.has_volumes:  # it must not delete a node with its volumes
        node_setup.require_nodes(layout, settings, is_asked=False)
    for node in surplus_nodes(layout, settings):  # no snapshot holds this data
        node_setup.require_no_host_path_data(node)
    return settings


def _require_unrevoked_keys(layout: Layout, source: Layout) -> None:
    """Raise if the snapshot would bring back keys that were replaced after a leak."""
    record = load_record(layout.pki)
    authority = source.pki / "ca.crt"
    if not record.revoked or not presence.exists(authority):
        return
    if not set(record.revoked).isdisjoint(fingerprints(authority.read_bytes())):
        raise SnapshotError(
            f"the snapshot {source.root.name!r} has the keys that 'certs rotate-ca' revoked: export it, restore "
            "the archive into an empty data directory, and rotate there before the first start"
        )


def _require_single(layout: Layout, settings: ClusterSettings) -> None:
    require_cluster_directory(layout, settings)
    if settings.joined:
        raise SnapshotError("this machine has joined a cluster: restore a snapshot on its control plane")
    if settings.ha:
        raise SnapshotError(f"this machine has no etcd member yet: '{to_type('up', layout=layout)}' makes it")
    if backups.is_on_outside_etcd(layout):
        raise SnapshotError(
            "the objects are in an outside etcd: restore that with "
            "'etcdutl snapshot restore --bump-revision 1000000000 --mark-compacted'"
        )


def _changes_identity(layout: Layout, source: Layout, settings: ClusterSettings | None) -> bool:
    return settings != load_settings(layout) or not all(
        _is_same_file(layout.pki / name, source.pki / name) for name in _TRUSTED_KEYS
    )


def _is_same_file(one: Path, other: Path) -> bool:
    return one.is_file() and other.is_file() and filecmp.cmp(one, other, shallow=False)


def _prepare(
    layout: Layout, source: Layout, manifest: Manifest, settings: ClusterSettings | None
) -> tuple[exchange.Exchange, Booted, Path]:
    """Copy the snapshot beside what it replaces. Return that plan, the saved store, and the place for the new one."""
    plan = exchange.Exchange(layout.root)
    (plan.scratch / _PODS_RUN).touch()
    protections = protections_module.keep(plan, layout, source)
    for name in filterfalse(archives.IN_VOLUMES.match, _paths(layout, source, manifest)):
        path, saved = layout.root / name, source.root / name
        if name in (*_OF_THE_MACHINE, *protections, "store", archives.SETTINGS) or _is_same_file(path, saved):
            continue
        if name in _USER_FOLDERS and plan.is_elsewhere(name):
            report_warning(f"{path} is a link or a mount point, so it stays as it is, and in effect")
            continue
        protections_module.warn_of_replaced(layout, source, name)
        if presence.exists(saved):
            _copy(layout, saved, plan.add(name))
        elif path.exists() and not name.endswith(archives.SETTINGS):  # by which a surplus node is found and removed
            plan.add(name)
    if settings is not None:
        write_atomic(plan.add(archives.SETTINGS), msgspec.json.encode(settings))
    (store := plan.add("store")).mkdir(mode=0o700)
    _copy(layout, source.store, plan.scratch / "saved")  # opening a store writes to it
    try:
        contents = revisions.read_store(plan.scratch / "saved")
    except CorruptLogError as error:
        raise SnapshotError(f"the snapshot {source.root.name!r} is damaged: {error}") from error
    return plan, contents, store


def _prepare_volumes(
    plan: exchange.Exchange, layout: Layout, source: Layout, manifest: Manifest
) -> list[volumes.Refill]:
    copy = partial(_copy, layout, is_volume=True)
    folders = filter(archives.IN_VOLUMES.match, _paths(layout, source, manifest))
    return [refill for folder in folders for refill in volumes.prepare(plan, layout, source, folder, copy)]


def _paths(layout: Layout, source: Layout, manifest: Manifest) -> list[str]:
    return list(dict.fromkeys((*catalog.paths_of(layout, manifest), *catalog.paths_of(source, manifest))))


def _keep_removals(layout: Layout, source: Layout, saved: Booted) -> None:
    """Keep removed machines locked out. A snapshot must be able to mend a lost store, so that is only a warning."""
    try:
        if holds_store(layout.store):
            carry_removals(revisions.read_store(layout.store), layout, saved, source)
            return
        cause = "the store is gone"
    except (SextantError, CorruptLogError) as error:
        cause = str(error)
    if (load_settings(layout) or ClusterSettings()).advertise_address:
        remove = to_type("node", "remove", "NAME", layout=layout)
        report_warning(f"machines that were removed since the snapshot have access until '{remove}': {cause}")


def _keep_clients_blobs(plan: exchange.Exchange, layout: Layout) -> None:
    """Add the present blobs to the snapshot's if containerd's API has records, which no snapshot holds or replaces.

    All namespaces share one content store. The runtime's garbage collection then frees what no record refers to.
    """
    prepared = plan.replacements.get(archives.IMAGE_BLOBS)
    if prepared is None or not (layout.runtime / "containerd").exists():
        return
    prepared.mkdir(mode=0o700, exist_ok=True)
    for blob in (layout.root / archives.IMAGE_BLOBS).glob("*"):
        kept = prepared / blob.name
        if blob.is_file() and not kept.exists():
            try:
                kept.hardlink_to(blob)
            except OSError:  # the file system may have no hard links
                _copy(layout, blob, kept)
    make_durable(prepared)


def _copy(layout: Layout, source: Path, target: Path, *, is_volume: bool = False) -> None:
    """Copy without causing evictions. A stopped cluster may fill its disk, until what is replaced has been deleted."""
    floor = 0 if supervisor_pid(layout) is None else catalog.eviction_floor(layout, target.parent)
    copy_tree(source, target, is_volume=is_volume, floor=floor)


def _renumber(layout: Layout, saved: Booted, store: Path) -> None:
    """Write the new store. Its revision is noted beside the snapshots, in case the next restore cannot read it."""
    note = layout.snapshots / ".revision"
    known = max(saved[0].revision, int(note.read_text()) if note.exists() else 0)
    last = revisions.write_store(saved, store, revisions.last_revision(layout.store, known))
    fsync_dir(store)
    write_atomic(note, str(last))


def _finish(layout: Layout, stop_containers: Callable[[Layout], None]) -> None:
    if layout.restore_journal.exists():
        try:
            journal = msgspec.json.decode(layout.restore_journal.read_bytes(), type=_Journal)
        except msgspec.DecodeError as error:
            if not layout.restore_scratch.exists():  # it is that of 'sextant restore', which is repeated instead
                require_restore_finished(layout)
            raise SnapshotError(f"{layout.restore_journal} cannot be read: {error}") from error
        _roll_forward(layout, journal, stop_containers)
    exchange.clear(layout.root, catalog.paths_of(layout, Manifest(has_images=True)))


def _roll_forward(layout: Layout, journal: _Journal, stop_containers: Callable[[Layout], None]) -> None:
    is_supervised = supervisor_pid(layout) is not None
    if (marker := layout.restore_scratch / _PODS_RUN).exists():
        _stop_pods(layout, journal, stop_containers, is_supervised=is_supervised)
        marker.unlink()
    paths = catalog.paths_of(layout, journal.manifest)
    disks = DiskWatch(layout, paths)
    exchange.carry_out(layout.root, journal.places)
    for volume in journal.refills:
        volumes.refill(layout, Layout(catalog.existing(layout, journal.snapshot)), volume)
    record_restored(layout, paths)
    disks.require_same()
    history.record_restore(layout, journal.manifest.created)
    if journal.manifest.origin not in ("", str(layout.root)):
        relocate_telemetry(Layout(Path(journal.manifest.origin)), layout)
    if is_supervised and (settings := load_settings(layout)):  # else 'up' does it
        node_setup.set_up(layout, settings, stop_containers)
    layout.restore_journal.unlink()
    fsync_dir(layout.root)


def _stop_pods(
    layout: Layout, journal: _Journal, stop_containers: Callable[[Layout], None], *, is_supervised: bool
) -> None:
    manifest, settings = journal.manifest, load_settings(layout) or ClusterSettings()
    has_network = has_running_pods(layout) or (is_supervised and settings.node)
    pods.discard(
        [
            pod
            for node in node_layouts(layout)
            for pod in pods_of(node)
            if journal.restarts_all
            or pod.differs_from(manifest.containers)
            or (manifest.has_volumes and pod.uses_volume)
        ]
    )
    if journal.restarts_all and has_network:
        node_setup.take_down(layout, stop_containers)
        stop_containers(layout)
