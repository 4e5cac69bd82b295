"""Settings of the runtime."""

import os
import zlib
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.linux.cgroups import DEFAULT_ROOT
from sextant._shared.images.remote.control_planes import ControlPlanes
from sextant._systems.containers.runtime.net.bridge import BridgeConfig
from sextant._systems.containers.runtime.sealed import Seal

STATE_DIR = Path("/run/sextant")
DEFAULT_SYSCTLS: Mapping[str, str] = {
    "net.ipv4.ip_unprivileged_port_start": "0",
    "net.ipv4.ping_group_range": "0 2147483647",
}


@dataclass(frozen=True, slots=True)
class HandlerConfig:
    """A runtime handler for a RuntimeClass: a ``shim`` (type or path), or a runc-compatible ``binary``."""

    binary: str = "runc"
    shim: str = ""


@dataclass(frozen=True, slots=True)
class ImageSharing:
    """How a runtime shares one image store with the runtimes of other nodes on its machine."""

    owner_root: Path
    """The root directory of the runtime that owns the store."""
    owner_socket: Path
    others: Mapping[str, Path]
    """The root directories of all sharing runtimes but this one, by the names of their nodes."""


@dataclass(frozen=True, slots=True)
class RuntimeConfig:
    """The runtime's configuration. ``socket`` defaults to ``runtime/cri.sock`` in the data directory.

    ``registry_directories`` hold per-registry mirrors and certificates, like containerd's ``certs.d``; the data
    directory's take precedence. ``snapshotter`` is "auto" (overlayfs where it works), "overlayfs", "native" or a
    plug-in. ``insecure_registries`` use plain HTTP, as loopback hosts do. ``cni_conf_dir`` selects CNI plug-ins instead
    of the built-in bridge. ``plugins`` holds plug-in settings by URI. ``state_dir`` must be accessible to all users,
    since it holds the mounts of pods with user namespaces.
    """

    data_dir: Path
    socket: Path | None = None
    runc: str = "runc"
    network: BridgeConfig = field(default_factory=BridgeConfig)
    cgroup_root: Path = DEFAULT_ROOT
    snapshotter: str = "auto"
    stream_host: str = "127.0.0.1"
    insecure_registries: tuple[str, ...] = ()
    default_cgroup_parent: str = "/sextant"
    registry_directories: tuple[Path, ...] = (Path("/etc/containerd/certs.d"), Path("/etc/docker/certs.d"))
    stream_port: int = 0
    state_dir: Path = STATE_DIR
    default_handler: str = "runc"
    handlers: Mapping[str, HandlerConfig] = field(default_factory=dict)
    cni_conf_dir: Path | None = None
    cni_bin_dirs: tuple[Path, ...] = (Path("/opt/cni/bin"), Path("/usr/lib/cni"), Path("/usr/libexec/cni"))
    cdi_dirs: tuple[Path, ...] = (Path("/etc/cdi"), Path("/var/run/cdi"))
    with_apparmor: bool = True
    plugins: Mapping[str, JSONObject] = field(default_factory=dict)
    disabled_plugins: tuple[str, ...] = ()
    required_plugins: tuple[str, ...] = ()
    default_sysctls: Mapping[str, str] = field(default_factory=lambda: DEFAULT_SYSCTLS)
    image_sharing: ImageSharing | None = None
    control_planes: Callable[[], ControlPlanes] | None = None
    """In a cluster of several machines, returns those to ask for an image that is named after a loopback port."""
    ignores_image_volumes: bool = False
    """Whether the ``VOLUME`` paths of a pod's images stay in the writable layer, and get no folders of their own."""
    prefers_crun: bool = False
    """Whether crun replaces runc as the ``default_handler`` where it works. Plug-ins see the name that was chosen."""
    seal: Seal | None = None
    """Set if containers must reach nothing of the machine."""

    @property
    def root(self) -> Path:
        """The directory of images and containers. It may be linked to another disk, and runc takes only real paths."""
        return (self.data_dir / "runtime").resolve()

    @property
    def image_root(self) -> Path:
        """The root directory of the runtime that stores this one's images."""
        return self.image_sharing.owner_root.resolve() if self.image_sharing else self.root

    @property
    def task_root(self) -> Path:
        """The directory of the tasks of containerd's API. Several runtimes may have one ``state_dir``."""
        return self.state_dir / f"tasks-v1-{zlib.crc32(os.fsencode(self.root)):08x}"

    @property
    def socket_path(self) -> Path:
        return self.socket or self.root / "cri.sock"
