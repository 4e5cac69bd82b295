"""Relays from a further node's loopback to the machine's, so that 127.0.0.1 names the same servers on every node.

They serve the node's agent and its host-network pods. The first node's listeners run them.
"""

import errno
import logging
import socket
from functools import partial

from sextant._cluster.configured_ports import configured_ports
from sextant._cluster.layout import Layout
from sextant._cluster.nodes.members import further_nodes
from sextant._cluster.port_table import port_table
from sextant._cluster.ports import LISTENERS
from sextant._cluster.settings import LOOPBACK, ClusterSettings
from sextant._cluster.systems import chosen
from sextant._shared.foundation.component import Component, Host
from sextant._shared.foundation.linux.netns import open_socket
from sextant._systems.kubernetes.node.net.forwarder import MAX_CONNECTIONS, PortForwarder

_RELAYED_SYSTEMS = ("telemetry", "registry")

logger = logging.getLogger("sextant.nodes")


class _Relay(PortForwarder):
    """A forwarder that leaves its port to a host-network pod that has it already."""

    async def start(self, host: Host) -> None:
        try:
            await super().start(host)
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                raise
            logger.warning("%s:%d is not relayed from a further node, where a pod has it", *self._listen)


def relayed_addresses(layout: Layout, settings: ClusterSettings) -> list[tuple[str, int]]:
    """Return the loopback addresses of the API, the collector, the registry, and those that the configuration names."""
    systems = [system for system in chosen(settings) if system.name in _RELAYED_SYSTEMS]
    moved = {port for system in systems for port in configured_ports(system.configuration(layout))}
    # a receiver's endpoint may also name what it scrapes, such as the kubelet, which each node has of its own
    moved -= {settings.kubelet_port, *(port for listener in LISTENERS for port in listener.ports)}
    ports = [*(port for system in systems for port in system.ports), *sorted(moved)]
    trusted = [(row.address, row.port) for row in port_table(settings, layout) if row.address.startswith("127.")]
    return list(dict.fromkeys([*((LOOPBACK, port) for port in (settings.port, *ports)), *trusted]))


def loopback_relays(layout: Layout, settings: ClusterSettings) -> dict[str, Component]:
    """Return the relays of all further nodes, by name."""
    return {
        f"relay {node.name} {address}:{port}": _Relay(
            address,
            port,
            address,
            port,
            near=partial(open_socket, node.network_namespace, socket.AF_INET, socket.SOCK_STREAM),
            per_peer=MAX_CONNECTIONS,
        )
        for node in further_nodes(layout, settings)
        for address, port in relayed_addresses(layout, settings)
    }
