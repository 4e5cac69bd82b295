"""Settings of the node agent."""

from dataclasses import dataclass, field
from pathlib import Path

from sextant.node.kubeletconfig import KubeletConfiguration, read_kubelet_configuration
from sextant.node.net.network import NodeNetworkConfig


@dataclass(frozen=True, slots=True)
class KubeletTLS:
    """The node's serving certificate and the authority that signs its callers' certificates."""

    cert_file: Path
    key_file: Path
    client_ca_file: Path


@dataclass(frozen=True, slots=True)
class NodeConfig:
    """Settings of one node. ``tls`` is None only in tests: the kubelet API is then not served.

    ``cgroup_root`` None leaves pods without a group of their own; their containers have limits all the same.
    ``node_ip`` is what the Node gives as its address, for pods and whoever else reaches it; "" is ``address``, where the
    kubelet API is served in any case.
    """

    name: str
    data_dir: Path
    cri_socket: Path
    address: str = "127.0.0.1"
    kubelet_port: int = 10250
    tls: KubeletTLS | None = None
    pod_cidr: str = "10.88.0.0/16"
    network: NodeNetworkConfig = field(default_factory=NodeNetworkConfig)
    log_root: Path = Path("/var/log/pods")
    cgroup_root: Path | None = None
    node_ip: str = ""
    tunnel_address: str = ""
    """Where the machines of other nodes reach this one, "" for a node that is alone."""
    allowed_unsafe_sysctls: tuple[str, ...] = ()
    publishes_local_ports: bool = False
    """Whether the ports of LoadBalancer Services are published on 127.0.0.1, except for ``reserved_ports``."""
    reserved_ports: frozenset[int] = frozenset()
    kubelet: KubeletConfiguration = field(default_factory=KubeletConfiguration)

    @property
    def internal_ip(self) -> str:
        """The address that others know the node by."""
        return self.node_ip or self.address


def read_unsafe_sysctls(file: Path) -> tuple[str, ...]:
    """Return ``allowedUnsafeSysctls`` of a KubeletConfiguration, if there is that file."""
    return read_kubelet_configuration(file).allowed_unsafe_sysctls
