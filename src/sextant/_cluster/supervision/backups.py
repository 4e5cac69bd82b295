"""Backing up, restoring and deleting a cluster's state, as root or rootless.

Files created by rootless containers belong to subordinate ids, so the command reruns itself as root of a user namespace
to access them.
"""

import io
import os
import shutil
import signal
import tempfile
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from functools import partial
from pathlib import Path
from typing import IO, Literal

import msgspec

from sextant._cluster import live_backup
from sextant._cluster.capture import last_backup, streams
from sextant._cluster.capture.boundary import Boundary
from sextant._cluster.capture.completeness import unusable_keys, warn_of_losses
from sextant._cluster.capture.consistency import note_inconsistent, note_omitted, warn_of_inconsistent, warn_of_omitted
from sextant._cluster.capture.copying import SPARE_BYTES, make_durable
from sextant._cluster.capture.disks import DiskWatch, require_present, require_targets, volume_places
from sextant._cluster.capture.index import Index
from sextant._cluster.capture.left_out_folders import left_out_folders
from sextant._cluster.capture.left_out_volumes import left_out_volumes
from sextant._cluster.capture.links import unsaved_targets
from sextant._cluster.capture.manifest import WITHDRAWING_VERSION
from sextant._cluster.capture.named_files import named_files
from sextant._cluster.capture.preconditions import new_paths, require_no_data_at, require_room_for
from sextant._cluster.capture.procedure import STAGING, Outcome, Request, capture
from sextant._cluster.capture.reading import Archive
from sextant._cluster.capture.sinks import ArchiveSink
from sextant._cluster.defaults.alertmanager import LAST_VALID
from sextant._cluster.defaults.config_files import relocate_telemetry
from sextant._cluster.ha.founding import REVISION_BUMP, export_running, export_stopped
from sextant._cluster.ha.member import member_file
from sextant._cluster.invocation import forget_advice, to_type
from sextant._cluster.keys.encrypted_objects import lacking_keys, missing_configuration
from sextant._cluster.keys.essentials import ENCRYPTION, NOT_BACKED_UP, losses
from sextant._cluster.layout import RESTORE_SCRATCH, Layout
from sextant._cluster.nodes.members import stored_nodes
from sextant._cluster.offsite.locations import destination_link, staging_directory
from sextant._cluster.settings import ClusterSettings, load_settings, require_restore_finished, supervisor_pid
from sextant._cluster.stores import record_restored
from sextant._cluster.supervision import archives
from sextant._cluster.supervision.archives import BackupError as BackupError  # noqa: PLC0414 - callers catch it here
from sextant._cluster.supervision.disk_floor import least_free_bytes
from sextant._cluster.supervision.forgetting import delete_cluster
from sextant._cluster.supervision.node_resources import has_running_pods
from sextant._cluster.supervision.orphans import leftovers
from sextant._cluster.supervision.read_back import verify_written
from sextant._cluster.supervision.snapshot_lock import locked
from sextant._cluster.systems import systems
from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.children.blocking import run_blocking
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.atomic import LockFile, fsync_dir, write_atomic
from sextant._shared.foundation.files.inventory import Inventory, is_empty
from sextant._shared.foundation.files.links import followed
from sextant._shared.foundation.files.trees import remove_path, remove_tree, tree_usage
from sextant._shared.foundation.reporting import report_progress, report_warning
from sextant._systems.containers.runtime.system import mounts
from sextant._systems.etcd.disk.wal import holds_store
from sextant._systems.etcd.engine import StoreError
from sextant._systems.etcd.errors import DiskFullError
from sextant._systems.etcd.local import FileLog
from sextant._systems.etcd.migration_marker import migrated_to
from sextant._systems.etcd.snapshot import advance_revision
from sextant._systems.kubernetes.node.volumes.privacy import require_private_link

