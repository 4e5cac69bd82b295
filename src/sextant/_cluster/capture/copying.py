"""Copying directory trees of any depth with reflinks, holes and hard links. No symbolic link is followed."""

import contextlib
import errno
import fcntl
import os
import stat
import tempfile
from pathlib import Path
from typing import NamedTuple

from sextant._cluster.capture.walking import open_entry
from sextant._shared.foundation.files.sparse import data_extents
from sextant._shared.foundation.syscalls import syncfs

SPARE_BYTES = 32 << 20
"""The free space that a copy leaves, so that the cluster's store can go on writing."""
_FICLONE = 0x40049409
_NO_REFLINK = frozenset({errno.EXDEV, errno.EOPNOTSUPP, errno.ENOTTY, errno.EINVAL, errno.ENOSYS, errno.EPERM})
NO_LINK = frozenset({errno.EXDEV, errno.EOPNOTSUPP, errno.EPERM, errno.EMLINK})
_READ = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
_PIECE_BYTES = 1 << 16
_BLOBS = ["blobs", "sha256"]


class _Level(NamedTuple):
    name: str
    status: os.stat_result
    unvisited: list[str]


def copy_tree(source: Path, target: Path, *, is_volume: bool = False, floor: int = 0) -> None:
    """Copy the file or directory ``source`` to the new path ``target``. Entries that vanish meanwhile are left out.

    A volume keeps its owners and extended attributes. Elsewhere the files in ``blobs/sha256``, which never change, are
    hard-linked if possible, and names are copied in reverse order: a registry's tags before its blobs.

    Raises:
        OSError: ENOSPC if less than ``floor`` bytes, or than ``SPARE_BYTES``, would be left.

    """
    source = source.resolve()  # it may be a link to a larger disk
    target.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=target.parent, prefix=".links-") as links:
        copier = _Copier(source.parent, target.parent, Path(links), floor, is_volume=is_volume)
        try:
            copier.run(source.name, target.name)
        except OSError as error:
            error.filename, error.filename2 = str(source.parent.joinpath(*copier.position)), None
            raise
        finally:
            copier.close()


def require_room(place: Path | int, size: int, floor: int) -> None:
    """Raise ENOSPC unless ``floor`` bytes, and at least ``SPARE_BYTES``, stay free after ``size`` more are written."""
    disk = os.statvfs(place)
    if disk.f_blocks and disk.f_bavail * disk.f_frsize < size + max(floor, SPARE_BYTES):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


