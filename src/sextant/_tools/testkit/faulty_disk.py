"""Disk fault injection and write tracing, for testing the store's log.

A ``FaultyDisk`` intercepts the file-modifying functions of ``os`` and ``linux.aio`` for one directory. Each call
is counted and recorded, and fails if a ``Fault`` says so. The recorded trace is the input of ``power_loss``.

No store code is patched. Reads and subdirectories are not affected, and only one disk can be active at a time.
"""

import errno
import itertools
import os
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from enum import Enum
from pathlib import Path
from typing import Any, Final, Self

from sextant._shared.foundation.linux.aio import PAGE_BYTES, DurableWriter
from sextant._shared.foundation.syscalls import RWF_DSYNC
from sextant._tools.testkit.power_loss import DiskStep, Step

_FUNCTIONS: Final = (
    "open",
    "pwrite",
    "pwritev",
    "fsync",
    "fdatasync",
    "ftruncate",
    "posix_fallocate",
    "replace",
    "unlink",
)


class FaultKind(Enum):
    """How an operation fails."""

    EIO = "I/O error"
    ENOSPC = "no space left"
    SHORT_WRITE = "short write"
    """A short write of half the data. The next operation fails with EIO."""


@dataclass(frozen=True, slots=True)
class Fault:
    """An injected disk fault: operation number ``at`` fails and, if ``is_lasting``, so do all later ones.

    A lasting out-of-space fault spares operations that need no space; as a one-time fault it fails them with EIO.
    """

    at: int
    kind: FaultKind
    is_lasting: bool = False


