"""Gives a user the files that their containers have stored under the user's subordinate ids.

Only root of a user namespace with those ids may change them, so a child process makes one. There the subordinate ids
start at ``_FIRST_ID``. Any id that is not the user's appears as 65534, and so cannot be mistaken for one of them.
"""

import contextlib
import functools
import os
import stat
import sys
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field
from pathlib import Path

import msgspec

from sextant._cluster.invocation import to_type
from sextant._cluster.layout import Layout
from sextant._cluster.rootless import keeper, support
from sextant._shared.foundation.children.blocking import run_blocking
from sextant._shared.foundation.files.mountinfo import MountInfo, mount_of, mount_table, parse_mounts
from sextant._shared.foundation.files.trees import Entry, walk
from sextant._shared.foundation.programs import search_path
from sextant._shared.foundation.reporting import CommandError

_FIRST_ID = 1 << 17
_OTHER_ENGINES = ("containers", "docker", "containerd", "buildkit", "lxc", "nerdctl")
"""The folders in ``$XDG_DATA_HOME`` in which other rootless engines keep images and volumes under the same ids."""


@dataclass(slots=True)
class Outcome:
    """How many files have changed their owner, and the paths that were left out or failed, each with its reason."""

    changed: int = 0
    skipped: list[str] = field(default_factory=list)
    failed: list[str] = field(default_factory=list)


def reclaim(folder: Path) -> Outcome:
    """Give this user what belongs to their subordinate ids in ``folder``. Contents and permissions stay.

    Raises:
        CommandError: nothing has changed, for the reason given.

    """
    if os.geteuid() == 0:
        raise CommandError("root has no files under subordinate ids: run this command as the folder's owner")
    if not support.has_ids():
        raise CommandError("this user has no subordinate ids, so no container of theirs has written such files")
    command = (sys.executable, "-P", "-m", __name__, folder.absolute())
    done = run_blocking(*command, env=os.environ | {"PATH": search_path()}, timeout_seconds=None)
    if done.returncode:
        raise CommandError(done.stderr.strip() or f"the process that changes the owners ended with {done.returncode}")
    return msgspec.json.decode(done.stdout, type=Outcome)


def _reclaim_as_root(given: Path, stores: Collection[Path]) -> None:
    """Do the work in the user namespace, and print the ``Outcome``."""
    if given.is_symlink():
        raise CommandError(f"{given} is a link, which is not followed: name the folder {given.resolve()}")
    folder = given.resolve()
    if not folder.is_dir():
        raise CommandError(f"{given} is not a folder")
    if store := next((path for path in (folder, *folder.parents) if _is_store(path, stores)), None):
        raise CommandError(f"{store} holds images and volumes, whose containers need these owners")
    if users := sorted(set(_users_of(folder))):
        raise CommandError(
            f"a container still uses {folder}, and would lose its files: {', '.join(users)}\n"
            f"stop it first, as with '{to_type('compose', 'stop')}'"
        )
    outcome = Outcome()
    mount_points = {mount.point for mount in mount_table()}
    for entry in walk(folder, skips=functools.partial(_is_left_out, mount_points, stores, outcome)):
        _give_back(entry, outcome)
    parent = os.open(folder.parent, os.O_PATH | os.O_DIRECTORY)
    _give_back(Entry(parent, folder.name, folder.lstat()), outcome)
    os.write(sys.stdout.fileno(), msgspec.json.encode(outcome))


def _is_left_out(mount_points: Collection[Path], stores: Collection[Path], outcome: Outcome, entry: Entry) -> bool:
    is_folder = stat.S_ISDIR(entry.status.st_mode)
    if not (is_folder or _is_subordinate(entry.status)):
        return False
    path = _path_of(entry)
    if path in mount_points:
        outcome.skipped.append(_describe(path, "it is a mount point"))
    elif is_folder and _is_store(path, stores):
        outcome.skipped.append(_describe(path, "it holds images and volumes"))
    else:
        return False
    return True


def _is_store(folder: Path, stores: Collection[Path]) -> bool:
    return folder in stores or os.path.lexists(Layout(folder).keeper_lock)


def _is_subordinate(status: os.stat_result) -> bool:
    return max(status.st_uid, status.st_gid) >= _FIRST_ID


def _give_back(entry: Entry, outcome: Outcome) -> None:
    if not _is_subordinate(entry.status):
        return
    uid, gid = (0 if number >= _FIRST_ID else -1 for number in (entry.status.st_uid, entry.status.st_gid))
    try:
        os.chown(entry.name, uid, gid, dir_fd=entry.parent, follow_symlinks=False)
    except OSError as error:
        outcome.failed.append(_describe(_path_of(entry), str(error.strerror)))
    else:
        outcome.changed += 1


def _path_of(entry: Entry) -> Path:
    return Path(f"/proc/self/fd/{entry.parent}").readlink() / entry.name


def _describe(path: Path, reason: str) -> str:
    return f"{os.fsencode(path).decode(errors='replace')}: {reason}"


def _users_of(folder: Path) -> Iterator[str]:
    """Describe the processes that run under a subordinate id, and have mounted a part of the folder or all of it."""
    holder = mount_of(folder)
    if holder is None:
        raise CommandError(f"the file system of {folder} is unknown, so a container may still use the folder")
    place = holder.root / folder.relative_to(holder.point)
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # it has ended
            if mount := next((one for one in _mounts_of(process) if _overlaps(one, holder.device, place)), None):
                yield f"{(process / 'comm').read_text(errors='replace').strip()} has it at {mount.point}"


def _mounts_of(process: Path) -> list[MountInfo]:
    """Return a process's mounts, or none unless it runs under a subordinate id."""
    try:
        uids = (process / "status").read_bytes().partition(b"\nUid:")[2].split()[:4]
    except PermissionError:  # /proc hides the processes of other users
        return []
    if max(map(int, uids), default=0) < _FIRST_ID:
        return []
    return parse_mounts(os.fsdecode((process / "mountinfo").read_bytes()))


def _overlaps(mount: MountInfo, device: str, place: Path) -> bool:
    return mount.device == device and (mount.root.is_relative_to(place) or place.is_relative_to(mount.root))


def main(folder: str) -> int:
    data_home = Path(os.environ.get("XDG_DATA_HOME") or Path.home() / ".local/share")
    stores = {(data_home / name).resolve() for name in _OTHER_ENGINES}
    uid_map, gid_map = support.id_maps(first_inside=_FIRST_ID)
    return keeper.run_in_user_namespace(uid_map, gid_map, lambda: _reclaim_as_root(Path(folder), stores))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
