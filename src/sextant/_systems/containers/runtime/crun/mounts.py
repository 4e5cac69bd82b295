"""Makes crun's bind mounts as restrictive as runc's."""

import os
from collections.abc import Sequence
from pathlib import Path, PurePosixPath
from typing import Final

from sextant._shared.foundation.files import presence
from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.containers.runtime.errors import InternalError

_FLAGS: Final = {"ro": os.ST_RDONLY, "nosuid": os.ST_NOSUID, "nodev": os.ST_NODEV, "noexec": os.ST_NOEXEC}
_OWN_FLAGS: Final = {*_FLAGS, "rro", "suid", "dev", "exec"}
_PROPAGATIONS: Final = frozenset(
    ("private", "rprivate", "slave", "rslave", "shared", "rshared", "unbindable", "runbindable")
)


def _is_bind(mount: JSONObject) -> bool:
    return not {"bind", "rbind"}.isdisjoint(mount.get("options") or ())


def with_inherited_flags(mount: JSONObject) -> JSONObject:
    """Give a bind mount without flags of its own those of its source. runc leaves them, and crun would clear them."""
    if not _is_bind(mount) or not _OWN_FLAGS.isdisjoint(mount["options"]) or not presence.exists(Path(mount["source"])):
        return mount
    flags = os.statvfs(mount["source"]).f_flag
    inherited = [name for name, bit in _FLAGS.items() if flags & bit]
    return mount | {"options": [*(option for option in mount["options"] if option != "rw"), *inherited]}


def with_propagation(mount: JSONObject) -> JSONObject:
    """Make a bind mount that names no propagation a slave, as it is under runc.

    crun would leave it a peer of a shared source, so the node would get what the container mounts below it.
    """
    if not _is_bind(mount) or not _PROPAGATIONS.isdisjoint(mount["options"]):
        return mount
    return mount | {"options": [*mount["options"], "rslave"]}


def require_mount_points(mounts: Sequence[JSONObject]) -> None:
    """Refuse a mount whose mount point is missing from a read-only volume, where crun would create it.

    Raises:
        InternalError: with runc's message.

    """
    earlier: dict[PurePosixPath, JSONObject] = {}
    for mount in mounts:
        place = PurePosixPath(os.path.normpath(mount["destination"]))
        parent = next((parent for parent in place.parents if parent in earlier), None)
        if parent and _is_bind(earlier[parent]) and "ro" in earlier[parent]["options"]:
            point = Path(earlier[parent]["source"], place.relative_to(parent))
            if not os.path.lexists(point):
                raise InternalError(
                    f"failed to create task: error mounting {quote(mount['source'])} to rootfs at {quote(str(place))}: "
                    f"mkdir {place}: read-only file system"
                )
        earlier[place] = mount
