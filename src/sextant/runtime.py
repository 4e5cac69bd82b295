"""Plug-ins of the container runtime."""

from sextant._shared.cri.server import Backend
from sextant._systems.containers.runtime.image.differ import Differ, Download
from sextant._systems.containers.runtime.image.snapshots import Snapshot, Snapshotter
from sextant._systems.containers.runtime.image.store import ImageStore
from sextant._systems.containers.runtime.image.transfer import ImageProvider, Transfer
from sextant._systems.containers.runtime.image.verification import ImageVerifier
from sextant._systems.containers.runtime.net.network import PodNetwork
from sextant._systems.containers.runtime.plugins.builtin import Metadata, Pods
from sextant._systems.containers.runtime.plugins.graph import Context, SkipPlugin
from sextant._systems.containers.runtime.system.mounts import mount
from sextant._systems.containers.runtime.tasks.runc import Runc

__all__ = [
    "Backend",
    "Context",
    "Differ",
    "Download",
    "ImageProvider",
    "ImageStore",
    "ImageVerifier",
    "Metadata",
    "PodNetwork",
    "Pods",
    "Runc",
    "SkipPlugin",
    "Snapshot",
    "Snapshotter",
    "Transfer",
    "mount",
]
