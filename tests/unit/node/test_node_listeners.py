"""The process beside the node agent stays small, and serves further nodes as it does the first."""

import socket
import subprocess
import sys
from functools import partial

import pytest

from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._systems.kubernetes.node.dns.component import ClusterDNS
from sextant._systems.kubernetes.node.listeners import ListenersConfig, NodeListeners
from sextant._systems.kubernetes.node.net.network import NodeNetworkConfig
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from sextant._tools.testkit.ports import free_port
from tests.support.cluster_dns import customize, short

pytestmark = pytest.mark.slow


def test_the_listeners_load_neither_the_agent_nor_the_cri():
    script = "import sys, sextant._cluster.wiring.listeners; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", script], text=True).split()
    assert {
        "sextant._systems.kubernetes.node.agent",
        "sextant._systems.kubernetes.node.cri",
        "sextant._systems.containers.runtime.server",
        "dns.message",
    }.isdisjoint(loaded)


async def test_further_nodes_share_a_zone_and_follow_the_custom_configuration():
    ports = free_port(), free_port()

    class Unprivileged(socket.socket):
        def bind(self, address):
            super().bind((address[0], self.port))

    def sockets(port, kind):
        sock = Unprivileged(type=kind)
        sock.port = port
        return sock

    first = NodeNetworkConfig(api_port=0, has_dns=False, has_load_balancer=False)
    further = [(NodeNetworkConfig(api_port=0, gateway="127.0.0.1"), partial(sockets, port)) for port in ports]
    async with Cluster(ClusterOptions(controllers=(), scheduler=False)) as cluster, StandaloneHost("dns") as host:
        await customize(cluster, {"nas.server": "example.org {\n hosts {\n 192.0.2.10 nas.example.org\n }\n}"})
        client = cluster.client("system:node:n", ("system:nodes",))
        listeners = NodeListeners(client, ListenersConfig("n", first), further=further)
        await listeners.start(host)
        try:
            assert [await short(port, "nas.example.org") for port in ports] == [["192.0.2.10"]] * 2
            assert sum(isinstance(component, ClusterDNS) for component in listeners._components) == 1
        finally:
            await listeners.stop()
