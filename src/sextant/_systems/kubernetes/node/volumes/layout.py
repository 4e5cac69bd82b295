"""Where a pod's volumes are in its directory. The format is in docs/format/node.md.

Promises: a pod keeps the version of the layout with which it was started, so an upgrade moves no volume.
"""

from dataclasses import dataclass
from pathlib import Path
from typing import Self

from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.atomic import write_atomic
from sextant._shared.foundation.formats.jsonio import JSONMapping

VERSION = 2
EMPTY_DIR = "kubernetes.io~empty-dir"
LOCAL = "kubernetes.io~local-volume"
CSI = "kubernetes.io~csi"
NFS = "kubernetes.io~nfs"
API_PLUGINS = {
    "configMap": "kubernetes.io~configmap",
    "secret": "kubernetes.io~secret",
    "downwardAPI": "kubernetes.io~downward-api",
    "projected": "kubernetes.io~projected",
}
"""The plug-ins of the volumes whose files come from the API, by the volume's field."""


def api_plugin(volume: JSONMapping) -> str:
    """Return the plug-in of a configMap, secret, downwardAPI or projected volume; "" for other types."""
    return next((plugin for field, plugin in API_PLUGINS.items() if field in volume), "")


@dataclass(frozen=True, slots=True)
class PodLayout:
    """The layout of the pod directory ``root``. Version 2 is the kubelet's; version 1 has ``volumes/NAME``."""

    root: Path
    version: int = VERSION

    @classmethod
    def read(cls, root: Path) -> Self:
        """Return the layout that the directory has, or will get.

        Raises:
            OSError: a later release has made the directory.

        """
        try:
            version = (root / "layout").read_text().strip()
        except FileNotFoundError:
            return cls(root, 1 if presence.exists(root / "volumes") else VERSION)
        if version != str(VERSION):
            raise OSError(f"{root} has layout {version!r}, and this release reads 1 and {VERSION}: recreate the pod")
        return cls(root)

    @classmethod
    def create(cls, root: Path) -> Self:
        """Like ``read``, and record the version of a new directory before any volume is made in it."""
        layout = cls.read(root)
        if layout.version == VERSION and not presence.exists(root / "layout"):
            root.mkdir(parents=True, exist_ok=True)
            write_atomic(root / "layout", f"{VERSION}\n")
        return layout

    def plugin_directory(self, plugin: str) -> Path:
        """Return the directory that holds the volumes of a plug-in."""
        volumes = self.root / "volumes"
        return volumes / plugin if self.version > 1 or plugin in (CSI, LOCAL, NFS) else volumes

    def ownership_marker(self, volume: str) -> Path:
        """Return the file that says that ``fsGroup`` has been applied to a volume."""
        return self.root / "fs-group" / volume

    def ephemeral_directories(self) -> list[Path]:
        """Return the directories whose content counts as the pod's ephemeral storage."""
        directories = (path for path in self.root.glob("volumes/*") if path.name not in (CSI, LOCAL, NFS))
        return [path for path in directories if not path.is_mount()]
