"""Keeps the machine's other users from provisioned volumes, also on another disk.

A volume's own mode is for its containers, whose users are unknown. So a folder above it must be closed.
"""

import os
import shlex
import stat
from pathlib import Path

from sextant._shared.foundation.files.inventory import InventoryError


def close_folder(volumes: Path) -> None:
    """Give the folder of all volumes the mode 0700, wherever a link or a mount has put it.

    Raises:
        InventoryError: others still reach it, as on a file system without modes.

    """
    try:
        if volumes.stat().st_mode & 0o077:
            volumes.chmod(0o700)
    except FileNotFoundError:
        return
    except OSError as error:
        cause = error.strerror
    else:
        cause = "its file system keeps no modes"
    real = volumes.resolve()
    if all(map(_admits_others, (real, *real.parents))):
        raise InventoryError(f"other users can reach the volumes in {real}, and {cause}: close a folder above it")


def require_private_link(volume: Path) -> None:
    """Raise InventoryError if a single volume is a link to a place that other users can reach."""
    real = volume.resolve()
    if volume.is_symlink() and all(map(_admits_others, real.parents)):
        command = shlex.join(["chmod", "700", str(real.parent)])
        raise InventoryError(
            f"volume {volume.name} is a link to {real}, which other users can reach: "
            f"move it into a folder of mode 0700, or run '{command}'"
        )


def _admits_others(folder: Path) -> bool:
    status = folder.stat()
    admits_group = status.st_mode & stat.S_IXGRP and status.st_gid != os.getegid()
    return bool(status.st_mode & stat.S_IXOTH or admits_group)
