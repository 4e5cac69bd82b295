"""An API server without a node calls pods through another one, whose port-forward leads to a local TLS server."""

import asyncio
import base64
import contextlib
from datetime import timedelta
from functools import partial
from ipaddress import IPv4Network

import orjson
import pytest

from sextant._cluster.bundled import pod_tunnel
from sextant._cluster.bundled.webhook_relay import WebhookRelay
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings
from sextant._cluster.wiring.other_machines import serve_other_machines
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.concurrency.tasks import first_of
from sextant._shared.foundation.lifecycle import running
from sextant._shared.kube.apimachinery.status import StatusError, service_unavailable
from sextant._shared.kube.client import resources
from sextant._shared.kube.client.endpoint import client_for
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.wire.http.messages import Response, WebSocketResponse
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._shared.wire.selfsigned import self_signed
from sextant._shared.wire.tls import ServerTLS
from sextant._systems.etcd.local import local_engine
from sextant._systems.kubernetes.apiserver.assembly import FeaturesConfig
from sextant._systems.kubernetes.apiserver.factory import CompleteApiServer, ServerConfig
from sextant._systems.kubernetes.apiserver.pki.cluster import ClusterPKI
from sextant._systems.kubernetes.apiserver.server import ApiServerConfig
from sextant._systems.kubernetes.node.net.tunnel import ADDRESS_ANNOTATION
from sextant._tools.testkit.ports import free_port
from tests.support.waits import becomes

pytestmark = pytest.mark.slow

WEBHOOKS = ResourceType(
    "admissionregistration.k8s.io", "v1", "validatingwebhookconfigurations", "ValidatingWebhookConfiguration", False
)
API_SERVICES = ResourceType("apiregistration.k8s.io", "v1", "apiservices", "APIService", False)
SERVICE = {"namespace": "default", "name": "extension"}
NETWORK = "127.0.0.0/15"
"""Stands for the pod network in the URLs of webhooks."""
PODS = {"one": "10.88.0.11", "two": "10.88.0.12"}


def certificate():
    return self_signed(
        ["extension.default.svc", "127.0.0.1"], SystemClock().now() - 60, owner="test", valid=timedelta(days=1)
    )


class Site:
    """The cluster as its user sees it, and a fake of the kubelets. ``faults`` has the pods that cannot be reached."""

    def __init__(self, pod_port, authority):
        self.client = None
        self.peer = contextlib.AsyncExitStack()
        self.authority = authority
        self.faults = {}
        self.forwards = []
        self.open_tunnels = 0
        self.pod_port = pod_port
        self.peer_server = None

    async def port_forward(self, context, _registered):
        pod = context.info.name
        self.forwards.append((context.user.name, pod, context.param("ports")))
        if self.faults.get(pod) == "node refuses":
            raise service_unavailable("the kubelet is down")
        return WebSocketResponse(partial(self._serve, self.faults.get(pod)), "v4.channel.k8s.io")

    async def _serve(self, fault, websocket):
        self.open_tunnels += 1
        try:
            await websocket.send(b"\x00\xfb\x20")
            await websocket.send(b"\x01\xfb\x20")
            if fault == "port is closed":
                await websocket.send(b"\x01connection refused")
            elif fault == "silent":
                while await websocket.receive() is not None:
                    pass
            else:
                await self._copy(websocket)
        finally:
            self.open_tunnels -= 1

    async def _copy(self, websocket):
        async def inwards():
            while message := await websocket.receive():
                writer.write(message[1:])

        async def outwards():
            while data := await reader.read(65536):
                await websocket.send(b"\x00" + data)

        reader, writer = await asyncio.open_connection("127.0.0.1", self.pod_port)
        with contextlib.closing(writer), contextlib.suppress(ConnectionError):
            await first_of(inwards(), outwards())

    async def publish(self, addresses):
        """Create the Service, with endpoints that name these pods."""
        metadata = {"name": "extension", "namespace": "default"}
        await self.client.create(resources.SERVICES, {"metadata": metadata, "spec": {"ports": [{"port": 443}]}})
        listed = [{"ip": ip, "targetRef": {"kind": "Pod", "name": pod}} for pod, ip in addresses.items()]
        subset = {"addresses": listed, "ports": [{"port": 8443}]}
        await self.client.create(resources.ENDPOINTS, {"metadata": metadata, "subsets": [subset]})

    async def add_webhook(self, authority=None, seconds=10, url=None):
        target = {"url": url} if url else {"service": SERVICE}
        webhook = {
            "name": "extension.example.com",
            "admissionReviewVersions": ["v1"],
            "sideEffects": "None",
            "timeoutSeconds": seconds,
            "clientConfig": target | {"caBundle": base64.b64encode(authority or self.authority).decode()},
            "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["secrets"]}],
        }
        await self.client.create(WEBHOOKS, {"metadata": {"name": "extension"}, "webhooks": [webhook]})

    async def refusal(self):
        with pytest.raises(StatusError) as caught:
            await self.client.create(resources.SECRETS, {"metadata": {"name": "a", "namespace": "default"}})
        return str(caught.value)


