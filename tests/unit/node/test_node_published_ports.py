"""LoadBalancers on a node's published address: who gets a port, the rules, and the Service's status."""

import os
import socket
from ipaddress import IPv4Network, ip_address
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings
from sextant._cluster.supervision.host_checks import host_conflicts
from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.foundation.concurrency.tasks import TaskSet
from sextant._shared.foundation.linux.listeners import ListeningSocket, read_listeners, socket_owner
from sextant._shared.kube.client import resources as r
from sextant._shared.kube.kinds import loadbalancers
from sextant._shared.kube.kinds.hostports import PORTS_ANNOTATION, PortPolicy
from sextant._systems.kubernetes.controllers.servicelb import NODE_LABEL, NOT_PUBLISHED
from sextant._systems.kubernetes.node.net import holders, published
from sextant._systems.kubernetes.node.net.ownership import Ownership
from sextant._systems.kubernetes.node.net.portguard import PortGuard
from sextant._systems.kubernetes.node.net.routes import Route
from sextant._systems.kubernetes.node.services.model import service_ports
from sextant._systems.kubernetes.node.services.nftables_proxier import table_of
from sextant._tools.cli import nodeaddress
from sextant._tools.cli.commands.up import settings_for, up
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from tests.support.cli_runner import CliRunner
from tests.support.waits import becomes

ADDRESS, SECOND_ADDRESS, GATEWAY = "192.0.2.1", "172.17.0.1", "10.88.0.1"


def balancer(name, *ports, year=2026, annotations=None, protocol="TCP", **spec):
    metadata = {"namespace": "default", "name": name, "uid": name, "creationTimestamp": f"{year}-01-01T00:00:00Z"}
    listed = [{"name": f"p{port}", "port": port, "protocol": protocol} for port in ports]
    spec = {"type": "LoadBalancer", "clusterIP": f"10.96.0.{len(name) + 20}", "ports": listed, **spec}
    return {"metadata": metadata | {"annotations": annotations or {}}, "spec": spec}


def endpoints(name, port, **nodes):
    return {
        "metadata": {"namespace": "default", "labels": {"kubernetes.io/service-name": name}},
        "ports": [{"name": f"p{port}", "port": 8080}],
        "endpoints": [{"addresses": [address], "nodeName": node} for node, address in nodes.items()],
    }


class Machine:
    """A machine with two addresses, whose listeners, pods and time the test sets."""

    def __init__(self, monkeypatch):
        self.listeners, self.pods, self.node, self.now = [], [], None, 0.0
        monkeypatch.setattr(published, "local_addresses", lambda: {"127.0.0.1", GATEWAY, ADDRESS, SECOND_ADDRESS})
        monkeypatch.setattr(holders, "read_listeners", lambda: self.listeners)
        monkeypatch.setattr(holders, "socket_owner", lambda _inode: Mock(pid=7, program="sshd", pod_uid=""))
        self.start(ADDRESS)

    def start(self, address):
        client, self.events = Mock(clock=Mock(monotonic=lambda: self.now)), Mock()
        sources = {"node": lambda: self.node, "pods": lambda: self.pods}
        self.guard = PortGuard(Mock(), "n", ())
        self.publisher = published.AddressPublisher(
            client, self.guard, self.events, "n", address=address, gateway=GATEWAY, **sources
        )
        self.publisher.start(Mock(spawn=lambda task, name: task.close()), Mock())

    async def serve(self, *services, slices=()):
        """Return the name of the Service that gets each address and port."""
        self.ports = await self.publisher.assign(services, service_ports(services, slices, "n"))
        self.publisher.announce()
        return {(address, port.port): port.service for port in self.ports for address in port.load_balancer_vips}

    @property
    def warnings(self):
        return [call.args[2] for call in self.events.warning.call_args_list]


@pytest.fixture
def machine(monkeypatch):
    return Machine(monkeypatch)


