"""LoadBalancer Services: their address, and their ports on 127.0.0.1."""

import socket

import pytest

from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings
from sextant._cluster.systems import reserved_ports
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.kube.client import resources as r
from sextant._systems.kubernetes.controllers.servicelb import NODE_LABEL
from sextant._systems.kubernetes.node.net.localports import PORTS_ANNOTATION, LocalPortPublisher, local_ports
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from sextant._tools.testkit.ports import free_port
from tests.support.waits import becomes

pytestmark = pytest.mark.slow


def balancer(name, *ports, annotation=None, **spec):
    metadata = {"name": name, "annotations": {} if annotation is None else {PORTS_ANNOTATION: annotation}}
    listed = [{"name": f"p{port}", "port": port} for port in ports]
    return {"metadata": metadata, "spec": {"type": "LoadBalancer", "ports": listed, **spec}}


@pytest.fixture
async def client():
    async with Cluster(ClusterOptions(controllers=("service-lb-controller",), scheduler=False)) as cluster:
        yield cluster.client()


async def events(client, reason):
    found = (await client.list(r.CORE_EVENTS, "default"))["items"]
    return sorted((event["involvedObject"]["name"], event["message"]) for event in found if event["reason"] == reason)


async def test_a_service_gets_its_cluster_ip_once_there_is_a_node_of_ours(client):
    async def addresses():
        services = (await client.list(r.SERVICES, "default"))["items"]
        return {s["metadata"]["name"]: s["status"]["loadBalancer"].get("ingress") for s in services}

    await client.create(r.SERVICES, balancer("classed", 80, loadBalancerClass="example.com/other"), "default")
    await client.create(r.SERVICES, balancer("taken", 80), "default")
    theirs = [{"hostname": "lb.example"}]
    await client.patch(
        r.SERVICES, "taken", {"status": {"loadBalancer": {"ingress": theirs}}}, "default", subresource="status"
    )
    web = await client.create(r.SERVICES, balancer("web", 80, loadBalancerSourceRanges=["10.0.0.0/8"]), "default")
    assert (await addresses())["web"] is None

    await client.create(r.NODES, {"metadata": {"name": "n", "labels": {NODE_LABEL: "T0"}}})
    ours = [{"ip": web["spec"]["clusterIP"], "ipMode": "VIP"}]
    await becomes(addresses, {"kubernetes": None, "classed": None, "taken": theirs, "web": ours})
    warning = "spec.loadBalancerSourceRanges has no effect: the address is the cluster IP"
    await becomes(lambda: events(client, "UnsupportedField"), [("web", warning)])


@pytest.mark.parametrize(
    ("service", "expected"),
    [
        (balancer("a", 22, 80, 1024, 3000), {22: 8022, 80: 8080, 1024: 1024, 3000: 3000}),
        (balancer("a", 80, 443, annotation=" 80:8880, "), {80: 8880}),
        (balancer("a", 80, annotation=""), {}),
        (balancer("a", 80, type="NodePort"), {}),
        (balancer("a", 80, loadBalancerClass="example.com/other"), {}),
    ],
)
def test_local_ports(service, expected):
    assert local_ports(service) == expected


@pytest.mark.parametrize("annotation", ["80:22", "81:8080", "80", "80:65536", "80:x", "80:²", "80:" + "9" * 5000])
def test_a_bad_annotation_is_named(annotation):
    with pytest.raises(ValueError, match=PORTS_ANNOTATION):
        local_ports(balancer("a", 80, annotation=annotation))


