"""Docker's networks without a kernel: requests, addresses, names and the files in /etc."""

import random
import socket
from ipaddress import IPv4Address, IPv4Network

import pytest

from sextant._cluster.layout import Layout
from sextant._cluster.rootless.socket_broker import machine_brokers
from sextant._shared.foundation.lifecycle import running
from sextant._systems.containers.docker.container import Container, Endpoint
from sextant._systems.containers.docker.errors import DockerError
from sextant._systems.containers.docker.model.decoding import convert
from sextant._systems.containers.docker.networks import endpoints, etc_files, ipam, rules
from sextant._systems.containers.docker.networks.names import look_up
from sextant._systems.containers.docker.networks.network import MTU, NetworkRequest, new_network
from sextant._systems.containers.runtime.net.netlink import RouteSocket
from sextant._systems.kubernetes.node.dns import message as dns
from sextant._systems.kubernetes.node.dns.resolvconf import ResolverSettings
from sextant._systems.kubernetes.node.net.machine_network import MachineNetwork


def network(**request):
    return new_network(convert({"Name": "net", **request}, NetworkRequest), "a" * 64, 1)


def with_pool(**pool):
    return {"IPAM": {"Config": [{"Subnet": "10.5.0.0/24", **pool}]}}


def container(name, host_config=None, **networks):
    config = {"Hostname": f"{name}-host"}
    return Container(name.encode().hex().ljust(64, "0"), name, 1, "", config, host_config or {}, networks=networks)


def at(address, **settings):
    return Endpoint(id="e", address=address, **settings)


@pytest.mark.parametrize(
    ("body", "status", "text"),
    [
        ({"Name": "host"}, 403, "predefined host"),
        ({"Name": " "}, 400, "invalid name"),
        ({"Driver": "macvlan"}, 404, "macvlan"),
        ({"EnableIPv6": True}, 400, "EnableIPv6"),
        ({"Options": {"com.docker.network.bridge.enable_icc": "false"}}, 400, "enable_icc=false"),
        ({"Options": {MTU: "12"}}, 400, "mtu=12"),
        (with_pool(Subnet="10.5.0.1/24"), 400, "it should be 10.5.0.0/24"),
        (with_pool(Subnet="10.5.0.0"), 400, "invalid CIDR"),
        (with_pool(IPRange="10.6.0.0/25"), 400, "doesn't contain ip-range"),
        (with_pool(Gateway="10.6.0.1"), 400, "invalid gateway 10.6.0.1"),
    ],
)
def test_a_network_is_refused_by_the_name_of_its_setting(body, status, text):
    with pytest.raises(DockerError, match=text) as refusal:
        network(**body)
    assert refusal.value.status == status


def test_any_pool_is_refused_or_has_rules():
    seeded = random.Random(1)
    addresses = ["", "", "10.5.0.0", "10.5.0.1", "10.5.0.255", "::1", "x", "10.5.0.1 drop"]
    suffixes = ["", "/24", "/31", "/32", "/33", "/255.255.255.0"]
    accepted = 0
    for _ in range(500):
        subnet, part = (seeded.choice(addresses[2:]) + seeded.choice(suffixes) for _ in range(2))
        try:
            made = network(
                **with_pool(Subnet=subnet, IPRange=seeded.choice(["", part]), Gateway=seeded.choice(addresses))
            )
        except DockerError:
            continue
        for pool in made.pools:
            accepted += 1
            assert pool.bridge_address.ip in pool.cidr
            assert f"ip saddr {{ {subnet} }} return" in rules.ruleset([made], [], [])
    assert accepted > 5


def test_a_default_subnet_avoids_routes_and_the_ranges_of_a_real_docker():
    assert ipam.default_pool([IPv4Network("10.192.3.4/32")]).subnet == "10.192.16.0/20"
    assert ipam.default_pool([IPv4Network("10.0.0.0/8")]).subnet == "172.16.0.0/20"


