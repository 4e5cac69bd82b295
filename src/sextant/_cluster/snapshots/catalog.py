"""The directory of snapshots: their names, and how one appears and disappears in a single rename."""

import contextlib
import errno
import re
import tempfile
from collections.abc import Iterator
from pathlib import Path

import msgspec

from sextant._cluster.capture.copying import make_durable
from sextant._cluster.invocation import to_type
from sextant._cluster.layout import Layout
from sextant._cluster.settings import load_settings, require_restore_finished
from sextant._cluster.supervision import archives, backups
from sextant._cluster.supervision.archives import Manifest
from sextant._cluster.supervision.disk_floor import least_free_bytes
from sextant._cluster.supervision.snapshot_lock import locked
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.atomic import fsync_dir, make_dir
from sextant._shared.foundation.files.trees import remove_tree
from sextant._systems.etcd.errors import DiskFullError

LEFT_OUT = ("metrics", backups.LOGINS)
"""The paths of a backup that no snapshot has. A restore in place leaves them, and an export passes no login on."""
_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}")
_SCRATCH = ".scratch-"


class SnapshotError(SextantError):
    """A snapshot cannot be saved, found or restored."""


def directory_of(layout: Layout, name: str) -> Path:
    """Return the directory of the snapshot ``name``, which need not exist. Raises if the name is not valid."""
    if not _NAME.fullmatch(name):
        raise SnapshotError(
            f"{name!r} is no name for a snapshot: use 1 to 63 ASCII letters, digits, '.', '_' and '-', "
            "beginning with a letter or digit"
        )
    return layout.snapshots / name


def snapshot_names(layout: Layout) -> list[str]:
    return [
        path.name for path in presence.entries(layout.snapshots) if _NAME.fullmatch(path.name) and presence.is_dir(path)
    ]


def existing(layout: Layout, name: str) -> Path:
    """Like ``directory_of``, and raise if there is no such snapshot."""
    if not presence.is_dir(directory := directory_of(layout, name)):
        known = ", ".join(snapshot_names(layout)) or "none"
        raise SnapshotError(f"there is no snapshot {name!r} in {layout.root} (there are: {known})")
    return directory


def read_manifest(directory: Path) -> Manifest:
    try:
        return archives.parse_manifest((directory / archives.MANIFEST).read_bytes(), directory)
    except FileNotFoundError as error:
        raise SnapshotError(f"{directory} is damaged: it has no {archives.MANIFEST}") from error


def write_manifest(directory: Path, manifest: Manifest) -> None:
    (path := directory / archives.MANIFEST).parent.mkdir(mode=0o700, exist_ok=True)
    path.write_bytes(msgspec.json.encode(manifest))


def paths_of(layout: Layout, manifest: Manifest) -> list[str]:
    """Return the paths that a snapshot with this manifest stands for. ``layout`` is a cluster's or a snapshot's."""
    paths = [name for name in backups.kept_paths(layout) if name not in LEFT_OUT]
    if not manifest.has_volumes:
        paths = [name for name in paths if not archives.IN_VOLUMES.match(name) and name not in ("registry", "images")]
    # records first: the runtime deletes a blob only after the records that name it
    return [*paths, *((archives.IMAGE_RECORDS, archives.IMAGE_BLOBS) if manifest.has_images else ())]


def eviction_floor(layout: Layout, directory: Path) -> int:
    """Return the bytes that a snapshot must leave free in ``directory``; 0 if there is no node that could evict."""
    settings = load_settings(layout)
    return least_free_bytes(layout, directory) if settings and settings.node else 0


@contextlib.contextmanager
def explaining_full_disk(layout: Layout, outcome: str, remedy: str = "") -> Iterator[None]:
    """Turn ENOSPC and EDQUOT into a ``SnapshotError`` that begins with ``outcome``, and names ``remedy`` too."""
    try:
        yield
    except (OSError, DiskFullError) as error:
        if isinstance(error, OSError) and error.errno not in (errno.ENOSPC, errno.EDQUOT):
            raise
        delete = to_type("snapshot", "delete", "NAME", layout=layout)
        raise SnapshotError(
            f"{outcome}: the disk has no room for it, or would come near the node's eviction threshold; "
            f"'{delete}' frees some{f', and {remedy}' if remedy else ''}"
        ) from error


@contextlib.contextmanager
def creating(layout: Layout, name: str) -> Iterator[Path]:
    """Yield an empty directory that becomes the snapshot ``name`` unless the block raises. Call it under the lock."""
    if (directory := directory_of(layout, name)).exists():
        delete = to_type("snapshot", "delete", name, layout=layout)
        raise SnapshotError(f"the snapshot {name!r} exists: choose another name, or '{delete}' first")
    with explaining_full_disk(layout, f"the snapshot {name!r} is not created"):
        make_dir(layout.snapshots)
        _remove_scratch(layout)
        scratch = Path(tempfile.mkdtemp(dir=layout.snapshots, prefix=_SCRATCH))
        try:
            yield scratch
            make_durable(scratch)
            scratch.rename(directory)
            fsync_dir(layout.snapshots)
        finally:
            _remove_scratch(layout)


def delete_snapshot(layout: Layout, name: str) -> None:
    existing(layout, name)
    with locked(layout):
        if _is_being_restored(layout, name):
            require_restore_finished(layout)
        _remove_scratch(layout)
        existing(layout, name).rename(layout.snapshots / f"{_SCRATCH}deleted")
        fsync_dir(layout.snapshots)
        _remove_scratch(layout)


def _is_being_restored(layout: Layout, name: str) -> bool:
    try:
        return msgspec.json.decode(layout.restore_journal.read_bytes(), type=dict[str, object]).get("snapshot") == name
    except FileNotFoundError, msgspec.DecodeError:
        return False


def _remove_scratch(layout: Layout) -> None:
    for scratch in layout.snapshots.glob(f"{_SCRATCH}*"):
        with contextlib.suppress(PermissionError):  # a rootless node's files: a command in its namespaces deletes them
            remove_tree(scratch)
