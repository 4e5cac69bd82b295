"""Idmapped mounts: all those of a container in a user namespace, and the shared folders of any other.

The namespace's root cannot access the data directory, so each mount is staged in a per-container directory with
ownership mapped by the kernel. No file is copied or chowned, and the OCI runtime needs no idmap support.
"""

import contextlib
import logging
import os
import subprocess
from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path

from sextant._shared.foundation.files import presence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.containers.runtime.image.snapshots import Snapshotter
from sextant._systems.containers.runtime.pods.owners import maps_for_pod
from sextant._systems.containers.runtime.spec.idmaps import IDMaps
from sextant._systems.containers.runtime.system.mounts import bind, bind_tree, unmount_tree

logger = logging.getLogger("sextant.runtime.containers")


class IDMappedMounts:
    """The mount staging directories below ``directory``, one per container."""

    def __init__(self, directory: Path, snapshotter: Snapshotter) -> None:
        self._directory = directory
        self._snapshotter = snapshotter

    def stage(
        self,
        container: str,
        spec: JSONObject,
        namespace: Path,
        maps: IDMaps,
        mapped: Collection[str],
        snapshot_key: str = "",
    ) -> None:
        """Stage a container's mounts for its user ``namespace``, and rewrite the OCI ``spec`` to use them.

        ``maps`` are the namespace's id mappings. Only mounts with a destination in ``mapped`` are idmapped.
        """
        own = self._make_directory(container)
        (own / "rootfs").mkdir()
        self._snapshotter.mount_mapped(snapshot_key or container, namespace, maps.root, own / "rootfs")
        spec["root"]["path"] = str(own / "rootfs")
        spec["linux"] |= {"uidMappings": maps.uids.to_oci(), "gidMappings": maps.gids.to_oci()}
        for number, mount in enumerate(mount for mount in spec["mounts"] if mount["type"] == "bind"):
            source, place = Path(mount["source"]), own / str(number)
            (place.mkdir if source.is_dir() else place.touch)()
            bind(source, place, namespace if mount["destination"] in mapped else None)
            mount["source"] = str(place)
        os.chown(own, -1, maps.gids.host)
        own.chmod(0o710)

    def share(self, container: str, spec: JSONObject, owners: Mapping[str, Sequence[int]]) -> None:
        """Stage a container's shared folders, and rewrite the OCI ``spec`` to use them.

        ``owners`` has the host's user and group id by destination. They appear as the container's user and group,
        except on a file system without idmapped mounts.
        """
        user = spec["process"]["user"]["uid"], spec["process"]["user"]["gid"]
        for mount in (mount for mount in spec["mounts"] if mount["destination"] in owners):
            source, writes = Path(mount["source"]), "ro" not in mount.get("options", ())
            if maps := maps_for_pod(source, owners[mount["destination"]], user, writes=writes):
                self._map(container, mount, source, maps)

    def pin(self, container: str, mount: JSONObject, source: Path, maps: tuple[str, str] | None) -> None:
        """Stage an open descriptor's path, with the uid and gid ``maps`` if any, as the source of an OCI ``mount``."""
        if not (maps and self._map(container, mount, source, maps)):
            mount_point = self.make_mount_point(container, is_folder=source.is_dir())
            bind_tree(source, mount_point, is_shared=not {"shared", "rshared"}.isdisjoint(mount["options"]))
            mount["source"] = str(mount_point)

    def _map(self, container: str, mount: JSONObject, source: Path, maps: tuple[str, str]) -> bool:
        mount_point = self.make_mount_point(container, is_folder=source.is_dir())
        try:
            with _user_namespace(*maps) as namespace:
                bind(source, mount_point, namespace, recursive=False)
        except OSError as error:
            logger.warning("container=%s %s keeps the container's ids: %s", container, mount["destination"], error)
            return False
        mount["source"] = str(mount_point)
        return True

    def make_mount_point(self, container: str, *, is_folder: bool = True) -> Path:
        """Return a new mount point, which ``release`` unmounts and removes."""
        own = self._make_directory(container)
        mount_point = own / str(len(list(own.iterdir())))
        (mount_point.mkdir if is_folder else mount_point.touch)()
        return mount_point

    def _make_directory(self, container: str) -> Path:
        for directory in (self._directory.parent, self._directory):
            if not presence.exists(directory):
                directory.mkdir(parents=True, exist_ok=True)
                directory.chmod(0o711)
        (self._directory / container).mkdir(mode=0o700, exist_ok=True)
        return self._directory / container

    def release(self, container: str) -> None:
        """Unmount a container's staged mounts. Only empty mount points are deleted, never a directory tree."""
        own = self._directory / container
        if not os.access(own, os.F_OK):
            return
        for place in own.iterdir():
            unmount_tree(place)
            (place.rmdir if place.is_dir() else place.unlink)()
        own.rmdir()


@contextlib.contextmanager
def _user_namespace(uid_map: str, gid_map: str) -> Iterator[Path]:
    """Yield the path of a new user namespace, which a waiting process holds meanwhile."""
    command = ["unshare", "--user", "sh", "-c", "echo; read -r line"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as holder:  # noqa: S603
        assert holder.stdout is not None
        if (line := holder.stdout.readline()) != b"\n":
            raise OSError(f"no user namespace: {line.decode(errors='replace').strip()}")
        Path(f"/proc/{holder.pid}/uid_map").write_text(uid_map)
        Path(f"/proc/{holder.pid}/gid_map").write_text(gid_map)
        yield Path(f"/proc/{holder.pid}/ns/user")
