"""Writing and checking the index that ends an archive, as in ``docs/format/archive.md``.

Each member's checksum covers all of its blocks, so its name, owner and attributes as well as its data.
"""

import os
import tarfile
from collections.abc import Callable
from typing import IO, Any, cast

import msgspec
import xxhash

from sextant._cluster.capture.errors import BackupError
from sextant._cluster.sparse_tar import add_file

INDEX = "run/archive-index.json"
CHECKSUM_BYTES = 8
BUFFER_BYTES = 1 << 18
LONGEST_PATH = 4095
_LARGEST_READ = 1 << 26


class Index(msgspec.Struct):
    """What an archive must hold. Members are numbered from 0."""

    has_objects: bool = False
    volumes: list[str] = []
    inconsistent: list[str] = []
    """The volumes whose files are not of one moment."""
    withdrawn: list[int] = []
    """The members that are no part of the backup, since their files changed or went after they were written."""
    checksums: bytes = b""
    omitted: list[str] = []
    """What the cluster uses and the backup lacks, in words."""


class _Sealed(msgspec.Struct):
    index: msgspec.Raw
    checksum: str


def encode_index(index: Index) -> bytes:
    data = msgspec.json.encode(index)
    return msgspec.json.encode(_Sealed(msgspec.Raw(data), xxhash.xxh3_64_hexdigest(data)))


def decode_index(data: bytes) -> Index:
    """Decode an index. Raises ``ValueError`` if it is damaged."""
    sealed = msgspec.json.decode(data, type=_Sealed)
    if xxhash.xxh3_64_hexdigest(bytes(sealed.index)) != sealed.checksum:
        raise ValueError("its checksum is wrong")
    return msgspec.json.decode(sealed.index, type=Index)


class _Summing:
    def __init__(self) -> None:
        self._position = 0
        self._sum = xxhash.xxh3_64()

    def tell(self) -> int:
        return self._position

    def cut(self) -> bytes:
        """Return the checksum of the bytes since the last cut."""
        checksum = self._sum.digest()
        self._sum.reset()
        return checksum

    def _count(self, data: bytes) -> None:
        self._sum.update(data)
        self._position += len(data)


class _SummingWriter(_Summing):
    def __init__(self, write: Callable[[bytes], object]) -> None:
        super().__init__()
        self._write = write

    def write(self, data: bytes) -> None:
        self._count(data)
        self._write(data)


class SummingReader(_Summing):
    """A file for ``tarfile`` that reads what it is told to skip. So it sums every byte, and ``file`` may be a pipe."""

    def __init__(self, file: IO[bytes]) -> None:
        super().__init__()
        self._file = file

    def read(self, size: int) -> bytes:
        if not 0 <= size <= _LARGEST_READ:  # tarfile reads an extended header at once
            raise tarfile.ReadError(f"a header has {size} bytes")
        data = self._file.read(size)
        self._count(data)
        return data

    def seekable(self) -> bool:
        return True

    def seek(self, position: int) -> None:
        if position < self._position:
            raise tarfile.ReadError("its members overlap")
        while self._position < position:
            if not self.read(min(position - self._position, BUFFER_BYTES)):
                raise EOFError("it ends inside a member")


class IndexedTar(tarfile.TarFile):
    """A tar archive that is passed to ``write``, and that collects the checksums for its ``index``."""

    def __init__(self, write: Callable[[bytes], object], pax_headers: dict[str, str] | None = None) -> None:
        self._writer = _SummingWriter(write)
        super().__init__(None, "w", cast("Any", self._writer), pax_headers=pax_headers, copybufsize=BUFFER_BYTES)
        self.index = Index()
        self.checksums = bytearray()
        self.keeps_members = True
        self.longest_name = LONGEST_PATH

    @property
    def count(self) -> int:
        return len(self.checksums) // CHECKSUM_BYTES

    @property
    def last_checksum(self) -> bytes:
        return bytes(self.checksums[-CHECKSUM_BYTES:])

    def addfile(self, tarinfo: tarfile.TarInfo, fileobj: Any = None) -> None:
        name = tarinfo.pax_headers.get("GNU.sparse.name", tarinfo.name)
        if len(os.fsencode(name)) > self.longest_name:
            raise BackupError(f"{name[:100]!r}... could not be restored: its path has over {LONGEST_PATH} bytes")
        super().addfile(tarinfo, fileobj)
        self.checksums += self._writer.cut()
        if not self.keeps_members:
            forget_members(self)


def forget_members(tar: Any) -> None:
    """Empty the tables in which a ``TarFile`` keeps something of every member."""
    tar.members.clear()
    tar.inodes.clear()


def checksum_of(header: tarfile.TarInfo, file: int) -> bytes:
    """Return the checksum that an open file would have as a member."""
    tar = IndexedTar(lambda _data: None)
    add_file(tar, header, file)
    return tar.last_checksum
