"""The record of what the last backup held and where archives went, as in ``docs/format/archive.md``.

An unmounted disk looks like an empty directory. Only a comparison with the last backup shows that a part of a volume or
a destination has gone. Backups then fail, until the disk is back or ``give_up`` accepts the change.
"""

import contextlib
import fcntl
import os
import stat
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Literal

import msgspec

from sextant._cluster.capture.disks import volume_places
from sextant._cluster.capture.errors import BackupError
from sextant._cluster.capture.walking import LeftOut
from sextant._cluster.invocation import to_type
from sextant._cluster.layout import Layout
from sextant._cluster.stores import STORES
from sextant._shared.foundation.files.atomic import make_dir, write_if_changed
from sextant._shared.foundation.reporting import report_warning
from sextant._systems.containers.runtime.system import mounts

_MOST_ARCHIVES = 1000
_MOST_DESTINATIONS = 100


class _Archive(msgspec.Struct, frozen=True, array_like=True):
    name: bytes
    stamp: str = ""
    """Identifies a local file under any name, for as long as it is unchanged."""


class _Destination(msgspec.Struct):
    mount_point: bytes = b""
    archives: list[_Archive] = []


class _Record(msgspec.Struct):
    """Paths are bytes, since they need not be UTF-8."""

    version: Literal[1]
    paths: list[bytes] = []
    disks: list[bytes] = []
    destinations: dict[bytes, _Destination] = {}


def _file(layout: Layout) -> Path:
    return layout.run / "last-backup-contents.json"


def _read(layout: Layout) -> _Record:
    try:
        return msgspec.json.decode(_file(layout).read_bytes(), type=_Record)
    except FileNotFoundError:
        return _Record(1)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        remedy = "check that the disks of the volumes and the backups are mounted, and delete the file"
        raise BackupError(f"{_file(layout)} cannot be read: {error}: {remedy}") from error


@contextlib.contextmanager
def _editing(layout: Layout) -> Iterator[_Record]:
    with _file(layout).with_suffix(".lock").open("ab") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        record = _read(layout)
        yield record
        write_if_changed(_file(layout), msgspec.json.encode(record))


@contextlib.contextmanager
def _warning_if_unrecorded() -> Iterator[None]:
    """Let a backup succeed without its record: a stopped cluster can be saved from a full disk."""
    try:
        yield
    except OSError as error:
        report_warning(f"the next backup cannot be compared with this one: {error}")


def _advice(layout: Layout, path: Path) -> str:
    return f"Mount the disk; if the change is intended, run '{to_type('start-afresh', str(path), layout=layout)}'"


@contextlib.contextmanager
def compared(layout: Layout, paths: Sequence[str]) -> Iterator[None]:
    """Compare the backup of the relative ``paths`` that the block makes with the last one, and then record it."""
    last = _read(layout)
    disks = _require_disks(layout, paths, last.disks)
    for path in (layout.root / os.fsdecode(name) for name in last.paths):
        if not path.exists():
            report_warning(f"the last backup held {path}, which has gone")
    yield
    disks = _require_disks(layout, paths, disks)
    with _warning_if_unrecorded(), _editing(layout) as record:
        record.paths = [os.fsencode(name) for name in paths if (layout.root / name).exists()]
        record.disks = disks


def forget_contents(layout: Layout) -> None:
    """Compare the next backup with none: a restore has put the files of all disks into plain directories."""
    if _file(layout).exists():
        with _editing(layout) as record:
            record.paths = []
            record.disks = []


def _require_disks(layout: Layout, paths: Sequence[str], expected: list[bytes]) -> list[bytes]:
    """Return the mount points in ``paths``. Raise if an expected one is absent, unless its volume has been deleted."""
    volumes = volume_places(layout)
    folders = {place for place in volumes if place.name == "volumes"}
    trees = {*map(layout.root.joinpath, paths), *volumes} - folders
    in_inventories = {*volumes, *map(layout.root.joinpath, STORES)}
    disks = _mounted_in(trees) - in_inventories
    for disk in (layout.root / os.fsdecode(name) for name in expected):
        if disk not in disks and not trees.isdisjoint((disk, *disk.parents)):
            raise BackupError(f"{disk} is missing: a disk was mounted there, and has gone. {_advice(layout, disk)}")
    return sorted(os.fsencode(disk.relative_to(layout.root)) for disk in disks)


