"""The write-ahead log: one file for each head, written before memory is changed."""

import mmap
import os
import secrets
import threading
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from sextant.metrics.tsdb.core.errors import Damage
from sextant.metrics.tsdb.wal.frames import (
    HEADER,
    Frame,
    decode_header,
    encode_frame,
    encode_header,
    frames,
    rescued_salt,
)

TORN: Final = "the last record is not whole"
"""What a crash may leave behind: the end of a log that nobody was told of."""


class LogWriter:
    """Writes one file. What ``append`` took is in the system's hands at once, and on the disk after ``sync``."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._salt = secrets.randbelow((1 << 32) - 1) + 1
        self._number = 0
        self._descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
        self.size = 0
        self.is_broken = False
        """Whether it failed to sync."""
        self._synced = 0
        self._syncing = threading.Lock()
        try:
            self._write(encode_header(self._salt))
        except BaseException:
            os.close(self._descriptor)
            path.unlink()
            raise

    def append(self, payloads: Sequence[bytes]) -> None:
        """Write records, all of them or none.

        Raises:
            OSError: none is written, and the log can be written to as before.

        """
        number = self._number
        data = b"".join([encode_frame(self._salt, number + place, body) for place, body in enumerate(payloads)])
        self._write(data)
        self._number = number + len(payloads)

    def sync(self) -> None:
        """Make durable what was written before this call; may be called in another thread.

        Raises:
            OSError: what was written may be lost, and the next call would not tell: the log must be given up.

        """
        with self._syncing:
            size = self.size
            if size > self._synced and self._descriptor >= 0:
                try:
                    os.fdatasync(self._descriptor)
                except OSError as exc:
                    self.is_broken = True
                    exc.filename = str(self.path)
                    raise
                self._synced = size

    def close(self) -> None:
        with self._syncing:
            if self._descriptor >= 0:
                os.close(self._descriptor)
                self._descriptor = -1

    def _write(self, data: bytes) -> None:
        at = self.size
        left = memoryview(data)
        try:
            while left:
                written = os.pwrite(self._descriptor, left, at)
                at += written
                left = left[written:]
        except OSError as exc:
            os.ftruncate(self._descriptor, self.size)
            exc.filename = str(self.path)
            raise
        self.size = at


def read_log(path: Path, damages: list[Damage]) -> Iterator[Frame]:
    """Return the whole frames of a file, and add what is damaged, missing or torn off at the end to ``damages``.

    Raises:
        DamagedError: the file's header cannot be read.

    """
    with path.open("rb") as file:
        if os.fstat(file.fileno()).st_size < HEADER.size:
            return
        data = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)
    view = memoryview(data)
    end, number = HEADER.size, 0
    if salt := rescued_salt(view):
        damages.append(Damage(str(path), 0, HEADER.size, "the header's checksum is wrong"))
    for frame in frames(view, salt or decode_header(bytes(view[: HEADER.size]), path)):
        if frame.start != end or frame.number != number:
            reason = f"{frame.number - number} records cannot be read"
            damages.append(Damage(str(path), end, frame.start - end, reason))
        end, number = frame.end, frame.number + 1
        yield frame
    if end < len(view):
        damages.append(Damage(str(path), end, len(view) - end, TORN))
