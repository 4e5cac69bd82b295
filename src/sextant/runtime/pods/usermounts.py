"""The mounts of containers in a user namespace.

Their root may not enter the data directory, so all that they mount is shown in a directory of their own, with owners mapped
by the kernel: no file is copied or changes hands, and the OCI runtime need not know idmapped mounts.
"""

import os
from collections.abc import Collection
from pathlib import Path

from sextant.foundation.jsonio import JSONObject
from sextant.runtime.image.snapshots import Snapshotter
from sextant.runtime.spec.idmaps import IDMaps
from sextant.runtime.system.mounts import bind, unmount


class UserMounts:
    """One directory for each container, below ``directory``."""

    def __init__(self, directory: Path, snapshotter: Snapshotter) -> None:
        self._directory = directory
        self._snapshotter = snapshotter

    def stage(self, container: str, spec: JSONObject, namespace: Path, maps: IDMaps, mapped: Collection[str]) -> None:
        """Point ``spec`` at mounts that the namespace reaches; those at the destinations ``mapped`` get its owners."""
        own = self._directory / container
        for directory in (self._directory.parent, self._directory):
            if not directory.exists():
                directory.mkdir(parents=True, exist_ok=True)
                directory.chmod(0o711)
        own.mkdir(mode=0o700)
        (own / "rootfs").mkdir()
        self._snapshotter.mount_mapped(container, namespace, maps.root, own / "rootfs")
        spec["root"]["path"] = str(own / "rootfs")
        spec["linux"] |= {"uidMappings": maps.uids.to_oci(), "gidMappings": maps.gids.to_oci()}
        for number, mount in enumerate(mount for mount in spec["mounts"] if mount["type"] == "bind"):
            source, place = Path(mount["source"]), own / str(number)
            (place.mkdir if source.is_dir() else place.touch)()
            bind(source, place, namespace if mount["destination"] in mapped else None)
            mount["source"] = str(place)
        os.chown(own, -1, maps.gids.host)
        own.chmod(0o710)

    def release(self, container: str) -> None:
        """Only empty mount points are deleted, never a tree."""
        own = self._directory / container
        if not os.access(own, os.F_OK):
            return
        for place in own.iterdir():
            unmount(place)
            (place.rmdir if place.is_dir() else place.unlink)()
        own.rmdir()