async def test_the_holder_keeps_a_port_also_across_a_restart_and_else_the_older_service_wins(machine):
    old, new = balancer("old", 80, 81, year=2020), balancer("newer", 80)
    assert await machine.serve(new) == {(ADDRESS, 80): "newer"}
    shared = {(ADDRESS, 80): "newer", (ADDRESS, 81): "old"}
    assert await machine.serve(old, new) == await machine.serve(new, old) == shared
    held = "on the node n, the port is held by the Service default/newer"
    assert machine.warnings == [f"LoadBalancer {ADDRESS}:80/TCP: {held}"]
    machine.node = node("n", ADDRESS, newer=["80/TCP"])
    machine.start(ADDRESS)
    assert await machine.serve(old, new) == shared
    machine.node = None
    machine.start(ADDRESS)
    assert set((await machine.serve(new, old)).values()) == {"old"}


@pytest.mark.parametrize(
    ("listener", "protocol", "is_taken"),
    [
        ("0.0.0.0", "TCP", True),
        ("::", "TCP", True),
        (ADDRESS, "TCP", True),
        (f"::ffff:{ADDRESS}", "TCP", True),
        ("127.0.0.1", "TCP", False),
        (SECOND_ADDRESS, "TCP", False),
        (ADDRESS, "UDP", False),
    ],
)
async def test_a_program_of_the_machine_keeps_its_port_also_while_it_restarts(machine, listener, protocol, is_taken):
    ssh = balancer("ssh", 22)
    assert await machine.serve(ssh)
    machine.listeners = [ListeningSocket(ip_address(listener), 22, protocol, 1)]
    assert bool(await machine.serve(ssh)) != is_taken
    assert ("held by the machine's program 'sshd' (pid 7)" in "".join(machine.warnings)) == is_taken
    machine.listeners = []
    assert bool(await machine.serve(ssh)) != is_taken
    machine.now += published.RESTART_SECONDS
    assert await machine.serve(ssh)


async def test_an_ordinary_user_keeps_a_port_but_takes_none_from_a_service(machine):
    web = balancer("web", 9000)
    machine.listeners = [ListeningSocket(ip_address(ADDRESS), 9000, "TCP", 1, uid=1000)]
    assert not await machine.serve(web)
    listener = machine.listeners.pop()
    machine.now += published.RESTART_SECONDS
    assert await machine.serve(web)
    machine.listeners.append(listener)
    assert await machine.serve(web)
    machine.node = node("n", ADDRESS, web=["9000/TCP"])
    machine.start(ADDRESS)
    assert await machine.serve(web)


async def test_a_refusal_is_repeated_before_its_event_expires_for_as_long_as_it_holds(machine):
    clock = VirtualClock()
    machine.publisher._poll = machine.publisher._writer.run = AsyncMock()
    tasks = TaskSet(pytest.fail)
    machine.publisher.start(Mock(clock=clock, spawn=tasks.spawn), Mock())
    await machine.serve(balancer("old", 80, year=2020), balancer("newer", 80))
    (refusal,) = machine.warnings
    await clock.advance(3500)
    assert machine.warnings == [refusal] * 3
    await machine.serve(balancer("newer", 80))
    await clock.advance(3500)
    assert machine.warnings == [refusal] * 3
    await tasks.cancel()


async def test_host_ports_node_ports_and_other_load_balancers_come_first(machine):
    containers = [{"ports": [{"containerPort": 8000, "hostPort": 80}]}]
    machine.pods = [{"metadata": {"namespace": "edge", "name": "traefik"}, "spec": {"containers": containers}}]
    node_port = balancer("np", 1, type="NodePort")
    node_port["spec"]["ports"][0]["nodePort"] = 30080
    foreign = balancer("metal", 82) | {"status": {"loadBalancer": {"ingress": [{"ip": "203.0.113.1"}]}}}
    others = [foreign, balancer("classed", 83, loadBalancerClass="a/b"), balancer("sctp", 84, protocol="SCTP")]
    served = await machine.serve(balancer("web", 80, 81, 30080), node_port, *others)
    assert served == {(ADDRESS, 81): "web", ("203.0.113.1", 82): "metal"}
    assert [warning.split(": ")[1].removeprefix("on the node n, the port is ") for warning in machine.warnings] == [
        "only TCP and UDP are served",
        "held by the pod edge/traefik",
        "held by the Service default/np, as its node port",
    ]