LOGINS = "node/config.json"
"""The registry logins of this machine, which a backup holds and a snapshot does not."""
_SETTINGS = (
    "admission.yaml",
    "audit-policy.yaml",
    "authentication.yaml",
    "confinement.yaml",
    "encryption.yaml",
    "history.yaml",
    "scheduler.yaml",
    "runtime.toml",
    "kubelet.yaml",
    "backup.yaml",
    NOT_BACKED_UP,
    "outbound.json",
    "certs.d",
    LOGINS,
    "node/seccomp",
    "manifests",
    "images",
)
KEPT = ("pki", "store", archives.VOLUMES, "kubeconfig", "metrics", "mesh", "registry", "run/cluster.json", *_SETTINGS)
"""The paths that a backup includes, besides the systems' configuration files."""
_ALERT_RULES = "metrics/cluster-alerts.yaml"
"""The one file in ``metrics`` that users edit."""
_WORKER_KUBECONFIG = "node/kubeconfig"
"""The node's credentials. A control plane issues its own again; a machine that has joined cannot."""
_SHARED_WITH_THE_USER = ("metrics", "alertmanager")
"""The folders that may hold rules, templates and passwords, beside data that a backup leaves out."""
KNOWN = (
    "etcd",
    "runtime",
    "build-cache",
    "node",
    "nodes",
    "run",
    "logs",
    "telemetry",
    "alertmanager",
    LAST_VALID,
    "history",
    "image-policies.json",
    "approvals",
    "former-ports",
    "former-services",
    "set-aside",
    "snapshots",
    "telemetry.yaml.previous",
    "metrics.yaml.previous",
    RESTORE_SCRATCH,
    *KEPT,
)


def _configurations() -> list[str]:
    return [f"{system.name}.yaml" for system in systems()]


def _of_further_nodes(layout: Layout, *names: str) -> list[str]:
    """Return the paths ``names`` in each further node's directory, relative to the cluster's."""
    return [str(node.layout.root.relative_to(layout.root) / name) for node in stored_nodes(layout) for name in names]


class IncompleteError(BackupError):
    """The backup that ``done_as_root`` ran is written, and has said what it lacks."""


class _Journal(msgspec.Struct):
    """The paths that a restore creates or replaces, so that a retry can delete exactly those."""

    version: Literal[1]
    paths: list[bytes]


def is_data_directory(layout: Layout) -> bool:
    """Whether a directory is empty or is a cluster's data directory.

    Generic subdirectory names such as ``store`` and ``logs`` are not enough.
    """
    if any(map(presence.exists, (layout.cluster_file, layout.keeper_lock, layout.restore_journal))):
        return True
    if any(layout.snapshots.glob(f"*/{archives.MANIFEST}")):
        return True
    if layout.store.is_dir() and (layout.pki / "ca.crt").exists():
        return True
    return layout.root.is_dir() and all(path.is_dir() for path in presence.walk(layout.root))


def require_stopped(layout: Layout) -> None:
    if supervisor_pid(layout) is not None or leftovers(layout) or has_running_pods(layout):
        raise BackupError(f"the cluster in {layout.root} runs: stop it with '{to_type('down', layout=layout)}' first")


def save(layout: Layout, archive: Path, *, read_back: bool = False) -> list[str]:
    """Back up the cluster's state (the ``KEPT`` paths) to a tar archive, and return what that lacks, in words.

    It is written atomically, and only its owner can read it. With ``read_back``, it gets its name only once verified.
    """
    require_cluster(layout)
    is_file = not streams.is_stream(archive)
    target = followed(archive.absolute()) if is_file else archive
    if is_file:
        last_backup.require_same_disk(layout, target.parent)
    elif read_back:
        raise BackupError(f"{archive} is no regular file, so it cannot be read back")
    is_running = supervisor_pid(layout) is not None
    # a running cluster's backup has a lock of its own, which does not hold up snapshots
    lock = nullcontext() if is_running else locked(layout)
    with lock, _opened(layout, archive) as file:
        omitted = write_archive(layout, file, compress=archives.is_compressed(archive))
        if read_back:
            with _scratch(layout, is_running=is_running) as scratch:
                verify_written(file, archive, scratch)
    if is_file:
        last_backup.note_files(layout, target.parent, [target.name])
    return omitted


