"""Requests that end at a kubelet: over TLS with both certificates checked, streamed and upgraded."""

import itertools
import json
from contextlib import AsyncExitStack
from urllib.parse import unquote

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import (
    RawStream,
    Request,
    Response,
    StreamingResponse,
    UpgradeRefusedError,
    UpgradeResponse,
    WebSocket,
    WebSocketResponse,
)
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._shared.wire.tls import ClientTLS, ServerTLS
from sextant._systems.etcd.local import local_engine
from sextant._systems.kubernetes.apiserver.assembly import ControlPlaneFeatures, FeaturesConfig
from sextant._systems.kubernetes.apiserver.pki.cluster import ClusterPKI
from sextant._systems.kubernetes.apiserver.proxy.kubelets import KubeletClients
from sextant._systems.kubernetes.apiserver.server import ApiServer, ApiServerConfig
from sextant._systems.kubernetes.apiserver.subresources.streams import is_proxyable
from tests.support.waits import becomes

pytestmark = pytest.mark.slow

POD = "/api/v1/namespaces/default/pods/p"
PAGE = b"""<html><!-- <a href="/a"> --><a class=x href="/a?b=1">A</a> <img src='/i.png'><a href="rel">R</a>
<a href="https://example.com/x">E</a><script>if (1 < 2) "<a href='/s'>"</script><form action=/f></form>"""


class FakeKubelet:
    """Answers like a kubelet and remembers what it was asked and by whom."""

    def __init__(self) -> None:
        self.asked: list[tuple[str, str]] = []
        self.callers: set[str] = set()
        self.headers: list[tuple[str, str]] = []

    async def handle(self, request: Request):
        self.asked.append((request.method, f"{request.path}?{request.raw_query}"))
        self.headers = list(request.headers)
        identity = request.peer.identity
        self.callers.add(identity.common_name if identity else "")
        verb = request.path.split("/")[1]
        if verb == "containerLogs":
            if "previous=true" in request.raw_query:
                return Response(400, [("content-type", "text/plain")], b'previous terminated container "c" not found\n')
            return StreamingResponse(self._log, 200, [("content-type", "text/plain")])
        if verb == "exec":
            return WebSocketResponse(self._echo, "v5.channel.k8s.io")
        if verb == "portForward":
            return UpgradeResponse(self._shout, [("upgrade", "SPDY/3.1")])
        if verb == "page":
            return Response(200, [("content-type", "text/html; charset=utf-8")], PAGE)
        if verb == "moved":
            return Response(302, [("location", "/page?x=1")], b"")
        return Response(200, [("content-type", "text/plain"), ("x-kubelet", "yes")], await request.body(1000))

    def _log(self, stream) -> None:
        stream.write(b"first\n")
        stream.write(b"second\n")
        stream.close()

    async def _echo(self, socket: WebSocket) -> None:
        while (message := await socket.receive()) is not None:
            await socket.send(message)

    async def _shout(self, stream: RawStream) -> None:
        while data := await stream.read():
            await stream.write(data.upper())


@pytest.fixture
def kubelet() -> FakeKubelet:
    return FakeKubelet()