@pytest.mark.parametrize("is_in_hosts_network", [False, True])
async def test_a_pod_that_the_policy_refuses_takes_no_port_unless_it_has_it_already(machine, is_in_hosts_network):
    machine.guard.ownership = Ownership(policy=PortPolicy.parse({"namespaces": "default"}))
    spec = {"hostNetwork": is_in_hosts_network, "containers": [{"ports": [{"containerPort": 80, "hostPort": 80}]}]}
    machine.pods = [{"metadata": {"namespace": "tenant", "name": "p"}, "spec": spec}]
    assert await machine.serve(balancer("web", 80))
    machine.pods[0]["status"] = {"podIP": "10.88.0.5"}
    assert bool(await machine.serve(balancer("web", 80))) == is_in_hosts_network


@pytest.mark.parametrize(
    ("key", "labels", "annotations", "ports"),
    [
        ("shop/web-localhost", {"sextant.dev/project": "shop"}, {}, []),
        ("shop/db-5432", {"sextant.dev/project": "shop"}, {"sextant.dev/publishes": "db"}, []),
        ("shop/own", {"sextant.dev/project": "shop"}, {}, [80, 15021]),
        ("istio-system/istio-ingressgateway", {}, {PORTS_ANNOTATION: "80:8880"}, [80]),
        ("istio-system/istio-ingressgateway", {}, {}, [80, 15021]),
    ],
)
def test_services_that_an_earlier_release_made_publish_no_more_than_todays(key, labels, annotations, ports):
    service, (namespace, name) = balancer("", 80, 15021, annotations=annotations), key.split("/")
    service["metadata"] |= {"namespace": namespace, "name": name, "labels": labels}
    assert [claim.port for claim in loadbalancers.published_claims(service, ADDRESS)] == ports


@pytest.mark.parametrize(("annotation", "ports"), [(" 443, ", [443]), ("", []), ("80,https", [])])
async def test_an_annotation_limits_the_published_ports(machine, annotation, ports):
    web = balancer("web", 80, 443, annotations={loadbalancers.PUBLISHED_PORTS_ANNOTATION: annotation})
    assert [port for _, port in await machine.serve(web)] == ports
    assert ("'https' is not a port of the Service" in "".join(machine.warnings)) == ("https" in annotation)


async def test_every_address_leaves_out_loopback_and_the_bridge(machine):
    machine.start("0.0.0.0")
    assert set(await machine.serve(balancer("web", 80))) == {(ADDRESS, 80), (SECOND_ADDRESS, 80)}
    routes = [Route(IPv4Network("0.0.0.0/0"), "eth0"), Route(IPv4Network(ADDRESS), "eth0", table="local")]
    assert published.main_address([SECOND_ADDRESS, ADDRESS], routes, SECOND_ADDRESS) == ADDRESS
    assert published.main_address([SECOND_ADDRESS, ADDRESS], [], ADDRESS) == ADDRESS
    link = Route(IPv4Network("10.89.255.1"), "sextant-nodes", table="local")
    assert published.main_address(["10.89.255.1", ADDRESS], [link], "10.89.255.1") == ADDRESS
    machine.start("192.0.2.99")
    assert not await machine.serve(balancer("web", 80))
    assert "does not have this address" in machine.warnings[0]


def paths(ports, address):
    """Return the rules along each way that a packet to port 80 of ``address`` can take, by the way's last rule."""
    table = table_of(ports, service_cidr="10.96.0.0/16", node_name="n")

    def follow(chain, passed):
        for rule in table.chains[chain]:
            if rule.startswith("numgen") or " goto " in f" {rule}":
                for target in (part.split()[0].rstrip(",") for part in rule.split("goto ")[1:]):
                    yield from follow(target, [*passed, rule.partition("goto")[0]]) if "fib" not in rule else ()
            elif "dnat" in rule or rule == "drop":
                yield rule.split()[-1], " ".join(passed)
            elif rule.startswith("meta mark"):
                passed = [*passed, "masquerade"]

    return dict(follow(table.elements["services"][f"{address} . tcp . 80"].split()[1], []))