def make_durable(directory: Path) -> None:
    """Sync the file system of ``directory``: one call is far quicker than an fsync of each copied file."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        syncfs(descriptor)
    finally:
        os.close(descriptor)


class _Copier:
    """Walks two trees in step, with one descriptor in each. ``links`` gets a name for each hard-linked file."""

    def __init__(self, source: Path, target: Path, links: Path, floor: int, *, is_volume: bool) -> None:
        self._source, self._target = os.open(source, _READ), os.open(target, os.O_RDONLY)
        self._links, self._floor, self._is_volume = links, floor, is_volume
        self._top, self._name = source.name, ""
        self._levels: list[_Level] = []

    @property
    def position(self) -> list[str]:
        return [*(level.name for level in self._levels), self._name]

    def close(self) -> None:
        os.close(self._source)
        os.close(self._target)

    def run(self, name: str, new_name: str) -> None:
        self._copy(name, new_name)
        while self._levels:
            if unvisited := self._levels[-1].unvisited:
                name = unvisited.pop()
                with contextlib.suppress(FileNotFoundError):
                    self._copy(name, name)
                continue
            finished = self._levels.pop()
            left = os.dup(self._source), os.dup(self._target)
            try:
                if self._levels:
                    self._move("..", "..")
                    if not os.path.samestat(os.fstat(self._source), self._levels[-1].status):
                        raise OSError(errno.ESTALE, "a directory was moved while it was copied")
                self._copy_attributes(*left, finished.status)
            finally:
                os.close(left[0])
                os.close(left[1])

    def _move(self, name: str, new_name: str) -> None:
        source = os.open(name, _READ | os.O_DIRECTORY, dir_fd=self._source)
        os.close(self._source)
        self._source = source
        target = os.open(new_name, _READ | os.O_DIRECTORY, dir_fd=self._target)
        os.close(self._target)
        self._target = target

    def _copy(self, name: str, new_name: str) -> None:
        self._name, status = name, os.lstat(name, dir_fd=self._source)
        if stat.S_ISDIR(status.st_mode):
            os.mkdir(new_name, 0o700, dir_fd=self._target)
            self._move(name, new_name)
            self._levels.append(_Level(name, status, []))
            self._levels[-1].unvisited.extend(sorted(os.listdir(self._source)))  # noqa: PTH208 - a descriptor
        elif stat.S_ISREG(status.st_mode):
            if not self._link(name, new_name, status):
                self._copy_file(name, new_name, status)
        elif not stat.S_ISSOCK(status.st_mode):
            self._copy_special(name, new_name, status)

    def _link(self, name: str, new_name: str, status: os.stat_result) -> bool:
        """Make the copy a hard link, to a blob or to the copy of another name of the file; False if that cannot be."""
        if status.st_nlink > 1 and (earlier := self._link_name(status)).exists():
            os.link(earlier, new_name, dst_dir_fd=self._target)
            return True
        if self._is_volume or [self._top, *(level.name for level in self._levels[-2:])][-2:] != _BLOBS:
            return False
        try:
            os.link(name, new_name, src_dir_fd=self._source, dst_dir_fd=self._target, follow_symlinks=False)
        except OSError as error:
            if error.errno not in NO_LINK:
                raise
            return False
        return True

    def _link_name(self, status: os.stat_result) -> Path:
        return self._links / f"{status.st_dev}-{status.st_ino}-{status.st_ctime_ns}"

    def _copy_file(self, name: str, new_name: str, status: os.stat_result) -> None:
        with contextlib.ExitStack() as stack:
            stack.callback(os.close, source := open_entry(self._source, name))
            target = os.open(new_name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600, dir_fd=self._target)
            stack.callback(os.close, target)
            if size := os.fstat(source).st_size:
                _copy_data(source, target, size, self._floor)
            self._copy_attributes(source, target, status)
        if status.st_nlink > 1:
            os.link(new_name, self._link_name(status), src_dir_fd=self._target)

    def _copy_special(self, name: str, new_name: str, status: os.stat_result) -> None:
        is_link = stat.S_ISLNK(status.st_mode)
        if is_link:
            os.symlink(os.readlink(name, dir_fd=self._source), new_name, dir_fd=self._target)
        else:
            os.mknod(new_name, status.st_mode, status.st_rdev, dir_fd=self._target)
        if self._is_volume:
            os.chown(new_name, status.st_uid, status.st_gid, dir_fd=self._target, follow_symlinks=False)
        if not is_link:
            os.chmod(new_name, stat.S_IMODE(status.st_mode), dir_fd=self._target)
        os.utime(new_name, ns=(status.st_atime_ns, status.st_mtime_ns), dir_fd=self._target, follow_symlinks=False)

    def _copy_attributes(self, source: int, target: int, status: os.stat_result) -> None:
        if self._is_volume:
            os.chown(target, status.st_uid, status.st_gid)  # first: it drops capabilities and the setuid bit
            for name in _attribute_names(source):
                os.setxattr(target, name, os.getxattr(source, name))
        os.chmod(target, stat.S_IMODE(status.st_mode))
        os.utime(target, ns=(status.st_atime_ns, status.st_mtime_ns))


def _attribute_names(descriptor: int) -> list[str]:
    try:
        return [name for name in os.listxattr(descriptor) if name != "security.selinux"]  # that is the policy's
    except OSError as error:
        if error.errno != errno.ENOTSUP:
            raise
        return []


def update_copy(source: int, copy: str, floor: int) -> int:
    """Make ``copy`` equal to an open file, writing only what differs, and return its size.

    Raises ENOSPC as ``copy_tree`` does.
    """
    size = os.fstat(source).st_size
    target = os.open(copy, os.O_RDWR | os.O_CREAT, 0o600)
    try:
        _copy_data(source, target, size, floor)
    finally:
        os.close(target)
    return size


def _copy_data(source: int, target: int, size: int, floor: int) -> None:
    before = os.fstat(target)
    if before.st_size != size:
        os.ftruncate(target, size)
    if _clone(source, target):
        return
    extents = data_extents(source, size)
    growth = sum(length for _, length in extents) - before.st_blocks * 512
    if growth > 0:
        require_room(target, growth, floor)
    if before.st_size:
        extents += data_extents(target, size)  # where the source has a hole by now, it reads as zeros
    offset = 0
    for start, length in sorted(extents):
        offset = max(offset, start)
        end = start + length
        while offset < end and (piece := os.pread(source, min(_PIECE_BYTES, end - offset), offset)):
            is_same = offset < before.st_size and piece == os.pread(target, len(piece), offset)
            offset += len(piece) if is_same else os.pwrite(target, piece, offset)


def _clone(source: int, target: int) -> bool:
    """Make ``target`` share the blocks of ``source``, and return whether the file system can."""
    try:
        fcntl.ioctl(target, _FICLONE, source)
    except OSError as error:
        if error.errno not in _NO_REFLINK:
            raise
        return False
    return True


def can_reflink(directory: Path) -> bool:
    """Whether files on the file system of ``directory`` can share their blocks."""
    with tempfile.TemporaryFile(dir=directory) as source, tempfile.TemporaryFile(dir=directory) as target:
        return _clone(source.fileno(), target.fileno())
