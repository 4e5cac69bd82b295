"""The write-ahead log: one file for each head, written before memory is changed."""

import mmap
import os
import secrets
import threading
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from sextant._systems.prometheus.tsdb.core.errors import Corruption
from sextant._systems.prometheus.tsdb.wal.frames import (
    HEADER,
    Frame,
    decode_header,
    encode_frame,
    encode_header,
    frames,
    rescued_salt,
)

TORN: Final = "the last record is not whole"
"""The reason given for a torn write: an unacknowledged partial record left by a crash."""


class WalWriter:
    """Writes one WAL file. ``append`` hands data to the operating system, and ``sync`` makes it durable."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._salt = secrets.randbelow((1 << 32) - 1) + 1
        self._next_frame = 0
        self._descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
        self.size = 0
        self.is_broken = False
        """Whether a sync has failed."""
        self._synced_size = 0
        self._sync_lock = threading.Lock()
        try:
            self._write(encode_header(self._salt))
        except BaseException:
            os.close(self._descriptor)
            path.unlink()
            raise

    def append(self, payloads: Sequence[bytes]) -> None:
        """Append records, either all or none.

        Raises:
            OSError: nothing was written, and the file remains usable.

        """
        number = self._next_frame
        data = b"".join([encode_frame(self._salt, number + index, body) for index, body in enumerate(payloads)])
        self._write(data)
        self._next_frame = number + len(payloads)

    def sync(self) -> None:
        """Make earlier writes durable. May be called from another thread.

        Raises:
            OSError: data may be lost, and a retry would not reveal it; the file must be abandoned.

        """
        with self._sync_lock:
            size = self.size
            if size > self._synced_size and self._descriptor >= 0:
                try:
                    os.fdatasync(self._descriptor)
                except OSError as exc:
                    self.is_broken = True
                    exc.filename = str(self.path)
                    raise
                self._synced_size = size

    def close(self) -> None:
        with self._sync_lock:
            if self._descriptor >= 0:
                os.close(self._descriptor)
                self._descriptor = -1

    def _write(self, data: bytes) -> None:
        offset = self.size
        unwritten = memoryview(data)
        try:
            while unwritten:
                written = os.pwrite(self._descriptor, unwritten, offset)
                offset += written
                unwritten = unwritten[written:]
        except OSError as exc:
            os.ftruncate(self._descriptor, self.size)
            exc.filename = str(self.path)
            raise
        self.size = offset


def read_log(path: Path, damages: list[Corruption]) -> Iterator[Frame]:
    """Yield a WAL file's intact frames, and add corrupt, missing and torn regions to ``damages``.

    Raises:
        CorruptionError: the file's header cannot be read.

    """
    with path.open("rb") as file:
        if os.fstat(file.fileno()).st_size < HEADER.size:
            return
        data = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)
    view = memoryview(data)
    end, number = HEADER.size, 0
    if salt := rescued_salt(view):
        damages.append(Corruption(str(path), 0, HEADER.size, "the header's checksum is wrong"))
    for frame in frames(view, salt or decode_header(bytes(view[: HEADER.size]), path)):
        if frame.start != end or frame.number != number:
            reason = f"{frame.number - number} records cannot be read"
            damages.append(Corruption(str(path), end, frame.start - end, reason))
        end, number = frame.end, frame.number + 1
        yield frame
    if end < len(view):
        damages.append(Corruption(str(path), end, len(view) - end, TORN))
