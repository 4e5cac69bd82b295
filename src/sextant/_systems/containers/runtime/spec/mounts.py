"""A container's mounts: kernel file systems, mounts shared by the pod, and those that the CRI client requests."""

import functools
import os
import re
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from sextant._systems.containers.runtime.errors import InvalidArgumentError
from sextant._systems.containers.runtime.system.mounts import is_shared
from sextant._systems.containers.runtime.unpack.inroot import open_directory

PROPAGATION = {
    "": "rprivate",
    "PROPAGATION_PRIVATE": "rprivate",
    "PROPAGATION_HOST_TO_CONTAINER": "rslave",
    "PROPAGATION_BIDIRECTIONAL": "rshared",
}
_LOCKED_FLAGS = {"nosuid": os.ST_NOSUID, "nodev": os.ST_NODEV, "noexec": os.ST_NOEXEC}


@dataclass(frozen=True, slots=True)
class PodFiles:
    """The sandbox's files that are mounted into its containers. An empty path keeps the image's file."""

    hostname: str = ""
    hosts: str = ""
    resolv_conf: str = ""
    shm: str = ""


def kernel_mounts(
    *,
    privileged: bool,
    host_network: bool,
    host_pid: bool,
    host_ipc: bool,
    cgroup_version: int,
    is_rootless: bool = False,
) -> list[dict[str, Any]]:
    read_only = [] if privileged else ["ro"]
    quiet = ["nosuid", "noexec", "nodev"]
    # Only without root, where the kernel may refuse new ones: a bound tree brings the mounts below it along, writable.
    is_bound = is_rootless and host_network
    mounts = [
        _bind("/proc", "/proc", [*quiet, "rw"]) if host_pid and is_bound else _fs("/proc", "proc", "proc", quiet),
        _fs("/dev", "tmpfs", "tmpfs", ["nosuid", "strictatime", "mode=755", "size=65536k"]),
        _fs("/dev/pts", "devpts", "devpts", ["nosuid", "noexec", "newinstance", "ptmxmode=0666", "mode=0620", "gid=5"]),
        _bind("/sys", "/sys", [*quiet, *read_only])
        if is_bound
        else _fs("/sys", "sysfs", "sysfs", [*quiet, *read_only]),
    ]
    if not host_ipc and "mqueue" in _file_systems():
        mounts.append(_fs("/dev/mqueue", "mqueue", "mqueue", quiet))
    elif host_ipc and Path("/dev/mqueue").is_dir():
        mounts.append(_bind("/dev/mqueue", "/dev/mqueue", quiet))
    if cgroup_version:
        mounts.append(_fs("/sys/fs/cgroup", "cgroup", "cgroup", [*quiet, "relatime", *read_only]))
    return mounts


@functools.cache
def _file_systems() -> frozenset[str]:
    return frozenset(line.split()[-1] for line in Path("/proc/filesystems").read_text().splitlines())


def pod_mounts(files: PodFiles, *, read_only_rootfs: bool) -> list[dict[str, Any]]:
    access = "ro" if read_only_rootfs else "rw"
    pairs = (("/etc/hostname", files.hostname), ("/etc/hosts", files.hosts), ("/etc/resolv.conf", files.resolv_conf))
    mounts = [_bind(target, source, ["rprivate", access]) for target, source in pairs if source]
    if files.shm:
        mounts.append(_bind("/dev/shm", files.shm, ["rprivate", "rw"]))  # noqa: S108 - the name inside the container
    return mounts


def writable_volumes(rootfs: Path, paths: Iterable[str], owner: tuple[int, int] = (0, 0)) -> list[dict[str, Any]]:
    """Return bind mounts that keep an image's ``VOLUME`` paths writable in a read-only root; they are mounted first.

    Paths missing from ``rootfs`` are created and given to ``owner``.
    """
    sources = set()
    root = os.open(rootfs, os.O_RDONLY | os.O_DIRECTORY)
    try:
        for path in paths:
            try:
                directory = open_directory(root, path, functools.partial(_make_directory, owner))
            except OSError as problem:
                raise InvalidArgumentError(f"the image's volume {path!r}: {problem.strerror}") from problem
            sources.add(Path(f"/proc/self/fd/{directory}").readlink().relative_to(rootfs.resolve()))
            os.close(directory)
    finally:
        os.close(root)
    return [_bind(f"/{source}", str(rootfs / source), ["rprivate", "rw"]) for source in sorted(sources) if source.parts]


