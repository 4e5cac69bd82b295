"""The fields of ``Config`` and ``HostConfig``: their types, and which of them are not honoured.

A field is honoured unless it is in ``HARMLESS`` or ``REFUSED``. Upstream counterpart: moby's ``api/types/container``.
"""

from typing import Any

import msgspec

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._systems.containers.docker.errors import InvalidParameterError
from sextant._systems.containers.docker.model.decoding import Body, StrSlice, Unsigned, convert
from sextant._systems.containers.docker.model.mounts import Mount

HARMLESS = {
    "ArgsEscaped": "only Windows reads it",
    "CpuCount": "only Windows reads it",
    "CpuPercent": "only Windows reads it",
    "Isolation": "Linux has only the default",
    "Cgroup": "Docker does not read it either",
    "KernelMemory": "Docker and runc no longer read it",
    "KernelMemoryTCP": "runc no longer reads it",
    "ContainerIDFile": "the client writes the file",
    "AttachStdin": "it tells the client what to attach",
    "AttachStdout": "it tells the client what to attach",
    "AttachStderr": "it tells the client what to attach",
    "OnBuild": "only a build from an image reads it",
    "UsernsMode": "no container has a user namespace of its own",
    "BlkioWeight": "discarded with a warning, as the container is alone in its pod's cgroup",
    "BlkioWeightDevice": "as BlkioWeight",
}
"""The fields that are accepted and have no effect, with the reason."""
REFUSED = {
    "CgroupParent": "a container is in its pod's cgroup",
    "CpuRealtimePeriod": "pods get no real-time budget",
    "CpuRealtimeRuntime": "pods get no real-time budget",
    "DeviceRequests": "name the devices in Devices",
    "StorageOpt": "writable layers have no quota",
    "IOMaximumIOps": "only Windows has it",
    "IOMaximumBandwidth": "only Windows has it",
}
"""The fields that may have only their zero value, with the reason."""
_CGROUP_OF_BUILDX = "/docker/buildx"
"""Where buildx puts its builders unasked. Nobody has chosen it, so it counts as no ``CgroupParent``."""


class _Healthcheck(Body, omit_defaults=True):
    test: list[str] = msgspec.field(default_factory=list)
    interval: int = 0
    timeout: int = 0
    start_period: int = 0
    start_interval: int = 0
    retries: int = 0


class _LogConfig(Body):
    type: str = ""
    config: dict[str, str] = msgspec.field(default_factory=dict)


class _PortBinding(Body):
    host_ip: str = ""
    host_port: str = ""


class _RestartPolicy(Body):
    name: str = ""
    maximum_retry_count: int = 0


class _Device(Body):
    path_on_host: str = ""
    path_in_container: str = ""
    cgroup_permissions: str = ""


class _WeightDevice(Body):
    path: str = ""
    weight: Unsigned = 0


class _ThrottleDevice(Body):
    path: str = ""
    rate: Unsigned = 0


class _Ulimit(Body):
    name: str = ""
    hard: int = 0
    soft: int = 0


