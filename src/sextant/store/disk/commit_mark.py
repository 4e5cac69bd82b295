"""What was acknowledged last, in a file beside the log.

It is written after the log was synced, and not synced itself: it may be behind, never ahead. A log that holds less has lost
something; without a mark, damage to the last frame could not be told from a write that a crash tore.
"""

import os
import threading
import zlib
from contextlib import suppress
from pathlib import Path
from struct import Struct

_MARK = Struct("<Q")


class Mark:
    """The file at ``path``, which may be deleted: then one check less is made."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._descriptor = -1
        self._noted = 0
        # the loop notes what the system wrote by itself, the writer thread the rest
        self._lock = threading.Lock()

    def read(self) -> int:
        """Return the number of the frame that was noted; 0 where there is none, or what a power loss left of it."""
        try:
            content = self.path.read_bytes()
        except FileNotFoundError:
            return 0
        if len(content) != _MARK.size + 4 or zlib.crc32(content[:-4]) != int.from_bytes(content[-4:], "little"):
            return 0
        (number,) = _MARK.unpack(content[:-4])
        return int(number)

    def write(self, number: int) -> None:
        """Note a frame, unless a later one is. A disk that takes no more leaves an older mark: a weaker one, but true."""
        content = _MARK.pack(number)
        with self._lock, suppress(OSError):
            if number <= self._noted:
                return
            if self._descriptor < 0:
                self._descriptor = os.open(self.path, os.O_CREAT | os.O_WRONLY | os.O_CLOEXEC, 0o600)
            os.pwrite(self._descriptor, content + zlib.crc32(content).to_bytes(4, "little"), 0)
            self._noted = number

    def close(self) -> None:
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1
        self._noted = 0