def _opened(layout: Layout, archive: Path) -> AbstractContextManager[IO[bytes]]:
    """Open a new archive, or the FIFO of a transfer."""
    if not (archive.parent == staging_directory(layout) and archive.is_fifo()):
        return archives.replacing(archive)
    descriptor = os.open(archive, os.O_WRONLY | os.O_NONBLOCK)  # it does not wait for a reader that has failed
    os.set_blocking(descriptor, True)
    return os.fdopen(descriptor, "wb")


def write_archive(layout: Layout, file: IO[bytes], *, compress: bool) -> list[str]:
    """Write a backup to ``file``, which need not be seekable; with ``compress``, as gzip. Return what it lacks."""
    require_cluster(layout)
    if is_on_outside_etcd(layout):
        report_warning("the objects are in etcd, not in this backup: use 'sextant store snapshot save'")
    is_running = supervisor_pid(layout) is not None
    for key in unusable_keys(layout):
        raise BackupError(f"{layout.root} lacks {key}: put the files back from a backup or another control plane")
    paths, omitted = _backed_up_paths(layout, is_running=is_running)
    left_out = last_backup.own_archives(layout, _destination_of(layout, file))
    version = WITHDRAWING_VERSION if is_running else archives.VERSION
    manifest = archives.Manifest(version, created=SystemClock().now(), origin=str(layout.root))
    with (
        _scratch(layout, is_running=is_running) as scratch,
        _staging(layout, scratch) if is_running else nullcontext(scratch) as staging,
        archives.writing(file, manifest, compress=compress) as tar,
        last_backup.compared(layout, paths),
    ):
        store = partial(steady_store, layout, is_running=is_running)
        floor = _staging_floor(layout, staging) if is_running else 0
        outcome = capture(
            Request(layout, paths, is_running, store, scratch, staging, floor), ArchiveSink(tar, left_out)
        )
        if outcome.needs.encrypted and not presence.has_settings(layout.root / ENCRYPTION):
            raise BackupError(missing_configuration(layout))
        lacking = lacking_keys(layout, outcome.needs.encrypted)
        volumes = left_out_data(layout, outcome)
        tar.index = Index(outcome.has_objects, outcome.volumes, outcome.inconsistent, outcome.withdrawn)
        tar.index.omitted = [*omitted, *volumes, *lacking]
    warn_of_losses(layout)
    warn_of_omitted([*volumes, *lacking])
    if volumes:
        report_progress(
            f"to accept that a path is not backed up, list it under 'paths' in {layout.root / NOT_BACKED_UP}"
        )
    warn_of_inconsistent(outcome.inconsistent)
    note_inconsistent(layout, outcome.inconsistent, lacking)
    note_omitted(layout, [*omitted, *volumes])
    return [*tar.index.omitted, *map(str, losses(layout))]


def left_out_data(layout: Layout, outcome: Outcome) -> list[str]:
    """Describe the volumes and host folders that the captured objects use, and that the capture lacks."""
    volumes = left_out_volumes(layout, outcome.needs.volumes, outcome.volumes)
    return [*volumes, *left_out_folders(layout, outcome.needs.writers, (*kept_paths(layout), *KNOWN))]


def _destination_of(layout: Layout, file: IO[bytes]) -> os.stat_result | None:
    """Return the status of the file in which the archive ends up, if that is known."""
    try:
        status = os.fstat(file.fileno())
    except io.UnsupportedOperation, AttributeError:  # a caller's own writer
        return None
    link = destination_link(layout)
    is_transfer = link.exists() and any(os.path.samestat(status, fifo.stat()) for fifo in link.parent.glob("backup.*"))
    return link.stat() if is_transfer else status


