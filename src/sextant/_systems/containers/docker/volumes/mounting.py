"""The work on the machine's files behind a container's mounts. These functions block."""

import os
import stat
from pathlib import Path

from sextant._shared.foundation.children.blocking import run_blocking
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.mountinfo import mount_of
from sextant._shared.foundation.files.trees import remove_tree
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.containers.docker.errors import DockerError, NotFoundError
from sextant._systems.containers.docker.model.mounts import BindOptions
from sextant._systems.containers.docker.volumes.host_paths import opened
from sextant._systems.containers.docker.volumes.volume import Volume
from sextant._systems.containers.runtime.pods.volume_fill import fill_volume
from sextant._systems.containers.runtime.probe import HostFeatures
from sextant._systems.containers.runtime.system import mounts
from sextant._systems.containers.runtime.unpack.inroot import resolve_in_root
from sextant._systems.kubernetes.node.volumes import subpath
from sextant._systems.kubernetes.node.volumes.mounter import MountError, run_mount

_RESTRICTIONS = frozenset({"ro", "nosuid", "nodev", "noexec"})


class MissingSubpathError(NotFoundError):
    """A volume lacks the path that a container mounts. Another container may yet make it."""


def oci_bind(source: Path, destination: str, options: BindOptions, flags: set[str], host: HostFeatures) -> JSONObject:
    """Return the OCI mount of a resolved path, with those ``flags`` that restrict it."""
    propagation = options.propagation or "rprivate"
    if propagation.endswith("shared") and not mounts.is_shared(source):
        raise DockerError(f"path {source} is not on a shared mount; try 'mount --make-rshared /'")
    if options.read_only_force_recursive and not host.has_recursive_read_only:
        raise DockerError("ReadOnlyForceRecursive is not supported by this kernel or runc")
    if host.clamps.is_rootless and (holder := mount_of(source)):
        flags = flags | set(holder.options)  # a user namespace cannot lift those of the machine's mount
    words = ["bind" if options.non_recursive else "rbind", propagation, *sorted(flags & _RESTRICTIONS)]
    if "ro" in flags and host.has_recursive_read_only and not options.read_only_non_recursive:
        words.append("rro")
    return {"destination": destination, "type": "bind", "source": str(source), "options": words}


def mount_tmpfs(volume: Volume, directory: Path) -> None:
    directory.mkdir(parents=True, exist_ok=True)
    try:
        if not directory.is_mount():
            run_mount("--types", "tmpfs", f"--options={volume.option('o') or 'defaults'}", "tmpfs", directory)
    except MountError as error:
        raise DockerError(f"error while mounting volume '{volume.name}': {error}") from error


def find_subpath(directory: Path, path: str) -> Path:
    """Resolve a path that must exist in a volume, whose ``directory`` is resolved."""
    try:
        descriptor = subpath.open_beneath(directory, os.path.normpath(path), create=False)
    except subpath.SubPathError as error:
        raise MissingSubpathError(f"cannot access path {directory / path}: {error}") from error
    try:
        found = Path(f"/proc/self/fd/{descriptor}").readlink()
    finally:
        os.close(descriptor)
    if not found.is_relative_to(directory):
        raise DockerError(f"cannot access path {directory}: a part of it has become a symbolic link")
    return found


def pin_subpath(directory: Path, path: str, place: Path) -> Path:
    """Mount a path of a volume at ``place``, so that no other container can swap it for a link before it is used."""
    find_subpath(directory, path)
    try:
        return subpath.bind(directory, os.path.normpath(path), place).resolve()
    except subpath.SubPathError as error:
        raise DockerError(f"cannot access path {directory / path}: {error}") from error


def remove_mounts(directory: Path) -> None:
    """Unmount what is at or below a directory of mount points, and remove it."""
    if presence.exists(directory):
        for point in (*subpath.mounts_below(directory), str(directory)):
            mounts.unmount(Path(point))
        remove_tree(directory)


def copy_up(volume: Volume, directory: Path, rootfs: Path, destination: str, *, is_provisioned: bool) -> None:
    """Give an empty volume the files, owner and mode that the image has at ``destination``."""
    origin = resolve_in_root(rootfs, destination)
    if origin is None:
        return
    if not origin.is_dir():
        raise DockerError(f"cannot mount volume over existing file, file exists {destination}")
    require_directory(volume, directory)
    if is_provisioned:
        fill_volume(directory, rootfs, destination)
    elif not any(directory.iterdir()):  # a folder of the machine, beside which no copy can be staged
        with opened(directory) as path:
            target = f"/proc/{os.getpid()}/fd/{path.name}/."
            result = run_blocking("cp", "-aT", "--", origin, target, timeout_seconds=None)
        if result.returncode:
            raise DockerError(f"failed to populate volume {volume.name}: {result.stderr.strip()[-500:]}")


def open_to_all_users(directory: Path, rootfs: Path, destination: str) -> None:
    """Let any user write to a new volume at a path that the image lacks, which would otherwise be only root's."""
    status = directory.stat()
    is_untouched = status.st_uid == os.geteuid() and stat.S_IMODE(status.st_mode) == 0o755
    if is_untouched and resolve_in_root(rootfs, destination) is None and not any(directory.iterdir()):
        directory.chmod(0o777)


def require_directory(volume: Volume, directory: Path) -> None:
    if not directory.is_dir():
        raise DockerError(f"error while mounting volume '{volume.name}': {directory}: no such file or directory")
