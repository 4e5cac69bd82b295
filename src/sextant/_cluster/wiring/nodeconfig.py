"""Derives the configuration of the local kubelet and container runtime from the cluster's settings."""

import logging
import os
import zlib
from collections.abc import Iterable
from dataclasses import replace
from functools import partial
from pathlib import Path

from sextant._cluster.addons.imagepolicy.mirror import MirrorConfig
from sextant._cluster.bundled.parts import FLOWS, POD_LOGS, POD_NETWORK, SERVICE_LB
from sextant._cluster.host_paths import read_host_paths
from sextant._cluster.layout import SYSTEM_DATA_DIR, Layout
from sextant._cluster.nodes.members import cluster_layout, stored_nodes
from sextant._cluster.optional_files import ignored_if_invalid
from sextant._cluster.port_table import port_table
from sextant._cluster.sealed.mark import image_socket, is_sealed
from sextant._cluster.settings import POD_BRIDGE, ClusterSettings, load_settings
from sextant._cluster.wiring.listeners import network_config
from sextant._cluster.wiring.registries import known_control_planes
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.atomic import write_if_changed
from sextant._shared.foundation.linux.cgroups import DEFAULT_ROOT
from sextant._shared.images.policy.pull import CLUSTER_FILE
from sextant._systems.containers.runtime.config import ImageSharing, RuntimeConfig
from sextant._systems.containers.runtime.configfile import configured, read_document
from sextant._systems.containers.runtime.net.bridge import BridgeConfig
from sextant._systems.containers.runtime.sealed import Seal
from sextant._systems.kubernetes.node.config import KubeletTLS, NodeConfig
from sextant._systems.kubernetes.node.kubeletconfig import KubeletConfiguration, read_kubelet_configuration
from sextant._systems.kubernetes.node.logs.links import POD_LOGS as LOGS_ROOT
from sextant._systems.kubernetes.node.net.routes import mtu_at, uplink_mtu
from sextant._systems.kubernetes.node.net.selftest import PROBES
from sextant._systems.kubernetes.node.net.tunnel import HEADER_BYTES
from sextant._systems.kubernetes.node.pod.cni import CONFIGS, PROGRAMS, cni_directories
from sextant._systems.kubernetes.node.volumes.hostpaths import CONTAINER_LOGS, KUBELET_ROOT

_logger = logging.getLogger("sextant.cluster")


def runtime_config(layout: Layout) -> RuntimeConfig:
    """Return the runtime's configuration, with ``runtime.toml`` (containerd's format) applied except for paths."""
    settings = load_settings(layout) or ClusterSettings()
    base = RuntimeConfig(
        data_dir=layout.root,
        socket=layout.cri_socket,
        network=BridgeConfig(
            name=POD_BRIDGE,
            pod_cidr=settings.pod_cidr,
            mtu=pod_mtu(settings),
            has_tunnel=bool(settings.tunnel_address),
            spare_addresses=PROBES,
        ),
        image_sharing=_image_sharing(cluster_layout(layout, settings), layout),
        control_planes=partial(known_control_planes, layout) if settings.has_balancer else None,
        prefers_crun=True,
        seal=Seal(layout.root.parent, image_socket(layout)) if is_sealed(layout) else None,
    )
    if POD_NETWORK in settings.disabled:
        own = cni_directories(layout.node)
        base = replace(base, cni_conf_dir=own[CONFIGS], cni_bin_dirs=(own[PROGRAMS], *base.cni_bin_dirs))
    if not presence.has_settings(file := _shared_file(layout, "runtime.toml")):
        return base
    return replace(configured(base, read_document(file)), data_dir=base.data_dir, socket=base.socket)


def _shared_file(layout: Layout, name: str) -> Path:
    """Return a settings file of all nodes on the machine. A further node's own link to it dangles if there is none."""
    return cluster_layout(layout, load_settings(layout) or ClusterSettings()).root / name


def _image_sharing(cluster: Layout, own: Layout) -> ImageSharing | None:
    """Return how the node in ``own`` shares the first node's images, or None if the machine has no further node."""
    first = load_settings(cluster) or ClusterSettings()
    layouts = {first.effective_node_name: cluster} | {node.name: node.layout for node in stored_nodes(cluster)}
    others = {name: layout.runtime for name, layout in layouts.items() if layout != own}
    return ImageSharing(cluster.runtime, cluster.cri_socket, others) if others else None


def pod_mtu(settings: ClusterSettings) -> int:
    """Return the MTU of pods: the user's, or else the largest that fits Ethernet, the uplink and the tunnel."""
    if settings.mtu:
        return settings.mtu
    underlay = mtu_at(settings.advertise_address) if settings.advertise_address else None
    return min(filter(None, (BridgeConfig().mtu, uplink_mtu(), underlay and underlay - HEADER_BYTES)))


def policy_mirror_config(layout: Layout) -> MirrorConfig:
    return MirrorConfig(str(layout.root / CLUSTER_FILE))


def kubelet_configuration(layout: Layout) -> KubeletConfiguration:
    """Read the KubeletConfiguration in ``kubelet.yaml``.

    Only the cluster in /var/lib/sextant uses ``/kubepods`` by default. Any other gets a ``cgroupRoot`` of its own, so
    that limits and eviction concern only its pods. A further node's is below the one that the file names.
    """
    return _with_cgroup_root(layout, read_kubelet_configuration(_shared_file(layout, "kubelet.yaml")))


