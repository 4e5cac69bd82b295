"""The default seccomp profile: an allow-list, like containerd's. Any other system call fails with EPERM.

A call is allowed to every container, or to one that has the capability for it, or only with certain arguments.
"""

import errno
import platform
from pathlib import Path
from typing import Any

import orjson

from sextant._systems.containers.runtime.errors import InvalidArgumentError
from sextant._systems.containers.runtime.spec.syscalls import UNRESTRICTED

_BY_CAPABILITY = {
    "CAP_SYS_ADMIN": (
        "bpf",
        "clone",
        "clone3",
        "fanotify_init",
        "fsconfig",
        "fsmount",
        "fsopen",
        "fspick",
        "lookup_dcookie",
        "mount",
        "mount_setattr",
        "move_mount",
        "open_tree",
        "open_tree_attr",
        "perf_event_open",
        "pivot_root",
        "quotactl",
        "quotactl_fd",
        "setdomainname",
        "sethostname",
        "setns",
        "syslog",
        "umount",
        "umount2",
        "unshare",
    ),
    "CAP_BPF": ("bpf",),
    "CAP_DAC_READ_SEARCH": ("open_by_handle_at",),
    "CAP_PERFMON": ("perf_event_open",),
    "CAP_SYS_BOOT": ("reboot",),
    "CAP_SYS_MODULE": ("delete_module", "finit_module", "init_module"),
    "CAP_SYS_NICE": ("get_mempolicy", "mbind", "set_mempolicy", "set_mempolicy_home_node"),
    "CAP_SYS_PACCT": ("acct",),
    "CAP_SYS_PTRACE": ("kcmp", "pidfd_getfd", "process_madvise"),
    "CAP_SYS_RAWIO": ("iopl", "ioperm"),
    "CAP_SYS_TIME": ("settimeofday", "stime", "clock_settime", "clock_settime64"),
    "CAP_SYS_TTY_CONFIG": ("vhangup",),
    "CAP_SYSLOG": ("syslog",),
}
# Left out are AF_ALG (38) and AF_VSOCK (40), which no namespace confines, and families that Linux does not have yet.
_AF_ALG = 38
_FAMILIES_AFTER_ALG = (39, 41, 42, 43, 44, 45)
# PER_LINUX and PER_LINUX32, each also with UNAME26, and the value that only asks.
_PERSONALITIES = (0, 0x8, 0x20000, 0x20008, 0xFFFFFFFF)
_CLONE_NAMESPACE_FLAGS = 0x7E020000
# The programs that a machine runs. The filter is compiled for each of them whenever a process is started.
_ARCHITECTURES = {
    "x86_64": ("SCMP_ARCH_X86_64", "SCMP_ARCH_X86", "SCMP_ARCH_X32"),
    "aarch64": ("SCMP_ARCH_AARCH64", "SCMP_ARCH_ARM"),
}


def default_profile(capabilities: list[str]) -> dict[str, Any]:
    """Return the default profile, which denies a restricted call unless one of ``capabilities`` covers it."""
    granted = {call for capability in capabilities for call in _BY_CAPABILITY.get(capability, ())}
    rules: list[dict[str, Any]] = [
        {"names": sorted(UNRESTRICTED | granted), "action": "SCMP_ACT_ALLOW"},
        _allowed_with("socket", "SCMP_CMP_LT", _AF_ALG),
        *(_allowed_with("socket", "SCMP_CMP_EQ", family) for family in _FAMILIES_AFTER_ALG),
        *(_allowed_with("personality", "SCMP_CMP_EQ", persona) for persona in _PERSONALITIES),
    ]
    if "clone" not in granted:
        rules.append(_allowed_with("clone", "SCMP_CMP_MASKED_EQ", _CLONE_NAMESPACE_FLAGS))
        # C libraries fall back to clone(2) only when clone3 does not exist at all; its flags cannot be filtered
        rules.append({"names": ["clone3"], "action": "SCMP_ACT_ERRNO", "errnoRet": errno.ENOSYS})
    architectures = list(_ARCHITECTURES.get(platform.machine(), ()))
    return {"defaultAction": "SCMP_ACT_ERRNO", "architectures": architectures, "syscalls": rules}


def _allowed_with(call: str, comparison: str, value: int) -> dict[str, Any]:
    """Return the rule that allows a call by its first argument. A mask allows it if none of its bits is set."""
    condition = {"index": 0, "op": comparison, "value": value, "valueTwo": 0}
    return {"names": [call], "action": "SCMP_ACT_ALLOW", "args": [condition]}


def requested(context: dict[str, Any]) -> dict[str, Any]:
    """Return a security context's seccomp ``SecurityProfile``, from the field or the deprecated profile path."""
    if (asked := context.get("seccomp")) is not None:
        return {"profileType": "RuntimeDefault", **asked}  # proto3 leaves out an enum's zero
    older = str(context.get("seccompProfilePath") or "unconfined")
    if older.startswith("localhost/"):
        return {"profileType": "Localhost", "localhostRef": older}
    if older not in ("unconfined", "runtime/default", "docker/default"):
        raise InvalidArgumentError(f"seccomp profile {older!r}: want runtime/default, unconfined or localhost/PATH")
    return {"profileType": "Unconfined" if older == "unconfined" else "RuntimeDefault"}


def profile(request: dict[str, Any], capabilities: list[str], *, privileged: bool) -> dict[str, Any] | None:
    """Return the OCI seccomp profile for the CRI ``SecurityProfile`` ``request``; None if unconfined or privileged.

    The default profile also allows the system calls that the container's ``capabilities`` cover.
    """
    kind = str(request.get("profileType") or ("Unconfined" if not request else "RuntimeDefault"))
    if privileged or kind == "Unconfined":
        return None
    if kind == "RuntimeDefault":
        return default_profile(capabilities)
    path = Path(str(request.get("localhostRef") or "").removeprefix("localhost/"))
    if not path.is_absolute():
        # It would be looked for wherever this process was started.
        raise InvalidArgumentError(f"seccomp profile {str(path)!r}: the path must be absolute")
    try:
        loaded = orjson.loads(path.read_bytes())
    except (OSError, orjson.JSONDecodeError) as problem:
        raise InvalidArgumentError(f"seccomp profile {str(path)!r}: {problem}") from problem
    if not isinstance(loaded, dict) or not loaded.get("defaultAction"):
        raise InvalidArgumentError(f"seccomp profile {str(path)!r}: it has no defaultAction")
    return loaded
