"""Derives a node's network and listeners from the cluster's settings.

The listeners' process loads this, so it imports neither the node agent nor the container runtime.
"""

import socket
from functools import partial

from sextant._cluster.bundled.parts import CLUSTER_DNS, NETWORK_POLICY, SERVICE_LB
from sextant._cluster.layout import Layout
from sextant._cluster.nodes.members import further_nodes
from sextant._cluster.port_table import port_table
from sextant._cluster.settings import POD_BRIDGE, ClusterSettings
from sextant._shared.foundation.linux.netns import open_socket
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import ClientConfig
from sextant._systems.kubernetes.node.dns.forward import SocketOpener, host_socket
from sextant._systems.kubernetes.node.listeners import ListenersConfig, NodeListeners
from sextant._systems.kubernetes.node.net.network import NodeNetworkConfig


def network_config(settings: ClusterSettings) -> NodeNetworkConfig:
    return NodeNetworkConfig(
        bridge=POD_BRIDGE,
        gateway=settings.gateway,
        service_cidr=settings.service_cidr,
        dns_address=settings.dns_address,
        api_port=0 if settings.joined else settings.port,
        pod_cidr=settings.pod_cidr,
        has_dns=CLUSTER_DNS not in settings.disabled,
        has_network_policy=NETWORK_POLICY not in settings.disabled,
        has_load_balancer=SERVICE_LB not in settings.disabled,
        machine_ports=(settings.port, settings.kubelet_port),
    )


def node_listeners(
    layout: Layout, settings: ClusterSettings, api: ClientConfig, sockets: SocketOpener = host_socket
) -> NodeListeners:
    """Return the node's listeners. ``api`` has the node's credentials; ``sockets`` opens sockets in its network."""
    log_root = layout.logs / "pods" if sockets is host_socket else None
    config = ListenersConfig(
        settings.effective_node_name, network_config(settings), port_table(settings, layout), log_root
    )
    further = [
        (network_config(node.settings), partial(open_socket, node.network_namespace, socket.AF_INET))
        for node in further_nodes(layout, settings)
    ]
    return NodeListeners(connect(api, user_agent="sextant-node-listeners", multiplexes=True), config, sockets, further)
