"""The key ``Sextant`` in the body of a ``create``, by which ``sextant compose`` places things in a project.

It is stored, and ``inspect`` and the lists show it. Unlike a label, it is never inherited from an image.
"""

from typing import Annotated

import msgspec

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.containers.docker.model.decoding import Body

KEY = "Sextant"
_Namespace = Annotated[str, msgspec.Meta(pattern=r"\A[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?\Z")]
_ClaimName = Annotated[str, msgspec.Meta(pattern=r"\A([a-z0-9]([-.a-z0-9]{0,251}[a-z0-9])?)?\Z")]
_AbsolutePath = Annotated[str, msgspec.Meta(pattern=r"\A/[^\x00]*\Z")]
_ID = Annotated[int, msgspec.Meta(ge=0, lt=1 << 31)]
_SocketPath = Annotated[str, msgspec.Meta(pattern=r"\A/[^\x00,]+\Z")]


class Extension(Body):
    """The project that something belongs to. The client creates its ``namespace``."""

    namespace: _Namespace
    project: str


class SharedFolder(Body):
    """Marks a mount of a path of the machine as a project's. No link may lead its source out of ``within``."""

    within: _AbsolutePath


class ProjectPorts(Body):
    """How a project's ports are published. Without ``uses_host_ips``, they stay on loopback."""

    uses_host_ips: bool = False
    any_port: bool = False
    """Whether a spare port will do for one that cannot be had. Otherwise the container does not start."""
    former: dict[str, Annotated[int, msgspec.Meta(ge=1, le=65535)]] = msgspec.field(default_factory=dict)
    """The machine's ports that the service had as a workload, by the written ones, such as ``80/tcp``."""


class GivenFile(Body):
    """A secret or config, which the engine keeps with the container and mounts. ``content`` is sent as base64."""

    content: bytes = b""
    uid: _ID = 0
    gid: _ID = 0
    mode: int = 0o444
    writable: bool = False


class ContainerExtension(Extension):
    """A container whose pods run in the project's namespace."""

    service: str = ""
    """Its key in the Compose file."""
    pod_labels: dict[str, str] = msgspec.field(default_factory=dict)
    pod_annotations: dict[str, str] = msgspec.field(default_factory=dict)
    mounts: dict[str, SharedFolder] = msgspec.field(default_factory=dict)
    """By the mount's target."""
    files: dict[_AbsolutePath, GivenFile] = msgspec.field(default_factory=dict)
    """By their paths in the container. They are never shown."""
    socket_views: list[_SocketPath] = msgspec.field(default_factory=list)
    """Where the container gets the read-only view of its project."""
    ports: ProjectPorts = msgspec.field(default_factory=ProjectPorts)


class VolumeExtension(Extension):
    """A volume whose data is in the ``claim`` of the project's namespace. An existing claim is adopted."""

    claim: _ClaimName = ""
    """Without one, the engine chooses a name."""
    claim_labels: dict[str, str] = msgspec.field(default_factory=dict)
    claim_annotations: dict[str, str] = msgspec.field(default_factory=dict)
    external: bool = False
    """Whether the claim must exist already, and outlasts the volume."""


def shown(extension: Extension | None) -> JSONObject:
    """Return what ``inspect`` and the lists add for an extension."""
    if isinstance(extension, ContainerExtension):
        extension = msgspec.structs.replace(extension, files={})
    return {KEY: msgspec.to_builtins(extension)} if extension else {}
