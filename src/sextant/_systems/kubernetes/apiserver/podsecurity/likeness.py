"""Groups pods that violate the same rules, so that one of each group is checked.

The structs have what decides the reasons of a pod's violations. They lack what only a violation's detail names, such
as a container's name or the number of a host port. A new check in ``standards`` needs its fields here.
"""

from collections.abc import Iterable
from typing import Any

import msgspec

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.kubernetes.apiserver.persistence.encoded import StoredObject
from sextant._systems.kubernetes.apiserver.podsecurity.pod import Pod


class _Part(msgspec.Struct, rename="camel", omit_defaults=True, gc=False):
    """An object of which only the declared fields are decoded."""


class _Typed(_Part):
    type: str | None = None


class _SELinux(_Typed):
    user: str | None = None
    role: str | None = None


class _Named(_Part):
    name: str | None = None


class _Windows(_Part):
    host_process: bool | None = None


class _SecurityContext(_Part):
    allow_privilege_escalation: bool | None = None
    app_armor_profile: _Typed | None = None
    capabilities: Any = None
    privileged: bool | None = None
    proc_mount: str | None = None
    run_as_non_root: bool | None = None
    run_as_user: int | None = None
    se_linux_options: _SELinux | None = None
    seccomp_profile: _Typed | None = None
    sysctls: list[_Named] | None = None
    windows_options: _Windows | None = None

    def __post_init__(self) -> None:
        if self.run_as_user:
            self.run_as_user = 1


class _Port(_Part):
    host_port: int | None = None


class _Action(_Part):
    host: str | None = None


class _Handler(_Part):
    http_get: _Action | None = None
    tcp_socket: _Action | None = None


class _Lifecycle(_Part):
    post_start: _Handler | None = None
    pre_stop: _Handler | None = None


class _Container(_Part):
    lifecycle: _Lifecycle | None = None
    liveness_probe: _Handler | None = None
    ports: list[_Port] | None = None
    readiness_probe: _Handler | None = None
    security_context: _SecurityContext | None = None
    startup_probe: _Handler | None = None

    def __post_init__(self) -> None:
        if self.ports:
            self.ports = [_Port(1) for port in self.ports if port.host_port]


class _Spec(_Part):
    containers: list[_Container] | None = None
    ephemeral_containers: list[_Container] | None = None
    host_ipc: bool | None = msgspec.field(default=None, name="hostIPC")
    host_network: bool | None = None
    host_pid: bool | None = msgspec.field(default=None, name="hostPID")
    host_users: bool | None = None
    init_containers: list[_Container] | None = None
    os: _Named | None = None
    runtime_class_name: str | None = None
    security_context: _SecurityContext | None = None
    volumes: list[dict[str, _Part | str | None]] | None = None


class _Metadata(_Part):
    name: str
    annotations: dict[str, str] | None = None


class _Pod(_Part):
    metadata: _Metadata
    spec: _Spec


_decode = msgspec.json.Decoder(_Pod).decode
_encode = msgspec.msgpack.Encoder().encode


def alike_pods(pods: Iterable[StoredObject]) -> list[tuple[JSONObject, list[str]]]:
    """Return the first pod of each group that violates the same rules, and the names of the group's pods."""
    groups: dict[bytes, tuple[JSONObject, list[str]]] = {}
    for stored in pods:
        pod = _decode(stored.value)
        for volume in pod.spec.volumes or ():
            volume.pop("name", None)
        likeness = _encode(pod.spec)
        if annotations := pod.metadata.annotations:
            likeness += _profiles(annotations, stored)
        if likeness not in groups:
            groups[likeness] = stored.document(), []
        groups[likeness][1].append(pod.metadata.name)
    return list(groups.values())


def _profiles(annotations: dict[str, str], stored: StoredObject) -> bytes:
    """Return the annotations that set profiles. That of a container's seccomp profile counts only if it exists."""
    keys = [key for key in annotations if ".security." in key]
    if not keys:
        return b""
    has_seccomp = any(key.startswith("container.seccomp.") for key in keys)
    names = [container["name"] for container in Pod(stored.document(), 0).containers] if has_seccomp else []
    return _encode([names, {key: annotations[key] for key in keys}])
