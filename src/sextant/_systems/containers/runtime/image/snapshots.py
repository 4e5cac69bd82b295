"""The snapshotter: unpacked layers, and the container root file systems built on them.

Promises: a committed snapshot is immutable and named by its chain id; a root file system stays mounted while its
container exists and can be remounted after a restart. Does not: unpack layers (``unpack`` does) or decide what is
unused. Upstream counterpart: containerd's overlayfs and native snapshotters.
"""

import contextlib
import itertools
import logging
import os
import re
import threading
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import orjson

from sextant._shared.foundation.children.blocking import run_blocking
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.trees import remove_tree, tree_usage
from sextant._shared.foundation.records import from_record
from sextant._systems.containers.runtime.errors import FailedPreconditionError, InternalError, NotFoundError
from sextant._systems.containers.runtime.keep_id import trees
from sextant._systems.containers.runtime.keep_id.ids import ROOT, KeptUser
from sextant._systems.containers.runtime.system.mounts import bind, mount_overlay, unmount
from sextant._systems.containers.runtime.unpack.layer import OPAQUE_XATTR
from sextant._systems.containers.runtime.unpack.merge import adopt_directories, merge_layers
from sextant._systems.containers.runtime.unpack.worker import sync_file_system

logger = logging.getLogger("sextant.runtime.snapshots")

CLIENT_OWNER = "containerd"
"""The first part of the keys of snapshots that clients of containerd's API have made."""
KEPT_PREFIX = "kept-"
"""The beginning of the keys of writable layers that outlast a container's restart."""
PINNED_OWNER = "pinned"
"""The first part of the keys of writable layers that outlast their pods. Only their maker deletes them."""
_OWN_NAME = re.compile(r"(new-)?[0-9]+")
_OWN_ENTRIES = frozenset({"fs", "work", "rootfs", "meta.json", "committing"})
_COPY_PREFIX = "fs-"
"""The beginning of the names of a layer's copies for kept users."""


@dataclass(frozen=True, slots=True)
class Snapshot:
    """A snapshot, stored in ``<number>/fs``: a committed image layer on ``parent``, or a container's writable layer."""

    key: str
    number: int
    parent: str
    kind: str
    size: int = 0


def _read(directory: Path) -> Snapshot | None:
    """Read a snapshot's metadata; None if a crash left it incomplete. Such layers are unpacked again on demand."""
    if directory.name.startswith("new-") or not presence.exists(directory / "meta.json"):
        return None
    try:
        return from_record(Snapshot, orjson.loads((directory / "meta.json").read_bytes()))
    except (orjson.JSONDecodeError, TypeError) as problem:
        logger.warning("snapshot %s is damaged, so neither it nor those above it are used: %s", directory, problem)
        return None


def read_snapshots(directory: Path, kind: str) -> dict[str, Snapshot]:
    """Return, by key, the snapshots of one ``kind`` in the directory of a snapshotter that may be changing it."""
    snapshots = {}
    for metadata in presence.glob(directory, "[0-9]*/meta.json"):
        with contextlib.suppress(FileNotFoundError):
            if (snapshot := _read(metadata.parent)) and snapshot.kind == kind:
                snapshots[snapshot.key] = snapshot
    return snapshots


def has_native_snapshots(directory: Path) -> bool:
    """Whether the native snapshotter has left a writable snapshot, whose files an overlay would hide."""
    roots = (directory / str(snapshot.number) / "rootfs" for snapshot in read_snapshots(directory, "active").values())
    return any(not root.is_mount() and presence.entries(root) for root in roots)


def _is_unfinished(directory: Path) -> bool:
    """Whether a snapshot directory without valid metadata is an unfinished snapshot, with no foreign files in it."""
    return all(entry.name in _OWN_ENTRIES or entry.name.startswith(_COPY_PREFIX) for entry in directory.iterdir())


