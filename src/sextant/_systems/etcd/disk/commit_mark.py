"""The commit mark: a file beside the log with the number of the last acknowledged frame.

It is written after the log is synced and is not synced itself, so it may lag but never lead. A log that ends before the
mark has lost data. Without it, a corrupt last frame would look like a torn write.
"""

import os
import threading
import zlib
from contextlib import suppress
from pathlib import Path
from struct import Struct

from sextant._shared.foundation.platform.files import open_private, pwrite

_MARK = Struct("<Q")


class CommitMark:
    """The file that records the last acknowledged frame number, used to detect a truncated log.

    Deleting it only disables that check.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self._descriptor = -1
        self._noted = 0
        # the loop notes what the system wrote by itself, the writer thread the rest
        self._lock = threading.Lock()

    def read(self) -> int:
        """Return the recorded frame number, or 0 if the mark is missing or torn."""
        try:
            content = self.path.read_bytes()
        except FileNotFoundError:
            return 0
        if len(content) != _MARK.size + 4 or zlib.crc32(content[:-4]) != int.from_bytes(content[-4:], "little"):
            return 0
        (number,) = _MARK.unpack(content[:-4])
        return int(number)

    def write(self, number: int) -> None:
        """Record a frame number unless a later one is recorded. On a full disk the older, still valid mark remains."""
        content = _MARK.pack(number)
        with self._lock, suppress(OSError):
            if number <= self._noted:
                return
            if self._descriptor < 0:
                self._descriptor = open_private(self.path, os.O_CREAT | os.O_WRONLY)
            pwrite(self._descriptor, content + zlib.crc32(content).to_bytes(4, "little"), 0)
            self._noted = number

    def close(self) -> None:
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1
        self._noted = 0