def _backed_up_paths(layout: Layout, *, is_running: bool) -> tuple[list[str], list[str]]:
    """Return the paths to save, and a description of each file that the cluster uses elsewhere. Warn of those."""
    paths = kept_paths(layout)
    if is_running:  # the blocks and write-ahead log of metrics fit together only while the server is stopped
        paths[paths.index("metrics")] = _ALERT_RULES
    if (load_settings(layout) or ClusterSettings()).joined:
        paths.append(_WORKER_KUBECONFIG)
    included, elsewhere = _named_by_settings(layout, paths)
    paths += included
    for file in elsewhere:
        report_warning(f"the settings name {file}, which is not in the backup: move it into the data directory")
    linked = [f"{target!r}, the target of the link {link!r}" for link, target in unsaved_targets(layout, paths).items()]
    warn_of_omitted(linked)
    return paths, [*linked, *(f"{str(file)!r}, which the settings name" for file in elsewhere)]


def _named_by_settings(layout: Layout, paths: list[str]) -> tuple[list[str], list[Path]]:
    """Return the user's further files that the settings name: those in the data directory, and those elsewhere."""
    settings = [*map(layout.root.joinpath, (*paths, "mesh/config.yaml")), *layout.root.glob("certs.d/*/hosts.toml")]
    own = [layout.root / name for name in (*paths, *KNOWN) if name in paths or name not in _SHARED_WITH_THE_USER]
    included, elsewhere = [], []
    for file in sorted(named_files(settings)):
        name = os.path.relpath(file, layout.root)
        if any(map(file.is_relative_to, own)):
            continue
        is_followed = Path(name).parts[0] not in _SHARED_WITH_THE_USER  # a confined system can make links there
        place = file.parent.resolve() / file.name if is_followed else file.resolve()
        if place == layout.root.resolve() / name:
            included.append(name)
        else:
            elsewhere.append(file)
    return included, elsewhere


def kept_paths(layout: Layout) -> list[str]:
    """Return the paths, relative to the data directory, that a backup includes if they exist."""
    return [*KEPT, *_configurations(), *_of_further_nodes(layout, archives.VOLUMES, "run/cluster.json")]


def require_cluster(layout: Layout) -> None:
    require_restore_finished(layout)
    if not layout.store.exists():
        require_present(layout, ())
        raise BackupError(f"there is no cluster in {layout.root}")


def is_on_outside_etcd(layout: Layout) -> bool:
    return _is_on_etcd(layout) and not member_file(layout).exists()


def steady_store(layout: Layout, scratch: Path, *, is_running: bool) -> Path:
    """Return the directory of an embedded store that has the cluster's objects and does not change.

    It is the cluster's own, or a copy in the empty directory ``scratch``.
    """
    if member_file(layout).exists():
        return (export_running if is_running else export_stopped)(layout, scratch)
    if not is_running or _is_on_etcd(layout) or (load_settings(layout) or ClusterSettings()).joined:
        return layout.store.resolve()
    return live_backup.fetch_store(layout, scratch)


def _is_on_etcd(layout: Layout) -> bool:
    settings = load_settings(layout)
    return bool((settings and settings.store and not settings.ha) or migrated_to(layout.store))


@contextmanager
def _scratch(layout: Layout, *, is_running: bool) -> Iterator[Path]:
    """Yield an empty directory for copies of the store. A stopped cluster can be saved from a full disk too."""
    needed = 2 * (tree_usage(layout.store.resolve())[0] + SPARE_BYTES)
    if not is_running and shutil.disk_usage(layout.run).free < needed:
        with tempfile.TemporaryDirectory(prefix="sextant-backup-") as directory:
            yield Path(directory)
        return
    with LockFile(layout.run / "backup.lock"):
        for stale in layout.run.glob("backup-*"):
            remove_tree(stale)
        with _emptied(layout.run / "backup-scratch") as scratch:
            yield scratch


def _staging(layout: Layout, scratch: Path) -> AbstractContextManager[Path]:
    """Provide a directory for copies of the files that pods are writing, on the volumes' disk if that takes writes."""
    volumes = layout.root / archives.VOLUMES
    if os.access(volumes, os.W_OK) and volumes.stat().st_dev != scratch.stat().st_dev:
        remove_path(volumes / STAGING)
        if shutil.disk_usage(volumes).free > SPARE_BYTES:
            return _emptied(volumes / STAGING)
    return nullcontext(scratch)