@pytest.fixture
async def client(tmp_path, kubelet):
    """An administrator's client of a server with sockets; node n1 is the fake kubelet."""
    clock = SystemClock()
    pki = ClusterPKI(tmp_path / "pki", clock)
    async with AsyncExitStack() as stack:
        host = await stack.enter_async_context(StandaloneHost("test", clock))
        engine = local_engine(tmp_path / "store", clock)
        await engine.start(host)
        stack.push_async_callback(engine.stop)
        node = pki.node("n1", ["127.0.0.1"])
        tls = ServerTLS(str(node.certificate), str(node.key), str(pki.ca_file))
        far = HttpServer(kubelet.handle, [TCPListener("127.0.0.1", 0, tls)])
        await far.start(host)
        stack.push_async_callback(far.stop)
        edges = ControlPlaneFeatures(FeaturesConfig(pki=pki))
        pair = pki.server()
        listener = TCPListener("127.0.0.1", 0, ServerTLS(str(pair.certificate), str(pair.key), str(pki.ca_file)))
        server = ApiServer(engine, ApiServerConfig(listeners=[listener]), clock, extensions=[edges])
        await server.start(host)
        stack.push_async_callback(edges.close)
        stack.push_async_callback(server.stop)
        admin = pki.admin()
        near = HttpClient(
            f"https://127.0.0.1:{server.addresses[0][1]}",
            ClientTLS(ca_file=str(pki.ca_file), cert_file=str(admin.certificate), key_file=str(admin.key)),
        )
        stack.push_async_callback(near.close)
        await populate(near, far.addresses[0][1])
        yield near


async def populate(near: HttpClient, port: int) -> None:
    async def send(method: str, path: str, body: str, media_type: str = "application/json") -> None:
        reply = await near.request(method, path, headers=[("content-type", media_type)], body=body.encode())
        assert reply.status in {200, 201}, reply.body

    await send("POST", "/api/v1/namespaces/default/serviceaccounts", '{"metadata":{"name":"default"}}')
    await send("POST", "/api/v1/nodes", '{"metadata":{"name":"n1"}}')
    status = (
        '{"status":{"addresses":[{"type":"Hostname","address":"n1"},{"type":"InternalIP","address":"127.0.0.1"}],'
        f'"daemonEndpoints":{{"kubeletEndpoint":{{"Port":{port}}}}}}}}}'
    )
    await send("PATCH", "/api/v1/nodes/n1/status", status, "application/merge-patch+json")
    for name, node, containers in (("p", "n1", ["c"]), ("two", "n1", ["a", "b"]), ("loose", "", ["c"])):
        listed = ",".join(f'{{"name":"{item}","image":"i"}}' for item in containers)
        spec = f'{{"nodeName":"{node}","containers":[{listed}]}}' if node else f'{{"containers":[{listed}]}}'
        await send("POST", "/api/v1/namespaces/default/pods", f'{{"metadata":{{"name":"{name}"}},"spec":{spec}}}')


async def test_logs_come_from_the_kubelet(client: HttpClient, kubelet: FakeKubelet):
    reply = await client.request("GET", f"{POD}/log?follow=true&tailLines=5&container=c&pretty=1")
    assert (reply.status, reply.body) == (200, b"first\nsecond\n")
    assert reply.headers.get("content-type") == "text/plain"
    assert kubelet.asked == [("GET", "/containerLogs/default/p/c?follow=true&tailLines=5")]
    assert kubelet.callers == {"kube-apiserver-kubelet-client"}


@pytest.mark.parametrize(
    ("path", "code", "text"),
    [
        (f"{POD}/log?previous=true", 400, 'previous terminated container \\"c\\" not found'),
        (f"{POD}/log?container=x", 400, "container x is not valid for pod p"),
        (f"{POD[:-1]}two/log", 400, "a container name must be specified for pod two, choose one of: [a b]"),
        (f"{POD[:-1]}gone/log", 404, 'pods \\"gone\\" not found'),
        (f"{POD}/exec?command=sh", 400, "Upgrade request required"),
        (f"{POD[:-1]}loose/exec?command=sh", 400, "pod loose does not have a host assigned"),
        (f"{POD}/exec", 400, "you must specify at least one command for the container"),
        ("/api/v1/nodes/gone/proxy/pods", 404, 'nodes \\"gone\\" not found'),
    ],
)
async def test_refusals_are_statuses(client: HttpClient, path: str, code: int, text: str):
    reply = await client.request("GET", path)
    assert reply.status == code, reply.body
    assert text in reply.body.decode()