async def test_only_an_endpoint_on_another_node_does_not_see_the_clients_address(machine):
    slices = [endpoints("web", 80, n="10.88.0.5", m="10.89.0.5")]
    await machine.serve(balancer("web", 80, internalTrafficPolicy="Local"), slices=slices)
    masqueraded = {target: "masquerade" in rules for target, rules in paths(machine.ports, ADDRESS).items()}
    assert masqueraded == {"10.88.0.5:8080": False, "10.89.0.5:8080": True}
    local = balancer("web", 80, externalTrafficPolicy="Local")
    await machine.serve(local, slices=slices)
    assert list(paths(machine.ports, ADDRESS)) == ["10.88.0.5:8080"]
    await machine.serve(local, slices=[endpoints("web", 80, m="10.89.0.5")])
    assert list(paths(machine.ports, ADDRESS)) == ["drop"]
    assert machine.publisher._report.services["default/web"].no_local_endpoints
    slices[0]["endpoints"][0]["conditions"] = {"ready": False, "serving": True, "terminating": True}
    await machine.serve(local, slices=slices)
    assert list(paths(machine.ports, ADDRESS)) == ["10.88.0.5:8080"]
    assert machine.publisher._report.services["default/web"].no_local_endpoints


@pytest.mark.parametrize(
    ("fields", "admitted"),
    [
        ({"loadBalancerSourceRanges": [" 192.0.2.7/24 "]}, "ip saddr 192.0.2.0/24"),
        ({"annotations": {"service.beta.kubernetes.io/load-balancer-source-ranges": "10.1.0.0/16"}}, "10.1.0.0/16"),
        ({"loadBalancerSourceRanges": ["2001:db8::/32"]}, ""),
    ],
)
def test_source_ranges_guard_a_virtual_ip_and_a_proxys_address_is_left_alone(fields, admitted):
    ingress = [{"ip": "203.0.113.1", "ipMode": "VIP"}, {"ip": ADDRESS, "ipMode": "Proxy"}]
    web = balancer("web", 80, **fields) | {"status": {"loadBalancer": {"ingress": ingress}}}
    ports = service_ports([web], [endpoints("web", 80, n="10.88.0.5")], "n")
    assert ADDRESS not in ports[0].addresses
    ways = paths(ports, "203.0.113.1")
    assert list(ways) == ["10.88.0.5:8080"] * bool(admitted) + ["drop"]
    assert admitted in ways.get("10.88.0.5:8080", "")
    assert list(paths(ports, web["spec"]["clusterIP"])) == ["10.88.0.5:8080"]


def node(name, address, *, ready="True", no_local_endpoints=False, **grants):
    services = {
        f"default/{key}": loadbalancers.Grant(tuple(ports), no_local_endpoints) for key, ports in grants.items()
    }
    report = msgspec.json.encode(loadbalancers.NodeReport(address, services)).decode()
    annotations = {loadbalancers.REPORT_ANNOTATION: report if address else None}
    metadata = {"name": name, "labels": {NODE_LABEL: "T0"}, "annotations": annotations}
    return {"metadata": metadata, "status": {"conditions": [{"type": "Ready", "status": ready}]}}


