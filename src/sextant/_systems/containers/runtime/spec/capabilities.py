"""Linux capabilities: their names, the default set, and add and drop."""

from collections.abc import Sequence

from sextant._systems.containers.runtime.errors import InvalidArgumentError

# in the order of their numbers in linux/capability.h
ALL = (
    "CHOWN", "DAC_OVERRIDE", "DAC_READ_SEARCH", "FOWNER", "FSETID", "KILL", "SETGID", "SETUID", "SETPCAP",
    "LINUX_IMMUTABLE", "NET_BIND_SERVICE", "NET_BROADCAST", "NET_ADMIN", "NET_RAW", "IPC_LOCK", "IPC_OWNER",
    "SYS_MODULE", "SYS_RAWIO", "SYS_CHROOT", "SYS_PTRACE", "SYS_PACCT", "SYS_ADMIN", "SYS_BOOT", "SYS_NICE",
    "SYS_RESOURCE", "SYS_TIME", "SYS_TTY_CONFIG", "MKNOD", "LEASE", "AUDIT_WRITE", "AUDIT_CONTROL", "SETFCAP",
    "MAC_OVERRIDE", "MAC_ADMIN", "SYSLOG", "WAKE_ALARM", "BLOCK_SUSPEND", "AUDIT_READ", "PERFMON", "BPF",
    "CHECKPOINT_RESTORE",
)  # fmt: skip
DEFAULT = (
    "CHOWN", "DAC_OVERRIDE", "FSETID", "FOWNER", "MKNOD", "NET_RAW", "SETGID", "SETUID", "SETFCAP", "SETPCAP",
    "NET_BIND_SERVICE", "SYS_CHROOT", "KILL", "AUDIT_WRITE",
)  # fmt: skip
SYS_RESOURCE = ALL.index("SYS_RESOURCE")


def from_mask(mask: int) -> frozenset[str]:
    return frozenset(name for number, name in enumerate(ALL) if mask >> number & 1)


def resolve(add: Sequence[str], drop: Sequence[str], *, privileged: bool, available: frozenset[str]) -> list[str]:
    """Return the container's ``CAP_…`` names: the defaults plus ``add`` minus ``drop``.

    A privileged container gets all, ignoring ``drop``. Capabilities missing from ``available``, those that this process
    has, are omitted.
    """
    added, dropped = [_normal(name) for name in add], [_normal(name) for name in drop]
    chosen = set(ALL) if "ALL" in added else set(DEFAULT)
    if "ALL" in dropped:
        chosen = set()
    chosen = set(ALL) if privileged else (chosen | set(added)) - set(dropped)
    return [f"CAP_{name}" for name in ALL if name in chosen and name in available]


def _normal(name: str) -> str:
    short = name.upper().removeprefix("CAP_")
    if short not in ALL and short != "ALL":
        raise InvalidArgumentError(f"unknown capability {name!r}")
    return short
