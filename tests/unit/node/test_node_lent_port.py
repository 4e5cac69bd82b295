"""A Compose service borrows the port of the registry while that is off, and cannot act as the registry there."""

import asyncio
import contextlib
import socket

import pytest

from sextant._cluster.layout import Layout
from sextant._cluster.port_table import port_table
from sextant._cluster.settings import ClusterSettings
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.images.errors import CodedError
from sextant._shared.images.oci.reference import parse_reference
from sextant._shared.images.remote.auth import Credentials
from sextant._shared.images.remote.hosts import default_host
from sextant._shared.images.remote.resolver import Registry
from sextant._shared.kube.client import resources as r
from sextant._shared.kube.kinds.hostports import LOOPBACK, Claim
from sextant._shared.kube.kinds.projects import PUBLISHES_ANNOTATION
from sextant._systems.kubernetes.node.net.forwarder import PortForwarder
from sextant._systems.kubernetes.node.net.lent_port import LentPortForwarder
from sextant._systems.kubernetes.node.net.localports import LocalPortPublisher
from sextant._systems.kubernetes.node.net.ownership import Ownership, ReservedPort
from sextant._systems.kubernetes.node.net.portguard import PortGuard
from sextant._tools.project.deploying.ports import LocalPorts, expose
from sextant._tools.project.errors import DevError
from sextant._tools.testkit.ports import free_port
from tests.support.waits import becomes
from tests.unit.cluster.test_cluster_load_balancers import balancer, client, events  # noqa: F401 - a fixture
from tests.unit.dev.test_dev_compose_meaning import options_of

PING = b"GET /v2/ HTTP/1.1\r\n\r\n"


def of_compose(name, port):
    metadata = {"name": name, "namespace": "default", "annotations": {PUBLISHES_ANNOTATION: name}}
    return balancer(name, port) | {"metadata": metadata}


def test_the_port_is_lent_only_while_nothing_relies_on_it(tmp_path):
    def lent(config_maps=None, **settings):
        table = port_table(ClusterSettings(**settings), Layout(tmp_path))
        ownership = Ownership.configured(table, config_maps or {})
        return [row.port for row in table if ownership.lends(Claim("shop", "LoadBalancer", LOOPBACK, row.port))]

    assert lent() == [5000]
    assert lent(added=("registry",)) == lent(port=5000) == []
    assert lent({"sextant-egress": {"allow": "localhost:5000"}}) == []
    for policy in ({"loopback": "ci 5000"}, {"namespaces": "blog"}, {"allow": "shop 127.0.0.1:5000"}):
        assert lent({"sextant-ports": policy}) == []
    (tmp_path / "certs.d/localhost:5000").mkdir(parents=True)
    assert lent() == []


@pytest.fixture
def deploy(tmp_path, monkeypatch):
    """Return a function that deploys a service over its last deployment, and returns its port."""
    monkeypatch.setattr("sextant._tools.project.deploying.ports.require_free", lambda *_: None)
    ownership, live = Ownership(port_table(ClusterSettings(), Layout(tmp_path))), []

    def deploy(keys="image: x", target=5000, *, any_port=False):
        options = options_of(tmp_path / "shop", f"web: {{{keys}, ports: ['5000:{target}']}}")
        objects = options.contents().compose.objects
        [endpoint] = expose(objects, {}, LocalPorts(live, "shop", ownership=ownership, any_port=any_port), None)
        live[:] = [obj for obj in objects if obj["kind"] == "Service"]
        return endpoint.port

    return deploy


def test_dev_borrows_the_port_and_keeps_it(deploy):
    assert [deploy(), deploy()] == [5000] * 2


def test_a_project_of_dev_keeps_its_other_port(deploy):
    ports = [deploy(any_port=True) for _ in range(2)]
    assert ports == [8080] * 2


@pytest.mark.parametrize(
    ("keys", "target", "port"),
    [
        ("image: x", 443, 8080),
        ("image: 'registry:2'", 5000, 8080),
        ("image: ghcr.io/project-zot/zot-linux-amd64", 5000, 8080),
        ("image: x, environment: [REGISTRY_STORAGE_DELETE_ENABLED=true]", 5000, 8080),
        ("image: registry.example.com/web, environment: [REGISTRY_URL=x]", 5000, 5000),
    ],
)
def test_a_service_that_would_be_refused_there_moves_only_with_any_port(deploy, keys, target, port):
    with pytest.raises(DevError, match="--any-port") if port != 5000 else contextlib.nullcontext():
        deploy(keys, target)
    assert deploy(keys, target, any_port=True) == port


