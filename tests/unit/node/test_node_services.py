"""Service rules: the model, the table, and what a real kernel makes of one transaction after another."""

import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import orjson
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from sextant._shared.foundation.linux.conntrack import Flow
from sextant._systems.kubernetes.node.services.conntrack import ServedFlows
from sextant._systems.kubernetes.node.services.model import Endpoint, ServicePort, service_ports
from sextant._systems.kubernetes.node.services.nftables_proxier import (
    Table,
    removal,
    table_from_listing,
    table_of,
    transaction,
)

pytestmark = pytest.mark.slow

CIDR = "10.96.0.0/16"


def service(name: str, **spec: Any) -> dict[str, Any]:
    ports = spec.pop("ports", [{"name": "http", "port": 80}])
    return {"metadata": {"name": name, "namespace": "d"}, "spec": {"clusterIP": "10.96.0.5", "ports": ports, **spec}}


def slice_of(name: str, *endpoints: tuple[str, dict[str, Any]], port: int = 8080) -> dict[str, Any]:
    labels = {"kubernetes.io/service-name": name}
    listed = [{"addresses": [address], **more} for address, more in endpoints]
    return {
        "metadata": {"namespace": "d", "labels": labels},
        "endpoints": listed,
        "ports": [{"name": "http", "port": port}],
    }


def one_port(found: list[ServicePort]) -> ServicePort:
    (port,) = found
    return port


READY: dict[str, Any] = {"conditions": {"ready": True}}
GONE: dict[str, Any] = {"conditions": {"ready": False, "serving": False}}
LEAVING: dict[str, Any] = {"conditions": {"ready": False, "serving": True, "terminating": True}}


@pytest.mark.parametrize(
    ("endpoints", "addresses"),
    [
        ([("10.0.0.1", READY), ("10.0.0.2", GONE)], ["10.0.0.1"]),
        ([("10.0.0.1", {})], ["10.0.0.1"]),
        ([("10.0.0.1", READY), ("10.0.0.2", LEAVING)], ["10.0.0.1"]),
        ([("10.0.0.1", GONE), ("10.0.0.2", LEAVING)], ["10.0.0.2"]),
        ([("10.0.0.1", GONE)], []),
        ([("10.0.0.1", {"conditions": {"ready": False, "terminating": True}})], ["10.0.0.1"]),
    ],
)
def test_which_endpoints_serve(endpoints: list[tuple[str, dict[str, Any]]], addresses: list[str]) -> None:
    port = one_port(service_ports([service("web")], [slice_of("web", *endpoints)], "n"))
    assert [endpoint.address for endpoint in port.endpoints] == addresses
    assert all(endpoint.port == 8080 for endpoint in port.endpoints)


def test_addresses_and_kinds_of_services() -> None:
    assert service_ports([service("h", clusterIP="None"), service("x", type="ExternalName")], [], "n") == []
    found = one_port(
        service_ports([service("e", externalIPs=["1.2.3.4"], clusterIPs=["10.96.0.5", "fd00::5"])], [], "n")
    )
    assert found.addresses == ("10.96.0.5", "1.2.3.4")


def test_a_service_of_another_proxy_is_left_to_it() -> None:
    web = service("web")
    web["metadata"]["labels"] = {"service.kubernetes.io/service-proxy-name": "other"}
    assert service_ports([web], [slice_of("web", ("10.0.0.1", READY))], "n") == []


def test_local_traffic_stays_on_the_node() -> None:
    here, there = ("10.0.0.1", {"nodeName": "n"}), ("10.0.0.2", {"nodeName": "m"})
    slices = [slice_of("web", here, there)]
    internal = one_port(service_ports([service("web", internalTrafficPolicy="Local")], slices, "n"))
    assert [endpoint.address for endpoint in internal.endpoints] == ["10.0.0.1"]
    ports = [{"name": "http", "port": 80, "nodePort": 30080}]
    outside = service_ports([service("web", type="NodePort", externalTrafficPolicy="Local", ports=ports)], slices, "n")
    table = table_of(outside, service_cidr=CIDR, node_name="n")
    (entry,) = table.elements["node_ports"].values()
    assert ["mark" in rule for rule in table.chains[entry.removeprefix("goto ")] if "fib" not in rule] == [False]