async def test_a_pod_without_a_node_has_an_empty_log(client: HttpClient):
    reply = await client.request("GET", f"{POD[:-1]}loose/log")
    assert (reply.status, reply.body) == (200, b"")


async def test_exec_passes_a_websocket_through(client: HttpClient, kubelet: FakeKubelet):
    target = f"{POD}/exec?command=sh&command=-c&stdin=true&stdout=true&tty=false"
    socket = await client.websocket(
        target,
        subprotocols=["v5.channel.k8s.io", "base64url.bearer.authorization.k8s.io.c2VjcmV0"],
        headers=[("authorization", "Bearer nonsense")],
    )
    assert socket.subprotocol == "v5.channel.k8s.io"
    await socket.send(b"\x00hello")
    assert await socket.receive() == b"\x00hello"
    await socket.close()
    assert kubelet.asked == [("GET", "/exec/default/p/c?input=1&output=1&command=sh&command=-c")]
    # What proves the caller's identity stays here.
    sent = dict(kubelet.headers)
    assert "authorization" not in sent
    assert sent["sec-websocket-protocol"] == "v5.channel.k8s.io"


async def test_port_forward_passes_any_upgrade_through(client: HttpClient, kubelet: FakeKubelet):
    headers, stream = await client.upgrade("POST", f"{POD}/portforward?ports=80", headers=[("upgrade", "SPDY/3.1")])
    assert headers.get("upgrade") == "SPDY/3.1"
    await stream.write(b"hello")
    assert await stream.read() == b"HELLO"
    await stream.close()
    assert kubelet.asked == [("POST", "/portForward/default/p?port=80")]


async def test_a_kubelet_that_refuses_the_upgrade_is_quoted(client: HttpClient):
    with pytest.raises(UpgradeRefusedError) as caught:
        await client.upgrade("POST", f"{POD}/exec?command=sh", headers=[("upgrade", "SPDY/3.1")])
    assert caught.value.response.status in {400, 426, 500}


async def test_the_node_proxy_passes_requests_on(client: HttpClient, kubelet: FakeKubelet):
    reply = await client.request("POST", "/api/v1/nodes/n1/proxy/run/a%2Fb?x=1", body=b"data")
    assert (reply.status, reply.body) == (200, b"data")
    assert reply.headers.get("x-kubelet") == "yes"
    assert kubelet.asked == [("POST", "/run/a%2Fb?x=1")]


@pytest.mark.parametrize("method", ["GET", "POST"])
async def test_no_spelling_of_the_node_proxy_reaches_the_engine(client: HttpClient, kubelet: FakeKubelet, method):
    sections = ("docker", "/docker", "%64ocker", "%2564ocker", "%2Fdocker", "docker%2F", "./docker", "pods/../docker")
    starts = ("nodes/n1/proxy", "nodes/n1:10250/proxy", "namespaces/a/nodes/n1/proxy", "watch/nodes/n1/proxy")
    for start, section in itertools.product((*starts, "proxy/nodes/n1", "proxy/nodes/n1/proxy"), sections):
        await client.request(method, f"/api/v1/{start}/{section}/containers")
    with pytest.raises(UpgradeRefusedError) as refused:
        await client.websocket("/api/v1/nodes/n1/proxy/docker/containers")
    assert refused.value.response.status == 403
    as_the_kubelet_reads = {unquote(path.strip("/").split("/")[0]) for _, path in kubelet.asked}
    assert "%64ocker" in as_the_kubelet_reads
    assert "docker" not in as_the_kubelet_reads


async def test_a_kubelet_that_is_not_there(client: HttpClient):
    body = b'{"status":{"daemonEndpoints":{"kubeletEndpoint":{"Port":1}}}}'
    media_type = [("content-type", "application/merge-patch+json")]
    await client.request("PATCH", "/api/v1/nodes/n1/status", headers=media_type, body=body)
    reply = await client.request("GET", f"{POD}/log")
    assert reply.status == 500
    assert "error dialing backend" in reply.body.decode()


