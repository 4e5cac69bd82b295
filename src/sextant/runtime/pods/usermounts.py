"""Idmapped mounts for containers in a user namespace.

The namespace's root cannot access the data directory, so each mount is staged in a per-container directory with
ownership mapped by the kernel. No file is copied or chowned, and the OCI runtime needs no idmap support.
"""

import os
from collections.abc import Collection
from pathlib import Path

from sextant.foundation.jsonio import JSONObject
from sextant.runtime.image.snapshots import Snapshotter
from sextant.runtime.spec.idmaps import IDMaps
from sextant.runtime.system.mounts import bind, unmount


class IDMappedMounts:
    """The mount staging directories below ``directory``, one per container."""

    def __init__(self, directory: Path, snapshotter: Snapshotter) -> None:
        self._directory = directory
        self._snapshotter = snapshotter

    def stage(self, container: str, spec: JSONObject, namespace: Path, maps: IDMaps, mapped: Collection[str]) -> None:
        """Stage a container's mounts for its user ``namespace``, and rewrite the OCI ``spec`` to use them.

        ``maps`` are the namespace's id mappings. Only mounts with a destination in ``mapped`` are idmapped.
        """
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
        """Unmount a container's staged mounts. Only empty mount points are deleted, never a directory tree."""
        own = self._directory / container
        if not os.access(own, os.F_OK):
            return
        for place in own.iterdir():
            unmount(place)
            (place.rmdir if place.is_dir() else place.unlink)()
        own.rmdir()
