"""Confines a process to a container's files. Upstream counterpart: moby's ``daemon/containerfs_linux.go``.

The process gets a mount namespace with nothing but the container's root and volumes. Their sources are taken before
the root changes, and their destinations are resolved after it, so no link leads anywhere else.
"""

import ctypes
import errno
import os
import stat
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from sextant._shared.foundation.files.mountinfo import mount_table
from sextant._systems.containers.runtime.system.mount_api import (
    MOUNT_ATTR_NODEV,
    MOUNT_ATTR_RDONLY,
    mount_setattr,
    move_mount,
    open_tree,
)

_LIBC = ctypes.CDLL(None, use_errno=True)
_CLONE_NEWNS = 0x20000
_MS_RDONLY, _MS_REC, _MS_PRIVATE = 1, 1 << 14, 1 << 18
_MNT_DETACH = 2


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
        _restrict(root, MOUNT_ATTR_RDONLY, recursive=False)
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
    tree = open_tree(source, recursive=mount.is_recursive)
    os.close(source)
    _restrict(tree, MOUNT_ATTR_NODEV | (0 if mount.is_writable else MOUNT_ATTR_RDONLY), recursive=True)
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


def _restrict(tree: int, attributes: int, *, recursive: bool) -> None:
    try:
        mount_setattr(tree, recursive=recursive, add=attributes)
    except OSError as error:
        if error.errno != errno.ENOSYS:
            raise
        # An older kernel does without "nodev": the worker reads and writes only regular files anyway.
        if attributes & MOUNT_ATTR_RDONLY:
            raise OSError("a read-only root or mount needs Linux 5.12 or later") from error


def _attach(tree: int, destination: str) -> None:
    target = Path(os.path.realpath(destination))
    if stat.S_ISDIR(os.fstat(tree).st_mode):
        target.mkdir(parents=True, exist_ok=True)
    elif not target.exists():
        target.parent.mkdir(parents=True, exist_ok=True)
        target.touch()
    move_mount(tree, target)


def _check(result: int, action: str) -> None:
    if result < 0:
        raise OSError(f"{action}: {os.strerror(ctypes.get_errno())}")