async def test_ports_are_published_unless_reserved_or_taken(client):
    reserved, port = free_port(), free_port()
    publisher = LocalPortPublisher(client, "n", {reserved})

    async def names(reason):
        return [name for name, _ in await events(client, reason)]

    def is_free():
        with socket.socket() as sock:
            return _binds(sock, port)

    async with StandaloneHost("test", SystemClock()) as host:
        await publisher.start(host)
        await client.create(r.SERVICES, balancer("first", port), "default")
        await becomes(lambda: names("LocalPortPublished"), ["first"])
        await client.create(r.SERVICES, balancer("second", port), "default")
        await client.create(r.SERVICES, balancer("squatter", reserved), "default")
        await becomes(lambda: names("LocalPortUnavailable"), ["second", "squatter"])
        (_, taken), (_, refused) = await events(client, "LocalPortUnavailable")
        assert "address already in use by the Service default/first" in taken
        assert "reserved for the cluster's own systems" in refused

        await client.delete(r.SERVICES, "first", "default")
        await becomes(lambda: names("LocalPortPublished"), ["first", "second"])
        assert not is_free()
        await client.delete(r.SERVICES, "second", "default")
        await becomes(is_free)
        await publisher.stop()


async def shown(client, name):
    return (await client.get(r.SERVICES, name, "default"))["status"]["loadBalancer"].get("ingress")


async def test_without_root_a_service_shows_loopback_while_it_has_a_port_there(client):
    port = free_port()
    local = [{"ip": "127.0.0.1", "ipMode": "Proxy", "ports": [{"port": port, "protocol": "TCP"}]}]
    await client.create(r.NODES, {"metadata": {"name": "n", "labels": {NODE_LABEL: "rootless"}}})
    publisher = LocalPortPublisher(client, "n", (), is_only_way_in=True)
    async with StandaloneHost("test", SystemClock()) as host:
        await publisher.start(host)
        await client.create(r.SERVICES, balancer("first", 80, annotation=f"80:{port}"), "default")
        await becomes(lambda: shown(client, "first"), local)
        second = await client.create(r.SERVICES, balancer("second", port), "default")
        await becomes(lambda: shown(client, "second"), [{"ip": second["spec"]["clusterIP"], "ipMode": "VIP"}])
        first = await client.patch(
            r.SERVICES, "first", {"metadata": {"annotations": {PORTS_ANNOTATION: ""}}}, "default"
        )
        await becomes(lambda: shown(client, "second"), local)
        await becomes(lambda: shown(client, "first"), [{"ip": first["spec"]["clusterIP"], "ipMode": "VIP"}])
        await publisher.stop()


async def test_a_service_that_another_controller_leaves_without_an_address_is_taken_back(client, monkeypatch):
    monkeypatch.setattr("sextant._systems.kubernetes.controllers.servicelb._TAKE_BACK_SECONDS", 0.05)
    await client.create(r.NODES, {"metadata": {"name": "n", "labels": {NODE_LABEL: "T0"}}})
    web = await client.create(r.SERVICES, balancer("web", 80), "default")
    ours = [{"ip": web["spec"]["clusterIP"], "ipMode": "VIP"}]
    await becomes(lambda: shown(client, "web"), ours)
    removal = {"status": {"loadBalancer": {"ingress": None}}}
    await client.patch(r.SERVICES, "web", removal, "default", subresource="status")
    await becomes(lambda: shown(client, "web"), ours)


def _binds(sock, port):
    try:
        sock.bind(("127.0.0.1", port))
    except OSError:
        return False
    return True


def test_the_ports_of_moved_systems_are_reserved(tmp_path):
    defaults = reserved_ports(ClusterSettings(), Layout(tmp_path))
    (tmp_path / "mesh").mkdir()
    (tmp_path / "mesh/config.yaml").write_text("grpc_address: '[::1]:7001'")
    (tmp_path / "registry.yaml").write_text("port: 7002")
    (tmp_path / "inference.yaml").write_text("broken: [")
    (tmp_path / "telemetry.yaml").write_text(
        "receivers: {otlp: {protocols: {grpc: {endpoint: 'localhost:7003'}}}}\n"
        "exporters: {explorer/a: {endpoint: '127.0.0.1:7004'}, otlp: {endpoint: 'localhost:7005'}, debug: }"
    )
    assert reserved_ports(ClusterSettings(), Layout(tmp_path)) - defaults == {7001, 7002, 7003, 7004}
