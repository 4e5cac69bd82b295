"""Extracting a checked archive. No member leads out of the target directory."""

import collections
import hashlib
import os
import stat
import tarfile
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import cast

from sextant._cluster.capture import xattrs
from sextant._cluster.capture.errors import BackupError
from sextant._cluster.capture.index import INDEX, LONGEST_PATH
from sextant._cluster.capture.manifest import MANIFEST
from sextant._cluster.capture.tar_trees import IN_VOLUMES, is_volume
from sextant._shared.foundation.files.inventory import is_empty
from sextant._shared.foundation.reporting import report_warning

IMAGE_BLOBS = "runtime/content/blobs/sha256"
_OF_METRICS = ("metrics/log", "metrics/blocks", "metrics/wal")
_BLOCK_BYTES = 4096
_DISK_DEPTH = 5
"""The deepest place for a disk is ``nodes/NUMBER/node/volumes/NAME``."""


def extract(tar: tarfile.TarFile, root: Path, archive: Path, disks: Mapping[Path, Path] | None = None) -> None:
    """Extract all members but the manifest into ``root``, and check the blobs of images against their digests.

    ``disks`` maps the user's links in ``root``, through which members may lead out of it, to their targets.
    """
    tar.extraction_filter = staticmethod(lambda member, _path: member)  # owners and modes are part of the data
    tar.errorlevel = 2
    disks = disks or {}
    members = [member for member in tar if member.name not in (MANIFEST, INDEX)]
    links: set[Path] = set()
    for member in members:
        require_inside(root, member, archive, disks)
        path = (root / member.name).parent.resolve() / Path(member.name).name
        if path in links:  # tarfile follows it
            raise BackupError(f"{archive}: {member.name!r} has the name of an earlier link")
        if path in disks and not member.isdir():
            raise BackupError(f"{archive}: {member.name!r} would replace the link {path}")
        _make_parents(path)
        if member.isfile() and path.is_symlink():  # the user's, which tarfile would write through
            path.unlink()
        if member.isfile() and not path.exists():
            path.touch(0o600)
        tar.extract(member, root, set_attrs=False)
        if (member.issym() or member.islnk()) and path.is_symlink():
            links.add(path)
        if Path(member.name).parent == Path(IMAGE_BLOBS):
            _require_digest(root, member, archive)
    _set_all_attributes(members, root, archive, disks)


def _make_parents(path: Path) -> None:
    """Make the directories above ``path`` without recursion. A file may precede them in its archive."""
    absent = []
    while not path.parent.exists():
        path = path.parent
        absent.append(path)
    for directory in reversed(absent):
        directory.mkdir(0o700)


def _set_all_attributes(members: list[tarfile.TarInfo], root: Path, archive: Path, disks: Mapping[Path, Path]) -> None:
    """Set attributes, contents before their directory: its mode may shut this user out."""
    disowned = []
    for member in sorted(members, key=lambda member: member.name, reverse=True):
        if not member.islnk():  # the file's first name has them
            require_inside(root, member, archive, disks)
            path = disks.get(root / member.name, root / member.name)
            if not _set_attributes(path, member):
                disowned.append(member)
    if disowned:
        example = disowned[0]
        report_warning(
            f"the owners of {len(disowned)} files cannot be set, such as {example.uid}:{example.gid} for "
            f"{example.name!r}, so pods may be unable to use them: restore as root, on a file system with owners"
        )


def _set_attributes(path: Path, member: tarfile.TarInfo) -> bool:
    """Set a member's owner, extended attributes, mode and time. Return False if its owner was refused."""
    has_owner = True
    if IN_VOLUMES.match(str(Path(member.name).parent)):  # the cluster's own files are its new owner's
        try:
            os.chown(path, member.uid, member.gid, follow_symlinks=False)  # first: it drops capabilities
        except OSError, OverflowError:
            has_owner = False
    if IN_VOLUMES.match(member.name):
        xattrs.apply(path, member.pax_headers)
    try:
        if not path.is_symlink():
            path.chmod(member.mode if has_owner else member.mode & ~(stat.S_ISUID | stat.S_ISGID))
        os.utime(path, (member.mtime, member.mtime), follow_symlinks=False)
    except (PermissionError, OverflowError, ValueError) as error:
        report_warning(f"the mode or time of {member.name!r} is not restored: {error}")
    return has_owner


