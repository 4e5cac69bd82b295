"""Decides which user a container of a rootless node keeps. These functions block."""

import contextlib
import os
import stat
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from sextant._systems.containers.runtime.errors import InvalidArgumentError
from sextant._systems.containers.runtime.keep_id.ids import ROOT, KeptUser
from sextant._systems.containers.runtime.keep_id.trees import kept_user
from sextant._systems.containers.runtime.pods.owners import denies, has_files_of, sample
from sextant._systems.containers.runtime.spec.users import resolve_user

_FOLDER_MARK = "user.sextant.kept-by.v1."
"""With a uid, on a folder for which that user was kept. Later files under its id are those of a container's root."""


class Share(NamedTuple):
    """A folder, file or volume of a container."""

    path: Path
    is_writable: bool


class FolderUser(NamedTuple):
    """A service's ``USER[:GROUP]``, and the machine's files and folders that it mounts."""

    name: str
    folders: Sequence[Share]


@dataclass(frozen=True, slots=True)
class Shares:
    """What a container shares with the machine and with other containers."""

    folders: Sequence[Share] = ()
    """The machine's files and folders, in which no owner is ever changed."""
    volumes: Sequence[Share] = ()
    own_files: Sequence[Path] = ()
    """The directories of its secrets and configs, which no other container has."""
    folder_users: Sequence[FolderUser] = ()
    """The services of its project that share its volumes, and may therefore need their user kept in them."""
    other_folders: Collection[Path] = ()
    """The machine's folders that other containers mount. A user's files in these do not count as its own."""
    can_wait: bool = False
    """Whether its starter tries again once the running containers that would lose files in its volumes have stopped."""

    @property
    def writes_folder(self) -> bool:
        return any(folder.is_writable for folder in self.folders)


def choose(own: KeptUser, shares: Shares, rootfs: Path) -> KeptUser:
    """Return the kept user for a container that runs as ``own``, and has the names of users in ``rootfs``.

    A container that writes a folder of the machine never keeps another user than its own, since its files there would
    not be the machine's user's. Any other container joins those that share its volumes.
    """
    recorded = [user for user in (kept_user(volume.path) for volume in shares.volumes) if user.uid]
    if namesake := next((user for user in recorded if user.uid == own.uid), None):
        return namesake
    needs = _needs_by_user(own, shares, rootfs)
    wanted = [user for user, folders in needs.items() if _is_wanted(user, folders, shares.other_folders)]
    namesake = next((user for user in wanted if user.uid == own.uid), None)
    if namesake and not any(_has_private_files(volume, own) for volume in shares.volumes):
        return namesake
    others = [user for user in (*recorded, *wanted) if user.uid != own.uid]
    return others[0] if others and not shares.writes_folder else ROOT


def folder_to_reclaim(own: KeptUser, shares: Shares, rootfs: Path) -> Path | None:
    """Return the folder whose files under a subordinate id prevent keeping a user that needs to be kept."""
    for user, folders in _needs_by_user(own, shares, rootfs).items():
        if user.uid == own.uid and _needs_owner(user, folders, shares.other_folders):
            return _folder_with_own_files(user, folders, shares.other_folders)
    return None


def _needs_by_user(own: KeptUser, shares: Shares, rootfs: Path) -> Mapping[KeptUser, Sequence[Share]]:
    """Return the folders of each user. Services with one uid can only be kept together, so theirs are joined."""
    mounts = []
    for name, folders in shares.folder_users:
        with contextlib.suppress(InvalidArgumentError):  # this image lacks the name, so it does not run as that user
            user = resolve_user(rootfs, image_user=name)
            mounts.append((KeptUser(user.uid, user.gid), folders))
    first_by_uid: dict[int, KeptUser] = {}
    needs: dict[KeptUser, list[Share]] = {}
    for kept, folders in (*mounts, (own, shares.folders)):
        if kept.uid and folders:
            known = needs.setdefault(first_by_uid.setdefault(kept.uid, kept), [])
            known += [folder for folder in folders if folder not in known]
    return needs


def _is_wanted(user: KeptUser, folders: Sequence[Share], other_folders: Collection[Path]) -> bool:
    return _needs_owner(user, folders, other_folders) and not _folder_with_own_files(user, folders, other_folders)


def _needs_owner(user: KeptUser, folders: Sequence[Share], other_folders: Collection[Path]) -> bool:
    """Whether a user writes a folder of the machine's user, or cannot read a file of theirs."""
    for path, is_writable in folders:
        if not path.exists():  # it is made for the machine's user when its container starts
            is_needed = is_writable
        elif is_writable:
            is_needed = path.stat().st_uid == 0
        else:
            files = sample(path, without=other_folders)
            is_needed = any(file.st_uid == 0 and denies(file, user.gid, writes=False) for file in files)
        if is_needed:
            return True
    return False


def _folder_with_own_files(user: KeptUser, folders: Sequence[Share], other_folders: Collection[Path]) -> Path | None:
    """Return a folder in which a user has files under its subordinate id, which it would lose if it were kept."""
    for path in (folder.path for folder in folders if folder.path.exists()):
        if path.stat().st_uid == user.uid:
            return path
        if user.uid not in kept_uids(path) and has_files_of(path, [user.uid], without=other_folders):
            return path
    return None


def _has_private_files(volume: Share, user: KeptUser) -> bool:
    """Whether only the user can read some files of a read-only volume, whose owners are not exchanged."""
    files = [] if volume.is_writable else sample(volume.path)
    return any(file.st_uid == user.uid and not file.st_mode & stat.S_IROTH for file in files)


def mark_folders(user: KeptUser, shares: Shares) -> None:
    for folder in shares.folders:
        if folder.is_writable and folder.path.is_dir() and user.uid not in kept_uids(folder.path):
            with contextlib.suppress(OSError):  # without the mark, the files' owners decide each time
                os.setxattr(folder.path, f"{_FOLDER_MARK}{user.uid}", b"")


def kept_uids(folder: Path) -> set[int]:
    """Return the users that have been kept for a folder."""
    try:
        marks = [name.removeprefix(_FOLDER_MARK) for name in os.listxattr(folder)]
    except OSError:
        return set()
    return {int(mark) for mark in marks if mark.isdecimal()}