async def extension(request):
    if request.method == "GET":
        return Response(200, [], orjson.dumps({"resources": [], "user": request.headers.get("x-remote-user")}))
    review = orjson.loads(await request.body(1 << 20))
    answer = {"uid": review["request"]["uid"], "allowed": False, "status": {"message": "the pod says no"}}
    return Response(200, [], orjson.dumps(review | {"response": answer}))


async def add_pods(client):
    await client.create(
        resources.NODES, {"metadata": {"name": "cp2", "annotations": {ADDRESS_ANNOTATION: "127.0.0.2"}}}
    )
    await client.create(resources.SERVICEACCOUNTS, {"metadata": {"name": "default", "namespace": "default"}})
    for name, ip in PODS.items():
        spec = {"nodeName": "cp2", "containers": [{"name": "app", "image": "app"}]}
        pod = await client.create(resources.PODS, {"metadata": {"name": name, "namespace": "default"}, "spec": spec})
        await client.update_status(resources.PODS, pod | {"status": {"podIP": ip, "podIPs": [{"ip": ip}]}})


@pytest.fixture
async def site(tmp_path, monkeypatch):
    def api_server(host):
        address = (host, free_port())
        core = ApiServerConfig([TCPListener(*address, tls)], shared_store=True)
        return CompleteApiServer(ServerConfig(core, FeaturesConfig(pki, endpoint=address)), engine)

    async def no_route(_make, host, *_arguments, **_options):
        raise OSError(f"no route to {host}")

    monkeypatch.setattr(pod_tunnel, "connect", no_route)
    engine, pki = local_engine(tmp_path / "store", SystemClock()), ClusterPKI(tmp_path / "pki", SystemClock())
    tls = ServerTLS(str(pki.server().certificate), str(pki.server().key), str(pki.ca_file))
    authority, key = certificate()
    (pair := tmp_path / "pair.pem").write_bytes(authority + key)
    site = Site(port := free_port(), authority)
    pod = HttpServer(extension, [TCPListener("127.0.0.1", port, ServerTLS(str(pair), str(pair)))], guard=None)
    nodeless, peer = api_server("127.0.0.1"), api_server("127.0.0.2")
    async with running({"store": engine, "pod": pod}), site.peer:
        await site.peer.enter_async_context(running({"peer": peer}))
        peer.server.routes.subresources["", "pods", "portforward"] = site.port_forward
        site.peer_server = peer
        async with running({"nodeless": nodeless}):
            site.client = client_for(nodeless, "ann", ("system:masters",))
            await add_pods(site.client)
            settings = ClusterSettings(node=False, advertise_address="127.0.0.1", cluster_cidr=NETWORK)
            await serve_other_machines(nodeless.server, Layout(tmp_path), settings, ())
            yield site


async def test_a_webhook_is_called_through_a_peer_on_one_kept_connection(site):
    await site.publish({"one": PODS["one"]})
    await site.add_webhook()
    for _ in range(3):
        assert "the pod says no" in await site.refusal()
    assert site.forwards == [("kube-apiserver-kubelet-client", "one", "8443")]


