"""Opening paths inside a root directory as if it were ``/``: symbolic links cannot lead out of it.

Promises: the descriptor returned is at or below the root, whatever ``..`` and absolute links the path goes through.
"""

import ctypes
import errno
import functools
import os
import stat
from collections.abc import Callable
from pathlib import Path

from sextant._systems.containers.runtime.errors import ImageError

_LIBC = ctypes.CDLL(None, use_errno=True)
_SYS_OPENAT2 = 437
_RESOLVE_NO_MAGICLINKS = 0x02
_RESOLVE_IN_ROOT = 0x10
_MAX_LINKS = 255
_ATTEMPTS = 128
_DIRECTORY_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC


class _OpenHow(ctypes.Structure):
    _fields_ = (("flags", ctypes.c_uint64), ("mode", ctypes.c_uint64), ("resolve", ctypes.c_uint64))


@functools.cache
def has_openat2() -> bool:
    """Whether openat2(2) is available to confine path resolution to a root (Linux 5.6+, unless a filter blocks it)."""
    root = os.open("/", os.O_PATH)
    try:
        os.close(_openat2(root, b"."))
    except OSError:
        return False
    finally:
        os.close(root)
    return True


def _openat2(root: int, path: bytes, flags: int = _DIRECTORY_FLAGS) -> int:
    how = _OpenHow(flags, 0, _RESOLVE_IN_ROOT | _RESOLVE_NO_MAGICLINKS)
    for _ in range(_ATTEMPTS):  # a path through ".." fails if anything on the machine is renamed or mounted meanwhile
        result: int = _LIBC.syscall(_SYS_OPENAT2, root, path, ctypes.byref(how), ctypes.sizeof(how))
        if result >= 0:
            return result
        if (number := ctypes.get_errno()) != errno.EAGAIN:
            break
    raise OSError(number, os.strerror(number), os.fsdecode(path))


def resolve_in_root(rootfs: Path, path: str) -> Path | None:
    """Return where ``path`` leads in a root file system that is not in use yet, or None if nothing is there."""
    root = os.open(rootfs, _DIRECTORY_FLAGS)
    try:
        descriptor = open_in_root(root, path, os.O_PATH | os.O_CLOEXEC)
    except FileNotFoundError, NotADirectoryError:
        return None
    finally:
        os.close(root)
    try:
        return Path(f"/proc/self/fd/{descriptor}").readlink()
    finally:
        os.close(descriptor)


def open_in_root(root: int, path: str, flags: int = os.O_RDONLY | os.O_CLOEXEC) -> int:
    """Open an existing ``path`` as if the directory descriptor ``root`` were ``/``, and return the new descriptor."""
    if has_openat2():
        return _openat2(root, os.fsencode(path.lstrip("/") or "."), flags)
    head, _, base = path.rstrip("/").rpartition("/")
    directory = open_directory(root, head)
    try:
        target = os.readlink(base, dir_fd=directory) if _is_link(directory, base) else ""
        if target:
            return open_in_root(root, target if target.startswith("/") else f"{head}/{target}", flags)
        return os.open(base or ".", flags | os.O_NOFOLLOW, dir_fd=directory)
    finally:
        os.close(directory)


def open_directory(root: int, path: str, create: Callable[[int, str, str], None] | None = None) -> int:
    """Open the directory ``path`` as if the directory descriptor ``root`` were ``/``, and return the new descriptor.

    If given, ``create(parent, name, path)`` makes each directory that is missing.
    """
    if has_openat2():
        try:
            return _openat2(root, os.fsencode(path.lstrip("/") or "."))
        except OSError as problem:
            if problem.errno != errno.ENOENT or create is None:
                raise
    return _walk(root, path, create)


def _walk(root: int, path: str, create: Callable[[int, str, str], None] | None) -> int:
    """Resolve a path one component at a time, reading symbolic links instead of letting the kernel follow them."""
    waiting = [part for part in reversed(path.split("/")) if part not in ("", ".")]
    done: list[str] = []
    links = 0
    current = os.open(".", _DIRECTORY_FLAGS, dir_fd=root)
    try:
        while waiting:
            part = waiting.pop()
            if part == "..":
                done = done[:-1]
                current = _reopen(root, done, current)
            elif _is_link(current, part):
                links += 1
                _check_links(links, path)
                target = os.readlink(part, dir_fd=current)
                waiting.extend(piece for piece in reversed(target.split("/")) if piece not in ("", "."))
                if target.startswith("/"):
                    done = []
                    current = _reopen(root, done, current)
            else:
                current = _step(current, part, "/".join([*done, part]), create)
                done.append(part)
    except BaseException:
        os.close(current)
        raise
    return current


def _check_links(links: int, path: str) -> None:
    if links > _MAX_LINKS:
        raise ImageError(f"layer: too many levels of symbolic links in {path!r}")


def _step(current: int, part: str, path: str, create: Callable[[int, str, str], None] | None) -> int:
    try:
        child = os.open(part, _DIRECTORY_FLAGS | os.O_NOFOLLOW, dir_fd=current)
    except FileNotFoundError:
        if create is None:
            raise
        create(current, part, path)
        child = os.open(part, _DIRECTORY_FLAGS | os.O_NOFOLLOW, dir_fd=current)
    os.close(current)
    return child


def _reopen(root: int, parts: list[str], current: int) -> int:
    """Reopen the directory at ``parts`` from the root and close ``current``. No component is a symbolic link."""
    fresh = os.open(".", _DIRECTORY_FLAGS, dir_fd=root)
    for part in parts:
        child = os.open(part, _DIRECTORY_FLAGS | os.O_NOFOLLOW, dir_fd=fresh)
        os.close(fresh)
        fresh = child
    os.close(current)
    return fresh


def _is_link(directory: int, name: str) -> bool:
    try:
        return stat.S_ISLNK(os.stat(name or ".", dir_fd=directory, follow_symlinks=False).st_mode)
    except FileNotFoundError:
        return False
