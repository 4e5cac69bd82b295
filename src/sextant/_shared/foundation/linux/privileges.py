"""Privilege checks for cases where uid 0 is not enough."""

from pathlib import Path

_EVERY_ID = ["0", "0", "4294967295"]
_CAP_SYS_RESOURCE = 24


def is_in_user_namespace(uid_map: Path = Path("/proc/self/uid_map")) -> bool:
    """Whether the process is in a user namespace, where root may mount and create networks, but not devices."""
    return uid_map.exists() and uid_map.read_text().split() != _EVERY_ID


def current_capabilities() -> int:
    """Return the bit mask of the process's effective capabilities."""
    for line in Path("/proc/self/status").read_text().splitlines():
        if line.startswith("CapEff:"):
            return int(line.split()[1], 16)
    return 0


def can_raise_hard_limits() -> bool:
    """Whether the process may raise its hard resource limits. Root in a container often may not."""
    return bool(current_capabilities() >> _CAP_SYS_RESOURCE & 1) and not is_in_user_namespace()
