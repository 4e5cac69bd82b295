"""Checking the prerequisites of a rootless node."""

import contextlib
import os
import pwd
import re
import shlex
import stat
import sys
from dataclasses import dataclass
from pathlib import Path

from sextant._cluster.invocation import to_type
from sextant._shared.foundation.children.blocking import run_blocking
from sextant._shared.foundation.platform.packages import install_hint
from sextant._shared.foundation.programs import find_program

PROGRAMS = {"runc": "runc", "nft": "nftables", "ip": "iproute2", "newuidmap": "uidmap", "newgidmap": "uidmap"}
KEEPER = Path(__file__).with_name("keeper.py")
TABLES = Path("/etc")
_TUN_DEVICE = Path("/dev/net/tun")
OUTSIDE_PROGRAM = "slirp4netns"
# Nobody has the last id of a range: with 65536 ids even nogroup's 65534 is there.
IDS_NEEDED = 65535


@dataclass(frozen=True, slots=True)
class MissingPrerequisite:
    """A missing prerequisite and the command that fixes it."""

    what: str
    remedy: str


def missing() -> list[MissingPrerequisite]:
    """Return the missing prerequisites of a rootless node."""
    packages = dict.fromkeys(package for program, package in PROGRAMS.items() if not find_program(program))
    found = [MissingPrerequisite(", ".join(packages), install_hint(*packages))] if packages else []
    if not has_ids():
        found.append(MissingPrerequisite("65536 ids for this user in /etc/subuid and /etc/subgid", ids_remedy()))
    if not can_make_namespaces():
        found.append(MissingPrerequisite("user namespaces", namespaces_remedy()))
    return found


def has_ids() -> bool:
    return min(id_range("subuid")[1], id_range("subgid")[1]) >= IDS_NEEDED


def ids_remedy() -> str:
    """Return the command that gives this user an unused range of subordinate ids."""
    start = max(100_000, *(_first_free(kind) for kind in ("subuid", "subgid")))
    ids = f"{start}-{start + 65535}"
    return f"usermod --add-subuids {ids} --add-subgids {ids} {shlex.quote(user_name())}"


def _first_free(kind: str) -> int:
    return max((first + size for _, first, size in _ranges(kind)), default=0)


def why_isolated() -> MissingPrerequisite | None:
    """Return the missing prerequisite for outbound networking from rootless pods, or None if there is none."""
    if not find_program(OUTSIDE_PROGRAM):
        return MissingPrerequisite(OUTSIDE_PROGRAM, install_hint(OUTSIDE_PROGRAM))
    if not os.access(_TUN_DEVICE, os.F_OK):
        remedy = "modprobe tun; in a container, start that container with --device /dev/net/tun"
        return MissingPrerequisite("/dev/net/tun", remedy)
    if not os.access(_TUN_DEVICE, os.R_OK | os.W_OK):
        return MissingPrerequisite("access to /dev/net/tun", "chmod 666 /dev/net/tun")
    return None


def user_name() -> str:
    try:
        return pwd.getpwuid(os.getuid()).pw_name
    except KeyError:
        return str(os.getuid())


def id_range(kind: str) -> tuple[int, int]:
    """Return the first id and size of the user's largest subordinate id range, or (0, 0) if there is none.

    ``kind`` is ``subuid`` or ``subgid``, the file in /etc to read. Without a range there, the name service is asked.
    """
    names = {user_name(), str(os.getuid())}
    own = [(first, size) for owner, first, size in _ranges(kind) if owner in names]
    return max(own or _ranges_of_name_service(kind), key=lambda found: found[1], default=(0, 0))


def _ranges_of_name_service(kind: str) -> list[tuple[int, int]]:
    """Return the user's ranges from the ``subid`` source of nsswitch.conf, such as FreeIPA."""
    if not (program := find_program("getsubids")):
        return []
    listing = run_blocking(program, *(["-g"] if kind == "subgid" else []), user_name()).stdout
    return [(int(first), int(size)) for first, size in re.findall(r" ([0-9]+) ([0-9]+)$", listing, re.MULTILINE)]


def taken_folder(path: Path) -> Path | None:
    """Return the nearest folder at or above ``path`` that has a subordinate id of the user, or holds such a file."""
    first, size = id_range("subuid")
    for place in (path, *path.parents):
        with contextlib.suppress(OSError):  # it is missing, or in a folder that is closed to the user
            status = place.lstat()
            if first <= status.st_uid < first + size:
                return place if stat.S_ISDIR(status.st_mode) else place.parent
    return None


def id_maps(*, first_inside: int = 1) -> list[str]:
    """Return the arguments of newuidmap and of newgidmap.

    The user becomes root, and the subordinate ids start at ``first_inside``.
    """
    own_ids = {"subuid": os.getuid(), "subgid": os.getgid()}
    return [f"0 {own} 1 {first_inside} {' '.join(map(str, id_range(kind)))}" for kind, own in own_ids.items()]


def _ranges(kind: str) -> list[tuple[str, int, int]]:
    table = TABLES / kind
    text = os.fsdecode(table.read_bytes()) if table.exists() else ""
    rows = re.findall(r"^\s*([^#:\n]+):([0-9]+):([0-9]+)\s*$", text, re.MULTILINE)
    return [(owner, int(first), int(size)) for owner, first, size in rows]


def can_make_namespaces() -> bool:
    return run_blocking(sys.executable, "-I", "-S", KEEPER).returncode == 0


def namespaces_remedy() -> str:
    """Return how to lift this kernel's restriction on unprivileged user namespaces, for good."""
    return f"run the commands that '{to_type('doctor', '--fix')}' shows to this user"