class Snapshotter:
    """The overlayfs or native snapshotter, which stores snapshots below ``directory``.

    If ``use_overlay`` is false, layers are copied instead (the native snapshotter). The constructor deletes unfinished
    snapshots; anything else in the directory is kept, with a warning. If ``layers`` names another snapshotter's
    directory, this one holds only writable snapshots, and builds them on the committed ones there.
    """

    def __init__(self, directory: Path, *, use_overlay: bool, layers: Path | None = None) -> None:
        self.directory = directory
        self._layers = layers or directory
        self.use_overlay = use_overlay
        directory.mkdir(parents=True, exist_ok=True, mode=0o711)
        self._snapshots: dict[str, Snapshot] = {}
        self._still_mounted: set[Path] = set()
        self._copying = threading.Lock()
        self._load()
        taken = (
            int(child.name.removeprefix("new-")) for child in directory.iterdir() if _OWN_NAME.fullmatch(child.name)
        )
        self._numbers = itertools.count(max(taken, default=0) + 1)

    def _undo_commits(self) -> None:
        """Give writable snapshots back the files that an interrupted ``commit`` had moved to an unfinished layer."""
        for note in presence.glob(self.directory, "[0-9]*/committing"):
            snapshot, name = _read(note.parent), note.read_text()
            moved = self.directory / name / "fs"
            if (
                snapshot
                and _OWN_NAME.fullmatch(name)
                and presence.exists(moved)
                and not presence.exists(self.files(snapshot))
            ):
                moved.rename(self.files(snapshot))
            note.unlink()

    def _load(self) -> None:
        self._undo_commits()
        for child in self.directory.iterdir():
            is_numbered = _OWN_NAME.fullmatch(child.name) and child.is_dir() and not child.is_symlink()
            if is_numbered and (snapshot := _read(child)):
                self._snapshots[snapshot.key] = snapshot
            elif is_numbered and _is_unfinished(child):
                unmount(child / "rootfs")
                remove_tree(child)
            else:
                logger.warning(
                    "%s is no snapshot, and is left alone: give the snapshotter a directory of its own", child
                )
        while True:
            keys = {"", *self._visible()}
            orphans = [snapshot.key for snapshot in self._snapshots.values() if snapshot.parent not in keys]
            if not orphans:
                return
            for key in orphans:
                self.remove(key)

    def _visible(self) -> Mapping[str, Snapshot]:
        """Return this snapshotter's snapshots and those that it may build on, by key."""
        if self._layers == self.directory:
            return self._snapshots
        return read_snapshots(self._layers, "committed") | self._snapshots

    def get(self, key: str) -> Snapshot | None:
        return self._snapshots.get(key) or self._visible().get(key)

    def all(self) -> list[Snapshot]:
        return list(self._visible().values())

    def number(self) -> int:
        return next(self._numbers)

    def new_layer(self) -> Path:
        """Create an empty directory to unpack a layer into.

        The caller must then call ``commit_layer`` or ``abandon``.
        """
        path = self.directory / f"new-{self.number()}"
        (path / "fs").mkdir(parents=True)
        (path / "fs").chmod(0o755)
        path.chmod(0o711)
        return path

    def commit_layer(self, path: Path, chain_id: str, parent: str, applied: dict[str, Any]) -> Snapshot:
        """Commit the layer unpacked at ``path`` as the snapshot ``chain_id``.

        The snapshot ``parent`` must be committed.

        ``applied`` is the result of unpacking: the layer's ``size``, and the ``implied`` directories that had no tar
        entry.
        """
        if chain_id in self._snapshots:
            self.abandon(path)
            return self._snapshots[chain_id]
        if parent and parent not in self._snapshots:
            raise FailedPreconditionError(f"snapshot {chain_id}: parent {parent} is not committed")
        lowers = [self._fs(snapshot) for snapshot in self._chain(parent)]
        adopt_directories(path / "fs", applied["implied"], lowers)
        number = int(path.name.removeprefix("new-"))
        snapshot = Snapshot(chain_id, number, parent, "committed", applied["size"])
        self._publish(path, snapshot)
        return snapshot

    def abandon(self, path: Path) -> None:
        remove_tree(path)

    def _publish(self, path: Path, snapshot: Snapshot) -> None:
        fields = {name: getattr(snapshot, name) for name in ("key", "number", "parent", "kind", "size")}
        (path / "meta.json").write_bytes(orjson.dumps(fields))
        path.rename(self.directory / str(snapshot.number))
        self._snapshots[snapshot.key] = snapshot

    def prepare(self, key: str, parent: str) -> Path:
        """Make a writable snapshot above ``parent`` and mount it; returns the root file system's directory."""
        if parent and self.get(parent) is None:
            raise NotFoundError(f"snapshot {parent} does not exist")
        snapshot = Snapshot(key, self.number(), parent, "active")
        path = self.directory / f"new-{snapshot.number}"
        for name, mode in (("fs", 0o755), ("work", 0o711), ("rootfs", 0o755)):
            (path / name).mkdir(parents=True)
            (path / name).chmod(mode)
        path.chmod(0o711)
        if not self.use_overlay:
            merge_layers([self._fs(layer) for layer in reversed(self._chain(parent))], path / "rootfs")
        self._publish(path, snapshot)
        return self.mount(key)

    def mount(self, key: str) -> Path:
        """Mount an active snapshot. Idempotent."""
        snapshot = self._snapshots.get(key)
        if snapshot is None:
            raise NotFoundError(f"snapshot {key} does not exist")
        target = self.directory / str(snapshot.number) / "rootfs"
        if self.use_overlay and not target.is_mount():
            own = os.path.relpath(target.parent.resolve(), self._layers.resolve())
            mount_overlay(self._layers, self._lowers(snapshot), f"{own}/fs", f"{own}/work", target)
        return target

    def keep_user(self, key: str, user: KeptUser) -> None:
        """Store a writable snapshot that no process uses as ``user``'s namespace needs it, and mount it again."""
        snapshot = self._snapshots[key]
        own = self.directory / str(snapshot.number)
        record = trees.read_record(own) or trees.Record(ROOT)
        if record.user == user and not record.pending:
            return
        for layer in self._chain(snapshot.parent) if self.use_overlay else ():
            self._files_for(layer, user)
        unmount(own / "rootfs")
        trees.exchange(self.files(snapshot), user, own)
        if trees.kept_user(own) != user:
            raise FailedPreconditionError(f"the file system of {self.directory} has no extended attributes")
        self.mount(key)

    def _files_for(self, layer: Snapshot, user: KeptUser) -> str:
        """Return the relative path of a layer's files for a kept user. A copy is made once, and goes with the layer."""
        if user == ROOT:
            return f"{layer.number}/fs"
        name = f"{layer.number}/{_COPY_PREFIX}{user.uid}-{user.gid}"
        copy, partial = self._layers / name, self._layers / f"{name}.new"
        with self._copying:
            if not copy.exists():
                remove_tree(partial, ignore_errors=True)
                command = ("cp", "-a", "--preserve=xattr", "--reflink=auto", "--", self._fs(layer), partial)
                if (done := run_blocking(*command, timeout_seconds=None)).returncode:
                    remove_tree(partial, ignore_errors=True)
                    raise InternalError(f"failed to copy a layer for user {user.uid}: {done.stderr.strip()[-500:]}")
                trees.exchange_copy(partial, ROOT, user)
                sync_file_system(partial)
                partial.rename(copy)
        return name

    def commit(self, key: str, name: str) -> None:
        """Turn the writable snapshot ``key`` into the committed snapshot ``name``, by way of ``commit_layer``."""
        unmount(self.files(self._snapshots[key]).with_name("rootfs"))
        self._move_to_layer(key, name)
        self.remove(key)

    def commit_mounted(self, key: str, name: str) -> Path:
        """Commit an overlay that stays mounted, and return the directory that ``remove_mounted`` is to be given."""
        path = self.files(self._snapshots[key]).parent
        self._move_to_layer(key, name)
        self._still_mounted.add(path)
        del self._snapshots[key]
        (path / "meta.json").unlink()
        return path

    def remove_mounted(self, path: Path) -> None:
        unmount(path / "rootfs")
        remove_tree(path, ignore_errors=True)
        self._still_mounted.discard(path)

    def _move_to_layer(self, key: str, name: str) -> None:
        snapshot = self._snapshots[key]
        files = self.files(snapshot)
        applied = {"size": self.usage(key)[0], "implied": []}
        if not self.use_overlay:  # a whole tree, in which deleted files have left no whiteouts
            os.setxattr(files, OPAQUE_XATTR, b"y")
        path = self.new_layer()
        files.with_name("committing").write_text(path.name)
        sync_file_system(files)
        files.rename(path / "fs")
        try:
            self.commit_layer(path, name, snapshot.parent, applied)
        except BaseException:
            (path / "fs").rename(files)
            self.abandon(path)
            raise

    def files(self, snapshot: Snapshot) -> Path:
        """Return the directory with a snapshot's own files."""
        if snapshot.kind == "committed":
            return self._fs(snapshot)
        return self.directory / str(snapshot.number) / ("fs" if self.use_overlay else "rootfs")

    def mount_mapped(self, key: str, user_namespace: Path, owner: tuple[int, int], target: Path) -> None:
        """Move the unused writable snapshot ``key`` to ``target``, as an idmapped mount for ``user_namespace``.

        ``owner`` is the host UID and GID that the overlay's writable directory is given.
        """
        snapshot = self._snapshots[key]
        own = self.directory / str(snapshot.number)
        if not self.use_overlay:
            bind(own / "rootfs", target, user_namespace)
            return
        unmount(own / "rootfs")
        os.chown(own / "fs", *owner)
        layers = target.with_name("layers")
        layers.mkdir()
        bind(self._layers, layers, user_namespace, recursive=False)
        try:
            mount_overlay(layers, self._lowers(snapshot), str(own / "fs"), str(own / "work"), target)
        finally:
            unmount(layers)

    def _lowers(self, snapshot: Snapshot) -> list[str]:
        user = trees.kept_user(self.directory / str(snapshot.number))
        return [self._files_for(layer, user) for layer in self._chain(snapshot.parent)] or [self._empty()]

    def unmount_all(self) -> None:
        """Unmount every writable snapshot. ``mount`` can remount each one."""
        for path in list(self._still_mounted):
            self.remove_mounted(path)
        for snapshot in self.all():
            if snapshot.kind == "active":
                unmount(self.directory / str(snapshot.number) / "rootfs")

    def remove(self, key: str) -> None:
        """Unmount and delete a snapshot. Idempotent."""
        if path := self.retire(key):
            remove_tree(path)

    def retire(self, key: str) -> Path | None:
        """Unmount and forget a snapshot, and return the directory that is left to delete; None if there is none."""
        snapshot = self._snapshots.pop(key, None)
        if snapshot is None:
            return None
        path = self.directory / str(snapshot.number)
        unmount(path / "rootfs")
        # Without its metadata the directory is removed at the next start. Unlike a rename, this needs no free space.
        (path / "meta.json").unlink(missing_ok=True)
        return path

    def usage(self, key: str) -> tuple[int, int]:
        """Walk a writable snapshot and return its bytes and inodes; zero if it was removed."""
        snapshot = self._snapshots.get(key)
        if snapshot is None:
            return 0, 0
        return tree_usage(self.files(snapshot))

    def is_parent(self, chain_id: str) -> bool:
        return any(snapshot.parent == chain_id for snapshot in self.all())

    def _chain(self, key: str) -> Sequence[Snapshot]:
        """Return a snapshot and its ancestors, topmost first."""
        found: list[Snapshot] = []
        visible = self._visible()
        while key:
            found.append(visible[key])
            key = found[-1].parent
        return found

    def _fs(self, snapshot: Snapshot) -> Path:
        return self._layers / str(snapshot.number) / "fs"

    def _empty(self) -> str:
        # overlayfs wants at least one lower directory; "0" is never a snapshot's number
        (self._layers / "0" / "fs").mkdir(parents=True, exist_ok=True)
        meta = {"key": "empty", "number": 0, "parent": "", "kind": "committed", "size": 0}
        (self._layers / "0" / "meta.json").write_bytes(orjson.dumps(meta))
        return "0/fs"
