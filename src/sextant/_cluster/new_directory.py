"""Telling a new data directory from one whose disk is absent. Its inventory cannot, since that is absent too."""

import os
import shlex
from pathlib import Path

from sextant._shared.foundation.files import fstab
from sextant._shared.foundation.reporting import CommandError

EXPECTED_VARIABLE = "SEXTANT_EXPECTED_DATA_DIR"
"""Set by the systemd unit."""


def is_blank(root: Path) -> bool:
    return not any(os.path.lexists(root / name) for name in ("store", "runtime", "run/cluster.json"))


def require_disk(root: Path) -> None:
    """Raise if ``root`` has no cluster, and something outside it says that it should, or that its disk is absent."""
    is_further_node = root.parent.name == "nodes" and not is_blank(root.parent.parent)
    if is_further_node or not is_blank(root):
        return
    if point := fstab.unmounted_disk(root):
        cause = fstab.describe(point)
    elif os.environ.get(EXPECTED_VARIABLE) == str(root):
        cause = "the service was installed for one, so its disk is probably not mounted"
    else:
        return
    command = shlex.join(["sextant", "start-afresh", str(root), "--data-dir", str(root)])
    raise CommandError(f"there is no cluster in {root}: {cause}. Mount the disk; for a new cluster, run '{command}'")
