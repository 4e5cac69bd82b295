"""The file or pipe to which a video source's predictions are written."""

import asyncio
import contextlib
import os
import stat
from pathlib import Path
from typing import BinaryIO
from weakref import WeakValueDictionary

_TURNS: WeakValueDictionary[tuple[int, int], asyncio.Lock] = WeakValueDictionary()
"""By device and inode, the lock that keeps the lines of sources that share a pipe apart."""


class ResultsFile:
    """An append-only file of predictions, rotated by size. Pipes, devices and symlinks are never rotated.

    Lines for a pipe wait for ``flush``, so a slow reader holds up only the sources that write to it.
    """

    def __init__(self, path: Path, max_bytes: int) -> None:
        self._path = path
        self._file = self._open()
        self._max_bytes = max_bytes if path.is_file() and not path.is_symlink() else 0
        status = os.fstat(self._file.fileno())
        self._is_pipe = stat.S_ISFIFO(status.st_mode)
        self._turn = _TURNS.setdefault((status.st_dev, status.st_ino), asyncio.Lock())
        self._unsent = bytearray()
        os.set_blocking(self._file.fileno(), not self._is_pipe)

    def _open(self) -> BinaryIO:
        # a named pipe without a reader must be an error, or it would stop the whole server
        descriptor = os.open(self._path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_NONBLOCK, 0o600)
        return os.fdopen(descriptor, "wb")

    def write(self, line: bytes) -> None:
        if self._is_pipe:
            self._unsent += line
            return
        self._file.write(line)
        self._file.flush()
        if 0 < self._max_bytes <= (written := os.fstat(self._file.fileno())).st_size:
            self._file.close()
            with contextlib.suppress(FileNotFoundError):  # its reader has taken it away
                if os.path.samestat(written, self._path.stat()):  # else another source has rotated it already
                    self._path.replace(f"{self._path}.1")
            self._file = self._open()

    async def flush(self) -> None:
        """Wait until a pipe has taken all lines."""
        if not self._unsent:
            return
        loop = asyncio.get_running_loop()
        descriptor = self._file.fileno()
        has_room = asyncio.Event()
        async with self._turn:
            while self._unsent:
                try:
                    del self._unsent[: os.write(descriptor, self._unsent)]
                except BlockingIOError:
                    has_room.clear()
                    loop.add_writer(descriptor, has_room.set)
                    try:
                        await has_room.wait()
                    finally:
                        loop.remove_writer(descriptor)

    def close(self) -> None:
        self._file.close()
