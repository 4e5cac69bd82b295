"""Exchanging paths of a data directory for prepared copies, by renames that can be repeated after a kill.

Copies are prepared in ``.restoring/new`` beside the paths that they replace, so on the same file system.
"""

import errno
from collections.abc import Iterable
from pathlib import Path

import msgspec

from sextant._cluster.capture.copying import make_durable
from sextant._cluster.layout import RESTORE_SCRATCH as SCRATCH
from sextant._cluster.snapshots.catalog import SnapshotError
from sextant._shared.foundation.files.atomic import fsync_dir
from sextant._shared.foundation.files.inventory import is_broken_link
from sextant._shared.foundation.files.trees import remove_tree
from sextant._systems.containers.runtime.system.mounts import mount_points
from sextant._systems.etcd.disk.segment import OLDER_STORE, SCRATCH_PREFIX
from sextant._systems.etcd.migration_marker import MARKER
from sextant._systems.etcd.snapshot import ETCD_MEMBER

_NEVER_MOVED = (SCRATCH, "lost+found")
_NUMBER = "[0-9]" * 8
_OF_THE_STORE = (
    f"{_NUMBER}*.log",
    f"{_NUMBER}*.new",
    "lock",
    "mark",
    MARKER,
    ETCD_MEMBER,
    f"{OLDER_STORE}*",
    f"{SCRATCH_PREFIX}*",
)
"""The patterns of the store's own files, as in ``docs/format/store.md``, and of what a start would import."""
_OF_THE_REGISTRY = ("registry-format", "lock", "blobs", "ingest", "repositories", "dependencies", "audit.jsonl*")
_KEY_PAIRS = (
    "ca",
    "sa",
    "admin",
    "apiserver*",
    "controller-manager",
    "scheduler",
    "front-proxy-*",
    "node-*",
    "system-*",
)
_OF_THE_PKI = (
    *(f"{pair}.{suffix}" for pair in _KEY_PAIRS for suffix in ("crt", "key")),
    *("sa.pub", "node-*.epoch", "machine.key", "etcd", "ca-cross.pem", "rotation.json", "installing.json"),
)
_OF_THE_MESH = ("ca-key.pem", "ca-cert.pem", "ca-crl.pem", "cert-chain.pem", "root-cert.pem", ".ca-*", "config.yaml")
_OWN = {"store": _OF_THE_STORE, "registry": _OF_THE_REGISTRY, "pki": _OF_THE_PKI, "mesh": _OF_THE_MESH}


class Place(msgspec.Struct):
    """A directory, relative to the data directory, in which the entries ``names`` are exchanged; all if None."""

    directory: str
    names: list[str] | None


class Exchange:
    """The preparation of an exchange in the data directory ``root``. Nothing that the cluster uses is changed."""

    def __init__(self, root: Path) -> None:
        self._root, self._mounts = root, mount_points()
        self.places: list[Place] = []
        self.replacements: dict[str, Path] = {}
        """Where the replacement of each planned path is prepared."""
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
        self.require_reachable(name)
        if not (path.is_dir() and self.is_elsewhere(name)):
            return self.add_entry(name)
        self.require_replaceable(name)
        if name == "store":
            _require_no_lookalikes(path)
        self._place(name, None)
        (new := path / SCRATCH / "new").rmdir()
        self.replacements[name] = new
        return new

    def require_reachable(self, name: str) -> None:
        path = self._root / name
        if is_broken_link(path):
            raise SnapshotError(f"{path} is a link to {path.readlink()}, which is missing: mount its disk")

    def require_replaceable(self, name: str) -> None:
        """Raise if the contents of the path ``name`` are on an absent disk, or include a mount."""
        self.require_reachable(name)
        path = (self._root / name).resolve()
        if inside := [point for point in self._mounts if path in point.parents]:
            raise SnapshotError(f"{inside[0]} is a mount point, so {path} cannot be replaced: unmount it")

    def add_entry(self, name: str) -> Path:
        """Like ``add``, but a link is replaced itself, and its target stays as it is."""
        path = self._root / name
        if not path.is_symlink():
            self.require_replaceable(name)
            if path.resolve() in self._mounts:
                raise SnapshotError(f"{path} is a mount point, so it cannot be replaced: unmount it")
        names = self._place(str(Path(name).parent), []).names
        assert names is not None, "no path of a snapshot is inside another"
        names.append(path.name)
        self.replacements[name] = path.parent / SCRATCH / "new" / path.name
        return self.replacements[name]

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
        if not old.parent.exists():
            raise SnapshotError(f"the restore cannot finish until the disk of {directory} is mounted again")
        if old.exists():
            names = place.names if place.names is not None else _contents(root, place)
            for name in (name for name in names if name not in _NEVER_MOVED):
                _move_out(directory / name, old)
            fsync_dir(directory)
            old.rename(old.with_name("replaced"))  # from now on, an entry in the directory is a new one
            fsync_dir(old.parent)
        for path in sorted(new.glob("*")):
            if path.name not in _NEVER_MOVED and (place.names is not None or _is_own(place, path)):
                path.rename(directory / path.name)
        fsync_dir(directory)


def _contents(root: Path, place: Place) -> list[str]:
    return [path.name for path in (root / place.directory).iterdir() if _is_own(place, path)]


def _is_own(place: Place, path: Path) -> bool:
    """Whether an entry of a linked or mounted directory is the cluster's. The user may keep more on such a disk."""
    return any(map(path.match, _OWN.get(place.directory, ("*",))))


def _require_no_lookalikes(store: Path) -> None:
    for path in (*store.glob("*.log"), *store.glob("*.new")):
        if not any(map(path.match, _OF_THE_STORE)):
            raise SnapshotError(f"{path} is no file of the store, which would take it for one: move it elsewhere")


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
