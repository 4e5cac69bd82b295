"""The bind mounts of ``local`` volumes in pods' directories. Upstream counterpart: pkg/volume/local."""

import logging
import os
from collections.abc import Sequence
from pathlib import Path

from sextant._shared.foundation.files import presence
from sextant._systems.kubernetes.node.volumes.mounter import MountError, run_mount

logger = logging.getLogger("sextant.node.volumes")


def mount_local(volume: Path, mount_point: Path, options: Sequence[str]) -> Path:
    """Bind-mount a volume, and return the path for its containers. Raises ``MountError`` if ``options`` fail.

    Without options, containers mount the volume itself, and the mount point only serves backup tools.
    """
    if options:
        _bind(volume, mount_point)
        run_mount("-o", ",".join(["remount", "bind", *options]), mount_point)
        return mount_point
    if os.geteuid() == 0 and presence.is_dir(volume):
        try:
            _bind(volume, mount_point)
        except MountError as error:  # as without root, if the host has mounted something inside the volume
            logger.warning("%s does not show %s: %s", mount_point, volume, error)
    return volume


def _bind(volume: Path, mount_point: Path) -> None:
    if presence.is_dir(volume):
        mount_point.mkdir(parents=True, exist_ok=True, mode=0o750)
    elif not mount_point.exists():
        mount_point.parent.mkdir(parents=True, exist_ok=True)
        mount_point.touch(mode=0o640)
    if not mount_point.samefile(volume):
        run_mount("--bind", "--make-private", volume, mount_point)