def _mounted_in(trees: Iterable[Path]) -> set[Path]:
    by_real_path = {tree.resolve(): tree for tree in trees if tree.is_dir()}
    return {
        by_real_path[top] / point.relative_to(top)
        for point in mounts.mount_points()
        for top in by_real_path.keys() & {point, *point.parents}
    }


def _key(destination: Path | str) -> bytes:
    return os.fsencode(os.path.normpath(destination) if isinstance(destination, Path) else destination)


def _mount_point(directory: Path) -> bytes:
    return os.fsencode(max(filter(directory.resolve().is_relative_to, mounts.mount_points()), default="/"))


def _stamp(status: os.stat_result) -> str:
    return f"{status.st_ino} {status.st_size} {status.st_mtime_ns}"


def note_files(layout: Layout, directory: Path, names: Iterable[str]) -> None:
    """Record archives that are in a local directory."""
    with _warning_if_unrecorded():
        archives = [_Archive(os.fsencode(name), _stamp((directory / name).stat())) for name in names]
        _note(layout, directory, _Destination(_mount_point(directory), archives))


def note_upload(layout: Layout, folder: str, name: str) -> None:
    with _warning_if_unrecorded():
        _note(layout, folder, _Destination(archives=[_Archive(name.encode())]))


def _note(layout: Layout, destination: Path | str, new: _Destination) -> None:
    with _editing(layout) as record:
        earlier = record.destinations.pop(_key(destination), _Destination())
        archives = list(dict.fromkeys([*earlier.archives, *new.archives[-_MOST_ARCHIVES:]]))
        record.destinations[_key(destination)] = _Destination(new.mount_point, archives[-_MOST_ARCHIVES:])
        record.destinations = dict(list(record.destinations.items())[-_MOST_DESTINATIONS:])


def written_to(layout: Layout, destination: Path | str) -> list[str]:
    """Return the names of the archives that went to a directory or an S3 folder, including expired ones."""
    known = _read(layout).destinations.get(_key(destination), _Destination())
    return [os.fsdecode(archive.name) for archive in known.archives]


def _has_lost_archives(layout: Layout, directory: Path) -> bool:
    names = written_to(layout, directory)
    return bool(names) and not any((directory / name).exists() for name in reversed(names))


def require_archives(layout: Layout, directory: Path) -> None:
    """Raise if archives were written to a directory, and none is there."""
    if _has_lost_archives(layout, directory):
        raise BackupError(f"all archives that were written to {directory} have vanished. {_advice(layout, directory)}")


def require_same_disk(layout: Layout, directory: Path) -> None:
    """Raise if a directory's archives have vanished with their disk. A user may well move single archives away."""
    known = _read(layout).destinations.get(_key(directory))
    if known and Path(os.fsdecode(known.mount_point)) in _unmounted_above(directory):
        require_archives(layout, directory)


def _unmounted_above(directory: Path) -> set[Path]:
    real = directory.resolve()
    return {real, *real.parents} - {Path("/"), *mounts.mount_points()}


def own_archives(layout: Layout, unfinished: os.stat_result | None) -> LeftOut:
    """Return a test for this cluster's earlier archives and the one being written. No name decides it."""
    stamps = {archive.stamp for one in _read(layout).destinations.values() for archive in one.archives}
    inodes = {stamp.partition(" ")[0] for stamp in stamps}
    suspects = {int(inode) for inode in inodes if inode.isdecimal()} | ({unfinished.st_ino} if unfinished else set())

    def is_archive(status: os.stat_result) -> bool:
        if status.st_ino not in suspects or not stat.S_ISREG(status.st_mode):
            return False
        return _stamp(status) in stamps or (unfinished is not None and os.path.samestat(status, unfinished))

    return is_archive


def is_missed(layout: Layout, path: Path) -> bool:
    """Whether ``path`` is a disk of the last backup that is not mounted, or a destination without its archives."""
    was_disk = os.fsencode(os.path.relpath(path, layout.root)) in _read(layout).disks
    return (was_disk and path.resolve() not in mounts.mount_points()) or _has_lost_archives(layout, path)


def give_up(layout: Layout, path: Path) -> None:
    """Stop expecting a disk or archives at ``path``."""
    with _editing(layout) as record:
        record.disks = [name for name in record.disks if name != os.fsencode(os.path.relpath(path, layout.root))]
        if record.destinations.pop(_key(path), None):
            make_dir(path)