def test_the_address_of_a_stopped_container_is_given_out_last():
    pool = network(**with_pool(IPRange="10.5.0.8/30", AuxiliaryAddresses={"printer": "10.5.0.9"})).pools[0]
    assert str(pool.bridge_address) == "10.5.0.8/24"
    assert ipam.free_address(pool, set(), {"10.5.0.10"}) == "10.5.0.11"
    assert ipam.free_address(pool, {"10.5.0.11"}, {"10.5.0.10"}) == "10.5.0.10"
    with pytest.raises(DockerError, match="no available IPv4 addresses"):
        ipam.free_address(pool, {"10.5.0.10", "10.5.0.11"}, set())


@pytest.mark.parametrize(
    ("name", "body", "text"),
    [
        ("bridge", {"Aliases": ["a"]}, "only for containers in user defined networks"),
        ("net", {"IPAMConfig": {"IPv4Address": "10.6.0.2"}}, "no configured subnet"),
        ("net", {"IPAMConfig": {"IPv6Address": "fd00::2"}}, "IPv6Address"),
        ("net", {"MacAddress": "02:42"}, "invalid MAC address"),
    ],
)
def test_an_invalid_endpoint_is_refused(name, body, text):
    endpoint = endpoints.new_endpoint(convert(body, endpoints.EndpointRequest))
    with pytest.raises(DockerError, match=text):
        endpoints.validate(endpoint, name, network(**with_pool()))


def test_a_container_knows_the_names_of_its_own_user_defined_networks():
    asker = container("web", front=at("10.1.0.2", links=["API:backend"]), bridge=at("10.3.0.2"))
    everyone = [
        asker,
        container("API", front=at("10.1.0.3", aliases=["pool"]), back=at("10.2.0.3", aliases=["inner"])),
        container("twin", front=at("10.1.0.4", aliases=["pool"])),
        container("db", back=at("10.2.0.2"), bridge=at("10.3.0.3")),
        container("stopped", front=Endpoint(address="10.1.0.5")),
    ]

    def addresses(name, kind=dns.A):
        records = look_up(asker, everyone, name, kind)
        return records and [str(IPv4Address(record.data)) for record in records]

    for name in ("api", "api.front", "api-host", "backend", everyone[1].id[:12]):
        assert addresses(name) == ["10.1.0.3"]
    assert addresses("pool") == ["10.1.0.3", "10.1.0.4"]
    assert addresses("api", dns.AAAA) == []
    for name in ("db", "inner", "api.back", "stopped"):
        assert addresses(name) is None
    assert dns.decode_name(look_up(asker, everyone, "4.0.1.10.in-addr.arpa", dns.PTR)[0].data) == "twin.front"
    assert look_up(asker, everyone, "2.0.2.10.in-addr.arpa", dns.PTR) is None


def test_the_default_network_has_the_resolver_only_for_a_machine_with_a_local_one():
    plain = container("a", {"DnsSearch": ["."]}, bridge=at("10.3.0.2"))
    machine = ResolverSettings(("127.0.0.1", "192.0.2.1"), ("lan",))
    assert not etc_files.needs_resolver(plain, machine)
    assert etc_files.needs_resolver(plain, ResolverSettings(("127.0.0.1",)))
    assert etc_files.resolv_conf(plain, machine, has_resolver=False) == ["nameserver 192.0.2.1"]
    assert etc_files.resolv_conf(plain, machine, has_resolver=True) == ["nameserver 127.0.0.11", "options ndots:0"]


def test_an_edit_keeps_the_file_and_what_the_container_has_added(tmp_path):
    path = tmp_path / "hosts"
    path.write_bytes(b"stays\na long one goes\nown \xff\n")
    with path.open("rb") as mounted:
        etc_files.edit(path, ["stays", "a long one goes"], ["stays", "new"])
        assert mounted.read() == b"stays\nown \xff\nnew\n"


async def test_a_node_in_its_own_network_gets_the_machines_sockets_from_brokers(tmp_path):
    layout = Layout(tmp_path).create()
    machine = MachineNetwork(layout.run)
    async with running(machine_brokers(layout)):
        assert machine.is_separate
        with await machine.open_socket("udp4") as datagrams:
            assert datagrams.type == socket.SOCK_DGRAM
        with RouteSocket(await machine.open_socket("route")) as route:
            assert IPv4Network("127.0.0.0/8") in route.destinations()
    assert not machine.is_separate
