"""The OCI runtime spec of one container."""

import os
import stat
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import orjson

from sextant._shared.cri.annotations import EXTENDED_VARIABLES, TMPFS_MOUNTS, UNSET_VARIABLES
from sextant._shared.cri.ulimits import ULIMITS, parse_ulimits
from sextant._systems.containers.runtime.errors import InvalidArgumentError
from sextant._systems.containers.runtime.spec import apparmor, seccomp
from sextant._systems.containers.runtime.spec import capabilities as caps
from sextant._systems.containers.runtime.spec import mounts as mount_rules
from sextant._systems.containers.runtime.spec.mounts import PodFiles
from sextant._systems.containers.runtime.spec.users import User

DEFAULT_PATH = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
MASKED_PATHS = (
    "/proc/acpi", "/proc/asound", "/proc/interrupts", "/proc/kcore", "/proc/keys", "/proc/latency_stats",
    "/proc/sched_debug", "/proc/scsi", "/proc/timer_list", "/proc/timer_stats", "/sys/devices/virtual/powercap",
    "/sys/firmware",
)  # fmt: skip
READONLY_PATHS = ("/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger")
_NAMESPACES = {"user": "user", "net": "network", "ipc": "ipc", "uts": "uts"}
_CONTROLLERS = {"period": "cpu", "quota": "cpu", "shares": "cpu", "cpus": "cpuset", "mems": "cpuset"}
"""The cgroup controller of each field of an OCI spec's ``cpu``."""


@dataclass(frozen=True, slots=True)
class HostLimits:
    """The host's limitations, applied to every OCI spec.

    ``oom_score_adj_minimum`` is the lowest value a container can get. A ``cgroup_version`` of 0 means no cgroups and no
    resource limits.
    """

    capabilities: frozenset[str]
    oom_score_adj_minimum: int = -1000
    has_seccomp: bool = True
    cgroup_version: int = 1
    has_apparmor: bool = False
    has_swap_limit: bool = False
    is_rootless: bool = False
    withheld_controllers: frozenset[str] = frozenset()
    """The cgroup controllers that are not delegated to a rootless node. Their limits are left out."""


@dataclass(frozen=True, slots=True)
class SpecInput:
    """The inputs of an OCI spec. ``namespaces`` holds the pod's pinned namespaces by name: net, ipc, uts, pid."""

    config: dict[str, Any]
    sandbox_config: dict[str, Any]
    image_process: dict[str, Any]
    user: User
    rootfs: Path
    cgroups_path: str
    namespaces: dict[str, str]
    hostname: str
    files: PodFiles
    clamps: HostLimits
    annotations: dict[str, str] = field(default_factory=dict)


def security_context(config: dict[str, Any]) -> dict[str, Any]:
    return (config.get("linux") or {}).get("securityContext") or {}


def namespace_mode(config: dict[str, Any], name: str) -> str:
    return str((security_context(config).get("namespaceOptions") or {}).get(name) or "POD")


def build_spec(given: SpecInput) -> dict[str, Any]:
    context = security_context(given.config)
    privileged = bool(context.get("privileged"))
    if privileged and not security_context(given.sandbox_config).get("privileged"):
        raise InvalidArgumentError("no privileged container allowed in sandbox")
    requested = context.get("capabilities") or {}
    granted = caps.resolve(
        [*(requested.get("addCapabilities") or ()), *_ambient(context)],
        requested.get("dropCapabilities") or [],
        privileged=privileged,
        available=given.clamps.capabilities,
    )
    mounts = _mounts(given, privileged=privileged)
    asked = seccomp.requested(context)
    filter_profile = seccomp.profile(asked, granted, privileged=privileged)
    if filter_profile and not given.clamps.has_seccomp:
        raise InvalidArgumentError("seccomp is not supported on this node")
    linux: dict[str, Any] = {
        "namespaces": _namespaces(given),
        "devices": _devices(given, privileged=privileged),
        "maskedPaths": [] if privileged else list(context.get("maskedPaths", MASKED_PATHS)),
        "readonlyPaths": [] if privileged else list(context.get("readonlyPaths", READONLY_PATHS)),
    }
    if given.clamps.cgroup_version:
        linux["cgroupsPath"] = given.cgroups_path
        rules = _device_rules(given, privileged=privileged)
        linux["resources"] = {**oci_resources(_resources(given.config), given.clamps), "devices": rules}
    if propagation := mount_rules.rootfs_propagation(mounts):
        linux["rootfsPropagation"] = propagation
    if filter_profile:
        linux["seccomp"] = filter_profile
    return {
        "ociVersion": "1.0.2",
        "process": _process(given, context, granted) | _rlimits(given),
        "root": {"path": str(given.rootfs), "readonly": bool(context.get("readonlyRootfs"))},
        "mounts": mounts,
        "annotations": given.annotations,
        "linux": linux,
    }


