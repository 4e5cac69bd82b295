"""Privilege checks for cases where uid 0 is not enough."""

from pathlib import Path

_EVERY_ID = ["0", "0", "4294967295"]


def is_in_user_namespace(uid_map: Path = Path("/proc/self/uid_map")) -> bool:
    """Whether the process is in a user namespace, where root may mount and create networks, but not devices."""
    return uid_map.exists() and uid_map.read_text().split() != _EVERY_ID
