"""The capabilities that a container loses if it can write a shared folder."""

from collections.abc import Iterable

from sextant._systems.containers.runtime.spec.capabilities import DEFAULT

WITHHELD = ("CAP_MKNOD", "CAP_SETFCAP")


def names_withheld(added_capabilities: Iterable[str]) -> bool:
    """Whether a container asks for one of them by its name."""
    return any(f"CAP_{name.removeprefix('CAP_')}" in WITHHELD for name in added_capabilities)


def may_need_more(added_capabilities: Iterable[str], *, is_privileged: bool) -> bool:
    """Whether a container asks for one of them, or for more than the default, which it may pass on with ``setcap``."""
    left = {f"CAP_{name}" for name in DEFAULT}.difference(WITHHELD)
    return is_privileged or any(f"CAP_{name.removeprefix('CAP_')}" not in left for name in added_capabilities)