@contextlib.asynccontextmanager
async def echo_server(greeting=b""):
    async def serve(reader, writer):
        with contextlib.closing(writer), contextlib.suppress(ConnectionError):
            writer.write(greeting)
            writer.write(await reader.read())

    async with await asyncio.start_server(serve, LOOPBACK, 0) as server:
        yield server.sockets[0].getsockname()


@contextlib.asynccontextmanager
async def lent_port(greeting=b""):
    async with echo_server(greeting) as target:
        forwarder = LentPortForwarder(0, target, socket.socket, lambda: "it is lent")
        await forwarder.start(None)
        try:
            yield forwarder.port
        finally:
            await forwarder.stop()


async def answer_to(port, *parts):
    reader, writer = await asyncio.open_connection(LOOPBACK, port)
    with contextlib.closing(writer):
        for part in parts:
            await SystemClock().sleep(0.01)
            writer.write(part)
        writer.write_eof()
        return await reader.read()


async def test_an_application_gets_its_requests():
    requests = [f"GET {path} HTTP/1.1\r\n\r\n".encode() for path in ("/", "/v2/pets/1", "/go/home", "/?a=/v2/")]
    async with lent_port() as port:
        for data in (*requests, b"x", bytes(200_000)):
            assert await answer_to(port, data) == data


async def test_a_registrys_requests_and_tls_are_refused_even_if_the_server_answers_first():
    paths = ("/v2/", "/v2/a/b/manifests/1?ns=x", "/v2/a/blobs/uploads/", "/pypi/simple/a/", "/go/a.b/c/%40v/list")
    requests = [[f"GET {path} HTTP/1.1\r\n\r\n".encode()] for path in paths]
    async with lent_port(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n") as port:
        for parts in (*requests, [b"\x16\x03\x01"], [PING[:6], PING[6:]]):
            assert (await answer_to(port, *parts)).startswith(b"HTTP/1.1 403")


async def test_a_greeting_reaches_a_client_that_waits_for_it():
    async with lent_port(b"SSH-2.0-x\r\n") as port:
        reader, writer = await asyncio.open_connection(LOOPBACK, port)
        with contextlib.closing(writer):
            assert await reader.readline() == b"SSH-2.0-x\r\n"


async def test_a_pull_says_why_it_is_refused():
    async with lent_port() as port:
        image = parse_reference(f"{LOOPBACK}:{port}/app:1")
        server = default_host(image.host, plain_http=True)
        registry = Registry(image.host, Credentials(), SystemClock(), plain_http=False, server=server)
        with pytest.raises(CodedError, match="it is lent"):
            await registry.resolve(image)
        await registry.close()


@pytest.mark.slow
async def test_the_node_guards_the_port_until_the_administrator_allows_it(client, monkeypatch):  # noqa: F811
    port = free_port()
    table = [ReservedPort(port, "the registry's", is_lendable=True)]
    guard = PortGuard(client, "n", table)
    publisher = LocalPortPublisher(client, "n", (), guard=guard)

    async def names(reason):
        return [name for name, _ in await events(client, reason)]

    async def answer():
        with contextlib.suppress(OSError):
            return await answer_to(port, PING)

    async with echo_server() as target, StandaloneHost("test", SystemClock()) as host:
        monkeypatch.setattr(PortForwarder, "_connect", lambda *_: asyncio.open_connection(*target))
        await guard.start(host)
        await publisher.start(host)
        await client.create(r.SERVICES, balancer("plain", port), "default")
        await client.create(r.SERVICES, of_compose("web", port), "default")
        await becomes(lambda: names("LocalPortPublished"), ["web"])
        await becomes(lambda: names("LocalPortUnavailable"), ["plain"])
        assert b"is lent to the Service default/web" in await answer()
        await becomes(lambda: names("RegistryConnectionRefused"), ["web"])
        policy = {"metadata": {"name": "sextant-ports"}, "data": {"allow": f"default {LOOPBACK}:{port}"}}
        await client.create(r.CONFIGMAPS, policy, "kube-system")
        await becomes(answer, PING)
        await publisher.stop()
