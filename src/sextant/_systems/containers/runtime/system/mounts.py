"""Mounting with mount(2) and umount2(2), preserving the kernel's errors.

The option string is limited to one page, and an overlay can have many layers. Overlays are therefore mounted from a
thread with its own working directory, using short relative paths.
"""

import ctypes
import os
import threading
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path

from sextant._shared.foundation.files.mountinfo import mount_of, mount_table
from sextant._shared.foundation.linux.privileges import is_in_user_namespace
from sextant._systems.containers.runtime.system.mount_api import libc, mount_setattr, move_mount, open_tree

MS_RDONLY, MS_NOSUID, MS_NODEV, MS_NOEXEC, MS_REMOUNT, MS_BIND, MS_REC = 1, 2, 4, 8, 32, 4096, 16384
MS_PRIVATE = 1 << 18
_MNT_DETACH = 2
_CLONE_FS = 0x200
_MS_SLAVE = 1 << 19


def mount(source: str, target: str, kind: str = "", flags: int = 0, options: str = "") -> None:
    result = libc().mount(source.encode(), os.fsencode(target), kind.encode() or None, flags, options.encode() or None)
    if result:
        number = ctypes.get_errno()
        raise OSError(number, f"mount {kind or 'bind'}: {os.strerror(number)}", target)


def bind(source: Path, target: Path, user_namespace: Path | None = None, *, recursive: bool = True) -> None:
    """Bind-mount ``source`` at ``target``, idmapped for ``user_namespace``. Unmounts do not propagate to the source."""
    with ExitStack() as stack:
        tree = open_tree(source, recursive=recursive)
        stack.callback(os.close, tree)
        users = stack.enter_context(user_namespace.open("rb")).fileno() if user_namespace else None
        try:
            mount_setattr(tree, recursive=recursive, propagation=_MS_SLAVE, user_namespace=users)
        except OSError as error:
            kind = "idmapped" if user_namespace else "bind"
            raise OSError(error.errno, f"{kind} mount: {error.strerror}", str(source)) from error
        move_mount(tree, target)


def bind_tree(source: Path, target: Path, *, is_shared: bool) -> None:
    """Bind-mount ``source`` with the mounts below it, on any kernel. If shared, new mounts reach the source."""
    mount(str(source), str(target), flags=MS_BIND | MS_REC)
    if not is_shared:
        mount("", str(target), flags=_MS_SLAVE | MS_REC)


def unmount_tree(target: Path) -> None:
    """Detach a bind mount, and leave the mounts below its source where they are."""
    with suppress(OSError):  # it is no mount point
        mount("", str(target), flags=MS_PRIVATE | MS_REC)
    unmount(target)


def unmount(target: Path) -> None:
    """Detach everything mounted at ``target``; nothing happens when nothing is."""
    for _ in range(64):
        if libc().umount2(os.fsencode(target), _MNT_DETACH):
            number = ctypes.get_errno()
            if number in (2, 22):  # not there, or not a mount point
                return
            raise OSError(number, f"umount: {os.strerror(number)}", str(target))


def is_shared(path: Path) -> bool:
    """Whether ``path`` is on a mount with shared propagation, so that a container's mounts below it reach the host."""
    holder = mount_of(path)
    return holder is not None and holder.is_shared


def mount_points() -> list[Path]:
    """Return all mount points, with symbolic links resolved."""
    return [entry.point for entry in mount_table()]


def mount_overlay(directory: Path, lowers: Sequence[str], upper: str, work: str, target: Path) -> None:
    """Mount an overlay; ``lowers`` (topmost first), ``upper`` and ``work`` are relative to ``directory``."""
    options = f"lowerdir={':'.join(lowers)},upperdir={upper},workdir={work},index=off"
    if is_in_user_namespace():  # where trusted.* attributes cannot be written
        options += ",userxattr"
    mount_overlay_from(directory, target, 0, options)


def mount_overlay_from(directory: Path, target: Path, flags: int, options: str) -> None:
    """Mount an overlay whose ``options`` have paths relative to ``directory``, so that they fit into one page."""

    def in_directory() -> None:
        if libc().unshare(_CLONE_FS):
            number = ctypes.get_errno()
            raise OSError(number, os.strerror(number))
        os.chdir(directory)
        mount("overlay", str(target), "overlay", flags, options)

    run_in_thread(in_directory)


def run_in_thread[T](work: Callable[[], T]) -> T:
    """Run ``work`` in a throwaway thread, so that changes to per-thread state affect nothing else."""
    results: list[T] = []
    errors: list[BaseException] = []

    def body() -> None:
        try:
            results.append(work())
        except BaseException as problem:  # noqa: BLE001 - raised again below, in the caller's thread
            errors.append(problem)

    thread = threading.Thread(target=body, name="namespace")
    thread.start()
    thread.join()
    if errors:
        raise errors[0]
    return results[0]