def _staging_floor(layout: Layout, staging: Path) -> int:
    """Let staged copies take half of the room above the eviction threshold: the pods and the archive need some too."""
    return (least_free_bytes(layout, staging) + shutil.disk_usage(staging).free) // 2


@contextmanager
def _emptied(directory: Path) -> Iterator[Path]:
    directory.mkdir(0o700)
    try:
        yield directory
    finally:
        remove_tree(directory)


def restore(layout: Layout, archive: Path) -> None:
    """Restore a backup into a directory without a cluster. It cannot be started until the restore completes.

    Raises:
        BackupError: a cluster exists there, or the archive is not a backup.

    """
    watch = DiskWatch(layout, KEPT)
    require_vacant(layout)
    with archives.reading(archive) as checked, LockFile(layout.create().run / "restore.lock"):
        require_vacant(layout)  # reading the archive may have taken minutes
        _undo_unfinished(layout)
        manifest = checked.manifest
        absent = [] if manifest.origin == str(layout.root) else checked.drop_linked_volumes()
        disks = _empty_disks(layout, checked)
        Boundary(layout.root, archive, disks).require_all(checked.entries())
        require_no_data_at(checked, layout.root)
        file_systems = require_room_for(checked, layout.root)
        _write_journal(layout, checked)
        archives.extract(checked, layout.root, disks)
        if manifest.origin:
            relocate_telemetry(Layout(Path(manifest.origin)), layout)
        _make_durable([layout.root, *file_systems])
        _bump_revision(layout)
        record_restored(layout)
        last_backup.forget_contents(layout)
        _expect_volumes(layout, absent)
        watch.require_same()
        layout.restore_journal.unlink()
        fsync_dir(layout.root)
    warn_of_losses(layout)
    warn_of_omitted(unusable_keys(layout))
    if not manifest.has_volumes:
        report_warning(f"{archive} has no volumes, since it was saved with --state-only")


def _expect_volumes(layout: Layout, names: list[str]) -> None:
    """Record volumes that the archive lacks, so that no pod starts on an empty one in their place."""
    for path in map(layout.root.joinpath, names):
        if not os.path.lexists(path):
            Inventory(path.parent.parent).expect(f"volumes/{path.name}")


def _bump_revision(layout: Layout) -> None:
    """Make the other machines, which may have outlived the lost one, list again. A damaged store is only warned of."""
    settings = load_settings(layout) or ClusterSettings()
    if not settings.advertise_address or _is_on_etcd(layout) or not holds_store(layout.store):
        return
    try:
        advance_revision(FileLog(layout.store), REVISION_BUMP)
    except DiskFullError as error:
        raise BackupError(f"the restored store cannot be written: {error}") from error
    except StoreError as error:
        report_warning(f"the restored store cannot be opened: {error}")


def require_vacant(layout: Layout) -> None:
    if layout.restore_scratch.exists():
        require_restore_finished(layout)
    if not layout.restore_journal.exists() and _is_occupied(layout):
        forget = forget_advice(layout)
        raise BackupError(f"there is a cluster in {layout.root}: choose another --data-dir, or {forget} first")


def _is_occupied(layout: Layout) -> bool:
    """Whether the directory has a store, or belongs to a machine whose objects are elsewhere, such as a worker."""
    if layout.store.exists() and not is_empty(layout.store):
        return True
    try:
        settings = load_settings(layout) or ClusterSettings()
    except msgspec.DecodeError:  # it may be a worker's
        return True
    return bool(settings.joined or settings.store or member_file(layout).exists())


def _linked_disks(layout: Layout) -> dict[Path, Path]:
    """Return the ``KEPT`` directories and the volumes that are links out of the data directory, with their targets."""
    root = layout.root.resolve()
    places = [*map(root.joinpath, KEPT), *volume_places(Layout(root))]
    require_targets(places)
    links = {path: path.resolve() for path in places if path.is_symlink() and path.is_dir()}
    return {link: target for link, target in links.items() if not target.is_relative_to(root)}


