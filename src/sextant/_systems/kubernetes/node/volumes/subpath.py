"""Safe subPath mounts, which cannot escape the volume through symbolic links.

The path is opened one component at a time below the volume, and the open descriptor is bind-mounted, so a container
cannot race the check by swapping in a link. Upstream counterpart: ``k8s.io/mount-utils/subpath``.
"""

import contextlib
import errno
import os
import stat
from pathlib import Path

from sextant._shared.foundation.files.mountinfo import mount_table
from sextant._systems.kubernetes.node.volumes.mounter import MountError, run_mount, run_umount


class SubPathError(Exception):
    """The subPath escapes the volume or cannot be opened."""


def check_sub_path(sub: str) -> None:
    """Raise ``SubPathError`` if the subPath is invalid."""
    if sub.startswith("/") or ".." in Path(sub).parts:
        raise SubPathError(f"subPath {sub!r} must be relative and must not contain '..'")


def open_beneath(volume: Path, sub: str, *, create: bool = True, inherits_owner: bool = False) -> int:
    """Open a subPath, creating it as a directory if ``create`` is set. The caller closes the descriptor.

    Symbolic links are resolved once, within the volume; the resolved path is then opened without following any.
    With ``inherits_owner``, a new directory belongs to the owner of its parent.

    Raises:
        SubPathError: the path escapes the volume, or a link appeared meanwhile.

    """
    check_sub_path(sub)
    base = volume.resolve()
    try:
        target = (base / sub).resolve()
    except (OSError, RuntimeError) as error:
        raise SubPathError(f"subPath {sub!r} cannot be resolved: {error}") from error
    if target != base and base not in target.parents:
        raise SubPathError(f"subPath {sub!r} leads out of its volume")
    mode = stat.S_IMODE(base.stat().st_mode)
    here = os.open(base, os.O_PATH | os.O_NOFOLLOW | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        for part in target.relative_to(base).parts:
            deeper = _open_part(here, part, mode if create else None, sub, inherits_owner=inherits_owner)
            os.close(here)
            here = deeper
    except BaseException:
        os.close(here)
        raise
    return here


def _open_part(parent: int, name: str, mode: int | None, sub: str, *, inherits_owner: bool) -> int:
    flags = os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC
    try:
        try:
            descriptor = os.open(name, flags, dir_fd=parent)
        except FileNotFoundError:
            if mode is None:
                raise
            with contextlib.suppress(FileExistsError):  # another pod's worker was quicker
                _make_directory(parent, name, mode, inherits_owner=inherits_owner)
            descriptor = os.open(name, flags, dir_fd=parent)
    except OSError as error:
        raise SubPathError(f"subPath {sub!r}: {os.strerror(error.errno or errno.EIO)}") from error
    if stat.S_ISLNK(os.fstat(descriptor).st_mode):
        os.close(descriptor)
        raise SubPathError(f"subPath {sub!r} has become a link while it was opened")
    return descriptor


def _make_directory(parent: int, name: str, mode: int, *, inherits_owner: bool) -> None:
    """Create a directory with exactly ``mode``, ignoring the umask, so that it is as writable as the volume."""
    os.mkdir(name, mode, dir_fd=parent)
    made = os.open(name, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=parent)
    try:
        if inherits_owner:
            status = os.fstat(parent)
            os.fchown(made, status.st_uid, status.st_gid)
        os.fchmod(made, mode)
    finally:
        os.close(made)


def bind(volume: Path, sub: str, place: Path) -> Path:
    """Bind-mount the subPath ``sub`` of ``volume`` at ``place``, and return the path to mount into the container.

    That is ``place``; without root, nothing is mounted and it is the validated subPath itself.
    """
    part = open_beneath(volume, sub)
    try:
        if os.geteuid() != 0:
            return (volume.resolve() / sub).resolve()
        _make_mount_point(place, is_directory=stat.S_ISDIR(os.fstat(part).st_mode))
        # --no-canonicalize: the kernel shall follow the descriptor, not mount(8) its name
        run_mount("--no-canonicalize", "--bind", f"/proc/{os.getpid()}/fd/{part}", place)
    except MountError as error:
        raise SubPathError(str(error)) from error
    finally:
        os.close(part)
    return place


def _make_mount_point(mount_point: Path, *, is_directory: bool) -> None:
    """Create an empty file or directory as the mount point, removing what an earlier container left."""
    mount_point.parent.mkdir(parents=True, exist_ok=True, mode=0o750)
    while os.path.lexists(mount_point) and str(mount_point.resolve()) in mounts_below(mount_point.parent):
        run_umount(mount_point)
    if mount_point.is_dir():
        mount_point.rmdir()
    elif os.path.lexists(mount_point):
        mount_point.unlink()
    if is_directory:
        mount_point.mkdir(mode=0o750)
    else:
        mount_point.touch(mode=0o640)


def mounts_below(root: Path) -> list[str]:
    """Return the mount points below a directory, deepest first."""
    root = root.resolve()
    return sorted((str(entry.point) for entry in mount_table() if root in entry.point.parents), reverse=True)
