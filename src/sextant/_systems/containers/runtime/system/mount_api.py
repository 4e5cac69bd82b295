"""Linux's mount API with descriptors: open_tree(2), mount_setattr(2) and move_mount(2). Failures raise ``OSError``."""

import ctypes
import functools
import os
import struct
from pathlib import Path

MOUNT_ATTR_RDONLY, MOUNT_ATTR_NOSUID, MOUNT_ATTR_NODEV = 1, 2, 4
_MOUNT_ATTR_IDMAP = 0x100000
_NUMBERS = {"open_tree": 428, "move_mount": 429, "mount_setattr": 442}
_AT_FDCWD, _AT_EMPTY_PATH, _AT_RECURSIVE = -100, 0x1000, 0x8000
_OPEN_TREE_CLONE, _MOVE_MOUNT_F_EMPTY_PATH = 1, 4


@functools.cache
def libc() -> ctypes.CDLL:
    return ctypes.CDLL(None, use_errno=True)


def open_tree(source: Path | int, *, recursive: bool) -> int:
    """Return the descriptor of a detached bind mount of a path or of a descriptor."""
    return _call("open_tree", source, _OPEN_TREE_CLONE | os.O_CLOEXEC | _path_flags(recursive=recursive))


def mount_setattr(
    mount: Path | int,
    *,
    recursive: bool,
    add: int = 0,
    remove: int = 0,
    propagation: int = 0,
    user_namespace: int | None = None,
) -> None:
    """Change a mount's attributes. The descriptor of a ``user_namespace`` makes it an idmapped mount."""
    if user_namespace is not None:
        add |= _MOUNT_ATTR_IDMAP
    attributes = struct.pack("=4Q", add, remove, propagation, user_namespace or 0)
    _call("mount_setattr", mount, _path_flags(recursive=recursive), attributes, len(attributes))


def move_mount(tree: int, target: Path) -> None:
    """Attach the detached mount ``tree`` at ``target``."""
    _call("move_mount", tree, _AT_FDCWD, os.fsencode(target), _MOVE_MOUNT_F_EMPTY_PATH, subject=target)


def _path_flags(*, recursive: bool) -> int:
    return _AT_EMPTY_PATH | (_AT_RECURSIVE if recursive else 0)


def _call(name: str, mount: Path | int, *arguments: int | bytes, subject: Path | None = None) -> int:
    """Make a call whose first two arguments name ``mount``. An error names ``subject``, or else the mount's path."""
    place = (mount, b"") if isinstance(mount, int) else (_AT_FDCWD, os.fsencode(mount))
    words = (ctypes.c_long(word) if isinstance(word, int) else word for word in (_NUMBERS[name], *place, *arguments))
    result: int = libc().syscall(*words)
    if result < 0:
        code = ctypes.get_errno()
        path = subject if isinstance(mount, int) else mount
        raise OSError(code, f"{name}: {os.strerror(code)}", path and str(path))
    return result
