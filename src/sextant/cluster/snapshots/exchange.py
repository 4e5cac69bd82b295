"""Exchanging paths of a data directory for prepared copies, by renames that can be repeated after a kill.

Copies are prepared in ``.restoring/new`` beside the paths that they replace, so on the same file system.
"""

import errno
from collections.abc import Iterable
from pathlib import Path

import msgspec

from sextant.cluster._capture.copying import make_durable
from sextant.cluster.layout import RESTORE_SCRATCH as SCRATCH
from sextant.cluster.snapshots.catalog import SnapshotError
from sextant.foundation.files import fsync_dir
from sextant.foundation.trees import remove_tree
from sextant.runtime.system.mounts import mount_points
from sextant.store.disk.segment import OLDER_STORE, SCRATCH_PREFIX
from sextant.store.migration_marker import MARKER
from sextant.store.snapshot import ETCD_MEMBER

_NEVER_MOVED = (SCRATCH, "lost+found")
_OF_THE_STORE = ("*.log", "*.new", "lock", "mark", MARKER, ETCD_MEMBER, f"{OLDER_STORE}*", f"{SCRATCH_PREFIX}*")
"""The patterns of the store's own files, as in ``docs/format/store.md``, and of what a start would import."""


class Place(msgspec.Struct):
    """A directory, relative to the data directory, in which the entries ``names`` are exchanged; all if None."""

    directory: str
    names: list[str] | None


class Exchange:
    """The preparation of an exchange in the data directory ``root``. Nothing that the cluster uses is changed."""

    def __init__(self, root: Path) -> None:
        self._root, self._mounts = root, mount_points()
        self.places: list[Place] = []
        self.scratch = root / SCRATCH
        self._place(".", [])

    def is_elsewhere(self, name: str) -> bool:
        """Whether the path ``name`` is a link or a mount point."""
        return (path := self._root / name).is_symlink() or path.resolve() in self._mounts

    def add(self, name: str) -> Path:
        """Plan to exchange the path ``name``, and return where to create its replacement. Without one it is removed.

        A directory that is a mount point or a link stays, and its contents are exchanged.
        """
        path = self._root / name
        if inside := [point for point in self._mounts if path.resolve() in point.parents]:
            raise SnapshotError(f"{inside[0]} is a mount point, so {path} cannot be replaced: unmount it")
        if path.is_dir() and self.is_elsewhere(name):
            self._place(name, None)
            (new := path / SCRATCH / "new").rmdir()
            return new
        if path.resolve() in self._mounts:
            raise SnapshotError(f"{path} is a mount point, so it cannot be replaced: unmount it")
        names = self._place(str(Path(name).parent), []).names
        assert names is not None, "no path of a snapshot is inside another"
        names.append(path.name)
        return path.parent / SCRATCH / "new" / path.name

    def _place(self, directory: str, names: list[str] | None) -> Place:
        if known := next((place for place in self.places if place.directory == directory), None):
            return known
        for folder in (*reversed(Path(directory, SCRATCH, "old").parents), Path(directory, SCRATCH, "old")):
            (self._root / folder).mkdir(mode=0o700, exist_ok=True)
        (self._root / directory / SCRATCH / "new").mkdir()
        self.places.append(Place(directory, names))
        return self.places[-1]

    def make_durable(self) -> None:
        directories = (self._root / place.directory for place in self.places)
        for directory in {directory.stat().st_dev: directory for directory in directories}.values():
            make_durable(directory)


def carry_out(root: Path, places: Iterable[Place]) -> None:
    """Move the present entries out and the prepared ones in, or whatever of that remains to be done."""
    for place in places:
        directory = root / place.directory
        old, new = directory / SCRATCH / "old", directory / SCRATCH / "new"
        if old.exists():
            names = place.names if place.names is not None else _contents(root, place)
            for name in (name for name in names if name not in _NEVER_MOVED):
                _move_out(directory / name, old)
            fsync_dir(directory)
            old.rename(old.with_name("replaced"))  # from now on, an entry in the directory is a new one
            fsync_dir(old.parent)
        for path in sorted(new.glob("*")):
            if path.name not in _NEVER_MOVED:
                path.rename(directory / path.name)
        fsync_dir(directory)


def _contents(root: Path, place: Place) -> list[str]:
    """Return the names of a directory's entries. Of a disk that holds the store, only the store's own files count."""
    patterns = _OF_THE_STORE if place.directory == "store" else ("*",)
    return [path.name for path in (root / place.directory).iterdir() if any(map(path.match, patterns))]


def _move_out(path: Path, old: Path) -> None:
    try:
        path.rename(old / path.name)
    except OSError as error:
        if error.errno == errno.EXDEV:  # overlayfs renames no directory of a lower layer, as of a container's image
            remove_tree(path)
        elif error.errno != errno.ENOENT:
            raise


def clear(root: Path, paths: Iterable[str]) -> None:
    """Delete the scratch directories of a finished or abandoned exchange of ``paths``, that of ``root`` last."""
    candidates = {directory / SCRATCH for name in paths for directory in (root / name, (root / name).parent)}
    further = (*root.glob(f"nodes/*/*/{SCRATCH}"), *root.glob(f"nodes/*/node/volumes/{SCRATCH}"))
    for scratch in (*(candidates - {root / SCRATCH}), *further, root / SCRATCH):
        if scratch.is_dir():
            remove_tree(scratch)
