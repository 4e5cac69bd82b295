"""Telling the mount point of an absent disk from an ordinary directory, by fstab(5)."""

import os
from pathlib import Path

from sextant._shared.foundation.files.mountinfo import _unescape, mount_table

FSTAB = Path("/etc/fstab")


def unmounted_disk(path: Path) -> Path | None:
    """Return a mount point of fstab, at or above ``path``, on which nothing is mounted."""
    real = Path(os.path.realpath(path))
    for point in _listed_points():
        # ismount misses a bind mount within one file system
        if (
            real.is_relative_to(point)
            and not os.path.ismount(point)
            and all(one.point != point for one in mount_table())
        ):
            return point
    return None


def describe(point: Path) -> str:
    return f"{point}, which {FSTAB} lists, is not mounted"


def _listed_points() -> list[Path]:
    """Return the mount points of lines such as ``UUID=5f0c /mnt/ssd ext4 nofail 0 2``."""
    try:
        lines = FSTAB.read_bytes().splitlines()
    except FileNotFoundError, PermissionError:
        return []
    rows = (line.split() for line in lines if not line.lstrip().startswith(b"#"))
    points = (Path(_unescape(os.fsdecode(row[1]))) for row in rows if row[1:] and row[2:3] != [b"swap"])
    # the point itself is not looked at: it may be of an unrelated file server that hangs
    return [Path(os.path.realpath(point.parent), point.name) for point in points if point.is_absolute() and point.name]