def test_the_internal_policy_does_not_hold_for_a_node_port() -> None:
    ports = [{"name": "http", "port": 80, "nodePort": 30080}]
    web = service("web", type="NodePort", internalTrafficPolicy="Local", ports=ports)
    found = service_ports([web], [slice_of("web", ("10.0.0.2", {"nodeName": "m"}))], "n")
    table = table_of(found, service_cidr=CIDR, node_name="n")
    assert not table.elements["services"]
    (entry,) = table.elements["node_ports"].values()
    cluster = table.chains[entry.removeprefix("goto ")][-1].removeprefix("goto ")
    endpoint = table.chains[cluster][-1].split()[-2]
    assert "dnat to 10.0.0.2:" in table.chains[endpoint][-1]


# ---------------------------------------------------------------------------------------------------------- stale flows
def udp(*addresses: str, vip: str = "10.96.0.5") -> ServicePort:
    return ServicePort("d", "dns", "", (vip,), "UDP", 53, tuple(Endpoint(address, 53) for address in addresses))


def test_which_flows_are_stale() -> None:
    def udp(*endpoints: str) -> ServedFlows:
        found = tuple(Endpoint(one, 5353) for one in endpoints)
        return ServedFlows([ServicePort("d", "dns", "", ("10.96.0.5",), "UDP", 53, found, node_port=30053)])

    own, none = {"192.0.2.1"}, ServedFlows(())
    for place in (("10.96.0.5", 53), ("192.0.2.1", 30053)):
        assert udp("a").is_stale(Flow(*place, "b"), own, none), "its endpoint has left"
        assert udp("a").is_stale(Flow(*place, place[0]), own, none), "nobody was there when it began"
        assert not udp("a", "b").is_stale(Flow(*place, "b"), own, none)
        assert none.is_stale(Flow(*place, "b"), own, udp("b")), "the service has gone"
        assert not none.is_stale(Flow(*place, "b"), own, none)
    assert not udp("a").is_stale(Flow("198.51.100.9", 30053, "198.51.100.9"), own, none)
    tcp = ServicePort("d", "w", "", ("10.96.0.6",), "TCP", 80, (Endpoint("a", 80),))
    assert ServedFlows([tcp]) == none


# ----------------------------------------------------------------------------------------------------- in a real kernel
class Namespace:
    """A network namespace of its own, with an ``nft`` in it."""

    def __init__(self) -> None:
        self._holder = subprocess.Popen(["unshare", "--net", "sleep", "600"])
        own = Path("/proc/self/ns/net").readlink()
        while self._link() == own:
            time.sleep(0.005)
        self.run("ip", "link", "set", "lo", "up")

    def _link(self) -> Path:
        return Path(f"/proc/{self._holder.pid}/ns/net").readlink()

    def run(self, *words: str, stdin: str = "") -> str:
        enter = ["nsenter", f"--net=/proc/{self._holder.pid}/ns/net", *words]
        result = subprocess.run(enter, input=stdin, capture_output=True, text=True, check=False, timeout=30)
        assert result.returncode == 0, f"{' '.join(words)}: {result.stderr}\n{stdin}"
        return result.stdout

    def apply(self, text: str) -> None:
        if text:
            self.run("nft", "-f", "-", stdin=text)

    def content(self) -> set[str]:
        """Everything in the table but handles and the elements of sticky sets."""
        document = orjson.loads(self.run("nft", "--json", "list", "table", "ip", "sextant_services"))
        found = set()
        for entry in document["nftables"]:
            for value in entry.values():
                value.pop("handle", None)
                if str(value.get("name", "")).startswith("sticky_"):
                    value.pop("elem", None)
                for key in ("elem",):
                    if key in value:
                        value[key] = sorted(value[key], key=orjson.dumps)
            found.add(orjson.dumps(entry).decode())
        return found

    def close(self) -> None:
        self._holder.kill()
        self._holder.wait()


needs_kernel = pytest.mark.skipif(
    os.geteuid() != 0 or not shutil.which("nft"), reason="needs root and nft for a network namespace with rules"
)


@pytest.fixture(scope="module")
def namespace() -> Iterator[Namespace]:
    created = Namespace()
    yield created
    created.close()


addresses = st.sampled_from(["10.88.0.2", "10.88.0.3", "10.88.0.4"])


@st.composite
def ports(draw: st.DrawFn) -> list[ServicePort]:
    return [
        ServicePort(
            namespace="d",
            service=f"s{number}",
            name="",
            addresses=(f"10.96.0.{number + 10}",),
            protocol=draw(st.sampled_from(["TCP", "UDP"])),
            port=80,
            endpoints=tuple(Endpoint(address, 8080, "n") for address in sorted(draw(st.sets(addresses)))),
            node_port=draw(st.sampled_from([0, 30000 + number])),
            affinity_seconds=draw(st.sampled_from([0, 60, 120])),
            local_only=draw(st.booleans()),
        )
        for number in range(draw(st.integers(0, 3)))
    ]