def _rlimits(given: SpecInput) -> dict[str, Any]:
    try:
        limits = parse_ulimits((given.config.get("annotations") or {}).get(ULIMITS, ""))
    except ValueError as error:
        raise InvalidArgumentError(f"{ULIMITS}: {error}") from error
    return {"rlimits": [limit.capped()._asdict() for limit in limits]} if limits else {}


def _process(given: SpecInput, context: dict[str, Any], granted: list[str]) -> dict[str, Any]:
    named = {name.upper().removeprefix("CAP_") for name in _ambient(context)}
    ambient = [name for name in granted if name.removeprefix("CAP_") in named]
    sets = {"bounding": granted, "effective": granted, "permitted": granted}
    if ambient:
        sets |= {"inheritable": ambient, "ambient": ambient}
    score = int(_resources(given.config).get("oomScoreAdj") or 0)
    profile = apparmor.profile_name(context, is_supported=given.clamps.has_apparmor)
    return {
        **({"apparmorProfile": profile} if profile else {}),
        "terminal": bool(given.config.get("tty")),
        "user": {"uid": given.user.uid, "gid": given.user.gid, "additionalGids": list(given.user.groups)},
        "args": command(given.config, given.image_process),
        "env": environment(given),
        "cwd": given.config.get("workingDir") or given.image_process.get("WorkingDir") or "/",
        "capabilities": sets,
        "noNewPrivileges": bool(context.get("noNewPrivs")),
        "oomScoreAdj": max(score, given.clamps.oom_score_adj_minimum),
    }


def _ambient(context: dict[str, Any]) -> list[str]:
    return (context.get("capabilities") or {}).get("addAmbientCapabilities") or []


def command(config: dict[str, Any], image: dict[str, Any]) -> list[str]:
    """Return a container's argv from its command and args and the image's Entrypoint and Cmd.

    As in Kubernetes, a command without args drops the image's Cmd.
    """
    entry, args = list(config.get("command") or []), list(config.get("args") or [])
    if not entry:
        # ENTRYPOINT [""] takes back that of the base image
        entry = [] if image.get("Entrypoint") == [""] else list(image.get("Entrypoint") or [])
        args = args or list(image.get("Cmd") or [])
    if not entry and not args:
        raise InvalidArgumentError("no command specified")
    return entry + args


def environment(given: SpecInput) -> list[str]:
    values: dict[str, str] = {}
    if given.config.get("tty"):
        values["TERM"] = "xterm"
    if given.hostname:
        values["HOSTNAME"] = given.hostname
    for line in given.image_process.get("Env") or []:
        key, _, value = str(line).partition("=")
        values[key] = value
    own = {str(pair["key"]): str(pair.get("value") or "") for pair in given.config.get("envs") or []}
    for name in own.keys() & own.pop(EXTENDED_VARIABLES, "").split(","):
        own[name] = own[name].replace(f"$({name})", values.get(name, "")).strip(": ")
    for name in own.pop(UNSET_VARIABLES, "").split(","):
        values.pop(name, None)
    values |= own
    lines = [f"{key}={value}" for key, value in values.items()]
    return lines if "PATH" in values else [DEFAULT_PATH, *lines]


def _namespaces(given: SpecInput) -> list[dict[str, str]]:
    listed = [{"type": "mount"}]
    if given.clamps.cgroup_version == 2 and not security_context(given.config).get("privileged"):
        listed.append({"type": "cgroup"})  # version 1 shows the whole tree in any case
    for name, kind in _NAMESPACES.items():
        if name in given.namespaces:
            listed.append({"type": kind, "path": given.namespaces[name]})
    mode = namespace_mode(given.config, "pid")
    if mode == "CONTAINER":
        listed.append({"type": "pid"})
    elif mode in ("POD", "TARGET") and "pid" in given.namespaces:
        listed.append({"type": "pid", "path": given.namespaces["pid"]})
    elif mode == "TARGET":
        raise InvalidArgumentError("pid namespace target is not running")
    return listed


def _mounts(given: SpecInput, *, privileged: bool) -> list[dict[str, Any]]:
    defaults = mount_rules.kernel_mounts(
        privileged=privileged,
        host_network="net" not in given.namespaces,
        host_pid=namespace_mode(given.config, "pid") == "NODE",
        host_ipc="ipc" not in given.namespaces,
        cgroup_version=given.clamps.cgroup_version,
        is_rootless=given.clamps.is_rootless,
    )
    read_only = bool(security_context(given.config).get("readonlyRootfs"))
    defaults += mount_rules.pod_mounts(given.files, read_only_rootfs=read_only)
    tmpfs = orjson.loads((given.config.get("annotations") or {}).get(TMPFS_MOUNTS) or "{}")
    requested = [
        mount_rules.requested_tmpfs(request, tmpfs[request["containerPath"]])
        if request.get("containerPath") in tmpfs
        else mount_rules.requested_mount(request)
        for request in given.config.get("mounts") or []
    ]
    if given.clamps.is_rootless:
        requested = list(map(mount_rules.with_locked_flags, requested))
    return mount_rules.merge(defaults, requested)


