"""An entry of a tree as a member of an archive: its header, and its blocks."""

import os
import stat
from collections.abc import Iterator

from msgspec.structs import replace

from sextant._cluster.capture import xattrs
from sextant._cluster.capture.walking import Found
from sextant._shared.foundation.files.sparse import data_extents
from sextant._shared.foundation.formats.tar.entries import (
    BLOCK_DEVICE,
    CHAR,
    DIRECTORY,
    FIFO,
    HARDLINK,
    REGULAR,
    SYMLINK,
    Entry,
)
from sextant._shared.foundation.formats.tar.writing import encode_head, padding

BUFFER_BYTES = 1 << 18
FILE_TYPES = {
    REGULAR: stat.S_IFREG,
    DIRECTORY: stat.S_IFDIR,
    SYMLINK: stat.S_IFLNK,
    FIFO: stat.S_IFIFO,
    CHAR: stat.S_IFCHR,
    BLOCK_DEVICE: stat.S_IFBLK,
}
_KINDS = {file_type: kind for kind, file_type in FILE_TYPES.items()}
_SMALLEST_SPARSE_BYTES = 16 << 10
"""Looking for the holes of a smaller file costs more than storing them."""


def describe(found: Found, file: int | None = None, *, has_xattrs: bool = True) -> Entry:
    """Return the header of what was found, which may be open as ``file``."""
    status = found.status
    entry = _entry_of(found, _KINDS[stat.S_IFMT(status.st_mode)])
    if entry.kind == REGULAR:
        entry.size = status.st_size
    elif entry.kind == SYMLINK:
        entry.link = os.readlink(found.entry, dir_fd=found.parent)
    elif entry.kind in (CHAR, BLOCK_DEVICE):
        entry.device = (os.major(status.st_rdev), os.minor(status.st_rdev))
    if has_xattrs:
        place = f"/proc/self/fd/{found.parent}/{found.entry}" if file is None else file
        entry.xattrs = xattrs.read(place, found.name)
    return entry


def describe_hard_link(found: Found, earlier_name: str) -> Entry:
    entry = _entry_of(found, HARDLINK)
    entry.link = earlier_name
    return entry


def _entry_of(found: Found, kind: bytes) -> Entry:
    status = found.status
    return Entry(found.name, kind, stat.S_IMODE(status.st_mode), status.st_uid, status.st_gid, 0, status.st_mtime_ns)


def file_blocks(entry: Entry, file: int) -> Iterator[bytes]:
    """Yield the member for an open file, without its holes. Zeros pad a file that has shrunk below ``entry.size``."""
    extents = [(0, entry.size)]
    if entry.size >= _SMALLEST_SPARSE_BYTES:
        extents = data_extents(file, entry.size)
        stored = sum(length for _, length in extents)
        if stored < entry.size:
            entry = replace(entry, size=stored, sparse=extents, real_size=entry.size)
    yield encode_head(entry)
    for start, length in extents:
        end = start + length
        for offset in range(start, end, BUFFER_BYTES):
            count = min(BUFFER_BYTES, end - offset)
            yield os.pread(file, count, offset).ljust(count, b"\0")
    yield padding(entry.size)
