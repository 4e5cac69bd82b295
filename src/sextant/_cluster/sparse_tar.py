"""Adding a file to a tar archive without its holes, in GNU tar's sparse format 1.0, which ``tarfile`` only reads."""

import os
import tarfile
from collections import deque
from collections.abc import Sequence
from typing import Any

from sextant._shared.foundation.files.sparse import data_extents

_LARGEST_OCTAL = 8**11 - 1
_SIZE, _CHECKSUM = slice(124, 136), slice(148, 156)


class _SparseMember(tarfile.TarInfo):
    """A member whose size is in its header block, in base 256 from 8 GiB on.

    ``tarfile`` misreads a sparse member whose size is in a pax record.
    """

    __slots__ = ()

    def tobuf(self, *arguments: Any, **options: Any) -> bytes:
        if self.size <= _LARGEST_OCTAL:
            return super().tobuf(*arguments, **options)
        size, self.size = self.size, 0
        blocks = super().tobuf(*arguments, **options)
        self.size, header = size, bytearray(blocks[-tarfile.BLOCKSIZE :])
        header[_SIZE], header[_CHECKSUM] = b"\x80" + size.to_bytes(11), b" " * 8
        header[_CHECKSUM] = b"%06o\0 " % sum(header)
        return blocks[: -tarfile.BLOCKSIZE] + header


class _Extents:
    """A reader of ``head`` and then of a file's extents. It pads with zeros if the file has shrunk."""

    def __init__(self, head: bytes, descriptor: int, extents: Sequence[tuple[int, int]]) -> None:
        self._head, self._descriptor, self._left = memoryview(head), descriptor, deque(extents)

    def read(self, size: int = -1, /) -> bytes:
        data, self._head = bytes(self._head[:size]), self._head[size:]
        while len(data) < size and self._left:
            offset, length = self._left.popleft()
            count = min(length, size - len(data))
            data += os.pread(self._descriptor, count, offset).ljust(count, b"\0")
            if count < length:
                self._left.appendleft((offset + count, length - count))
        return data


def add_file(tar: tarfile.TarFile, member: tarfile.TarInfo, descriptor: int) -> None:
    """Add the first ``member.size`` bytes of an open file to a pax archive, even if the file changes meanwhile."""
    extents, head = data_extents(descriptor, member.size), b""
    if (stored := sum(length for _, length in extents)) < member.size:
        listed = [*extents, (member.size, 0)]
        head = b"%d\n" % len(listed) + b"".join(b"%d\n%d\n" % extent for extent in listed)
        head += bytes(-len(head) % tarfile.BLOCKSIZE)
        member = _as_sparse(member, len(head) + stored)
    tar.addfile(member, _Extents(head, descriptor, extents))


def _as_sparse(member: tarfile.TarInfo, stored: int) -> tarfile.TarInfo:
    sparse = _SparseMember("GNUSparseFile.0/data")  # short, so that no pax record competes with the real name
    for field in ("mode", "uid", "gid", "uname", "gname", "mtime"):
        setattr(sparse, field, getattr(member, field))
    sparse.size = stored
    sparse.pax_headers = {
        "GNU.sparse.major": "1",
        "GNU.sparse.minor": "0",
        "GNU.sparse.name": member.name,
        "GNU.sparse.realsize": str(member.size),
        **member.pax_headers,
    }
    return sparse
