"""Linux system calls that a build of Python may lack.

Python offers only what the C library of its build machine declared, and conda-forge and uv build on an old one for
portability. These functions work on every build. Ruff bans the standard library's names for them everywhere else.
"""

import ctypes
import errno
import os
import platform
import struct
import sys
from collections.abc import Sequence
from functools import cache
from pathlib import Path
from typing import Final

from sextant._shared.foundation.platform import files

CLONE_NEWNET: Final = 0x40000000
RWF_DSYNC: Final = 0x2
"""The flag of pwritev2(2) and io_submit(2) that makes one write durable."""
BPF_CALLS: Final = {"x86_64": 321, "aarch64": 280, "riscv64": 280, "ppc64le": 361}
"""The number of bpf(2) on little-endian machines."""
_PIDFD_SEND_SIGNAL: Final = 424
_PIDFD_OPEN: Final = 434
"""Calls that were added since Linux 5.1 have the same number on all common architectures."""
_PR_SET_MM, _PR_SET_MM_MAP, _PR_SET_CHILD_SUBREAPER = 35, 14, 36
_WHOLE_FILE: Final = (ctypes.c_int64(0), ctypes.c_int64(0))
_HAS_PWRITEV2: Final = hasattr(os, "RWF_DSYNC")


def pidfd_open(pid: int) -> int:
    """Return a descriptor that refers to a process and becomes readable when it exits.

    Raises:
        ProcessLookupError: there is no such process.

    """
    return _syscall(_PIDFD_OPEN, pid, 0)


def pidfd_send_signal(pidfd: int, number: int) -> None:
    """Send a signal to the process of ``pidfd``, and never to another that has reused its pid.

    Raises:
        ProcessLookupError: the process has exited and was waited for.

    """
    _syscall(_PIDFD_SEND_SIGNAL, pidfd, number, 0, 0)


def fdatasync(descriptor: int) -> None:
    """Flush a file's data to the disk, with ``fsync`` on a system that has nothing cheaper."""
    if sys.platform == "linux" and hasattr(os, "fdatasync"):
        os.fdatasync(descriptor)
    else:
        files.sync(descriptor)


def pwritev_durably(descriptor: int, buffers: Sequence[bytes | bytearray | memoryview], offset: int) -> int:
    """Like ``os.pwritev``, but the bytes that it reports as written are on the disk."""
    if sys.platform == "linux" and _HAS_PWRITEV2:
        return os.pwritev(descriptor, buffers, offset, RWF_DSYNC)
    written = files.pwritev(descriptor, buffers, offset)
    fdatasync(descriptor)
    return written


def unshare(flags: int) -> None:
    """Move the calling thread into new namespaces."""
    if _libc().unshare(flags):
        code = ctypes.get_errno()
        raise OSError(code, f"unshare: {os.strerror(code)}")


def setns(descriptor: int, kind: int) -> None:
    """Move the calling thread into the namespace that ``descriptor`` refers to."""
    if _libc().setns(descriptor, kind):
        code = ctypes.get_errno()
        raise OSError(code, f"setns: {os.strerror(code)}")


def syncfs(descriptor: int) -> None:
    """Make everything durable that was written to the file system of an open file."""
    if _libc().syncfs(descriptor):
        code = ctypes.get_errno()
        raise OSError(code, f"syncfs: {os.strerror(code)}")


def write_back(descriptor: int) -> None:
    """Write a file's dirty pages and wait. Unlike fdatasync, it neither commits metadata nor flushes a disk."""
    wait_write_and_wait = 7
    if _libc().sync_file_range(descriptor, *_WHOLE_FILE, wait_write_and_wait):
        code = ctypes.get_errno()
        raise OSError(code, f"sync_file_range: {os.strerror(code)}")


def set_child_subreaper(is_on: bool) -> None:
    """Choose whether orphaned descendants become children of this process, rather than of init."""
    _prctl(_PR_SET_CHILD_SUBREAPER, is_on, 0, 0, 0)


def set_command_line(cmdline: bytes, environ: bytes) -> None:
    """Replace what /proc shows in these two files of a single-threaded process. It needs no privilege.

    Raises:
        OSError: the kernel lacks ``CONFIG_CHECKPOINT_RESTORE``.

    """
    libc, text = _libc(), cmdline + environ
    libc.malloc.restype = libc.sbrk.restype = ctypes.c_void_p
    start = libc.malloc(ctypes.c_size_t(len(text)))  # never freed: the kernel reads it until the process ends
    ctypes.memmove(start, text, len(text))
    stat = dict(enumerate(Path("/proc/self/stat").read_bytes().rpartition(b") ")[2].split(), 3))  # as in proc(5)
    segments, stack = [int(stat[field]) for field in (26, 27, 45, 46, 47)], int(stat[28])
    texts = (start, start + len(cmdline), start + len(cmdline), start + len(text))
    layout = struct.Struct("11QPIi")  # struct prctl_mm_map, whose other addresses stay as they are
    mm_map = ctypes.create_string_buffer(layout.size)
    # The heap's end is read last: from here on only small objects are made, which do not move it.
    layout.pack_into(mm_map, 0, *segments, libc.sbrk(ctypes.c_long(0)), stack, *texts, 0, 0, -1)
    _prctl(_PR_SET_MM, _PR_SET_MM_MAP, ctypes.addressof(mm_map), layout.size, 0)


def bpf(command: int, attributes: bytes) -> int:
    """Run an eBPF command. ``attributes`` are the first fields of a ``union bpf_attr``."""
    if (number := BPF_CALLS.get(platform.machine())) is None:
        raise OSError(errno.ENOSYS, f"bpf is not known on {platform.machine()}")
    buffer = ctypes.create_string_buffer(attributes)
    return _syscall(number, command, ctypes.addressof(buffer), len(attributes))


def _prctl(*words: int) -> None:
    if _libc().prctl(*map(ctypes.c_ulong, words)):
        code = ctypes.get_errno()
        raise OSError(code, f"prctl: {os.strerror(code)}")


@cache
def _libc() -> ctypes.CDLL:
    return ctypes.CDLL(None, use_errno=True)


def _syscall(*words: int) -> int:
    result: int = _libc().syscall(*map(ctypes.c_long, words))
    if result < 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))
    return result
