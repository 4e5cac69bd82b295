"""Resolving a container's user from the image's /etc/passwd and /etc/group."""

import os
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from sextant._shared.foundation.files import presence
from sextant._systems.containers.runtime.errors import InvalidArgumentError
from sextant._systems.containers.runtime.unpack.inroot import open_in_root

_MAX_BYTES = 16 << 20


@dataclass(frozen=True, slots=True)
class User:
    """A process's numeric user and group identity."""

    uid: int
    gid: int
    groups: tuple[int, ...] = ()


def read_database(rootfs: Path, name: str) -> list[list[str]]:
    """Parse the image's ``/etc/passwd`` or ``/etc/group``. Symbolic links cannot escape the root file system."""
    root = os.open(rootfs, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        descriptor = open_in_root(root, f"etc/{name}", os.O_PATH | os.O_CLOEXEC)
    except OSError:
        return []  # absent or unreadable: names cannot be resolved, numbers still can
    finally:
        os.close(root)
    try:
        found = Path(f"/proc/self/fd/{descriptor}")
        if not presence.is_file(found):  # a device in an image is one of this machine
            raise InvalidArgumentError(f"/etc/{name} of the image is not a regular file")
        with found.open("rb") as file:
            text = file.read(_MAX_BYTES).decode(errors="replace")
    finally:
        os.close(descriptor)
    return [line.split(":") for line in text.splitlines() if line.count(":") >= 3 and not line.startswith("#")]


def resolve_user(
    rootfs: Path,
    *,
    image_user: str,
    uid: int | None = None,
    username: str = "",
    gid: int | None = None,
    groups: Sequence[int] = (),
    is_strict: bool = False,
) -> User:
    """Resolve a container's user: an explicit uid, else an explicit ``name[:group]``, else the image's, else root.

    Groups that the image lists the user in are added to ``groups``, unless ``is_strict``.
    """
    passwd, group = read_database(rootfs, "passwd"), read_database(rootfs, "group")
    wanted, _, image_group = image_user.partition(":")
    if uid is not None or username:
        wanted, _, image_group = (str(uid) if uid is not None else username).partition(":")
    number, name, primary = _lookup_user(passwd, wanted or "0")
    if gid is not None:
        primary = gid
    elif image_group:
        primary = _lookup_group(group, image_group)
    extra = dict.fromkeys([primary, *groups, *(() if is_strict else _memberships(group, name))])
    if wrong := [gid for gid in (number, *extra) if not 0 <= gid < 0xFFFFFFFF]:  # cut to 32 bits it could be root
        raise InvalidArgumentError(f"user or group id {wrong[0]} is out of range")
    return User(number, primary, tuple(extra))


def _lookup_user(passwd: list[list[str]], wanted: str) -> tuple[int, str, int]:
    for entry in passwd:
        matches = entry[2] == wanted if wanted.isdecimal() else entry[0] == wanted
        if matches and entry[2].isdecimal() and entry[3].isdecimal():
            return int(entry[2]), entry[0], int(entry[3])
    if not wanted.isdecimal():
        raise InvalidArgumentError(f"unable to find user {wanted}: no matching entries in passwd file")
    if int(wanted) > 0x7FFFFFFF:
        raise InvalidArgumentError(f"uid {wanted} is larger than 2147483647")
    return int(wanted), "", 0


def _lookup_group(group: list[list[str]], wanted: str) -> int:
    if wanted.isdecimal():
        return int(wanted)
    for entry in group:
        if entry[0] == wanted and entry[2].isdecimal():
            return int(entry[2])
    raise InvalidArgumentError(f"unable to find group {wanted}: no matching entries in group file")


def _memberships(group: list[list[str]], name: str) -> Iterator[int]:
    for entry in group:
        if name and entry[2].isdecimal() and name in entry[3].split(","):
            yield int(entry[2])