async def test_looking_at_pods_is_not_running_things_in_them(client: HttpClient, kubelet: FakeKubelet):
    rule = '{"apiGroups":[""],"resources":["pods","pods/exec","pods/log","nodes/proxy"],"verbs":["get"]}'
    role = f'{{"metadata":{{"name":"looker"}},"rules":[{rule}]}}'
    rbac = "/apis/rbac.authorization.k8s.io/v1"
    media_type = [("content-type", "application/json")]
    await client.request("POST", f"{rbac}/clusterroles", headers=media_type, body=role.encode())
    binding = (
        '{"metadata":{"name":"b"},"roleRef":{"apiGroup":"rbac.authorization.k8s.io","kind":"ClusterRole","name":"looker"},'
        '"subjects":[{"apiGroup":"rbac.authorization.k8s.io","kind":"User","name":"bob"}]}'
    )
    await client.request("POST", f"{rbac}/clusterrolebindings", headers=media_type, body=binding.encode())
    as_bob = [("impersonate-user", "bob")]
    assert (await client.request("GET", f"{POD}/log", headers=as_bob)).status == 200
    with pytest.raises(UpgradeRefusedError) as caught:
        await client.websocket(f"{POD}/exec?command=sh", subprotocols=["v5.channel.k8s.io"], headers=as_bob)
    assert caught.value.response.status == 403
    assert 'cannot create resource \\"pods/exec\\"' in caught.value.response.body.decode()
    assert (await client.request("GET", "/api/v1/nodes/n1/proxy/pods", headers=as_bob)).status == 200
    far = "/api/v1/nodes/n1/proxy/exec/default/p/c?command=sh"
    with pytest.raises(UpgradeRefusedError) as through_node:
        await client.websocket(far, subprotocols=["v5.channel.k8s.io"], headers=as_bob)
    assert 'cannot create resource \\"nodes/proxy\\"' in through_node.value.response.body.decode()
    assert [path for _, path in kubelet.asked if path.startswith("/exec")] == []


async def test_the_metrics_system_gets_neither_logs_nor_streams_through_the_node_proxy(client, kubelet):
    async def create(plural, **fields):
        body = json.dumps({"metadata": {"name": "m"}, **fields}).encode()
        headers = [("content-type", "application/json")]
        assert (await client.request("POST", f"/apis/{group}/v1/{plural}", headers=headers, body=body)).status == 201

    async def grant(prefix, kind, resource):
        await create(f"{prefix}roles", rules=[{"apiGroups": [""], "resources": [resource], "verbs": ["get"]}])
        role = {"apiGroup": group, "kind": kind, "name": "m"}
        await create(f"{prefix}rolebindings", roleRef=role, subjects=[{"kind": "User", "name": "m"}])

    async def status(path):
        return (await client.request("GET", f"{proxy}/{path}", headers=as_metrics)).status

    group, proxy, as_metrics = "rbac.authorization.k8s.io", "/api/v1/nodes/n1/proxy", [("impersonate-user", "m")]
    await grant("cluster", "ClusterRole", "nodes/proxy")
    await becomes(lambda: status("pods"), 200)
    for path in ("containerLogs/default/p/c", "/containerLogs/default/p/c", "container%4Cogs/default/p/c"):
        assert await status(path) in (400, 403)
    for path in ("exec/default/p/c?command=sh", "attach/default/p/c", "portForward/default/p"):
        with pytest.raises(UpgradeRefusedError) as caught:
            await client.websocket(f"{proxy}/{path}", headers=as_metrics)
        assert caught.value.response.status == 403
    assert {path for _, path in kubelet.asked} == {"/pods?"}
    await grant("namespaces/default/", "Role", "pods/log")
    await becomes(lambda: status("containerLogs/default/p/c"), 200)
    assert await status("containerLogs/kube-system/p/c") == 403


