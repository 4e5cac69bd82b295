"""The default seccomp profile: system calls that affect the host fail with EPERM.

It is a denylist, so unknown new system calls are allowed. A call is also allowed if the container has the corresponding
capability.
"""

import errno
from pathlib import Path
from typing import Any

import orjson

from sextant.runtime.errors import InvalidArgumentError

_ALWAYS = (
    "_sysctl", "add_key", "create_module", "get_kernel_syms", "kexec_file_load", "kexec_load",
    "keyctl", "migrate_pages", "move_pages", "nfsservctl", "query_module", "request_key",
    "swapoff", "swapon", "sysfs", "uselib", "userfaultfd", "ustat", "vm86", "vm86old", "io_uring_setup",
    "io_uring_enter", "io_uring_register",
)  # fmt: skip
_BY_CAPABILITY = {
    "CAP_SYS_ADMIN": (
        "bpf",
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
# The kernel's crypto interface and the way to a hypervisor: no namespace confines them.
_AF_ALG, _AF_VSOCK = 38, 40
_CLONE_NEWUSER = 0x10000000


def default_profile(capabilities: list[str]) -> dict[str, Any]:
    """Return the default profile, which denies a restricted call unless one of ``capabilities`` covers it."""
    every = {call for calls in _BY_CAPABILITY.values() for call in calls}
    granted = {call for capability in capabilities for call in _BY_CAPABILITY.get(capability, ())}
    refused = {*_ALWAYS, *(every - granted)}
    # C libraries fall back to clone(2) only when clone3 does not exist at all; its flags cannot be filtered
    missing = {"names": ["clone3"], "action": "SCMP_ACT_ERRNO", "errnoRet": errno.ENOSYS}
    rules: list[dict[str, Any]] = [
        {"names": sorted(refused - {"clone3"}), "action": "SCMP_ACT_ERRNO", "errnoRet": errno.EPERM}
    ]
    rules += [_refused_with("socket", family, mask=0xFFFFFFFF) for family in (_AF_ALG, _AF_VSOCK)]
    # No filter sees the family in 32-bit x86's socketcall, so libseccomp would refuse every socket made by it.
    # LOG lets it pass, as containerd does; runc leaves out a rule that has the default action.
    rules.append({"names": ["socketcall"], "action": "SCMP_ACT_LOG"})
    if "clone3" in refused:
        rules += [missing, _refused_with("clone", _CLONE_NEWUSER, mask=_CLONE_NEWUSER)]
    return {"defaultAction": "SCMP_ACT_ALLOW", "architectures": _architectures(), "syscalls": rules}


def _refused_with(call: str, first_argument: int, *, mask: int) -> dict[str, Any]:
    condition = {"index": 0, "value": mask, "valueTwo": first_argument, "op": "SCMP_CMP_MASKED_EQ"}
    return {"names": [call], "action": "SCMP_ACT_ERRNO", "errnoRet": errno.EPERM, "args": [condition]}


def _architectures() -> list[str]:
    return ["SCMP_ARCH_X86_64", "SCMP_ARCH_X86", "SCMP_ARCH_X32", "SCMP_ARCH_AARCH64", "SCMP_ARCH_ARM"]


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
