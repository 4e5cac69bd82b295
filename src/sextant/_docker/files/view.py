"""Confines a process to a container's files. Upstream counterpart: moby's ``daemon/containerfs_linux.go``.

The process gets a mount namespace with nothing but the container's root and volumes. Their sources are taken before
the root changes, and their destinations are resolved after it, so no link leads anywhere else.
"""

import ctypes
import errno
import os
import stat
import struct
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from sextant.foundation.mountinfo import mount_table

_LIBC = ctypes.CDLL(None, use_errno=True)
_CLONE_NEWNS = 0x20000
_MS_RDONLY, _MS_REC, _MS_PRIVATE = 1, 1 << 14, 1 << 18
_MNT_DETACH = 2
_OPEN_TREE, _MOVE_MOUNT, _MOUNT_SETATTR = 428, 429, 442
_AT_FDCWD, _AT_EMPTY_PATH, _AT_RECURSIVE = -100, 0x1000, 0x8000
_OPEN_TREE_CLONE, _MOVE_MOUNT_F_EMPTY_PATH = 1, 4
_MOUNT_ATTR_RDONLY, _MOUNT_ATTR_NODEV = 1, 4


class Mount(NamedTuple):
    """A volume or bind mount. Its ``source`` is a path without links."""

    source: str
    destination: str
    is_writable: bool
    is_recursive: bool = True


class View(NamedTuple):
    """A root directory and what is mounted below it."""

    root: str
    mounts: Sequence[Mount] = ()
    is_writable: bool = True


def enter(view: View) -> None:
    """Make ``view`` all that this process sees. There is no way back."""
    _check(_LIBC.unshare(_CLONE_NEWNS), "unshare")
    _check(_LIBC.mount(None, b"/", None, _MS_REC | _MS_PRIVATE, None), "make mounts private")
    hidden = _hide_procfs()
    mounts = [mount for mount in view.mounts if hidden.isdisjoint(Path(mount.source).parents)]
    trees = {mount.destination: _clone(mount) for mount in mounts}
    root = _clone(Mount(os.path.realpath(view.root), "/", is_writable=True))
    _attach(root, view.root)
    os.fchdir(root)
    _check(_LIBC.pivot_root(b".", b"."), "pivot_root")
    _check(_LIBC.umount2(b".", _MNT_DETACH), "unmount the old root")
    os.chdir("/")
    for destination, tree in sorted(trees.items()):
        _attach(tree, destination)
        os.close(tree)
    if not view.is_writable:
        _restrict(root, _MOUNT_ATTR_RDONLY, depth=0)
    os.close(root)


def _hide_procfs() -> set[Path]:
    """Cover each procfs, and return the places. In a bind mount, its ``PID/root`` would lead out of the view."""
    places = {entry.point for entry in mount_table() if entry.file_system == "proc"}
    for place in sorted(places):
        if os.access(f"{place}/", os.F_OK):  # a directory, and not covered already
            _check(_LIBC.mount(b"none", bytes(place), b"tmpfs", _MS_RDONLY, None), f"cover {place}")
    return places


def _clone(mount: Mount) -> int:
    """Return a descriptor of a detached copy of the mount's source, in which no device can be opened."""
    source = _open_without_links(mount.source)
    flags = _OPEN_TREE_CLONE | _AT_EMPTY_PATH | (_AT_RECURSIVE if mount.is_recursive else 0)
    tree = _check(_syscall(_OPEN_TREE, source, b"", flags), f"mount {mount.source}")
    os.close(source)
    _restrict(tree, _MOUNT_ATTR_NODEV | (0 if mount.is_writable else _MOUNT_ATTR_RDONLY), _AT_RECURSIVE)
    return tree


def _open_without_links(path: str) -> int:
    """Open a resolved path. A container that mounts a folder above it may have put a link into it since."""
    current = os.open("/", os.O_PATH)
    for name in Path(path).parts[1:]:
        parent = current
        current = os.open(name, os.O_PATH | os.O_NOFOLLOW, dir_fd=parent)
        os.close(parent)
        if stat.S_ISLNK(os.fstat(current).st_mode):
            raise OSError(f"mount {path}: {name} has become a symbolic link")
    return current


def _restrict(tree: int, attributes: int, depth: int) -> None:
    request = struct.pack("=4Q", attributes, 0, 0, 0)
    result = _syscall(_MOUNT_SETATTR, tree, b"", _AT_EMPTY_PATH | depth, request, len(request))
    # An older kernel does without "nodev": the worker reads and writes only regular files anyway.
    if attributes & _MOUNT_ATTR_RDONLY or ctypes.get_errno() != errno.ENOSYS:
        _check(result, "mount_setattr (Linux 5.12 or later)")


def _attach(tree: int, destination: str) -> None:
    target = Path(os.path.realpath(destination))
    if stat.S_ISDIR(os.fstat(tree).st_mode):
        target.mkdir(parents=True, exist_ok=True)
    elif not target.exists():
        target.parent.mkdir(parents=True, exist_ok=True)
        target.touch()
    _check(_syscall(_MOVE_MOUNT, tree, b"", _AT_FDCWD, bytes(target), _MOVE_MOUNT_F_EMPTY_PATH), f"mount {destination}")


def _syscall(*arguments: int | bytes) -> int:
    words = [ctypes.c_long(argument) if isinstance(argument, int) else argument for argument in arguments]
    return int(_LIBC.syscall(*words))


def _check(result: int, action: str) -> int:
    if result < 0:
        raise OSError(f"{action}: {os.strerror(ctypes.get_errno())}")
    return result
