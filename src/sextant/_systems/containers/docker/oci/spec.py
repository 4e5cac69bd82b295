"""Turns the OCI spec that the runtime has made for a pod into that of a Docker container.

The services of networks and volumes then add their own parts.
"""

import asyncio
import contextlib
import ctypes
import os
from collections.abc import Sequence
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.programs import find_program
from sextant._shared.foundation.syscalls import setns
from sextant._systems.containers.docker.container import Container
from sextant._systems.containers.docker.daemon import Daemon
from sextant._systems.containers.docker.errors import ConflictError, DockerError, InvalidParameterError, NotFoundError
from sextant._systems.containers.docker.model.config import DEFAULT_SHM_BYTES, command, environment
from sextant._systems.containers.docker.model.resources import oci_resources
from sextant._systems.containers.docker.oci.devices import add_devices
from sextant._systems.containers.docker.oci.given_files import mount_files
from sextant._systems.containers.docker.oci.process import confine, user_of
from sextant._systems.containers.docker.store.service import ContainerStore
from sextant._systems.containers.runtime.pods.state import Sandbox
from sextant._systems.containers.runtime.spec.oci_spec import HostLimits
from sextant._systems.containers.runtime.system import mounts
from sextant._systems.containers.runtime.system.mount_api import libc

_INIT = "/sbin/docker-init"
_STATIC_INITS = ("docker-init", "/usr/libexec/docker/docker-init", "tini-static", "catatonit")
_SHM = "/dev/shm"  # noqa: S108 - the name inside the container


async def adjust(
    spec: JSONObject,
    container: Container,
    sandbox: Sandbox,
    daemon: Daemon,
    store: ContainerStore,
    link_variables: Sequence[str] = (),
) -> None:
    """Change ``spec`` for a run of ``container``. Its own variables override the ``link_variables``."""
    config, host_config = container.config, container.host_config
    process, linux = spec["process"], spec["linux"]
    process["args"] = command(config)
    process["env"] = environment(config | {"Env": [*link_variables, *(config["Env"] or ())]})
    height, width = host_config["ConsoleSize"]
    if config["Tty"] and (height or width):
        process["consoleSize"] = {"height": height, "width": width}
    spec["annotations"] |= host_config.get("Annotations") or {}
    linux["sysctl"] = dict(host_config.get("Sysctls") or {})
    if "resources" in linux:
        linux["resources"] = {"devices": linux["resources"]["devices"], **oci_resources(host_config)}
    _remove_mount(spec, "/dev/termination-log")
    _set_namespaces(spec, container, store)
    if (domain := _domain_name(container)) and not daemon.context.findings.clamps.is_rootless:
        linux["sysctl"].setdefault("kernel.domainname", domain)
    await _set_shared_memory(spec, container, sandbox, daemon, store)
    await asyncio.to_thread(_write_hostname, spec, config["Hostname"], store.directory(container) / "hostname")
    if container.extension and container.extension.files:
        await asyncio.to_thread(mount_files, spec, container.extension.files, store.directory(container) / "given")
    await asyncio.to_thread(_adjust_by_files, spec, container, daemon.context.findings.clamps)


def _domain_name(container: Container) -> str:
    return "" if container.host_config["UTSMode"] == "host" else str(container.config["Domainname"] or "")


def set_domain_name(container: Container, pid: int) -> None:
    """Set it in the namespace of the created process ``pid``, as only the machine's root may write its sysctl."""

    def in_namespace() -> None:
        with Path(f"/proc/{pid}/ns/uts").open("rb") as namespace:
            setns(namespace.fileno(), 0)
        if libc().setdomainname(name, len(name)):
            raise DockerError(f"failed to set the domain name: {os.strerror(ctypes.get_errno())}")

    if name := _domain_name(container).encode():
        mounts.run_in_thread(in_namespace)


def _write_hostname(spec: JSONObject, hostname: str, path: Path) -> None:
    path.write_text(f"{hostname}\n", encoding="utf-8")
    path.chmod(0o644)
    _set_source(spec, "/etc/hostname", str(path))


def _adjust_by_files(spec: JSONObject, container: Container, clamps: HostLimits) -> None:
    rootfs = Path(spec["root"]["path"])
    spec["process"]["user"] = user_of(rootfs, container.config["User"], container.host_config["GroupAdd"])
    confine(spec, container.host_config, clamps)
    add_devices(spec, container.host_config, is_rootless=clamps.is_rootless)
    _add_engine_files(rootfs)
    if container.host_config.get("Init") and not container.host_config["PidMode"]:
        _add_init(spec)