@pytest.mark.slow
async def test_the_status_has_the_addresses_of_the_nodes_that_serve():
    async def report(name, address, **options):
        wanted = node(name, address, **options)
        await client.patch(r.NODES, name, {"metadata": wanted["metadata"]})
        await client.patch(r.NODES, name, {"status": wanted["status"]}, subresource="status")

    async def status(name="web"):
        return (await client.get(r.SERVICES, name, "default"))["status"]

    async def addresses(name="web"):
        return [entry["ip"] for entry in (await status(name))["loadBalancer"].get("ingress", ())]

    async with Cluster(ClusterOptions(controllers=("service-lb-controller",), scheduler=False)) as cluster:
        client, other = cluster.client(), "192.0.2.2"
        for name, address in (("n", ADDRESS), ("m", other)):
            await client.create(r.NODES, node(name, address, loser=[]))
        for name in ("web", "loser"):
            spec = balancer(name, 22, 80, clusterIP="")["spec"]
            created = await client.create(r.SERVICES, {"metadata": {"name": name}, "spec": spec}, "default")
        await becomes(lambda: addresses("loser"), [created["spec"]["clusterIP"]])
        assert await addresses() == [], "it waits for a node's decision"

        await report("n", ADDRESS, web=["80/TCP"])
        await becomes(addresses, [ADDRESS])
        ports = [{"port": 22, "protocol": "TCP", "error": NOT_PUBLISHED}, {"port": 80, "protocol": "TCP"}]
        assert (await status())["loadBalancer"]["ingress"] == [{"ip": ADDRESS, "ipMode": "Proxy", "ports": ports}]
        for options in ({"no_local_endpoints": True}, {"ready": "Unknown"}):
            await report("m", other, web=["80/TCP"])
            await becomes(addresses, [ADDRESS, other])
            await report("m", other, web=["80/TCP"], **options)
            await becomes(addresses, [ADDRESS])
        await report("m", "")
        await report("n", "")
        await becomes(addresses, [(await client.get(r.SERVICES, "web", "default"))["spec"]["clusterIP"]])
        assert [entry["type"] for entry in (await status())["conditions"]] == ["sextant.dev/LoadBalancerAssigned"]

        await report("n", ADDRESS, web=["80/TCP"])
        await becomes(addresses, [ADDRESS])
        theirs = {"loadBalancer": {"ingress": [{"ip": "203.0.113.1", "ipMode": "Proxy"}]}}
        await client.patch(r.SERVICES, "web", {"status": theirs}, "default", subresource="status")

        async def is_marked():
            return loadbalancers.PUBLISHED_CONDITION in str(await status())

        await becomes(is_marked, False)
        assert await addresses() == ["203.0.113.1"]


@pytest.mark.slow
@settings(max_examples=100, derandomize=True, deadline=None)
@given(st.text('{}":,[]addres/192.0', max_size=30) | st.text("19.2/; ", max_size=12).map('{{"address":"{}"}}'.format))
def test_a_report_has_an_address_or_is_ignored(text):
    report = loadbalancers.node_report({"metadata": {"annotations": {loadbalancers.REPORT_ANNOTATION: text}}})
    assert report is None or ip_address(report.address).version == 4


@pytest.mark.parametrize(("kind", "protocol"), [(socket.SOCK_STREAM, "TCP"), (socket.SOCK_DGRAM, "UDP")])
def test_a_real_listener_and_its_owner_are_seen(kind, protocol):
    with socket.socket(type=kind) as sock:
        sock.bind(("127.0.0.1", 0))
        if protocol == "TCP":
            sock.listen()
        (seen,) = [entry for entry in read_listeners() if entry.inode == os.fstat(sock.fileno()).st_ino]
        assert (str(seen.address), seen.port, seen.protocol) == (*sock.getsockname(), protocol)
        assert seen.uid == os.geteuid()
        assert socket_owner(seen.inode).pid == os.getpid()


@pytest.mark.parametrize(
    ("address", "uid", "cause"),
    [
        ("lan", 0, "not an IPv4 address"),
        ("127.0.0.1", 0, "always served"),
        ("192.0.2.9", 0, f"not an address of this machine (valid values: {ADDRESS}, 0.0.0.0 for all)"),
        (ADDRESS, 1000, "a rootless node has a network of its own"),
    ],
)
def test_the_flag_is_refused_with_the_cause(monkeypatch, tmp_path, address, uid, cause):
    monkeypatch.setattr(nodeaddress, "local_addresses", lambda: {"127.0.0.1", ADDRESS})
    monkeypatch.setattr(nodeaddress, "os", Mock(geteuid=lambda: uid))
    result = CliRunner().invoke(up, ["--data-dir", str(tmp_path), "--publish", address])
    assert result.exit_code == 2
    assert cause in result.output


def test_the_flag_is_remembered_and_warned_about_if_it_has_no_effect(tmp_path):
    last, unset = ClusterSettings(node=False, publish=ADDRESS), [None] * 7
    assert [settings_for(last, *unset, publish=flag).publish for flag in (None, "")] == [ADDRESS, ""]
    (conflict,) = host_conflicts(Layout(tmp_path), last)
    assert conflict.cause == f"nothing is published at {ADDRESS}, since this machine runs no node as root"