CONFIG: dict[str, Any] = {
    "Hostname": str,
    "Domainname": str,
    "User": str,
    "AttachStdin": bool,
    "AttachStdout": bool,
    "AttachStderr": bool,
    "ExposedPorts": dict[str, Body],
    "Tty": bool,
    "OpenStdin": bool,
    "StdinOnce": bool,
    "Env": list[str],
    "Cmd": StrSlice,
    "Healthcheck": _Healthcheck | None,
    "ArgsEscaped": bool,
    "Image": str,
    "Volumes": dict[str, Body],
    "WorkingDir": str,
    "Entrypoint": StrSlice,
    "NetworkDisabled": bool,
    "MacAddress": str,
    "OnBuild": list[str],
    "Labels": dict[str, str],
    "StopSignal": str,
    "StopTimeout": int | None,
    "Shell": StrSlice,
}
HOST_CONFIG: dict[str, Any] = {
    "Binds": list[str],
    "ContainerIDFile": str,
    "LogConfig": _LogConfig,
    "NetworkMode": str,
    "PortBindings": dict[str, list[_PortBinding] | None],
    "RestartPolicy": _RestartPolicy,
    "AutoRemove": bool,
    "VolumeDriver": str,
    "VolumesFrom": list[str],
    "ConsoleSize": list[Unsigned],
    "Annotations": dict[str, str],
    "CapAdd": StrSlice,
    "CapDrop": StrSlice,
    "CgroupnsMode": str,
    "Dns": list[str],
    "DnsOptions": list[str],
    "DnsSearch": list[str],
    "ExtraHosts": list[str],
    "GroupAdd": list[str],
    "IpcMode": str,
    "Cgroup": str,
    "Links": list[str],
    "OomScoreAdj": int,
    "PidMode": str,
    "Privileged": bool,
    "PublishAllPorts": bool,
    "ReadonlyRootfs": bool,
    "SecurityOpt": list[str],
    "StorageOpt": dict[str, str],
    "Tmpfs": dict[str, str],
    "UTSMode": str,
    "UsernsMode": str,
    "ShmSize": int,
    "Sysctls": dict[str, str],
    "Runtime": str,
    "Isolation": str,
    "CpuShares": int,
    "Memory": int,
    "NanoCpus": int,
    "CgroupParent": str,
    "BlkioWeight": int,
    "BlkioWeightDevice": list[_WeightDevice],
    "BlkioDeviceReadBps": list[_ThrottleDevice],
    "BlkioDeviceWriteBps": list[_ThrottleDevice],
    "BlkioDeviceReadIOps": list[_ThrottleDevice],
    "BlkioDeviceWriteIOps": list[_ThrottleDevice],
    "CpuPeriod": int,
    "CpuQuota": int,
    "CpuRealtimePeriod": int,
    "CpuRealtimeRuntime": int,
    "CpusetCpus": str,
    "CpusetMems": str,
    "Devices": list[_Device],
    "DeviceCgroupRules": list[str],
    "DeviceRequests": list[Body],
    "KernelMemory": int,
    "KernelMemoryTCP": int,
    "MemoryReservation": int,
    "MemorySwap": int,
    "MemorySwappiness": int | None,
    "OomKillDisable": bool | None,
    "PidsLimit": int | None,
    "Ulimits": list[_Ulimit],
    "CpuCount": int,
    "CpuPercent": int,
    "IOMaximumIOps": int,
    "IOMaximumBandwidth": int,
    "Mounts": list[Mount],
    "MaskedPaths": list[str],
    "ReadonlyPaths": list[str],
    "Init": bool | None,
}
_OMITTED_IF_NULL = {"Healthcheck", "StopTimeout", "Init"}
_OMITTED_IF_EMPTY = {
    "ExposedPorts", "ArgsEscaped", "NetworkDisabled", "MacAddress", "StopSignal", "Shell",
    "Annotations", "StorageOpt", "Tmpfs", "Sysctls", "KernelMemory", "KernelMemoryTCP", "Mounts",
}  # fmt: skip


def _field(key: str, kind: Any) -> tuple[str, Any, Any]:
    """Return a field whose default is Go's zero value, which for a list, map or pointer is null."""
    if isinstance(kind, type):
        return key, kind, msgspec.field(default_factory=kind)
    return key, kind | None, None


_Config = msgspec.defstruct("Config", [_field(key, kind) for key, kind in CONFIG.items()])
_HostConfig = msgspec.defstruct("HostConfig", [_field(key, kind) for key, kind in HOST_CONFIG.items()])


def read_config(document: object) -> JSONObject:
    """Return a ``Config`` with all of its fields, whose types have been checked."""
    return dict(msgspec.to_builtins(convert(document, _Config)))


def read_host_config(document: object) -> JSONObject:
    """Return a ``HostConfig`` with all of its fields. One that cannot be honoured is refused."""
    host_config = dict(msgspec.to_builtins(convert(document, _HostConfig)))
    if host_config["CgroupParent"] == _CGROUP_OF_BUILDX:
        host_config["CgroupParent"] = ""
    for key, reason in REFUSED.items():
        if host_config[key]:
            raise InvalidParameterError(f"HostConfig.{key} is not supported by Sextant: {reason}")
    return host_config


def omit_empty(document: JSONMapping) -> JSONObject:
    """Return a ``Config`` or ``HostConfig`` without the fields that Docker shows only if they are set."""
    omitted = {key for key in _OMITTED_IF_EMPTY if not document.get(key)}
    omitted |= {key for key in _OMITTED_IF_NULL if document.get(key) is None}
    return {key: value for key, value in document.items() if key not in omitted}
