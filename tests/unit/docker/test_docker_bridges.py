"""Who reaches whom across the bridges of Docker's networks, on a host of the test's own."""

import secrets
import socket
from ipaddress import IPv4Network
from pathlib import Path

import pytest

from sextant._shared.foundation.linux.netns import open_socket
from sextant._systems.containers.docker.container import Endpoint
from sextant._systems.containers.docker.networks.bridges import Bridges, remove_bridges, set_default_route
from sextant._systems.containers.docker.networks.ipam import Pool
from sextant._systems.containers.docker.networks.network import Network
from sextant._systems.containers.docker.networks.rules import GatewayPort, PublicPort
from sextant._systems.containers.runtime.net.bridge import BridgeConfig, BridgeNetwork
from tests.support.hosts import (
    caller_seen,
    listening,
    needs_own_host,
    new_netns,
    on_own_host,
    sh,
    unload_bridge_netfilter,
    uplink,
)
from tests.support.peers import needs_peer

pytestmark = [pytest.mark.slow, *needs_own_host]
NETWORKS = {
    number: Network(str(number) * 64, f"n{number}", 1, [Pool(f"10.5.{number}.0/24")], is_internal=number == 3)
    for number in (1, 2, 3)
}


async def container_at(bridges: Bridges, directory: Path, address: str) -> Path:
    network = NETWORKS[int(address.split(".")[2])]
    netns = new_netns(directory / address)
    await bridges.ensure(network)
    await bridges.plug(network, Endpoint(id=secrets.token_hex(32), address=address, prefix_length=24), netns)
    set_default_route(netns, str(network.pools[0].bridge_address.ip))
    return netns


def arrives(sender: Path, address: str, receiver: Path | None, source: str = "") -> bool:
    """Whether a datagram gets through, whether or not a reply would."""
    kind = (socket.AF_INET, socket.SOCK_DGRAM)
    with (
        open_socket(sender, *kind) as client,
        open_socket(receiver or Path("/proc/thread-self/ns/net"), *kind) as server,
    ):
        server.bind(("", 0))
        server.settimeout(0.1)
        client.bind((source, 0))
        client.sendto(b".", (address, server.getsockname()[1]))
        try:
            return bool(server.recv(1))
        except TimeoutError:
            return False


@pytest.mark.parametrize("has_br_netfilter", [True, False])
@on_own_host
async def test_a_container_reaches_its_network_published_ports_and_the_outside(tmp_path, has_br_netfilter):
    router, pod = uplink(tmp_path), new_netns(tmp_path / "pod")
    pods = BridgeNetwork(BridgeConfig(), tmp_path)
    await pods.start()
    pod_address = await pods.attach("pod", pod, [])
    if not has_br_netfilter:
        unload_bridge_netfilter()
    bridges = Bridges([IPv4Network("10.88.0.0/15")], 1500)
    bridges.ports["web"] = [GatewayPort("tcp", 80, "10.5.1.2", 80)]
    web, peer, other, internal = [await container_at(bridges, tmp_path, f"10.5.{n}") for n in (1.2, 1.3, 2.2, 3.2)]
    sh("ip route add default via 192.0.2.2", router)
    sh("ip address add 10.7.0.1/32 dev eth0", web)
    with listening(web, 80) as server, listening(router, 0) as outside:
        assert caller_seen(peer, "10.5.1.2", server) == "10.5.1.3"
        assert caller_seen(web, "192.0.2.1", outside) == "192.0.2.2"
        for client, gateway in ((web, "10.5.1.1"), (peer, "10.5.1.1"), (other, "10.5.2.1"), (other, "10.5.1.1")):
            assert caller_seen(client, gateway, server) == "10.5.1.1"
        for gateway in ("10.5.1.1", "10.5.2.1"):
            assert caller_seen(Path("/proc/thread-self/ns/net"), gateway, server) == "10.5.1.1"
    closed = [
        *((sender, "10.5.1.2", web) for sender in (other, pod, router)),
        (router, "10.5.1.1", None),
        (internal, "192.0.2.1", router),
        (web, pod_address, pod),
        (web, "10.88.0.1", None),
        (web, "192.0.2.1", router, "10.7.0.1"),
    ]
    sh("nft flush ruleset; for file in /proc/sys/net/ipv4/conf/*/rp_filter; do echo 0 >$file; done")
    assert [way for way in closed if not any(arrives(*way) for _ in range(50))] == []
    await bridges.write_rules()
    assert [way for way in closed if arrives(*way)] == []


@needs_peer("iptables-nft", "iptables-legacy")
@pytest.mark.parametrize("iptables", ["iptables-nft", "iptables-legacy"])
@on_own_host
async def test_bridges_work_beside_dockers_firewall_and_leave_nothing(tmp_path, monkeypatch, iptables):
    monkeypatch.setattr(
        "sextant._systems.containers.runtime.net.hostfirewall.LEGACY_TABLES",
        Path("/proc/thread-self/net/ip_tables_names"),
    )
    router = uplink(tmp_path)
    sh(f"{iptables} -P FORWARD DROP; {iptables} -N DOCKER-USER; {iptables} -A FORWARD -j DOCKER-USER")
    sh("echo 1 >/proc/sys/net/ipv4/ip_forward")
    listing = f"{iptables} -S; nft list tables; ip link show type bridge"
    before = sh(listing)
    web = await container_at(Bridges([], 1500), tmp_path, "10.5.1.2")
    with listening(router, 0) as outside:
        assert caller_seen(web, "192.0.2.1", outside)
    assert "-A DOCKER-USER -i sextant-dk+ -j ACCEPT" in sh(listing)
    await remove_bridges()
    assert sh(listing) == before


@needs_peer("iptables-nft")
@on_own_host
async def test_the_hosts_firewall_holds_for_containers(tmp_path):
    uplink(tmp_path)
    sh("iptables-nft -P INPUT DROP; nft insert rule ip filter INPUT iifname '\"sextant-dk*\"' counter accept")
    web = await container_at(Bridges([], 1500), tmp_path, "10.5.1.2")
    assert not arrives(web, "10.5.1.1", None)
    assert not arrives(web, "192.0.2.2", None)
    with listening(None, 53) as resolver, listening(web, 0) as server:
        assert caller_seen(web, "10.5.1.1", resolver)
        assert caller_seen(Path("/proc/thread-self/ns/net"), "10.5.1.2", server)


@pytest.mark.parametrize("host_ip", ["0.0.0.0", "192.0.2.2"])
@on_own_host
async def test_a_public_port_keeps_the_address_of_an_outside_client(tmp_path, host_ip):
    router = uplink(tmp_path)
    sh("echo 1 >/proc/sys/net/ipv4/ip_forward")
    sh("ip route add default via 192.0.2.2", router)
    bridges = Bridges([], 1500)
    bridges.public_ports["web"] = [PublicPort("tcp", host_ip, 18081, "10.5.1.2", 8080)]
    web = await container_at(bridges, tmp_path, "10.5.1.2")
    with listening(web, 8080) as server:
        with open_socket(router, socket.AF_INET, socket.SOCK_STREAM) as client:
            client.settimeout(5)
            client.connect(("192.0.2.2", 18081))
            accepted, (peer, _) = server.accept()
            accepted.close()
        assert peer == "192.0.2.1"
        with open_socket(router, socket.AF_INET, socket.SOCK_STREAM) as client:
            client.settimeout(0.3)
            assert client.connect_ex(("10.5.1.2", 8080)), "only the published port leads there"