@pytest.mark.parametrize("address", ["100.100.100.200", "fd00:ec2::254", "64:ff9b::7f00:1", "0.1.2.3", "010.0.0.1"])
def test_the_proxy_has_the_address_rules_of_the_egress_policy(address):
    assert not is_proxyable(address)
    assert is_proxyable("10.88.0.5")


@pytest.mark.parametrize("address", ["127.0.0.1", "127.0.0.2", "::1", "0.0.0.0"])
async def test_the_pod_proxy_does_not_dial_this_machine(client: HttpClient, address: str):
    body = f'{{"status":{{"podIP":"{address}"}}}}'.encode()
    media_type = [("content-type", "application/merge-patch+json")]
    await client.request("PATCH", f"{POD}/status", headers=media_type, body=body)
    reply = await client.request("GET", f"{POD}:80/proxy/")
    assert (reply.status, reply.body.decode().count("address not allowed")) == (400, 1)


async def test_a_proxied_backend_at_a_kubelets_address_gets_no_certificate(tmp_path):
    """Who may proxy to a pod on the node's own network could else speak to the kubelet as the API server."""
    clock = SystemClock()
    pki = ClusterPKI(tmp_path, clock)
    pair = pki.kubelet_client()
    tls = ClientTLS(ca_file=str(pki.ca_file), cert_file=str(pair.certificate), key_file=str(pair.key))
    nodes = FixedObjects({"status": {"addresses": [{"type": "InternalIP", "address": "192.0.2.1"}]}})
    kubelets = KubeletClients(nodes, tls, clock)
    try:
        own = await kubelets.of("n1")
        proxied = await kubelets.backend(own.url)
        assert proxied.transport is not own.transport
        assert (await kubelets.of("n1")).transport is own.transport
    finally:
        await kubelets.close()


async def test_a_node_whose_address_is_no_host_is_unavailable():
    nodes = FixedObjects({"status": {"addresses": [{"type": "InternalIP", "address": "/a"}]}})
    with pytest.raises(StatusError, match="has no usable address"):
        await KubeletClients(nodes, None, SystemClock()).of("n1")


class FixedObjects:
    """One object, whatever is asked for."""

    def __init__(self, found) -> None:
        self._found = found

    async def find(self, group: str, plural: str, namespace: str, name: str):
        return self._found


@pytest.mark.parametrize(
    ("host", "expected"),
    [
        ("192.0.2.1", True),
        ("10.88.0.4", True),
        ("fd00::1", True),
        ("::ffff:192.0.2.1", True),
        ("127.0.0.1", False),
        ("::1", False),
        ("169.254.169.254", False),
        ("::ffff:127.0.0.1", False),
        ("::ffff:169.254.169.254", False),
        ("0.0.0.0", False),
        ("224.0.0.1", False),
        ("localhost", False),
    ],
)
def test_which_addresses_may_be_dialled(host, expected):
    assert is_proxyable(host) is expected


async def test_a_proxy_path_without_a_slash_leads_to_the_one_with_it(client: HttpClient):
    reply = await client.request("GET", "/api/v1/nodes/n1/proxy?x=1")
    assert (reply.status, reply.headers.get("location")) == (301, "/api/v1/nodes/n1/proxy/?x=1")


async def test_links_and_redirects_lead_back_through_the_proxy(client: HttpClient):
    base = "/api/v1/nodes/n1/proxy"
    page = (await client.request("GET", f"{base}/page")).body.decode()
    assert f'<a class=x href="{base}/a?b=1">' in page
    assert f"<img src='{base}/i.png'>" in page
    assert f"<form action={base}/f>" in page
    for kept in ('<!-- <a href="/a"> -->', '<a href="rel">', '<a href="https://example.com/x">', "<a href='/s'>"):
        assert kept in page
    moved = await client.request("GET", f"{base}/moved")
    assert (moved.status, moved.headers.get("location")) == (302, f"{base}/page?x=1")
