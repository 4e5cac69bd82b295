"""Keeps etcd from starting on a data directory that was imported, where it would serve an empty store.

The guard is a dangling link in the place of etcd's folder. etcd fails to create the folder, whereas every release of
this store sees nothing to import.
"""

import os
from pathlib import Path
from typing import Final

from sextant._shared.foundation.files.atomic import fsync_dir
from sextant._systems.etcd.snapshot import ETCD_MEMBER

RETIRED_MEMBER: Final = "member.old"
_TARGET: Final = "the-data-was-imported-by-sextant"


def keep_etcd_out(directory: Path) -> None:
    """Leave the guard in ``directory`` if an etcd's data was imported there."""
    member = directory / ETCD_MEMBER
    if (directory / RETIRED_MEMBER).exists() and not os.path.lexists(member):
        member.symlink_to(_TARGET)
        fsync_dir(directory)