@pytest.mark.quick
async def test_a_webhook_with_a_url_on_the_pod_network_is_called_through_a_peer(site):
    await site.add_webhook(url=f"https://127.0.0.1:{site.pod_port}/validate")
    assert f"relay to 127.0.0.1:{site.pod_port} through" in await site.refusal()  # this peer has no relay yet
    WebhookRelay(site.peer_server.server, IPv4Network(NETWORK)).install()
    assert "the pod says no" in await site.refusal()


@pytest.mark.parametrize(
    ("user", "network", "is_named", "status"),
    [("ann", NETWORK, True, 403), (None, NETWORK, False, 404), (None, "127.2.0.0/15", True, 404)],
)
async def test_the_relay_leads_only_api_servers_to_webhooks_on_the_pod_network(site, user, network, is_named, status):
    WebhookRelay(site.peer_server.server, IPv4Network(network)).install()
    if is_named:
        await site.add_webhook(url=f"https://127.0.0.1:{site.pod_port}")
    client = client_for(site.peer_server, user or "kube-apiserver-kubelet-client", ("system:masters",))
    assert (await client.transport.request("GET", f"/webhook-relay/127.0.0.1:{site.pod_port}")).status == status


async def test_the_relay_names_a_closed_port(site):
    WebhookRelay(site.peer_server.server, IPv4Network(NETWORK)).install()
    await site.add_webhook(url=f"https://127.0.0.1:{free_port()}")
    assert "Errno 111" in await site.refusal()


async def test_an_aggregated_api_is_called_in_its_users_name(site):
    async def is_served():
        reply = await site.client.transport.request("GET", "/apis/example.com/v1/things")
        return reply.status == 200 and orjson.loads(reply.body)["user"] == "ann"

    await site.publish(PODS)
    spec = {"group": "example.com", "version": "v1", "groupPriorityMinimum": 100, "versionPriority": 100}
    spec |= {"service": SERVICE, "caBundle": base64.b64encode(site.authority).decode()}
    await site.client.create(API_SERVICES, {"metadata": {"name": "v1.example.com"}, "spec": spec})
    await becomes(is_served)


async def test_the_pods_certificate_is_verified_against_the_ca_bundle(site):
    await site.publish(PODS)
    await site.add_webhook(certificate()[0])
    assert "certificate verify failed" in await site.refusal()
    await becomes(lambda: site.open_tunnels == 0)


@pytest.mark.parametrize("fault", ["node refuses", "silent"])
async def test_another_endpoint_is_tried(site, monkeypatch, fault):
    monkeypatch.setattr(pod_tunnel, "ATTEMPT_DELAY_SECONDS", 0.05)
    site.faults["one"] = fault
    await site.publish(PODS)
    await site.add_webhook()
    while not any(pod == "one" for _, pod, _ in site.forwards):  # each call chooses an endpoint at random
        assert "the pod says no" in await site.refusal()


@pytest.mark.parametrize(
    ("fault", "reason"),
    [
        ("node refuses", "the kubelet is down"),
        ("port is closed", "connection refused"),
        ("silent", "context deadline exceeded"),
    ],
)
async def test_a_failure_is_named_and_leaves_no_tunnel(site, fault, reason):
    site.faults["one"] = fault
    await site.publish({"one": PODS["one"]})
    await site.add_webhook(seconds=1 if fault == "silent" else 10)
    assert reason in await site.refusal()
    await becomes(lambda: site.open_tunnels == 0)


async def test_without_a_peer_the_error_says_so(site):
    await site.publish(PODS)
    await site.add_webhook()
    await site.peer.aclose()
    assert "none that has one is running" in await site.refusal()


async def test_an_endpoint_that_names_a_pod_with_another_address_is_not_tunnelled(site):
    await site.publish({"one": PODS["two"]})
    await site.add_webhook()
    assert f"no route to {PODS['two']}" in await site.refusal()
    assert not site.forwards


async def test_a_server_without_a_node_is_no_peer(site):
    path = "/api/v1/namespaces/default/pods/one/portforward?ports=8443"
    reply = await site.client.transport.request("GET", path, headers=[("x-sextant-tunnel", "1")])
    assert (reply.status, site.forwards) == (503, [])