def drop_linked_volumes(tar: tarfile.TarFile) -> list[str]:
    """Leave out the volumes that an earlier release saved as links, and return their names.

    In a copy of the cluster, they would lead to the original's data.
    """
    links = [member for member in tar.getmembers() if member.issym() and is_volume(member.name)]
    for link in links:
        tar.getmembers().remove(link)
        report_warning(f"{link.name!r} was saved as a link, without its data: copy {link.linkname!r} to its place")
    return [link.name for link in links]


def unpacked_bytes(member: tarfile.TarInfo) -> int:
    """Return a member's disk usage, in whole blocks and without its holes."""
    extents = cast("list[tuple[int, int]] | None", member.sparse) or [(0, member.size)]
    return sum(length // _BLOCK_BYTES + 1 for _, length in extents) * _BLOCK_BYTES


def require_no_data_at(members: Iterable[tarfile.TarInfo], root: Path) -> None:
    """Raise if a volume or the metrics have outlived the store. No database survives files of two moments."""
    for member in members:
        if member.isdir() and (is_volume(member.name) or member.name in _OF_METRICS):
            path = root / member.name
            if path.is_dir() and not is_empty(path):
                raise BackupError(
                    f"nothing is restored: {path} has data, which may be newer than the backup's: "
                    f"move the contents of {path.parent} elsewhere, and put back afterwards what you want to keep"
                )


def require_room_for(members: Iterable[tarfile.TarInfo], root: Path, archive: Path) -> None:
    """Raise unless each file system at or below ``root`` has the bytes and inodes for the members that go there."""
    places: dict[int, Path] = {}
    sizes: collections.Counter[int] = collections.Counter()
    inodes: collections.Counter[int] = collections.Counter()
    for member in members:
        top = root.joinpath(*Path(member.name).parts[:_DISK_DEPTH])
        place = next(filter(Path.is_dir, (top, *top.parents)))
        device = place.stat().st_dev
        places.setdefault(device, place)
        if not member.islnk():
            sizes[device] += unpacked_bytes(member)
            inodes[device] += 1
    for device, place in places.items():
        disk = os.statvfs(place)
        free = disk.f_bavail * disk.f_frsize
        if disk.f_blocks and free < sizes[device]:
            lack = f"{(sizes[device] >> 20) + 1} MiB, and the disk of {place} has {free >> 20} MiB free"
        elif disk.f_files and disk.f_favail < inodes[device]:
            lack = f"{inodes[device]} inodes, and the disk of {place} has {disk.f_favail} free"
        else:
            continue
        raise BackupError(f"nothing is restored: {archive} needs {lack}")


def _require_digest(root: Path, member: tarfile.TarInfo, archive: Path) -> None:
    if member.isfile():
        with (root / member.name).open("rb") as file:
            if hashlib.file_digest(file, "sha256").hexdigest() == Path(member.name).name:
                return
    raise BackupError(f"{archive} is damaged: {member.name!r} does not have the digest that it is named by")


def require_inside(
    root: Path, member: tarfile.TarInfo, archive: Path, disks: Mapping[Path, Path] | None = None
) -> None:
    """Reject a member that would escape ``root`` and the targets of ``disks``, by its name or through a link."""
    allowed = [root.resolve(), *(disks or {}).values()]
    target = root / member.name
    if len(os.fsencode(target)) > LONGEST_PATH:
        raise BackupError(f"{archive}: the path of {member.name[:100]!r}... would have over {LONGEST_PATH} bytes")
    names = [target.parent.resolve(), *([(root / member.linkname).resolve()] if member.islnk() else [])]
    if ".." in Path(member.name).parts or not all(any(map(name.is_relative_to, allowed)) for name in names):
        raise BackupError(f"{archive}: {member.name!r} leads out of the data directory")
