"""The rules for a container that shares a folder with its owner on the machine. No I/O.

The owner appears as the container's user. Every other id of the container is stored as one that no account of the
machine has. The container can make neither device nodes nor files with capabilities. The usual calls that set the
set-user-ID bit fail too. No filter sees the mode that is passed to openat2 or io_uring, so these calls are hidden.
"""

import errno
import re
import stat
from collections.abc import Sequence

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.containers.runtime.spec import seccomp
from sextant._systems.containers.runtime.spec.restricted_capabilities import WITHHELD

FOREIGN_IDS = range(0x7FFE0000, 0x7FFF0000)
"""The range that systemd reserves for the files of other systems' users."""
_MODE_ARGUMENT = {"chmod": 1, "fchmod": 1, "fchmodat": 2, "fchmodat2": 2, "creat": 1, "mknod": 1, "mknodat": 2}
_FLAGS_ARGUMENT = {"open": 1, "openat": 2}
_CREATING_FLAGS = (0o100, 0o20000000)  # O_CREAT and __O_TMPFILE. Without them, musl leaves garbage in the mode
_RUNC_NEEDS_OPENAT2 = re.compile(r"(1\.2\.8|1\.3\.3|1\.4\.0[-~]rc\.?3)(?![0-9])")
"""These releases call it under the container's filter, and have no fallback then (opencontainers/runc#5007)."""


def id_map(owner: int, user: int, mounted_owner: int) -> str:
    """Return a ``uid_map`` or ``gid_map`` for an idmapped mount, in which the stored id ``owner`` appears as ``user``.

    ``mounted_owner`` owns the mounted file or subfolder. If a container has given it to ``user``, it stays theirs, and
    ``owner`` appears as root.
    """
    first, count = FOREIGN_IDS.start, len(FOREIGN_IDS)
    user = 0 if mounted_owner == first + user else user
    ranges = [(owner, user, 1), (first, 0, min(user, count)), (first + user + 1, user + 1, count - user - 1)]
    return "".join(f"{stored} {shown} {length}\n" for stored, shown, length in ranges if length > 0)


def _unfiltered_calls(runtime_version: str) -> list[str]:
    """Return the calls that create files with a mode that no filter sees, except one that the OCI runtime needs."""
    return ["io_uring_setup"] if _RUNC_NEEDS_OPENAT2.match(runtime_version) else ["io_uring_setup", "openat2"]


def restrict(spec: JSONObject, *, has_seccomp: bool, runtime_version: str) -> None:
    """Change an OCI spec to keep its container from leaving files that give privileges to whoever opens them."""
    hidden = _unfiltered_calls(runtime_version)
    absences = [{"names": [call], "action": "SCMP_ACT_ERRNO", "errnoRet": errno.ENOSYS} for call in hidden]
    process = spec["process"]
    default = seccomp.default_profile(process["capabilities"]["bounding"])
    process["capabilities"] = {
        kind: [name for name in names if name not in WITHHELD] for kind, names in process["capabilities"].items()
    }
    if spec["linux"].get("seccomp") == default:
        spec["linux"]["seccomp"]["syscalls"] = _narrowed(default["syscalls"], hidden) + absences
    if not has_seccomp or "seccomp" in spec["linux"]:  # a Localhost profile is the administrator's
        return
    rules = [_refusal(call, {index: stat.S_ISUID}) for call, index in _MODE_ARGUMENT.items()]
    for call, index in _FLAGS_ARGUMENT.items():
        rules += [_refusal(call, {index: flag, index + 1: stat.S_ISUID}) for flag in _CREATING_FLAGS]
    spec["linux"]["seccomp"] = {**default, "defaultAction": "SCMP_ACT_ALLOW", "syscalls": rules + absences}


def _narrowed(rules: list[JSONObject], hidden: Sequence[str]) -> list[JSONObject]:
    """Return the rules of an allow-list, in which a call that sets a mode is allowed only without the bit."""
    calls = {*_MODE_ARGUMENT, *_FLAGS_ARGUMENT, *hidden}
    rules = [{**rule, "names": [name for name in rule["names"] if name not in calls]} for rule in rules]
    rules += [_allowed_without(call, index, stat.S_ISUID) for call, index in _MODE_ARGUMENT.items()]
    for call, index in _FLAGS_ARGUMENT.items():
        rules += [_allowed_without(call, index, sum(_CREATING_FLAGS)), _allowed_without(call, index + 1, stat.S_ISUID)]
    return rules


def _allowed_without(call: str, index: int, bits: int) -> JSONObject:
    condition = {"index": index, "value": bits, "valueTwo": 0, "op": "SCMP_CMP_MASKED_EQ"}
    return {"names": [call], "action": "SCMP_ACT_ALLOW", "args": [condition]}


def _refusal(call: str, bits: dict[int, int]) -> JSONObject:
    """Return the seccomp rule that refuses a call if it has all the ``bits``, which are given by argument index."""
    conditions = [
        {"index": index, "value": bit, "valueTwo": bit, "op": "SCMP_CMP_MASKED_EQ"} for index, bit in bits.items()
    ]
    return {"names": [call], "action": "SCMP_ACT_ERRNO", "errnoRet": errno.EPERM, "args": conditions}