def _add_init(spec: JSONObject) -> None:
    """Run the command under the machine's init program. Without one, the pod's pause process stays PID 1."""
    program = next(filter(None, map(find_program, _STATIC_INITS)), None)
    if program is None:
        return
    spec["process"]["args"][:0] = [_INIT, "--"]
    spec["mounts"].append({"destination": _INIT, "type": "bind", "source": program, "options": ["bind", "ro"]})
    others = [entry for entry in spec["linux"]["namespaces"] if entry["type"] != "pid"]
    spec["linux"]["namespaces"] = [*others, {"type": "pid"}]


def _add_engine_files(rootfs: Path) -> None:
    """Add what Docker puts into each container. No link of the image is followed, and the container does not run."""
    etc = rootfs / "etc"
    if not etc.is_symlink() and etc.is_dir() and not os.path.lexists(etc / "mtab"):
        (etc / "mtab").symlink_to("/proc/mounts")
    with contextlib.suppress(FileExistsError):  # by this file, programs tell that they run in Docker
        os.close(os.open(rootfs / ".dockerenv", os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o755))


def _set_namespaces(spec: JSONObject, container: Container, store: ContainerStore) -> None:
    config, host_config = container.config, container.host_config
    namespaces = {entry["type"]: entry for entry in spec["linux"]["namespaces"]}
    namespaces.pop("cgroup", None)
    namespaces.pop("uts", None)  # a pod's host name is a DNS name, and on the host's network it is the host's
    if host_config["CgroupnsMode"] == "private":
        namespaces["cgroup"] = {"type": "cgroup"}
    if host_config["UTSMode"] != "host":
        namespaces["uts"] = {"type": "uts"}
        spec["hostname"] = config["Hostname"]
    for kind, mode in (("pid", host_config["PidMode"]), ("ipc", host_config["IpcMode"])):
        if mode.startswith("container:"):
            _, pid = _donor(kind, mode, store)
            namespaces[kind] = {"type": kind, "path": f"/proc/{pid}/ns/{kind}"}
    spec["linux"]["namespaces"] = list(namespaces.values())


def _donor(kind: str, mode: str, store: ContainerStore) -> tuple[Container, int]:
    """Return the running container that ``container:ID`` names, and the ID of its process."""
    failure = f"failed to join {kind.upper()} namespace"
    try:
        donor = store.get(mode.removeprefix("container:"))
    except NotFoundError as error:
        raise InvalidParameterError(f"{failure}: {error}") from None
    task = store.task(donor)
    if task is None or not task.pid:
        raise ConflictError(f"{failure}: container {donor.id} is not running")
    if kind == "ipc" and donor.host_config["IpcMode"] in ("private", "none"):
        hint = "hint: use IpcMode:shareable for the donor container"
        raise InvalidParameterError(f"{failure}: container {donor.id}: non-shareable IPC ({hint})")
    return donor, task.pid


async def _set_shared_memory(
    spec: JSONObject, container: Container, sandbox: Sandbox, daemon: Daemon, store: ContainerStore
) -> None:
    """Set up /dev/shm, which is in the sandbox of the container that owns the IPC namespace."""
    mode, size = container.host_config["IpcMode"], container.host_config["ShmSize"]
    if mode == "none":
        _remove_mount(spec, _SHM)
    elif mode in ("private", "shareable") and size != DEFAULT_SHM_BYTES:
        flags = mounts.MS_REMOUNT | mounts.MS_NOSUID | mounts.MS_NODEV | mounts.MS_NOEXEC
        directory = daemon.pods.sandboxes.files(sandbox).shm
        assert directory != _SHM, "a pod without hostIPC has shared memory of its own"
        await asyncio.to_thread(mounts.mount, "shm", directory, "tmpfs", flags, f"size={size}")
    elif mode.startswith("container:"):
        owner = container
        while owner.host_config["IpcMode"].startswith("container:"):
            owner, _ = _donor("ipc", owner.host_config["IpcMode"], store)
        shared = store.sandbox(owner)
        assert shared is not None, "a running container has a sandbox"
        _set_source(spec, _SHM, daemon.pods.sandboxes.files(shared).shm)


def _set_source(spec: JSONObject, destination: str, source: str) -> None:
    for mount in spec["mounts"]:
        if mount["destination"] == destination:
            mount["source"] = source


def _remove_mount(spec: JSONObject, destination: str) -> None:
    spec["mounts"] = [mount for mount in spec["mounts"] if mount["destination"] != destination]
