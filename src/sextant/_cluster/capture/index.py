"""Writing and checking the index that ends an archive, as in ``docs/format/archive.md``.

Each member's checksum covers all of its blocks, so its name, owner and attributes as well as its data.
"""

import os
from collections.abc import Callable, Iterable, Iterator

import msgspec
import xxhash

from sextant._cluster.capture.errors import BackupError
from sextant._cluster.capture.members import BUFFER_BYTES, file_blocks
from sextant._shared.foundation.formats.tar.entries import Entry
from sextant._shared.foundation.formats.tar.source import ByteSource
from sextant._shared.foundation.formats.tar.writing import (
    END_OF_ARCHIVE,
    RECORD,
    encode_global_record,
    encode_head,
    padding,
)

INDEX = "run/archive-index.json"
CHECKSUM_BYTES = 8
LONGEST_PATH = 4095
_LONGEST_CHARACTER = 4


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


def is_longer_than(name: str, limit: int) -> bool:
    """Whether a name has over ``limit`` bytes."""
    return len(name) * _LONGEST_CHARACTER > limit and len(os.fsencode(name)) > limit


def checksum_of(blocks: Iterable[bytes]) -> bytes:
    checksum = xxhash.xxh3_64()
    for block in blocks:
        checksum.update(block)
    return checksum.digest()


class SummingSource(ByteSource):
    """Sums every byte that is read or skipped."""

    def __init__(self, pieces: Iterator[bytes]) -> None:
        super().__init__(pieces)
        self._sum = xxhash.xxh3_64()
        self._summed = 0

    def cut(self) -> bytes:
        """Return the checksum of the bytes since the last cut."""
        self._catch_up()
        checksum = self._sum.digest()
        self._sum.reset()
        return checksum

    def _take_next_piece(self) -> bool:
        self._catch_up()
        return super()._take_next_piece()

    def _catch_up(self) -> None:
        self._sum.update(self._piece[self._summed - self._passed : self._offset])
        self._summed = self._passed + self._offset


class IndexedTar:
    """A tar archive that is passed to ``write`` in large pieces, and that collects the checksums for its ``index``."""

    def __init__(self, write: Callable[[bytearray], object], longest_name: int = LONGEST_PATH) -> None:
        self._write = write
        self._longest_name = longest_name
        self._unwritten = bytearray()
        self._written = 0
        self._sum = xxhash.xxh3_64()
        self.index = Index()
        self.checksums = bytearray()

    @property
    def count(self) -> int:
        return len(self.checksums) // CHECKSUM_BYTES

    def add_global_record(self, keyword: str, value: str) -> None:
        self._append([encode_global_record(keyword, value)])

    def add(self, entry: Entry, data: bytes = b"") -> None:
        """Add a member that has no data, or the given bytes."""
        self._add_member(entry.name, [encode_head(entry), data, padding(len(data))])

    def add_file(self, entry: Entry, file: int) -> bytes:
        """Add an open file, and return its member's checksum."""
        return self._add_member(entry.name, file_blocks(entry, file))

    def finish(self) -> None:
        self._unwritten += END_OF_ARCHIVE
        self._unwritten += bytes(-(self._written + len(self._unwritten)) % RECORD)
        self._flush()

    def _add_member(self, name: str, blocks: Iterable[bytes]) -> bytes:
        if is_longer_than(name, self._longest_name):
            raise BackupError(f"{name[:100]!r}... could not be restored: its path has over {LONGEST_PATH} bytes")
        self._append(blocks)
        checksum = self._sum.digest()
        self._sum.reset()
        self.checksums += checksum
        return checksum

    def _append(self, blocks: Iterable[bytes]) -> None:
        for block in blocks:
            self._sum.update(block)
            self._unwritten += block
            if len(self._unwritten) >= BUFFER_BYTES:
                self._flush()

    def _flush(self) -> None:
        self._write(self._unwritten)
        self._written += len(self._unwritten)
        self._unwritten = bytearray()