def _empty_disks(layout: Layout, archive: Archive) -> dict[Path, Path]:
    """Return the linked disks that a restore may fill. It overwrites nothing outside the data directory."""
    root, disks = layout.root.resolve(), {}
    for link, target in _linked_disks(layout).items():
        if is_empty(target):
            if link.parent.name == "volumes":
                require_private_link(link)
            disks[link] = target
        elif _has_contents(archive, f"{link.relative_to(root)}/"):
            raise BackupError(f"{link} is a link to {target}, which is not empty: empty it, or remove the link")
    return disks


def _has_contents(archive: Archive, folder: str) -> bool:
    return any(entry.name.startswith(folder) for entry in archive.entries())


def _undo_unfinished(layout: Layout) -> None:
    if not layout.restore_journal.exists():
        return
    forget = forget_advice(layout)
    try:
        journal = msgspec.json.decode(layout.restore_journal.read_bytes(), type=_Journal)
    except msgspec.DecodeError as error:
        raise BackupError(f"{layout.restore_journal} cannot be read: {error}: {forget} first") from error
    root, points, disks = layout.root.resolve(), mounts.mount_points(), _linked_disks(layout)
    for name in map(os.fsdecode, journal.paths):
        if not disks.keys().isdisjoint((root / name).parents):  # the user empties what is outside
            continue
        Boundary(root, layout.restore_journal).resolve_folder(name)
        if inside := [point for point in points if point.is_relative_to(root / name)]:
            raise BackupError(f"{inside[0]} is mounted over an unfinished restore: unmount it and {forget} first")
        delete_path(root / name)
    if root / layout.store.name not in disks:
        for path in layout.store.glob("*"):  # it was empty, and opening it has added files that the journal lacks
            if path.name != "lost+found":
                delete_path(path)


def _write_journal(layout: Layout, archive: Archive) -> None:
    """Write the restore journal: the paths that extracting will create, so that a retry can delete them."""
    paths = sorted(map(os.fsencode, new_paths(archive.entries(), layout.root)))
    write_atomic(layout.restore_journal, msgspec.json.encode(_Journal(1, paths)))


def _make_durable(file_systems: list[Path]) -> None:
    try:
        for directory in file_systems:
            make_durable(directory)
    except PermissionError:  # its restored mode shuts its owner out
        os.sync()


def forget(layout: Layout) -> None:
    """Delete all of the cluster's files. The directory stays if it contains anything else.

    No link is followed: the targets of links that stand for the cluster's files stay, and a warning names each.
    """
    delete_cluster(layout, (*KNOWN, *_configurations()))


def delete_path(path: Path) -> None:
    """Delete a file, a link or a whole directory, if it exists."""
    remove_path(path)


def done_as_root(layout: Layout, *words: str) -> bool:
    """Run ``sextant WORDS`` as root of the rootless node's user namespace, and return True.

    Return False without running it if this user is root or cannot run a rootless node; the caller then does the work
    itself.

    Raises:
        BackupError: the command failed; the message is its output.

    """
    if os.geteuid() == 0:
        return False
    from sextant._cluster.rootless.node import ensure_keeper, entering
    from sextant._cluster.rootless.support import missing

    if missing():
        return False
    keeper = ensure_keeper(layout.create())
    try:
        command = entering(keeper, [*words, "--data-dir", str(layout.root)])
        done = run_blocking(*command, timeout_seconds=None)
    finally:
        if supervisor_pid(layout) is None and not has_running_pods(layout):  # else the node lives in these namespaces
            os.kill(keeper, signal.SIGKILL)
    if done.returncode not in (exit_codes.OK, exit_codes.INCOMPLETE):
        raise BackupError(done.stderr.strip().removeprefix("error: "))
    if done.stderr:
        report_progress(done.stderr.removesuffix("\n"))
    if done.returncode == exit_codes.INCOMPLETE:
        raise IncompleteError("the backup is incomplete")
    return True
