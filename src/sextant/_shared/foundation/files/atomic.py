"""Atomic file writes, and lock files that identify their holder."""

import contextlib
import os
import sys
from pathlib import Path
from types import TracebackType
from typing import Self

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.platform import files, locks

MAX_NAME_BYTES = 255
_TEMPORARY_STEM_BYTES = MAX_NAME_BYTES - len("..01234567")


def can_allocate(directory: Path, size: int) -> bool:
    """Whether this process can take ``size`` bytes of a disk; False where the system cannot test it.

    statvfs does not tell whether the blocks that a file system keeps for root are usable.
    """
    if sys.platform != "linux":
        return False
    try:
        descriptor = os.open(directory, os.O_TMPFILE | os.O_WRONLY, 0o600)
    except AttributeError, OSError:
        return False
    try:
        os.posix_fallocate(descriptor, 0, size)
    except OSError:
        return False
    finally:
        os.close(descriptor)
    return True


def fsync_dir(path: Path) -> None:
    """Fsync directory ``path`` so that its entries are durable."""
    files.sync_dir(path)


def make_dir(path: Path) -> None:
    """Durably create the owner-only directory ``path`` and its parents, if missing."""
    missing = [folder for folder in (path, *path.parents) if not folder.exists()]
    files.make_private_dir(path, parents=True, exist_ok=True)
    for folder in missing:
        with contextlib.suppress(PermissionError):
            # it may be allowed to add to a directory and not to open it
            fsync_dir(folder.parent)


def write_atomic(path: Path, data: bytes | str, mode: int = 0o600) -> None:
    """Atomically and durably replace ``path``: after a crash it holds either the old content or ``data``."""
    payload = data.encode() if isinstance(data, str) else data
    name = path.name
    while len(os.fsencode(name)) > _TEMPORARY_STEM_BYTES:
        name = name[:-1]
    temporary = path.parent / f".{name}.{os.urandom(4).hex()}"
    descriptor = files.create(temporary, mode)
    try:
        with os.fdopen(descriptor, "wb") as file:
            file.write(payload)
            file.flush()
            files.sync(file.fileno())
        files.replace(temporary, path)
    except BaseException as error:
        with contextlib.suppress(FileNotFoundError):
            temporary.unlink()
        if isinstance(error, OSError) and error.filename is None:
            error.filename = str(path)  # a full disk is an error of the write, which knows no names
        raise
    fsync_dir(path.parent)


def write_if_changed(path: Path, data: bytes, mode: int = 0o600) -> None:
    """Like ``write_atomic``, but do nothing if the file already holds ``data``.

    Skipping needs no free space and avoids flash wear.
    """
    if not path.exists() or path.read_bytes() != data:
        write_atomic(path, data, mode)


class LockHeldError(SextantError):
    """Another process holds the lock."""


class LockFile:
    """An exclusive flock that is released when the process exits, even by a crash.

    The file is never deleted, since two processes could then lock different files of the same name. ``locks_folder``
    also locks the directory, in case something else deletes the file. Unlike a POSIX record lock, flock excludes a
    second holder in the same process and survives the closing of other descriptors.
    """

    def __init__(self, path: Path, *, locks_folder: bool = False) -> None:
        self._path = path
        self._locks_folder = locks_folder
        self._descriptor: int | None = None
        self._folder: int | None = None

    @property
    def is_held(self) -> bool:
        return self._descriptor is not None

    def acquire(self, note: str = "") -> None:
        """Take the lock and write this process's id and ``note`` into the file.

        Raises:
            LockHeldError: another holder has it; the text says who.

        """
        if self._descriptor is not None:
            return
        descriptor = files.open_private(self._path, os.O_RDWR | os.O_CREAT)
        try:
            locks.lock(descriptor)
            self._folder = locks.lock_folder(self._path.parent) if self._locks_folder else None
            if sys.platform == "win32" and self._locks_folder:
                self._folder = os.open(self._path, os.O_RDONLY)  # a file that is open in this way cannot be deleted
        except BlockingIOError as exc:
            holder = files.pread(descriptor, 4096, 0).decode(errors="replace").strip() or "an unknown process"
            os.close(descriptor)
            raise LockHeldError(f"{self._path} is locked by {holder}") from exc
        except BaseException:
            os.close(descriptor)
            raise
        self._descriptor = descriptor
        with contextlib.suppress(OSError):
            # a full disk: the lock holds all the same, it just cannot say by whom
            os.ftruncate(descriptor, 0)
            files.pwrite(descriptor, f"pid {os.getpid()} {note}".strip().encode() + b"\n", 0)

    def release(self) -> None:
        """Release the lock, if it is held."""
        if self._descriptor is not None:
            with contextlib.suppress(OSError):
                os.ftruncate(self._descriptor, 0)
            os.close(self._descriptor)
            self._descriptor = None
        if self._folder is not None:
            os.close(self._folder)
            self._folder = None

    def __enter__(self) -> Self:
        self.acquire()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.release()
