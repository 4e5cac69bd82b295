"""File system detection. The store needs one with reliable fsync and locks."""

import os
import sys
from pathlib import Path

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files.mountinfo import parse_mounts
from sextant._shared.foundation.linux.aio import PAGE_BYTES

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
"""File systems on which an asynchronous overwrite does not block the caller.

ext2 also qualifies, but may report a direct write as durable before the new file size is.
"""


class NetworkFileSystemError(SextantError):
    """The directory is on a network file system, which may lose acknowledged writes or ignore locks."""


def file_system_of(directory: Path, mounts: str) -> str:
    """Return the type of the file system that holds ``directory``; ``mounts`` is the text of a mountinfo file."""
    best, kind = -1, ""
    path = str(directory)
    for mount in parse_mounts(mounts):
        point = str(mount.point)
        if (path == point or path.startswith(point.rstrip("/") + "/")) and len(point) >= best:
            best, kind = len(point), mount.file_system
    return kind


def supports_async_overwrite(directory: Path, mountinfo: Path = MOUNTINFO) -> bool:
    """Whether the directory's file system supports non-blocking asynchronous overwrites."""
    if sys.platform != "linux":
        return False
    # of larger blocks a page is a part, which some disks refuse
    if not mountinfo.exists() or os.statvfs(directory).f_bsize > PAGE_BYTES:
        return False
    return file_system_of(directory.resolve(), os.fsdecode(mountinfo.read_bytes())) in OVERWRITES_ASIDE


def refuse_network(directory: Path, mountinfo: Path = MOUNTINFO) -> None:
    """Reject a data directory on a network file system. Without mount information, nothing is rejected.

    Raises:
        NetworkFileSystemError: it is on a network file system.

    """
    if not mountinfo.exists():
        return
    kind = file_system_of(directory.resolve(), os.fsdecode(mountinfo.read_bytes()))
    if kind in NETWORK:
        raise NetworkFileSystemError(
            f"{directory} is on a network file system ({kind}): its locks and fsync cannot be relied on; "
            "use a local disk"
        )
