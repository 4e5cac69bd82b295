"""Reading an archive back from its disk before it counts as written."""

import hashlib
import io
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO, Any, cast

import xxhash

from sextant._cluster.capture.errors import BackupError
from sextant._cluster.capture.reading import verify
from sextant._cluster.supervision.archives import replacing


@contextmanager
def _from_the_disk(file: IO[bytes]) -> Iterator[io.BufferedReader]:
    """Read what was written to a file of ``replacing``, past the page cache."""
    file.flush()
    os.fsync(file.fileno())
    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    with open(file.fileno(), "rb", closefd=False) as reader:
        reader.seek(0)
        yield reader


def verify_written(file: IO[bytes], archive: Path, scratch: Path) -> None:
    with _from_the_disk(file) as reader:
        verify(reader, archive, scratch)


class _Digesting(io.RawIOBase):
    def __init__(self, file: IO[bytes]) -> None:
        self._file = file
        self.digest = xxhash.xxh3_64()

    def fileno(self) -> int:
        return self._file.fileno()

    def write(self, data: Any) -> int:
        self.digest.update(data)
        return self._file.write(data)


@contextmanager
def replacing_compared(archive: Path) -> Iterator[IO[bytes]]:
    """Like ``replacing``, and the disk must return what was written. It suits an archive that cannot be decrypted."""
    with replacing(archive) as file:
        writer = _Digesting(file)
        yield cast("IO[bytes]", writer)
        with _from_the_disk(file) as reader:
            if hashlib.file_digest(reader, cast("Any", xxhash.xxh3_64)).digest() != writer.digest.digest():
                raise BackupError(f"{archive} cannot be written: its disk returns other bytes than it was given")
