"""The host directories into which charts install CNI plug-ins, and a node's own in their place. No I/O.

The host's own belong to its other programs, such as Podman, and would be shared by all its clusters.
"""

import posixpath
from pathlib import Path
from typing import Final

from sextant._shared.foundation.formats.jsonio import JSONMapping

CONFIGS, PROGRAMS = Path("/etc/cni/net.d"), Path("/opt/cni/bin")
UNUSED_MESSAGE: Final = (
    "This pod mounts the directory of CNI configurations, but the bundled pod network connects the pods and reads "
    "none. To use a CNI plug-in, run 'sextant down' and then 'sextant up --disable pod-network'"
)


def cni_directories(node_directory: Path) -> dict[Path, Path]:
    """Return the node's own directories by the host paths that they stand for. Some charts mount the parents."""
    etc, opt = node_directory / "cni" / "etc", node_directory / "cni" / "opt"
    return {CONFIGS: etc / CONFIGS.name, CONFIGS.parent: etc, PROGRAMS: opt / PROGRAMS.name, PROGRAMS.parent: opt}


def mounts_cni_config(pod: JSONMapping) -> bool:
    paths = ((volume.get("hostPath") or {}).get("path") or "" for volume in pod["spec"].get("volumes") or ())
    return any(Path(posixpath.normpath(path)).is_relative_to(CONFIGS.parent) for path in paths)
