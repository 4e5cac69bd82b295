"""Where the files of ``secret`` and ``projected`` volumes are kept: on a tmpfs each, as by the kubelet.

Before Linux 6.3 a tmpfs cannot be idmapped, so for a pod with a user namespace its files get the host's ids directly.
"""

import platform
import re
from pathlib import Path

from sextant._shared.foundation.files import presence
from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._shared.foundation.linux.privileges import is_in_user_namespace
from sextant._systems.kubernetes.node.volumes.layout import PodLayout, api_plugin
from sextant._systems.kubernetes.node.volumes.mounter import run_mount

_IDMAPPED_TMPFS_SINCE = (6, 3)
_NOSWAP_SINCE = (6, 4)


def holds_secrets(volume: JSONMapping) -> bool:
    return "secret" in volume or "projected" in volume


def secret_directories(pod: JSONMapping, layout: PodLayout) -> list[Path]:
    """Return the directories that exist for a pod's volumes with secrets."""
    volumes = filter(holds_secrets, pod["spec"].get("volumes") or ())
    directories = (layout.plugin_directory(api_plugin(volume)) / volume["name"] for volume in volumes)
    return [directory for directory in directories if presence.is_dir(directory)]


def needs_host_ids(pod: JSONMapping) -> bool:
    """Whether the pod has a user namespace, for which this kernel cannot idmap a tmpfs."""
    return pod["spec"].get("hostUsers") is False and _kernel_version() < _IDMAPPED_TMPFS_SINCE


def mount_tmpfs(directory: Path) -> None:
    """Mount a tmpfs at a volume's directory, unless it has one. Raises ``MountError``."""
    if directory.is_mount():
        return
    directory.mkdir(parents=True, exist_ok=True, mode=0o755)
    options = "mode=0755"
    if _kernel_version() >= _NOSWAP_SINCE and not is_in_user_namespace():
        options += ",noswap"
    run_mount("-t", "tmpfs", "-o", options, "tmpfs", directory)


def _kernel_version() -> tuple[int, ...]:
    numbers = re.findall(r"\d+", platform.release())  # 6.1.0-37-amd64
    return tuple(map(int, numbers[:2]))