class FaultyDisk:
    """Intercepts writes to one directory inside ``with FaultyDisk(path) as disk``.

    ``operations`` counts the calls that could have failed and ``begun`` the asynchronous writes; ``trace`` records all
    steps in order.
    """

    def __init__(self, directory: Path, fault: Fault | None = None) -> None:
        self.fault = fault
        self.trace: list[DiskStep] = []
        self.operations = 0
        self.begun = 0
        self.faults_hit = 0
        self._directory = str(directory)
        self._lock = threading.RLock()
        self._files_made = itertools.count()
        self._system: dict[str, Callable[..., Any]] = {}
        self._writes: tuple[Callable[..., None], Callable[..., None]]
        self._outcome: OSError | None = None

    def __enter__(self) -> Self:
        if missing := [name for name in _FUNCTIONS if not hasattr(os, name)]:
            raise OSError(errno.ENOSYS, f"FaultyDisk needs Linux: this system has no {missing[0]}")
        for name in _FUNCTIONS:
            self._system[name] = getattr(os, name)
            setattr(os, name, getattr(self, f"_{name}"))
        self._writes = DurableWriter.begin, DurableWriter.finish

        def begin(writer: DurableWriter, descriptor: int, pieces: Sequence[bytes], offset: int) -> None:
            self._begin(writer, descriptor, pieces, offset)

        def finish(writer: DurableWriter) -> None:
            self._finish(writer)

        _replace_writes(begin, finish)
        return self

    def __exit__(self, *_: object) -> None:
        for name, function in self._system.items():
            setattr(os, name, function)
        _replace_writes(*self._writes)

    def _begin(self, writer: DurableWriter, descriptor: int, pieces: Sequence[bytes], offset: int) -> None:
        """Emulate an asynchronous write: write immediately and signal completion later."""
        self.begun += 1
        data = b"".join(pieces)
        data += bytes(-len(data) % PAGE_BYTES)
        try:
            is_whole = self._pwritev(descriptor, [data], offset, RWF_DSYNC) == len(data)
            self._outcome = None if is_whole else OSError(errno.EIO, os.strerror(errno.EIO))
        except OSError as exc:
            self._outcome = exc
        os.eventfd_write(writer.descriptor, 1)

    def _finish(self, writer: DurableWriter) -> None:
        os.eventfd_read(writer.descriptor)
        if self._outcome is not None:
            raise self._outcome

    def _open(self, path: Any, flags: int, mode: int = 0o777, **options: Any) -> int:
        name = self._name_of(path)
        if name:
            # what passes the system's cache by must be aligned, which half a write is not
            flags &= ~os.O_DIRECT
        if not (name and flags & os.O_CREAT) or Path(path).exists():
            return int(self._system["open"](path, flags, mode, **options))
        with self._operation(needs_space=True):
            descriptor = int(self._system["open"](path, flags, mode, **options))
            self.trace.append(DiskStep(Step.CREATE, name, next(self._files_made)))
        return descriptor

    def _pwrite(self, descriptor: int, data: Any, offset: int) -> int:
        name = self._name_at(descriptor)
        if not name:
            return int(self._system["pwrite"](descriptor, data, offset))
        # what exists is overwritten in place
        needs_space = offset + len(data) > os.fstat(descriptor).st_size
        with self._operation(needs_space=needs_space, is_write=True) as is_short:
            kept = bytes(data[: (len(data) + 1) // 2] if is_short else data)
            written = int(self._system["pwrite"](descriptor, kept, offset))
            self.trace.append(DiskStep(Step.WRITE, name, offset, kept[:written]))
        return written

    def _pwritev(self, descriptor: int, buffers: Any, offset: int, flags: int = 0) -> int:
        written = self._pwrite(descriptor, b"".join(buffers), offset)
        if flags & RWF_DSYNC:
            self._fdatasync(descriptor)
        return written

    def _ftruncate(self, descriptor: int, size: int) -> None:
        name = self._name_at(descriptor)
        if not name:
            self._system["ftruncate"](descriptor, size)
            return
        with self._operation():
            self._system["ftruncate"](descriptor, size)
            self.trace.append(DiskStep(Step.TRUNCATE, name, size))

    def _posix_fallocate(self, descriptor: int, offset: int, size: int) -> None:
        """Record an allocation as written zeros, since allocated space always reads as zeros."""
        name = self._name_at(descriptor)
        if not name:
            self._system["posix_fallocate"](descriptor, offset, size)
            return
        with self._operation(needs_space=True):
            self._system["posix_fallocate"](descriptor, offset, size)
            self.trace.append(DiskStep(Step.WRITE, name, offset, bytes(size)))

    def _fsync(self, descriptor: int, function: str = "fsync") -> None:
        is_directory = _path_at(descriptor) == self._directory
        name = self._name_at(descriptor)
        if not (is_directory or name):
            self._system[function](descriptor)
            return
        try:
            with self._operation():
                self._system[function](descriptor)
                self.trace.append(DiskStep(Step.SYNC_DIRECTORY) if is_directory else DiskStep(Step.SYNC, name))
        except OSError:
            self.trace += [] if is_directory else [DiskStep(Step.FAILED_SYNC, name)]
            raise

    def _fdatasync(self, descriptor: int) -> None:
        self._fsync(descriptor, "fdatasync")

    def _replace(self, source: Any, target: Any, **options: Any) -> None:
        name = self._name_of(source)
        if not name:
            self._system["replace"](source, target, **options)
            return
        with self._operation(needs_space=True):
            self._system["replace"](source, target, **options)
            self.trace.append(DiskStep(Step.RENAME, name, target=self._name_of(target)))

    def _unlink(self, path: Any, **options: Any) -> None:
        name = self._name_of(path)
        if not name or not Path(path).exists():
            self._system["unlink"](path, **options)
            return
        with self._operation():
            self._system["unlink"](path, **options)
            self.trace.append(DiskStep(Step.DELETE, name))

    @contextmanager
    def _operation(self, *, needs_space: bool = False, is_write: bool = False) -> Iterator[bool]:
        """Wrap one disk operation: count it, and raise its injected error or run the block under the disk's lock.

        Yields whether the block must make a short write, which applies only if ``is_write``. ``needs_space`` tells
        whether a full disk would fail the operation.
        """
        with self._lock:
            self.operations += 1
            kind = self._failure(needs_space=needs_space, is_write=is_write)
            self.faults_hit += kind is not None
            if kind in (FaultKind.EIO, FaultKind.ENOSPC):
                code = errno.EIO if kind is FaultKind.EIO else errno.ENOSPC
                raise OSError(code, os.strerror(code))
            yield kind is FaultKind.SHORT_WRITE

    def _failure(self, *, needs_space: bool, is_write: bool) -> FaultKind | None:
        fault = self.fault
        if fault is None or self.operations < fault.at:
            return None
        later = self.operations - fault.at
        if fault.kind is FaultKind.SHORT_WRITE:
            if later == 0 and is_write:
                return FaultKind.SHORT_WRITE
            return FaultKind.EIO if later <= 1 or fault.is_lasting else None
        if later and not fault.is_lasting:
            return None
        if fault.kind is FaultKind.ENOSPC and not needs_space:
            return None if fault.is_lasting else FaultKind.EIO
        return fault.kind

    def _name_at(self, descriptor: int) -> str:
        return self._name_of(_path_at(descriptor))

    def _name_of(self, path: Any) -> str:
        """Return the file name of a path in the intercepted directory, or "" for any other path."""
        folder, _, name = os.fspath(path).rpartition("/") if isinstance(path, str | Path) else ("", "", "")
        return name if folder == self._directory else ""


def _replace_writes(begin: Callable[..., None], finish: Callable[..., None]) -> None:
    for name, function in (("begin", begin), ("finish", finish)):
        setattr(DurableWriter, name, function)


def _path_at(descriptor: int) -> str:
    return str(Path(f"/proc/self/fd/{descriptor}").readlink())