@pytest.mark.root
@needs_kernel
@settings(max_examples=12, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(st.lists(ports(), min_size=2, max_size=4), st.booleans())
def test_changes_lead_to_the_same_table_as_a_fresh_start(
    namespace: Namespace, states: list[list[ServicePort]], is_restarted: bool
) -> None:
    old: Table | None = None
    for state in states:
        new = table_of(state, service_cidr=CIDR, node_name="n")
        namespace.apply(transaction(old, new))
        old = new
        if is_restarted:
            listing = namespace.run("nft", "--json", "--terse", "list", "table", "ip", "sextant_services")
            old = table_from_listing(orjson.loads(listing))
    changed = namespace.content()
    namespace.apply(transaction(None, table_of(states[-1], service_cidr=CIDR, node_name="n")))
    assert changed == namespace.content()
    namespace.apply(removal())
    namespace.apply(removal())


def web(*hosts: str, affinity: int = 0) -> ServicePort:
    endpoints = tuple(Endpoint(host, 8080) for host in hosts)
    return ServicePort("d", "web", "", ("10.96.0.20",), "TCP", 80, endpoints, 30080, affinity)


@pytest.mark.root
@needs_kernel
def test_clients_stay_where_they_are_while_others_come_and_go(namespace: Namespace) -> None:
    first = table_of([web("10.88.0.2", "10.88.0.3", affinity=600)], service_cidr=CIDR)
    namespace.apply(transaction(None, first))
    kept = next(
        name
        for name in first.sticky
        if f"update @{name}" in str(first.chains)
        and "10.88.0.2" in str([rules for rules in first.chains.values() if f"update @{name} {{ ip saddr }}" in rules])
    )
    namespace.run("nft", "add", "element", "ip", "sextant_services", kept, "{ 192.0.2.7 }")
    second = table_of([web("10.88.0.2", "10.88.0.4", affinity=600)], service_cidr=CIDR)
    namespace.apply(transaction(first, second))
    assert "192.0.2.7" in namespace.run("nft", "list", "set", "ip", "sextant_services", kept)
    listing = namespace.run("nft", "--json", "--terse", "list", "table", "ip", "sextant_services")
    namespace.apply(transaction(table_from_listing(orjson.loads(listing)), first))
    assert "192.0.2.7" in namespace.run("nft", "list", "set", "ip", "sextant_services", kept), "after a restart too"
    assert transaction(first, first) == ""
    namespace.apply(removal())


CLIENTS = """
import collections, socket, sys, threading, time
def serve(host, server):
    with server:
        while True:
            connection, _ = server.accept()
            with connection:
                connection.sendall(host.encode())
for host in ("10.88.0.2", "10.88.0.3", "10.88.0.4"):
    threading.Thread(target=serve, args=(host, socket.create_server((host, 8080))), daemon=True).start()
found, late = collections.Counter(), 0
for _ in range(60):
    started = time.monotonic()
    try:
        with socket.create_connection((sys.argv[1], int(sys.argv[2])), timeout=5) as connection:
            found[connection.recv(100).decode()] += 1
    except OSError as error:
        found[type(error).__name__] += 1
        late += time.monotonic() - started >= 1
assert late < 3, "refused at once, not at the second SYN; a busy machine may hold up one or two"
print(dict(found))
"""


@pytest.mark.root
@needs_kernel
def test_connections_are_spread_kept_and_refused(namespace: Namespace) -> None:
    for host in ("10.88.0.2", "10.88.0.3", "10.88.0.4"):
        namespace.run("ip", "address", "add", f"{host}/32", "dev", "lo")
    namespace.run("ip", "route", "add", CIDR, "dev", "lo")
    before: Table | None = None

    def counts(port: ServicePort, address: str = "10.96.0.20", number: int = 80) -> dict[str, int]:
        nonlocal before
        table = table_of([port], service_cidr=CIDR)
        namespace.apply(transaction(before, table))
        before = table
        output = namespace.run(sys.executable, "-c", CLIENTS, address, str(number))
        return dict(orjson.loads(output.replace("'", '"')))

    spread = counts(web("10.88.0.2", "10.88.0.3", "10.88.0.4"))
    assert set(spread) == {"10.88.0.2", "10.88.0.3", "10.88.0.4"}
    assert min(spread.values()) >= 5
    assert set(counts(web("10.88.0.3"))) == {"10.88.0.3"}
    assert set(counts(web("10.88.0.3"), "10.88.0.2", 30080)) == {"10.88.0.3"}, "by a node port"
    assert counts(web()) == {"ConnectionRefusedError": 60}
    sticky = counts(web("10.88.0.2", "10.88.0.3", affinity=60))
    assert list(sticky.values()) == [60]
    assert counts(web("10.88.0.2", "10.88.0.3", "10.88.0.4", affinity=60)) == sticky
    namespace.apply(removal())


TALK = """
import socket, subprocess, sys
from sextant._shared.foundation.linux.conntrack import forget_flows, local_addresses
from sextant._systems.kubernetes.node.services.model import Endpoint, ServicePort
from sextant._systems.kubernetes.node.services.nftables_proxier import table_of, transaction
from sextant._systems.kubernetes.node.services.conntrack import ServedFlows
servers = {}
for host in ("10.88.0.2", "10.88.0.3"):
    servers[host] = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    servers[host].bind((host, 5353))
    servers[host].settimeout(0.3)
def serve(*hosts):
    endpoints = tuple(Endpoint(host, 5353) for host in hosts)
    port = ServicePort("d", "dns", "", ("10.96.0.20",), "UDP", 53, endpoints, 30053)
    rules = transaction(None, table_of([port], service_cidr="10.96.0.0/16"))
    subprocess.run(["nft", "-f", "-"], input=rules, text=True, check=True)
    return ServedFlows([port])
def who(client):
    try:
        client.send(b"x")
        for host, server in servers.items():
            try:
                _, sender = server.recvfrom(10)
                server.sendto(b"y", sender)
                return host
            except TimeoutError:
                pass
    except ConnectionRefusedError:
        return "refused"
    return "nobody"
def forget(now, before):
    own = local_addresses()
    return forget_flows(lambda flow: now.is_stale(flow, own, before))
before = serve("10.88.0.2")
for place in (("10.96.0.20", 53), ("10.88.0.3", 30053)):
    client = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    client.connect(place)
    seen = [who(client)]
    now = serve("10.88.0.3")
    seen.append(who(client))
    seen.append(forget(now, before))
    seen.append(who(client))
    before = serve("10.88.0.2")
    forget(before, now)
    print(*seen)
"""


@pytest.mark.root
@needs_kernel
def test_a_udp_client_finds_the_pod_that_took_anothers_place(namespace: Namespace) -> None:
    for host in ("10.88.0.2", "10.88.0.3"):
        namespace.run("ip", "address", "replace", f"{host}/32", "dev", "lo")
    namespace.run("ip", "route", "replace", CIDR, "dev", "lo")
    found = namespace.run(sys.executable, "-c", TALK).splitlines()
    assert found == ["10.88.0.2 10.88.0.2 1 10.88.0.3"] * 2
    namespace.apply(removal())


def hinted(node: str, zone: str, *, for_node: bool = False) -> dict[str, Any]:
    hints = {"forZones": [{"name": zone}]} | ({"forNodes": [{"name": node}]} if for_node else {})
    return {"nodeName": node, "hints": hints}


@pytest.mark.parametrize(
    ("endpoints", "zone", "expected"),
    [
        ([hinted("n", "a"), hinted("m", "a"), hinted("o", "b")], "a", "nm"),
        ([hinted("m", "a"), hinted("o", "b")], "c", "mo"),
        ([hinted("m", "a"), hinted("o", "b")], "", "mo"),
        ([hinted("m", "a"), {"nodeName": "o"}], "a", "mo"),
        ([hinted("m", "a"), hinted("o", "b"), GONE], "a", "m"),
        ([hinted("m", "a") | GONE, hinted("o", "b")], "a", "o"),
        ([hinted("n", "a", for_node=True), hinted("m", "a", for_node=True)], "a", "n"),
        ([hinted("m", "a", for_node=True), hinted("o", "b", for_node=True)], "a", "m"),
    ],
)
def test_topology_hints(endpoints: list[dict[str, Any]], zone: str, expected: str) -> None:
    slices = [slice_of("web", *((f"10.0.0.{number}", endpoint) for number, endpoint in enumerate(endpoints)))]
    port = one_port(service_ports([service("web")], slices, "n", zone))
    assert "".join(endpoint.node for endpoint in port.endpoints) == expected


def test_a_local_traffic_policy_overrides_hints() -> None:
    slices = [slice_of("web", ("10.0.0.1", hinted("n", "b")), ("10.0.0.2", hinted("m", "a")))]
    web = service("web", externalTrafficPolicy="Local", ports=[{"name": "http", "port": 80, "nodePort": 30080}])
    port = one_port(service_ports([web], slices, "n", "a"))
    assert ([found.node for found in port.endpoints], [found.node for found in port.external_only]) == (["m"], ["n"])
    assert table_of([port], service_cidr=CIDR, node_name="n").elements["node_ports"]
