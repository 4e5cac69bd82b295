"""Which file system a directory is on: a store needs one whose fsync and locks mean what they say."""

import os
from pathlib import Path

from sextant.foundation.aio import PAGE_BYTES
from sextant.foundation.errors import SextantError

MOUNTINFO = Path("/proc/self/mountinfo")
NETWORK = frozenset(
    {
        "afs",
        "beegfs",
        "ceph",
        "cifs",
        "coda",
        "fuse.ceph",
        "fuse.glusterfs",
        "fuse.s3fs",
        "fuse.sshfs",
        "gpfs",
        "lustre",
        "ncpfs",
        "nfs",
        "nfs4",
        "smb2",
        "smb3",
        "smbfs",
    }
)


OVERWRITES_ASIDE = frozenset({"ext3", "ext4", "xfs"})
"""They begin to overwrite a file and return; elsewhere whoever asks for it may wait for the disk.

ext2 does too, but may call a direct write durable before the file's new size is.
"""


class NetworkFileSystemError(SextantError):
    """The directory is on a file system that may lose acknowledged writes or have two owners."""


def file_system_of(directory: Path, mounts: str) -> str:
    """Return the type of the file system that holds ``directory``; ``mounts`` is the text of a mountinfo file."""
    best, kind = -1, ""
    path = str(directory)
    for line in mounts.splitlines():
        before, _, after = line.partition(" - ")
        point = before.split(" ")[4].encode().decode("unicode_escape")
        if (path == point or path.startswith(point.rstrip("/") + "/")) and len(point) >= best:
            best, kind = len(point), after.split(" ")[0]
    return kind


def overwrites_aside(directory: Path, mountinfo: Path = MOUNTINFO) -> bool:
    """Whether the system can write pages into the directory's files without keeping the caller."""
    # of larger blocks a page is a part, which some disks refuse
    if not mountinfo.exists() or os.statvfs(directory).f_bsize > PAGE_BYTES:
        return False
    return file_system_of(directory.resolve(), mountinfo.read_text()) in OVERWRITES_ASIDE


def refuse_network(directory: Path, mountinfo: Path = MOUNTINFO) -> None:
    """Check that a store may live in ``directory``; where mounts are not told, nothing is refused.

    Raises:
        NetworkFileSystemError: it is on a network file system.

    """
    if not mountinfo.exists():
        return
    kind = file_system_of(directory.resolve(), mountinfo.read_text())
    if kind in NETWORK:
        raise NetworkFileSystemError(
            f"{directory} is on a network file system ({kind}): its locks and fsync cannot be relied on; "
            f"use a local disk, or set allow_network_file_system"
        )
