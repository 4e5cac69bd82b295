"""Applying a pod's ``fsGroup`` to a persistent or CSI volume. Upstream counterpart: ``VolumeOwnership``."""

import logging
import os
import stat
from pathlib import Path

from sextant._shared.foundation.files.trees import walk
from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._systems.kubernetes.node.volumes.earlier_policy import ON_GROUP_MISMATCH, sole_user
from sextant._systems.kubernetes.node.volumes.layout import PodLayout

_FILE_BITS, _DIRECTORY_BITS = 0o660, 0o2770

logger = logging.getLogger("sextant.node.volumes")


def fs_group(pod: JSONMapping) -> int | None:
    return (pod["spec"].get("securityContext") or {}).get("fsGroup")


def apply_fs_group(pod: JSONMapping, layout: PodLayout, volume: str, directory: Path) -> None:
    """Apply the pod's ``fsGroup`` by its ``fsGroupChangePolicy``, once for each of its volumes.

    Later calls do nothing, so the modes that the pod sets outlast restarts of its containers and of the node agent.
    """
    group, marker = fs_group(pod), layout.ownership_marker(volume)
    if group is None or marker.exists():
        return
    policy = pod["spec"]["securityContext"].get("fsGroupChangePolicy") or "Always"
    # a pod of version 1 was running before there were markers
    give_to_group(directory, group, policy if layout.version > 1 else "OnRootMismatch", sole_user(pod))
    skip_fs_group(layout, volume)


def skip_fs_group(layout: PodLayout, volume: str) -> None:
    """Make later calls of ``apply_fs_group`` leave the volume as it is."""
    marker = layout.ownership_marker(volume)
    marker.parent.mkdir(parents=True, exist_ok=True)
    marker.touch()


def give_to_group(place: Path, group: int, policy: str = "OnRootMismatch", user: int | None = None) -> None:
    """Give all files to ``group``, let owner and group read and write them, and let new files inherit the group.

    With the ``policy`` OnRootMismatch, nothing changes if the root already matches. Symbolic links, which containers
    can create, are not followed. Files that the file system refuses to change are logged, as by the kubelet.
    ``user`` matters only to the policy ``ON_GROUP_MISMATCH``.
    """
    place = place.resolve()
    root = place.stat()
    if os.geteuid() != 0 or (policy == "OnRootMismatch" and _is_given(root, group)):
        return
    keeps_modes = policy == ON_GROUP_MISMATCH and _is_given(root, group)
    refusal = None
    for entry in walk(place) if stat.S_ISDIR(root.st_mode) else ():
        if keeps_modes and entry.status.st_gid == group and user in (None, entry.status.st_uid):
            continue
        if not _is_given(entry.status, group):
            refusal = _give(entry.name, group, entry.parent) or refusal
    refusal = _give(str(place), group, None) or refusal  # last: a walk that was cut short is begun again
    if refusal is not None:
        logger.warning("not every file of %s was given to group %d: %s", place, group, refusal)


def _bits(mode: int) -> int:
    return _DIRECTORY_BITS if stat.S_ISDIR(mode) else _FILE_BITS


def _is_given(status: os.stat_result, group: int) -> bool:
    return status.st_gid == group and status.st_mode & _bits(status.st_mode) == _bits(status.st_mode)


def _give(name: str, group: int, parent: int | None) -> OSError | None:
    """Change one file, and return the file system's refusal, if any."""
    try:
        descriptor = os.open(name, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=parent)
    except FileNotFoundError:
        return None
    try:
        mode, file = os.fstat(descriptor).st_mode, Path(f"/proc/self/fd/{descriptor}")
        if stat.S_ISLNK(mode):
            os.chown(name, -1, group, dir_fd=parent, follow_symlinks=False)
        else:
            os.chown(file, -1, group)
            file.chmod(stat.S_IMODE(mode) | _bits(mode))
    except OSError as error:
        return error
    finally:
        os.close(descriptor)
    return None
