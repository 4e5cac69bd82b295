"""Mounts through mount(2) and umount2(2), with the kernel's own reasons.

Overlay mounts name many directories, and the option string is limited to one page: they are made in a thread with a
working directory of its own, so that short relative names do.
"""

import ctypes
import functools
import os
import threading
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, TypeVar

from sextant.foundation.privileges import is_in_user_namespace

MS_RDONLY, MS_NOSUID, MS_NODEV, MS_NOEXEC, MS_REMOUNT, MS_BIND, MS_REC = 1, 2, 4, 8, 32, 4096, 16384
MS_PRIVATE = 1 << 18
_MNT_DETACH = 2
_CLONE_FS = 0x200

T = TypeVar("T")


@functools.cache
def _libc() -> Any:
    return ctypes.CDLL(None, use_errno=True)


def mount(source: str, target: str, kind: str = "", flags: int = 0, options: str = "") -> None:
    result = _libc().mount(source.encode(), os.fsencode(target), kind.encode() or None, flags, options.encode() or None)
    if result:
        number = ctypes.get_errno()
        raise OSError(number, f"mount {kind or 'bind'}: {os.strerror(number)}", target)


def unmount(target: Path) -> None:
    """Detach everything mounted at ``target``; nothing happens when nothing is."""
    for _ in range(64):
        if _libc().umount2(os.fsencode(target), _MNT_DETACH):
            number = ctypes.get_errno()
            if number in (2, 22):  # not there, or not a mount point
                return
            raise OSError(number, f"umount: {os.strerror(number)}", str(target))


def mount_overlay(directory: Path, lowers: Sequence[str], upper: str, work: str, target: Path) -> None:
    """Mount an overlay; ``lowers`` (topmost first), ``upper`` and ``work`` are relative to ``directory``."""
    options = f"lowerdir={':'.join(lowers)},upperdir={upper},workdir={work},index=off"
    if is_in_user_namespace():  # where trusted.* attributes cannot be written
        options += ",userxattr"

    def in_directory() -> None:
        if _libc().unshare(_CLONE_FS):
            number = ctypes.get_errno()
            raise OSError(number, os.strerror(number))
        os.chdir(directory)
        mount("overlay", str(target), "overlay", 0, options)

    run_in_thread(in_directory)


def run_in_thread(work: Callable[[], T]) -> T:
    """Run ``work`` in a thread that ends with it, so that what it changes of its own thread changes nothing else."""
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