def _make_directory(owner: tuple[int, int], parent: int, name: str, _path: str) -> None:
    os.mkdir(name, dir_fd=parent)
    os.chown(name, *owner, dir_fd=parent)
    os.chmod(name, 0o755, dir_fd=parent)  # noqa: S103 - whatever the umask


def requested_mount(request: dict[str, Any]) -> dict[str, Any]:
    """Turn a CRI ``Mount`` into an OCI one; a missing host path becomes a directory, as in containerd."""
    host, target = str(request.get("hostPath") or ""), str(request.get("containerPath") or "")
    if not host or not target.startswith("/"):
        raise InvalidArgumentError(f"mount {target!r}: hostPath and an absolute containerPath are required")
    propagation = PROPAGATION.get(str(request.get("propagation") or ""))
    if propagation is None:
        raise InvalidArgumentError(f"mount {target!r}: unknown propagation {request['propagation']!r}")
    source = Path(os.path.realpath(host))
    if not source.exists():
        source.mkdir(parents=True, mode=0o755)
    access = "ro" if request.get("readonly") else "rw"
    if request.get("recursiveReadOnly"):
        if not request.get("readonly") or propagation != "rprivate":
            raise InvalidArgumentError(f"mount {target!r}: recursiveReadOnly needs readonly and private propagation")
        access = "rro"
    if propagation == "rshared" and not is_shared(source):  # pods would write beside a driver's volume, and lose it
        raise InvalidArgumentError(f"mount {target!r}: {host} is not on a shared mount; try 'mount --make-rshared /'")
    extra = request.get("mountOptions") or []
    if not set(extra) <= {"noexec", "nodev", "nosuid"}:
        raise InvalidArgumentError(f"mount {target!r}: options {extra} (valid values: noexec, nodev, nosuid)")
    return _bind(target, str(source), [propagation, access, *extra], recursive=True)


def requested_tmpfs(request: dict[str, Any], options: list[str]) -> dict[str, Any]:
    """Return a new tmpfs with ``options``, to take the place of a CRI ``Mount``."""
    target = request["containerPath"]
    if not all(re.fullmatch(r"(uid|gid|mode|size)=[0-9]+", option) for option in options):
        raise InvalidArgumentError(f"tmpfs {target!r}: options {options} (valid values: uid, gid, mode, size)")
    flags = ["ro" if request.get("readonly") else "rw", "nosuid", "nodev"]
    return {"destination": target, "type": "tmpfs", "source": "tmpfs", "options": [*flags, *options]}


def with_locked_flags(mount: dict[str, Any]) -> dict[str, Any]:
    """Give a read-only bind mount its source's flags, for a runtime without root.

    runc 1.1 would clear them when it remounts, which the kernel refuses for the machine's mounts, such as ``/proc``.
    """
    if mount["type"] != "bind" or "ro" not in mount["options"]:
        return mount
    flags = os.statvfs(mount["source"]).f_flag
    locked = [name for name, bit in _LOCKED_FLAGS.items() if flags & bit and name not in mount["options"]]
    return mount | {"options": [*mount["options"], *locked]}


def merge(defaults: list[dict[str, Any]], requested: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Merge mounts, sorted parents first. A requested mount replaces a default with the same destination."""
    taken = {os.path.normpath(mount["destination"]) for mount in requested}
    kept = [mount for mount in defaults if os.path.normpath(mount["destination"]) not in taken]
    if "/dev" in taken:  # it brings its own terminals and queues
        kept = [mount for mount in kept if mount["destination"] not in ("/dev/pts", "/dev/mqueue")]
    return sorted(kept + requested, key=lambda mount: os.path.normpath(mount["destination"]).count("/"))


def rootfs_propagation(mounts: list[dict[str, Any]]) -> str:
    options = {option for mount in mounts for option in mount["options"]}
    return "rshared" if "rshared" in options else "rslave" if "rslave" in options else ""


def _fs(target: str, kind: str, source: str, options: list[str]) -> dict[str, Any]:
    return {"destination": target, "type": kind, "source": source, "options": options}


def _bind(target: str, source: str, options: list[str], *, recursive: bool = True) -> dict[str, Any]:
    kind = "rbind" if recursive else "bind"
    return {"destination": target, "type": "bind", "source": source, "options": [kind, *options]}
