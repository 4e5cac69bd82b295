"""Appends frames to the log's active segment.

Frames overwrite preallocated zeros, which syncs faster than growing the file because no metadata changes. For large
frames that would double the I/O, so their space is only reserved. Whole pages are written, padded with the first page's
existing data and trailing zeros, so no page has to be read.
"""

import errno
import os
import sys
from contextlib import suppress
from mmap import mmap
from pathlib import Path
from typing import Final

from sextant._shared.foundation.linux.aio import PAGE_BYTES, DurableWriter
from sextant._shared.foundation.platform.files import (
    pread,
)
from sextant._shared.foundation.syscalls import fdatasync
from sextant._systems.etcd.disk.defragmentation import write_all
from sextant._systems.etcd.disk.frame import Frame
from sextant._systems.etcd.disk.segment import HEADER_BYTES, OpenFile, Segment

ROOM_BYTES: Final = 1 << 20
"""The number of zero bytes preallocated at a time."""
LARGE_BYTES: Final = 32 << 10
"""Frames of at least this size get reserved space instead of written zeros."""
FULL_DISK: Final = (errno.ENOSPC, errno.EDQUOT)
_ZEROS: Final = memoryview(mmap(-1, ROOM_BYTES))


class Appender:
    """Appends frames to the active segment file at ``path``.

    The file is preallocated to ``room`` bytes and is zero-filled from the offset ``end`` on.
    """

    def __init__(self, path: Path, file: OpenFile, end: int, room: int) -> None:
        self.end = end
        self.room = room
        self._file = file
        self._written = 0
        self._direct = _open_direct(path)
        self._page = pread(file.descriptor, end % PAGE_BYTES, end - end % PAGE_BYTES)

    def write(self, frame: bytearray, *, durably: bool) -> None:
        """Append an encoded log frame to the segment file, blocking until it is written.

        With ``durably``, it is on the disk on return (RWF_DSYNC); otherwise it may be only in the page cache.
        """
        end = self.end + len(frame)
        self.reach(end)
        padding = _ZEROS[: max(min(-end % PAGE_BYTES, self.room - end), 0)]
        write_all(self._file, [self._page, frame, padding], self.end - len(self._page), durably=durably)
        # a full disk may have had no zeros for it: the next ones come after it
        self.room = max(self.room, end)
        self.wrote(frame)

    def begin(self, writer: DurableWriter, frame: bytearray) -> bool:
        """Start appending ``frame`` with the asynchronous I/O ``writer``, and return whether the write was started.

        False means that it would block, and nothing was written. After True, call ``wrote`` when the write completes.
        """
        is_quick = self._direct is not None and self.end + len(frame) + PAGE_BYTES <= self.room
        if self._direct is None or not is_quick or len(frame) + 2 * PAGE_BYTES > writer.most_bytes:
            return False
        try:
            writer.begin(self._direct.descriptor, (self._page, frame), self.end - len(self._page))
        except OSError:
            # nothing has begun; whoever waits for it instead is told why, if it is more than a want of queues
            return False
        return True

    def wrote(self, frame: bytearray) -> None:
        """Advance the append position past a frame that has been written."""
        self.end += len(frame)
        self._written = len(frame)
        begun = self.end % PAGE_BYTES
        self._page = (self._page + frame[-begun:])[-begun:] if begun else b""

    @property
    def is_short(self) -> bool:
        """Whether the preallocated space is too small for two more frames of the last frame's size."""
        return self.room < self.end + 2 * self._written

    def prepare(self, limit: int) -> None:
        """Preallocate space in the segment file while idle, in proportion to recent writes.

        ``limit`` is the file offset at which the segment is full. At most one frame's worth is allocated beyond it.
        """
        # space that was only reserved costs next to nothing
        frames = 32 if self._is_large else 4
        ahead = max(frames * self._written, self.end // 2)
        with suppress(OSError):
            # who needs the room tries again, and is told what is wrong
            self.reach(min(self.end + ahead, limit + self._written))

    def reach(self, needed: int) -> None:
        """Try to preallocate the file to ``needed`` bytes.

        A full disk is ignored, since the frame itself may still fit.
        """
        try:
            if self._is_large and self.room < needed and hasattr(os, "posix_fallocate"):
                self._reserve(needed - self.room)
            while self.room < needed:
                self._grow()
        except OSError as exc:
            if exc.errno not in FULL_DISK:
                raise

    @property
    def _is_large(self) -> bool:
        return self._written >= LARGE_BYTES

    def _reserve(self, size: int) -> None:
        if sys.platform != "linux":
            return
        size += -(self.room + size) % ROOM_BYTES
        try:
            os.posix_fallocate(self._file.descriptor, self.room, size)
        except OSError as exc:
            if exc.errno in FULL_DISK:
                raise
            # not every file system can: then zeros are written, and tell if anything else is wrong
            return
        self.room += size

    def _grow(self) -> None:
        zeros = _ZEROS[: ROOM_BYTES - self.room % ROOM_BYTES]
        # for any disk: its blocks may be larger than a page
        is_aligned = len(zeros) == ROOM_BYTES and not ROOM_BYTES % PAGE_BYTES
        # past the system's cache: copying them there takes longer than a commit
        write_all(self._direct if self._direct is not None and is_aligned else self._file, [zeros], self.room)
        self.room += len(zeros)


def settle_tail(newest: Segment, last: Frame) -> int:
    """Make the log's tail durable during recovery, and return the segment file's new size.

    ``newest`` is the log's last segment and ``last`` its last valid frame. That frame (with relaxed durability, every
    frame) is rewritten and the rest of the file is zeroed, because after a failed fsync, frames may exist only in the
    page cache. Data that is served must be on disk, and data that is not served must never reappear.
    """
    start = HEADER_BYTES if newest.header.is_relaxed else last.start
    content = pread(newest.file.descriptor, last.end - start, start)
    end = min(newest.size, last.end + ROOM_BYTES)
    os.ftruncate(newest.file.descriptor, end)
    write_all(newest.file, [content.ljust(end - start, b"\0")], start)
    fdatasync(newest.file.descriptor)
    return end


def _open_direct(path: Path) -> OpenFile | None:
    if not hasattr(os, "O_DIRECT"):
        return None
    try:
        return OpenFile(path, os.O_WRONLY | os.O_DIRECT)
    except OSError as exc:
        if exc.errno != errno.EINVAL:
            raise
        return None
