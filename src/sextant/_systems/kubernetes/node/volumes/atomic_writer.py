"""Atomic writing of a set of files: a new directory, then one rename of a link. Upstream: kubelet's AtomicWriter."""

import os
import secrets
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from sextant._shared.foundation.files.trees import remove_tree
from sextant._systems.kubernetes.node.volumes.mounter import is_mount_point

DATA_LINK = "..data"


@dataclass(frozen=True, slots=True)
class PayloadFile:
    """A file to write into a volume. Without ``owner`` it is the agent's. ``fsGroup`` overrides ``group``."""

    data: bytes
    mode: int
    owner: int | None = None
    group: int | None = None


class PayloadPathError(ValueError):
    """A volume file's path is not allowed."""


def check_path(path: str) -> None:
    """Require a relative path that has no ``..`` component and does not start with two dots."""
    parts = path.split("/")
    if not path or path.startswith("/") or ".." in parts or parts[0].startswith(".."):
        raise PayloadPathError(f"invalid path {path!r}: must be relative and must not contain or start with '..'")


def write_payload(
    target: Path, files: Mapping[str, PayloadFile], group: int | None = None, *, root_id: int = 0
) -> bool:
    """Atomically make the directory ``target`` hold exactly ``files``; return whether anything changed.

    ``group`` is the pod's ``fsGroup``, if any. User-visible names are links into ``..data``, itself a link that one
    rename moves from the old set of files to the new. ``root_id`` is added to all user and group ids.
    """
    for path in files:
        check_path(path)
    target.mkdir(parents=True, exist_ok=True, mode=0o755)
    link = target / DATA_LINK
    old = link.resolve() if link.is_symlink() else None
    if old is not None and _holds(old, files):
        _link_names(target)  # a crash may have come between the swap and the links
        return False
    fresh = target / f"..{secrets.token_hex(6)}"
    _write_set(fresh, files, group)
    if root_id:
        _shift_owners(fresh, root_id)
        os.chown(target, root_id, root_id + (group or 0))
    staged = target / f"{DATA_LINK}_tmp"
    staged.unlink(missing_ok=True)
    staged.symlink_to(fresh.name)
    staged.rename(link)
    _link_names(target)
    _drop_old_sets(target, fresh.name)
    return True


def _drop_old_sets(target: Path, current: str) -> None:
    """Remove earlier data directories, including any left incomplete by a crash."""
    for path in target.iterdir():
        if path.name.startswith("..") and path.name != current and path.is_dir() and not path.is_symlink():
            remove_tree(path)


def _holds(directory: Path, files: Mapping[str, PayloadFile]) -> bool:
    present = {str(path.relative_to(directory)) for path in directory.rglob("*") if path.is_file()}
    if present != set(files):
        return False
    return all((directory / path).read_bytes() == file.data for path, file in files.items())


def _write_set(directory: Path, files: Mapping[str, PayloadFile], group: int | None) -> None:
    directory.mkdir(mode=0o755)
    for path, file in files.items():
        destination = directory / path
        destination.parent.mkdir(parents=True, exist_ok=True, mode=0o755)
        destination.write_bytes(file.data)
        file_group = file.group if group is None else group
        if os.geteuid() == 0 and (file_group is not None or file.owner is not None):
            os.chown(destination, -1 if file.owner is None else file.owner, -1 if file_group is None else file_group)
        # chmod after chown: changing the owner clears set-id bits
        destination.chmod(file.mode | (0o440 if group is not None else 0))
    if os.geteuid() == 0 and group is not None:
        for parent in {directory.parent, directory, *filter(Path.is_dir, directory.rglob("*"))}:
            os.chown(parent, -1, group)
            parent.chmod(0o2755)


def _shift_owners(directory: Path, root_id: int) -> None:
    for path in (directory, *directory.rglob("*")):
        status = path.stat()
        os.chown(path, root_id + status.st_uid, root_id + status.st_gid)


def make_mount_point(target: Path, path: str, *, is_file: bool) -> None:
    """Create a mount point at ``path`` in the volume ``target``.

    It is outside of ``..data``, because removing a mount point, as an update would, detaches what is mounted on it.
    """
    check_path(path)
    point = target
    for part in Path(path).parts:
        point /= part
        if point.is_symlink():
            point.unlink()
        if is_mount_point(point):
            if point != target / path:
                raise PayloadPathError(f"invalid path {path!r}: another volume is mounted at {point}")
        elif is_file and point == target / path:
            point.touch(mode=0o644)
        else:
            point.mkdir(mode=0o755, exist_ok=True)
    _link_names(target)


def payload_sub_path(target: Path, sub_path: str) -> str:
    """Return where the files of a subPath are in the volume ``target``.

    A directory that holds a mount point has only links to them, which would dangle if it were mounted alone.
    """
    in_data = Path(DATA_LINK, sub_path)
    return str(in_data) if Path(sub_path).parts and (target / in_data).exists() else sub_path


def _link_names(target: Path, directory: Path = Path()) -> None:
    """Show the current files in ``directory`` of the volume ``target``: by links, and in and around mount points."""
    data = Path(DATA_LINK, directory)
    names = {path.name for path in (target / data).iterdir()} if (target / data).is_dir() else set()
    for name in names:
        if not os.path.lexists(link := target / directory / name):
            link.symlink_to(Path(*[".."] * len(directory.parts), data, name))
    for path in (target / directory).iterdir():
        if path.parent == target and path.name.startswith(".."):
            continue
        if path.is_symlink():
            if path.name not in names:
                path.unlink()
        elif is_mount_point(path):
            continue  # another volume's files: a Bidirectional mount propagates what is mounted inside it
        elif path.is_dir():
            _link_names(target, directory / path.name)
        else:
            _copy_in_place(target / data / path.name, path)


def _copy_in_place(file: Path, mount_point: Path) -> None:
    """Give a file's content to the mount point that replaces its link, for containers that mount nothing there."""
    content = b""
    if file.is_file():
        content, status = file.read_bytes(), file.stat()
        os.chown(mount_point, status.st_uid, status.st_gid)
        mount_point.chmod(status.st_mode)
    if mount_point.read_bytes() != content:
        mount_point.write_bytes(content)
