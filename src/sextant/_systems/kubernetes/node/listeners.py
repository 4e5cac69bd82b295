"""The sockets of a node that carry its pods' and users' traffic: cluster DNS, pods' API access and published ports.

They need only the API server. In a process of their own they serve on while the node agent restarts, as CoreDNS and a
load balancer do while a kubelet restarts.
"""

import socket
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from sextant._shared.foundation.component import Component, Host
from sextant._shared.kube.client.cache.factory import InformerFactory
from sextant._shared.kube.client.resources import ENDPOINTSLICES, SERVICES
from sextant._shared.kube.client.rest import RestClient
from sextant._systems.kubernetes.node.dns.forward import SocketOpener, host_socket
from sextant._systems.kubernetes.node.net.localports import LocalPortPublisher
from sextant._systems.kubernetes.node.net.network import NodeNetworkConfig, bridge_listeners
from sextant._systems.kubernetes.node.net.ownership import ReservedPort
from sextant._systems.kubernetes.node.net.portguard import PortGuard


@dataclass(frozen=True, slots=True)
class ListenersConfig:
    """The settings of a node's listeners, as in its agent's ``NodeConfig``."""

    node_name: str
    network: NodeNetworkConfig
    port_table: tuple[ReservedPort, ...] = ()
    log_root: Path | None = None
    """The logs of the node's pods, if pods in the node's network share this process's loopback."""


class NodeListeners:
    """Serves DNS and the API on the pod bridge, which need not exist yet, and publishes the ports of LoadBalancers.

    ``sockets`` opens sockets in the node's network namespace. The node agent must then have ``has_listeners`` and
    ``publishes_local_ports`` off. Stopping closes ``client``. ``further`` holds the networks of the machine's other
    nodes, each with its own ``sockets``: they get DNS from this process too, which reaches the machine's resolvers.
    """

    def __init__(
        self,
        client: RestClient,
        config: ListenersConfig,
        sockets: SocketOpener = host_socket,
        further: Sequence[tuple[NodeNetworkConfig, SocketOpener]] = (),
    ) -> None:
        network = config.network
        self._client = client
        self._informers = InformerFactory(client)
        services, slices = self._informers.informer(SERVICES), self._informers.informer(ENDPOINTSLICES)
        guard = PortGuard(client, config.node_name, config.port_table, network.pod_cidr, network.service_cidr)
        to_pods = partial(sockets, socket.SOCK_STREAM)
        publisher = LocalPortPublisher(
            client,
            config.node_name,
            (),
            far=to_pods,
            guard=guard,
            log_root=config.log_root,
            is_only_way_in=sockets is not host_socket,
            sockets=sockets,
        )
        networks = [(network, sockets), *further]
        self._components: list[Component] = [*bridge_listeners(networks, services, slices, client), guard]
        if network.has_load_balancer:
            self._components.append(publisher)

    async def start(self, host: Host) -> None:
        host.spawn(self._informers.run(), name="informers")
        await self._informers.wait_synced()
        for component in self._components:
            await component.start(host)

    async def stop(self) -> None:
        for component in reversed(self._components):
            await component.stop()
        await self._client.close()
