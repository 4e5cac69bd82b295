"""Which datagrams reach the tunnel's port, on hosts that are network namespaces of the test."""

import socket
from ipaddress import IPv4Address
from unittest.mock import Mock

import pytest

from sextant._cluster.nodes import link
from sextant._cluster.settings import ClusterSettings
from sextant._shared.foundation.linux.netns import open_socket
from sextant._systems.kubernetes.node.net.tunnel import NODES_LINK, PORT, Tunnel
from tests.support.hosts import needs_own_host, new_netns, on_own_host, sh, uplink

pytestmark = needs_own_host
FIRST, SECOND, THIRD, LAN = "10.89.255.1", "10.89.255.2", "10.89.255.3", "192.0.2.1"
SERVICES = f"""table ip services {{
 chain prerouting {{
  type nat hook prerouting priority -100
  udp dport 30001 dnat to {FIRST}:{PORT}
  udp dport 30003 dnat to {THIRD}:{PORT}
 }}
}}"""


@on_own_host
async def test_only_what_a_node_sends_straight_to_a_tunnels_address_arrives(tmp_path):
    sh(f"""ip link add {NODES_LINK} up type bridge; ip address add {FIRST}/24 dev {NODES_LINK}
        ip address add {LAN} dev lo; echo 1 > /proc/sys/net/ipv4/ip_forward; echo '{SERVICES}' | nft -f -""")
    nodes = {address: new_netns(tmp_path / address) for address in (SECOND, THIRD)}
    for address, netns in nodes.items():
        sh(f"ip link add n{address[-1]} up master {NODES_LINK} type veth peer name eth0 netns {netns}")
        sh(f"ip address add {address}/24 dev eth0; ip link set eth0 up; ip route add default via {FIRST}", netns)
    await Tunnel(FIRST, "10.88.0.0/16", Mock())._admit(map(IPv4Address, nodes))
    with (
        socket.socket(type=socket.SOCK_DGRAM) as first,
        open_socket(nodes[SECOND], socket.AF_INET, socket.SOCK_DGRAM) as second,
        open_socket(nodes[THIRD], socket.AF_INET, socket.SOCK_DGRAM) as third,
    ):
        for server, address, detours in (
            (first, FIRST, [(LAN, PORT), (FIRST, 30001)]),
            (third, THIRD, [(FIRST, 30003)]),
        ):
            server.bind(("", PORT))
            server.settimeout(10)
            for detour in detours:
                second.sendto(b"detour", detour)
            second.sendto(b"straight", (address, PORT))
            assert server.recv(100) == b"straight"


@pytest.mark.parametrize("master", ["master pods", ""])
@on_own_host
async def test_a_pod_is_not_taken_for_the_node_whose_address_it_uses(tmp_path, master):
    node, pod = uplink(tmp_path), new_netns(tmp_path / "pod")
    sh(f"""ip link add pods up type bridge; ip link add pod up {master} type veth peer name eth0 netns {pod}
        ip address add 10.88.0.1/24 dev {"pods" if master else "pod"}
        for file in /proc/sys/net/ipv4/conf/*/rp_filter; do echo 0 > $file; done""")
    sh(f"ip address add 10.88.0.5/24 dev eth0; ip address add {LAN} dev lo; ip link set eth0 up", pod)
    sh("ip route add default via 10.88.0.1", pod)
    await Tunnel("192.0.2.2", "10.88.0.0/16", Mock())._admit([IPv4Address(LAN)])
    with socket.socket(type=socket.SOCK_DGRAM) as tunnel, socket.socket(type=socket.SOCK_DGRAM) as other:
        for server, port in ((tunnel, PORT), (other, PORT + 1)):
            server.bind(("", port))
            server.settimeout(10)
        for netns in (pod, node):
            with open_socket(netns, socket.AF_INET, socket.SOCK_DGRAM) as client:
                client.bind((LAN, 0))
                for port in (PORT, PORT + 1):
                    client.sendto(netns.name.encode(), ("192.0.2.2", port))
            assert other.recv(100) == netns.name.encode()
        assert tunnel.recv(100) == node.name.encode()


@on_own_host
async def test_an_uplink_does_not_reach_the_nodes_link_with_the_address_of_a_pod(tmp_path):
    lan, settings = uplink(tmp_path), ClusterSettings()
    sh(f"ip address add {FIRST}/24 dev lo")
    sh(f"ip address add 10.88.0.5 dev lo; ip route add {FIRST} via 192.0.2.2", lan)
    await link._write_rules(settings)
    with socket.socket(type=socket.SOCK_DGRAM) as server, open_socket(lan, socket.AF_INET, socket.SOCK_DGRAM) as client:
        server.bind(("", 5000))
        server.settimeout(10)
        client.bind(("10.88.0.5", 0))
        for address in (FIRST, "192.0.2.2"):
            client.sendto(address.encode(), (address, 5000))
        assert server.recv(100) == b"192.0.2.2"