def _resources(config: dict[str, Any]) -> dict[str, Any]:
    return (config.get("linux") or {}).get("resources") or {}


def oci_resources(resources: dict[str, Any], clamps: HostLimits | None = None) -> dict[str, Any]:
    """Translate CRI ``LinuxContainerResources`` to OCI; zero means unset, as in proto3.

    ``clamps`` describes what the host supports. If it has swap limits, swap cannot be used to exceed the memory limit.
    """
    cpu = {
        "period": int(resources.get("cpuPeriod") or 0),
        "quota": int(resources.get("cpuQuota") or 0),
        "shares": int(resources.get("cpuShares") or 0),
        "cpus": str(resources.get("cpusetCpus") or ""),
        "mems": str(resources.get("cpusetMems") or ""),
    }
    memory = {
        "limit": int(resources.get("memoryLimitInBytes") or 0),
        "swap": int(resources.get("memorySwapLimitInBytes") or 0),
    }
    if clamps is not None:
        memory["swap"] = (memory["swap"] or memory["limit"]) if clamps.has_swap_limit else 0
        cpu = {key: value for key, value in cpu.items() if _CONTROLLERS[key] not in clamps.withheld_controllers}
    pages = [{"pageSize": h["pageSize"], "limit": int(h["limit"])} for h in resources.get("hugepageLimits") or []]
    document = {
        "cpu": {key: value for key, value in cpu.items() if value},
        "memory": {key: value for key, value in memory.items() if value},
        "hugepageLimits": [page for page in pages if page["limit"]],
        "unified": dict(resources.get("unified") or {}),
    }
    return {key: value for key, value in document.items() if value}


def _device_rules(given: SpecInput, *, privileged: bool) -> list[dict[str, Any]]:
    if privileged:
        return [{"allow": True, "access": "rwm"}]
    rules: list[dict[str, Any]] = [{"allow": False, "access": "rwm"}]
    for request in given.config.get("devices") or []:
        for device in _requested_devices(request):
            rule = {key: device[key] for key in ("type", "major", "minor")}
            rules.append({"allow": True, "access": str(request.get("permissions") or "rwm"), **rule})
    return rules


def _devices(given: SpecInput, *, privileged: bool) -> list[dict[str, Any]]:
    devices = [device for request in given.config.get("devices") or [] for device in _requested_devices(request)]
    if privileged:
        taken = {device["path"] for device in devices}
        devices += [device for device in _host_devices() if device["path"] not in taken]
    return devices


def _requested_devices(request: dict[str, Any]) -> list[dict[str, Any]]:
    """Return the OCI devices for a CRI device request: one device, or all in a directory such as /dev/snd."""
    host = Path(request["hostPath"])
    target = Path(request.get("containerPath") or host)
    found = [host]
    if host.is_dir():
        found = sorted(
            path for path in host.rglob("*") if stat.S_IFMT(path.lstat().st_mode) in (stat.S_IFCHR, stat.S_IFBLK)
        )
    return [device_node(str(path), str(target / path.relative_to(host))) for path in found]


def device_node(host: str, path: str) -> dict[str, Any]:
    try:
        status = Path(host).stat()
    except OSError as problem:
        raise InvalidArgumentError(f"device {host!r}: {problem.strerror}") from problem
    kind = "c" if stat.S_ISCHR(status.st_mode) else "b" if stat.S_ISBLK(status.st_mode) else ""
    if not kind:
        raise InvalidArgumentError(f"device {host!r}: not a device")
    return {
        "path": path,
        "type": kind,
        "major": os.major(status.st_rdev),
        "minor": os.minor(status.st_rdev),
        "fileMode": stat.S_IMODE(status.st_mode),
        "uid": status.st_uid,
        "gid": status.st_gid,
    }


def _host_devices() -> list[dict[str, Any]]:
    """List the host's devices, except terminals and the devices that the runtime creates itself."""
    skipped = {
        "/dev/console",
        "/dev/ptmx",
        "/dev/tty",
        "/dev/null",
        "/dev/zero",
        "/dev/full",
        "/dev/random",
        "/dev/urandom",
    }
    found: list[dict[str, Any]] = []
    for current, directories, files in os.walk("/dev"):
        directories[:] = [name for name in directories if name not in ("pts", "shm", "mqueue", "fd")]
        for name in files:
            path = f"{current}/{name}"
            mode = os.lstat(path).st_mode
            if path not in skipped and (stat.S_ISCHR(mode) or stat.S_ISBLK(mode)):
                found.append(device_node(path, path))
    return found
