"""Linux native asynchronous writes, which need neither a thread nor the GIL while in flight.

``begin`` returns immediately, and a pollable descriptor signals completion. Files must be opened with O_DIRECT. See
io_submit(2).
"""

import ctypes
import errno
import mmap
import os
import platform
import sys
from collections.abc import Sequence
from typing import Final

from sextant._shared.foundation.syscalls import RWF_DSYNC

PAGE_BYTES: Final = 4096
"""The alignment of offsets, sizes and memory buffers."""
_CALLS: Final = {"x86_64": (206, 207, 208, 209), "aarch64": (0, 1, 4, 2)}
"""Syscall numbers of io_setup, io_destroy, io_getevents and io_submit, which libc does not wrap."""
_PWRITE: Final = 1
_TELL_DESCRIPTOR: Final = 1


class _Request(ctypes.Structure):
    """The kernel's ``struct iocb`` on little-endian machines."""

    _fields_ = (
        ("data", ctypes.c_uint64),
        ("key", ctypes.c_uint32),
        ("write_flags", ctypes.c_int32),
        ("operation", ctypes.c_uint16),
        ("priority", ctypes.c_int16),
        ("descriptor", ctypes.c_uint32),
        ("buffer", ctypes.c_uint64),
        ("size", ctypes.c_uint64),
        ("offset", ctypes.c_int64),
        ("reserved", ctypes.c_uint64),
        ("flags", ctypes.c_uint32),
        ("told_descriptor", ctypes.c_uint32),
    )


class _Event(ctypes.Structure):
    _fields_ = (
        ("data", ctypes.c_uint64),
        ("request", ctypes.c_uint64),
        ("result", ctypes.c_int64),
        ("result2", ctypes.c_int64),
    )


class DurableWriter:
    """Writes durably through Linux native AIO, with one write of at most ``most_bytes`` in flight.

    Raises:
        OSError: native AIO is unavailable, or the system's limit is reached.

    """

    def __init__(self, most_bytes: int) -> None:
        # a 32-bit program has other numbers on the same machine
        calls = _CALLS.get(platform.machine()) if sys.maxsize > 1 << 32 else None
        if calls is None or platform.system() != "Linux":
            raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))
        _, self._destroy, self._get_events, self._submit = calls
        self._system = ctypes.CDLL(None, use_errno=True).syscall
        self._system.restype = ctypes.c_long
        self._context = ctypes.c_ulong(0)
        self.most_bytes = most_bytes
        self._buffer = mmap.mmap(-1, most_bytes)
        self.descriptor = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        """An eventfd that becomes readable when a write completes or fails."""
        try:
            self._call(calls[0], ctypes.c_long(1), ctypes.byref(self._context))
        except OSError:
            os.close(self.descriptor)
            raise
        address = ctypes.addressof(ctypes.c_char.from_buffer(self._buffer))
        self._request = _Request(
            write_flags=RWF_DSYNC,
            operation=_PWRITE,
            buffer=address,
            flags=_TELL_DESCRIPTOR,
            told_descriptor=self.descriptor,
        )
        self._requests = (ctypes.c_void_p * 1)(ctypes.addressof(self._request))
        self._event = _Event()

    def begin(self, descriptor: int, pieces: Sequence[bytes | bytearray], offset: int) -> None:
        """Start writing ``pieces`` at the page-aligned ``offset``, zero-padded to a whole page."""
        end = 0
        for piece in pieces:
            self._buffer[end : end + len(piece)] = piece
            end += len(piece)
        padding = -end % PAGE_BYTES
        self._buffer[end : end + padding] = bytes(padding)
        self._request.descriptor = descriptor
        self._request.size = end + padding
        self._request.offset = offset
        self._call(self._submit, self._context, ctypes.c_long(1), self._requests)

    def finish(self) -> None:
        """Collect the result of the pending write; call it when ``descriptor`` is readable.

        Raises:
            OSError: the write failed or was short.

        """
        os.eventfd_read(self.descriptor)
        self._call(self._get_events, self._context, ctypes.c_long(1), ctypes.c_long(1), ctypes.byref(self._event), None)
        result = self._event.result
        if result != self._request.size:
            code = -result if result < 0 else errno.EIO
            raise OSError(code, os.strerror(code))

    def close(self) -> None:
        """Wait for the pending write and release all resources. Idempotent."""
        if self.descriptor >= 0:
            # fails only in a fork, which has no part in the writes
            self._system(self._destroy, self._context)
            os.close(self.descriptor)
            self.descriptor = -1

    def _call(self, *arguments: object) -> None:
        if self._system(*arguments) < 0:
            code = ctypes.get_errno()
            raise OSError(code, os.strerror(code))
