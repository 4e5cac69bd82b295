"""A volume's usage, in the fields of the Summary API. Upstream counterparts: the ``MetricsProvider``s of pkg/volume."""

import os
from pathlib import Path

from sextant._shared.foundation.files.trees import tree_usage
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject

_CSI_FIELDS = {
    "BYTES": {"total": "capacityBytes", "available": "availableBytes", "used": "usedBytes"},
    "INODES": {"total": "inodes", "available": "inodesFree", "used": "inodesUsed"},
}


def file_system_usage(path: Path) -> JSONObject:
    """Return the usage of the whole file system that holds ``path``."""
    status = os.statvfs(path)
    return {
        "capacityBytes": status.f_blocks * status.f_frsize,
        "availableBytes": status.f_bavail * status.f_frsize,
        "usedBytes": (status.f_blocks - status.f_bfree) * status.f_frsize,
        "inodes": status.f_files,
        "inodesFree": status.f_ffree,
        "inodesUsed": status.f_files - status.f_ffree,
    }


def directory_usage(path: Path) -> JSONObject:
    """Return what a directory uses, as du(1) counts it, and the capacity of its file system."""
    size, inodes = tree_usage(path)
    return file_system_usage(path) | {"usedBytes": size + path.stat().st_blocks * 512, "inodesUsed": inodes + 1}


def driver_usage(response: JSONMapping) -> JSONObject:
    """Return the usage in a CSI NodeGetVolumeStats response."""
    return {
        field: usage[name] for usage in response["usage"] for name, field in _CSI_FIELDS.get(usage["unit"], {}).items()
    }
