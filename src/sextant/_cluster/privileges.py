"""What root lacks for a node, as in an unprivileged container. It is quick enough for every start."""

from sextant._shared.foundation.linux.cgroups import detect_version
from sextant._shared.foundation.linux.privileges import current_capabilities, is_in_user_namespace

PRIVILEGES_REMEDY = "in a container, start that container with --privileged"
_CAPABILITY_BITS = {"CAP_SYS_ADMIN": 21, "CAP_NET_ADMIN": 12}


def missing_privileges() -> list[str]:
    mask = current_capabilities()
    missing = [name for name, bit in _CAPABILITY_BITS.items() if not mask >> bit & 1]
    if not detect_version() and not is_in_user_namespace():  # there, a node does without cgroups
        missing.append("writable cgroups")
    return missing
