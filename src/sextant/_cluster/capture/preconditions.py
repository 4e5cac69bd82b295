"""What a restore checks and notes before it extracts anything."""

import collections
import functools
import itertools
import os
from collections.abc import Iterable
from pathlib import Path

from sextant._cluster.capture.errors import BackupError
from sextant._cluster.capture.reading import Archive
from sextant._cluster.capture.tar_trees import is_volume
from sextant._shared.foundation.files.inventory import is_empty
from sextant._shared.foundation.formats.tar.entries import DIRECTORY, HARDLINK, Entry

_OF_METRICS = ("metrics/log", "metrics/blocks", "metrics/wal")
_BLOCK_BYTES = 4096
_DISK_DEPTH = 5
"""The deepest place for a disk is ``nodes/NUMBER/node/volumes/NAME``."""


def unpacked_bytes(entry: Entry) -> int:
    """Return a member's disk usage, in whole blocks and without its holes."""
    blocks = entry.size // _BLOCK_BYTES + len(entry.sparse or ()) + 1
    return blocks * _BLOCK_BYTES


def require_no_data_at(archive: Archive, root: Path) -> None:
    """Raise if a volume or the metrics have outlived the store. No database survives files of two moments."""
    for member in archive.directories_in_reverse():
        name = member.entry.name
        if is_volume(name) or name in _OF_METRICS:
            path = root / name
            if path.is_dir() and not is_empty(path):
                raise BackupError(
                    f"nothing is restored: {path} has data, which may be newer than the backup's: "
                    f"move the contents of {path.parent} elsewhere, and put back afterwards what you want to keep"
                )


def require_room_for(archive: Archive, root: Path) -> list[Path]:
    """Raise unless each file system at or below ``root`` has room for its members. Return a directory on each."""

    @functools.lru_cache(maxsize=64)
    def device_of(top: tuple[str, ...]) -> int:
        path = root.joinpath(*top)
        place = next(filter(Path.is_dir, (path, *path.parents)))
        device = place.stat().st_dev
        places.setdefault(device, place)
        return device

    places: dict[int, Path] = {}
    sizes: collections.Counter[int] = collections.Counter()
    inodes: collections.Counter[int] = collections.Counter()
    for directory, entries in itertools.groupby(archive.entries(), _nearest_directory):
        device = device_of(tuple(directory.split("/")[:_DISK_DEPTH]))
        for entry in entries:
            if entry.kind != HARDLINK:
                sizes[device] += unpacked_bytes(entry)
                inodes[device] += 1
    for device, place in places.items():
        _require_room(place, sizes[device], inodes[device], archive.path)
    return list(places.values())


def _nearest_directory(entry: Entry) -> str:
    return entry.name if entry.kind == DIRECTORY else entry.name.rpartition("/")[0]


def _require_room(place: Path, size: int, inodes: int, archive: Path) -> None:
    disk = os.statvfs(place)
    free = disk.f_bavail * disk.f_frsize
    if disk.f_blocks and free < size:
        lack = f"{(size >> 20) + 1} MiB, and the disk of {place} has {free >> 20} MiB free"
    elif disk.f_files and disk.f_favail < inodes:
        lack = f"{inodes} inodes, and the disk of {place} has {disk.f_favail} free"
    else:
        return
    raise BackupError(f"nothing is restored: {archive} needs {lack}")


def new_paths(entries: Iterable[Entry], root: Path) -> set[str]:
    """Return the paths that extracting creates or replaces. A new directory stands for all its contents."""
    paths = set()
    covered = "/"
    for entry in entries:
        if not entry.name.startswith(covered):
            name = Path(entry.name)
            if new := next((path for path in (*reversed(name.parents), name) if not (root / path).is_dir()), None):
                paths.add(str(new))
                covered = f"{new}/"
    return paths
