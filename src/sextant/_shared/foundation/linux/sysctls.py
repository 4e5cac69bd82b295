"""Kernel switches below ``/proc/sys``, named as in ``net/ipv4/ip_forward``."""

from pathlib import Path

IP_FORWARD = "net/ipv4/ip_forward"
_ROOT = Path("/proc/sys")


def is_on(name: str) -> bool:
    """Whether the sysctl exists and is 1."""
    try:
        return (_ROOT / name).read_text().strip() == "1"
    except FileNotFoundError:
        return False


def switch_on(name: str) -> bool:
    """Set the sysctl to 1 if it exists, and return whether that changed it. One that is set needs no permission.

    Raises:
        OSError: it cannot be written.

    """
    if is_on(name) or not (_ROOT / name).exists():
        return False
    (_ROOT / name).write_text("1")
    return True
