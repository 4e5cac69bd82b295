"""The free space that backups and snapshots leave on the node's disk, so that they cause no eviction."""

import logging
import shutil
from pathlib import Path

from sextant._cluster.layout import Layout
from sextant._shared.foundation.config import ConfigError

MARGIN_BYTES = 512 << 20

logger = logging.getLogger("sextant.cluster")


def least_free_bytes(layout: Layout, directory: Path) -> int:
    """Return the space to leave free in ``directory``: on the node's disk, a margin above its eviction thresholds."""
    if directory.stat().st_dev != layout.root.stat().st_dev:
        return 0
    from sextant._systems.kubernetes.node.kubeletconfig import read_kubelet_configuration
    from sextant._systems.kubernetes.node.thresholds import DEFAULT_HARD

    try:
        thresholds = read_kubelet_configuration(layout.root / "kubelet.yaml").thresholds
    except ConfigError as error:  # a damaged cluster can still be saved
        logger.warning("the default eviction thresholds are assumed: %s", error)
        thresholds = DEFAULT_HARD
    capacity = shutil.disk_usage(directory).total
    amounts = [threshold.value.of(capacity) for threshold in thresholds if threshold.signal.endswith("fs.available")]
    return max(amounts, default=0) + min(capacity // 20, MARGIN_BYTES)
