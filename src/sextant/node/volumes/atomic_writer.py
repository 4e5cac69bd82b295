"""Atomic writing of a set of files: a new directory, then one rename of a link. Upstream: kubelet's AtomicWriter."""

import os
import secrets
import shutil
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

DATA_LINK = "..data"


@dataclass(frozen=True, slots=True)
class PayloadFile:
    """A file to write into a volume. If ``owner`` is None, the agent's user owns it."""

    data: bytes
    mode: int
    owner: int | None = None


class PayloadPathError(ValueError):
    """A volume file's path is not allowed."""


def check_path(path: str) -> None:
    """Require a relative path that has no ``..`` component and does not start with two dots."""
    parts = path.split("/")
    if not path or path.startswith("/") or ".." in parts or parts[0].startswith(".."):
        raise PayloadPathError(f"invalid path {path!r}: must be relative and must not contain or start with '..'")


def write_payload(target: Path, files: Mapping[str, PayloadFile], group: int | None = None) -> bool:
    """Atomically make the directory ``target`` hold exactly ``files``; return whether anything changed.

    ``group`` is the pod's ``fsGroup``, if any. User-visible names are links into ``..data``, itself a link that one
    rename moves from the old set of files to the new.
    """
    for path in files:
        check_path(path)
    target.mkdir(parents=True, exist_ok=True, mode=0o755)
    link = target / DATA_LINK
    old = link.resolve() if link.is_symlink() else None
    names = {path.split("/", 1)[0] for path in files}
    if old is not None and _holds(old, files):
        _link_names(target, names)  # a crash may have come between the swap and the links
        return False
    fresh = target / f"..{secrets.token_hex(6)}"
    _write_set(fresh, files, group)
    staged = target / f"{DATA_LINK}_tmp"
    staged.unlink(missing_ok=True)
    staged.symlink_to(fresh.name)
    staged.rename(link)
    _link_names(target, names)
    _drop_old_sets(target, fresh.name)
    return True


def _drop_old_sets(target: Path, current: str) -> None:
    """Remove earlier data directories, including any left incomplete by a crash."""
    for path in target.iterdir():
        if path.name.startswith("..") and path.name != current and path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)


def _holds(directory: Path, files: Mapping[str, PayloadFile]) -> bool:
    present = {str(path.relative_to(directory)) for path in directory.rglob("*") if path.is_file()}
    if present != set(files):
        return False
    return all((directory / path).read_bytes() == file.data for path, file in files.items())


def _write_set(directory: Path, files: Mapping[str, PayloadFile], group: int | None) -> None:
    directory.mkdir(mode=0o755)
    for path, file in files.items():
        place = directory / path
        place.parent.mkdir(parents=True, exist_ok=True, mode=0o755)
        place.write_bytes(file.data)
        if os.geteuid() == 0 and (group is not None or file.owner is not None):
            os.chown(place, -1 if file.owner is None else file.owner, -1 if group is None else group)
        # chmod after chown: changing the owner clears set-id bits
        place.chmod(file.mode | (0o040 if group is not None else 0))


def _link_names(target: Path, names: set[str]) -> None:
    for name in names:
        link = target / name
        if not link.is_symlink():
            link.symlink_to(f"{DATA_LINK}/{name}")
    for path in target.iterdir():
        if path.is_symlink() and path.name not in names and not path.name.startswith(".."):
            path.unlink()
