"""A memory-mapped file of named arrays.

Layout: a header, the sections aligned to 8 bytes, a MessagePack directory, and a trailer that locates the directory.
"""

import builtins
import mmap
import os
import struct
from collections.abc import Mapping
from pathlib import Path
from typing import Any, BinaryIO, Final

import msgspec
import numpy as np
from isal.isal_zlib import crc32
from numpy.typing import NDArray

from sextant._systems.prometheus.tsdb.core.errors import CorruptionError

HEAD: Final = struct.Struct("<8sII")
"""The file header: magic bytes, format version, and a field that is always 0."""
TAIL: Final = struct.Struct("<QII")
"""The trailer: the directory's offset, size and CRC-32."""


def write_sections(
    path: Path, magic: bytes, version: int, sections: Mapping[str, bytes], facts: Mapping[str, Any]
) -> None:
    """Write a file of named, checksummed sections, and sync it to disk.

    ``magic`` and ``version`` go into its header. ``facts`` is arbitrary metadata, stored as MessagePack.
    """
    directory = {}
    with create_file(path) as file:
        file.write(HEAD.pack(magic, version, 0))
        for name, data in sections.items():
            file.write(bytes(-file.tell() % 8))
            directory[name] = (file.tell(), len(data), crc32(data))
            file.write(data)
        packed = msgspec.msgpack.encode((directory, facts))
        directory_offset = file.tell()
        file.write(packed + TAIL.pack(directory_offset, len(packed), crc32(packed)))
        sync_file(file)


def create_file(path: Path) -> BinaryIO:
    """Create a new file that only its owner can access."""
    return os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600), "wb")


def sync_file(file: BinaryIO) -> None:
    file.flush()
    os.fsync(file.fileno())


def map_file(path: Path) -> memoryview:
    with path.open("rb") as file:
        if not os.fstat(file.fileno()).st_size:
            raise CorruptionError(f"{path} is empty")
        return memoryview(mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ))


class Sections:
    """A memory-mapped sections file, fully verified when it is opened."""

    def __init__(self, path: Path, magic: builtins.bytes, version: int) -> None:
        data = map_file(path)
        check_head(data, path, magic, version)
        if len(data) < HEAD.size + TAIL.size:
            raise CorruptionError(f"{path} is cut off")
        directory_offset, size, crc = TAIL.unpack_from(data, len(data) - TAIL.size)
        packed = data[directory_offset : directory_offset + size]
        if directory_offset + size + TAIL.size != len(data) or crc32(packed) != crc:
            raise CorruptionError(f"{path}: the directory at its end is damaged")
        directory, self.facts = msgspec.msgpack.decode(packed)
        self._sections: dict[str, memoryview] = {}
        for name, (start, length, expected) in directory.items():
            section = data[start : start + length]
            if crc32(section) != expected:
                raise CorruptionError(f"{path}: section {name!r}, {length} bytes at {start}, is damaged")
            self._sections[name] = section
        self.size = len(data)

    def bytes(self, name: str) -> memoryview:
        return self._sections[name]

    def array(self, name: str, dtype: np.dtype[Any]) -> NDArray[Any]:
        return np.frombuffer(self._sections[name], dtype)


def check_head(data: memoryview, path: Path, magic: bytes, version: int) -> None:
    """Check a file's header, and raise ``CorruptionError`` if its magic bytes or format version are wrong."""
    if len(data) < HEAD.size or data[:8] != magic:
        raise CorruptionError(f"{path} is not what its name says: it begins with {bytes(data[:8])!r}, not {magic!r}")
    file_version = HEAD.unpack_from(data)[1]
    if file_version != version:
        raise CorruptionError(f"{path} has version {file_version} of the format; this program reads {version}")