def _usable_kubelet_configuration(layout: Layout) -> KubeletConfiguration:
    """Fall back on the last valid file: the defaults would lift its limits, and might evict pods. It grants nothing."""
    file = _shared_file(layout, "kubelet.yaml")
    last_valid = layout.run / "last-valid-kubelet.yaml"
    consequence = "the node has its last valid settings" if last_valid.exists() else "the node has its defaults"
    with ignored_if_invalid(layout, file.name, consequence):
        config = kubelet_configuration(layout)
        _keep_copy(file, last_valid)
        return config
    return _with_cgroup_root(layout, replace(read_kubelet_configuration(last_valid), allowed_unsafe_sysctls=()))  # type: ignore[unreachable]


def _keep_copy(file: Path, last_valid: Path) -> None:
    try:
        if presence.exists(file):
            write_if_changed(last_valid, file.read_bytes())
        else:
            last_valid.unlink(missing_ok=True)
    except OSError as error:
        _logger.warning("no copy of %s is kept: %s", file, error)


def _with_cgroup_root(layout: Layout, config: KubeletConfiguration) -> KubeletConfiguration:
    if (settings := load_settings(layout)) and settings.node_number > 1:
        return replace(config, cgroup_root=config.cgroup_root.rstrip("/") + own_cgroup(layout))
    if config.cgroup_root == "/" and layout.root.resolve() != SYSTEM_DATA_DIR.resolve():
        return replace(config, cgroup_root=own_cgroup(layout))
    return config


def own_cgroup(layout: Layout) -> str:
    """Return the default ``cgroupRoot`` of a cluster outside /var/lib/sextant."""
    return f"/sextant-{zlib.crc32(os.fsencode(layout.root.resolve())):08x}"


def node_config(layout: Layout, settings: ClusterSettings, *, has_listeners: bool = True) -> NodeConfig:
    """Return the agent's configuration. Without ``has_listeners``, another process serves DNS and published ports."""
    name = settings.effective_node_name
    kubelet = _usable_kubelet_configuration(layout)
    kubelet = replace(kubelet, max_pods=settings.max_pods or kubelet.max_pods)
    tls = KubeletTLS(layout.pki / f"node-{name}.crt", layout.pki / f"node-{name}.key", layout.pki / "ca.crt")
    has_configured_cni = _has_configured_cni(layout)
    cluster = cluster_layout(layout, settings)
    named_host_paths = read_host_paths(cluster)
    return NodeConfig(
        name=name,
        data_dir=layout.node,
        cri_socket=layout.cri_socket,
        address=settings.kubelet_address,
        kubelet_port=settings.kubelet_port,
        tls=tls,
        pod_cidr=settings.pod_cidr,
        network=replace(network_config(settings), has_listeners=has_listeners),
        log_root=layout.logs / "pods",
        cgroup_root=DEFAULT_ROOT,
        node_ip=settings.node_ip or settings.gateway,
        publishes_local_ports=has_listeners and SERVICE_LB not in settings.disabled,
        published_address="" if SERVICE_LB in settings.disabled else settings.publish,
        tunnel_address=settings.tunnel_address,
        port_table=port_table(settings, cluster),
        has_model_server="inference" in settings.added and "inference" not in settings.displaced,
        allowed_unsafe_sysctls=kubelet.allowed_unsafe_sysctls,
        kubelet=kubelet,
        cluster_cidr=settings.cluster_cidr,
        cni_directories={} if has_configured_cni else _own_cni_directories(layout, settings),
        paths_of_host=_paths_of_host(settings, (KUBELET_ROOT, LOGS_ROOT, CONTAINER_LOGS)),
        throw_away_cluster=None if named_host_paths is None else cluster.root,
        named_host_paths=named_host_paths or (),
        has_bundled_network=POD_NETWORK not in settings.disabled and not has_configured_cni,
        # the parent of a further node is the supervisor, which is in the network of the machine
        machine_network=Path(f"/proc/{os.getppid()}/ns/net") if settings.node_number > 1 else None,
        logins_file=cluster.node / "config.json",
        log_grace_seconds=0.0 if POD_LOGS in settings.disabled else 5.0,
        records_flows=FLOWS not in settings.disabled,
    )


def _paths_of_host(settings: ClusterSettings, standard_paths: Iterable[Path]) -> tuple[Path, ...]:
    """Return those of the standard paths that stay the host's."""
    return tuple(path for path in standard_paths if str(path) in settings.host_paths)


def _own_cni_directories(layout: Layout, settings: ClusterSettings) -> dict[Path, Path]:
    directories = cni_directories(layout.node)
    if POD_NETWORK in settings.disabled:  # the runtime reads what a plug-in installs there
        return directories
    of_host = _paths_of_host(settings, directories)
    return {path: own for path, own in directories.items() if not any(map(path.is_relative_to, of_host))}


def _has_configured_cni(layout: Layout) -> bool:
    """Whether ``runtime.toml`` names a directory of CNI configurations."""
    file, base = _shared_file(layout, "runtime.toml"), RuntimeConfig(layout.root, layout.cri_socket)
    return presence.has_settings(file) and configured(base, read_document(file)).cni_conf_dir is not None
