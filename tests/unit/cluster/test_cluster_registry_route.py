"""A node's pulls through the API servers: which control plane serves them, who may ask, and what stays out of reach."""

import asyncio
import contextlib
import os
import socket
import tempfile
from dataclasses import dataclass

import bcrypt
import pytest

from sextant._cluster.addons.pipelines.control_planes import control_planes
from sextant._cluster.bundled.registry_route import RegistryRoute
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings
from sextant._cluster.wiring.registries import offered_registries
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.lifecycle import running
from sextant._shared.images.content import ContentStore
from sextant._shared.images.errors import NotFoundError, UnavailableError
from sextant._shared.images.oci.platform import host_platform
from sextant._shared.images.oci.reference import parse_reference
from sextant._shared.images.remote.access import Access
from sextant._shared.images.remote.control_planes import ControlPlanes
from sextant._shared.kube.client.kubeconfig import load_file
from sextant._shared.kube.client.resources import CONFIGMAPS
from sextant._shared.kube.kinds import removed_nodes
from sextant._shared.wire.egress import EgressPolicy
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import NO_BODY, Headers, Peer, Request, Response
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._shared.wire.tls import ClientTLS, ServerTLS
from sextant._systems.containers.runtime.image.snapshots import Snapshotter
from sextant._systems.containers.runtime.image.store import ImageStore
from sextant._systems.containers.runtime.image.transfer import Transfer
from sextant._systems.containers.runtime.system.records import RecordStore
from sextant._systems.kubernetes.apiserver.pki.cluster import ClusterPKI
from sextant._systems.mesh.inject import image as proxy_image
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from tests.support.registries import serving

pytestmark = pytest.mark.slow

DIGEST = "sha256:" + "0" * 64


@dataclass
class Site:
    """An API server and a node. Nothing listens on the node's ``port``; ``offered`` says where the route leads it."""

    cluster: Cluster
    pki: ClusterPKI
    port: int
    offered: dict

    @property
    def address(self):
        return "{}:{}".format(*self.cluster.address)

    def tls(self, pair=None):
        pair = pair or self.pki.node("worker", [])
        return ClientTLS(str(self.pki.ca_file), cert_file=str(pair.certificate), key_file=str(pair.key))

    async def pull(self, directory, name, *others, auth=None, port=None, grace=60, own_ports=()):
        content, snapshotter = ContentStore(directory / "blobs"), Snapshotter(directory / "layers", use_overlay=False)
        images = ImageStore(RecordStore(directory / "images", is_durable=False), content, snapshotter, host_platform())
        planes = ControlPlanes([*others, self.address], self.tls(), grace, own_ports)
        transfer = Transfer(images, content, host_platform(), SystemClock(), (), control_planes=lambda: planes)
        return (await transfer.pull(f"127.0.0.1:{port or self.port}/{name}", auth or {})).manifest

    @contextlib.asynccontextmanager
    async def client(self, tls=None):
        client = HttpClient(f"https://{self.address}", tls or self.tls())
        try:
            yield client
        finally:
            await client.close()


@pytest.fixture
async def site():
    async with Cluster(ClusterOptions(controllers=(), scheduler=False, listen=True)) as cluster:
        with socket.socket() as closed:
            closed.bind(("127.0.0.1", 0))
            pki = ClusterPKI(cluster.kubeconfig.parent / "pki", SystemClock())
            pki.ensure()
            site = Site(cluster, pki, closed.getsockname()[1], {})
            for _restart in range(2):
                await RegistryRoute(site.offered).install(cluster.api.server)
            yield site


@contextlib.asynccontextmanager
async def listening(handler, tls=None):
    server = HttpServer(handler, [TCPListener("127.0.0.1", 0, tls)])
    async with running({"server": server}):
        yield f"127.0.0.1:{server.addresses[0][1]}"


async def test_the_latest_push_is_found_whichever_control_planes_are_down(site, tmp_path):
    async def second_api_server(request):
        request.path = request.path.removeprefix(f"/registry/{site.port}")
        answer = await client.request(request.method, request.path)
        return Response(answer.status, [pair for pair in answer.headers if pair[0] != "content-length"], answer.body)

    pair = site.pki.server()
    async with (
        serving(tmp_path / "first") as first,
        serving(tmp_path / "second") as second,
        listening(second_api_server, ServerTLS(str(pair.certificate), str(pair.key))) as other,
        contextlib.AsyncExitStack() as stack,
    ):
        stack.push_async_callback((client := HttpClient(f"http://{second.address}")).close)
        site.offered[site.port] = f"http://{first.address}"
        two = await second.push(text="two")
        assert await site.pull(tmp_path, "app:1", other) == two.digest
        one = await first.push(text="one")
        for registry, time, latest in ((second, 2000, one), (first, 1000, two)):
            os.utime(next(registry.directory.rglob("tags/1")), (time, time))
            assert await site.pull(tmp_path, "app:1", other) == latest.digest

        silent = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        down = (f"127.0.0.1:{silent.getsockname()[1]}", f"127.0.0.1:{site.port}")
        assert await site.pull(tmp_path, "app:1", *down, grace=0) == one.digest

        own_port = second.address.partition(":")[2]  # a registry of the node's own, which no control plane offers
        assert await site.pull(tmp_path, "app:1", port=own_port) == two.digest
        with pytest.raises(NotFoundError, match=f"no control plane offers .*{site.address}: not found"):
            await site.pull(tmp_path, "app:2", port=own_port)
        site.offered[int(own_port)] = f"http://{first.address}"
        assert await site.pull(tmp_path, "app:1", port=own_port) == two.digest
        assert await site.pull(tmp_path, "app:1", port=own_port, own_ports=[int(own_port)]) == one.digest


async def test_only_current_nodes_have_access_and_only_to_pull(site, tmp_path):
    root = f"/registry/{site.port}"
    async with serving(tmp_path) as registry, site.client() as node:
        site.offered[site.port] = f"http://{registry.address}"
        image, manifest = await registry.push(), f"{root}/v2/app/manifests/1"
        layer = (await node.request("GET", manifest)).body.decode().rpartition("sha256:")[2][:64]
        part = await node.request("GET", f"{root}/v2/app/blobs/sha256:{layer}", headers=[("range", "bytes=2-4")])
        assert (part.status, len(part.body), part.headers.get("content-range")[:10]) == (206, 3, "bytes 2-4/")
        for method in ("PUT", "POST", "PATCH", "DELETE"):
            assert (await node.request(method, manifest)).status == 403
        for path in ("/healthz", "/v2/_catalog", "/v2/app/tags/list", "/v2/x/../app/manifests/1"):
            assert (await node.request("GET", root + path)).status == 404
        unlisted = f"/registry/{registry.address.partition(':')[2]}/v2/app/manifests/1"
        assert (await node.request("GET", unlisted)).status == 404
        for tls, method, status in (
            (ClientTLS(str(site.pki.ca_file)), "GET", 403),
            (site.tls(site.pki.client("ada", "ada")), "GET", 403),
            (site.tls(site.pki.admin()), "DELETE", 405),
        ):
            async with site.client(tls) as client:
                assert (await client.request(method, manifest)).status == status

    (tmp_path / "users").write_bytes(b"ada:" + bcrypt.hashpw(b"sesame", bcrypt.gensalt(4)))
    async with serving(tmp_path, htpasswd=str(tmp_path / "users")) as registry:
        site.offered[site.port], login = f"http://{registry.address}", {"username": "ada", "password": "sesame"}
        with pytest.raises(UnavailableError, match="the registry needs a valid login"):
            await site.pull(tmp_path, "app:1")
        assert await site.pull(tmp_path, "app:1", auth=login) == image.digest

        record = {"metadata": {"name": removed_nodes.CONFIG_MAP}, "data": {"worker": "1"}}
        await site.cluster.client().create(CONFIGMAPS, record, removed_nodes.NAMESPACE)
        with pytest.raises(UnavailableError, match="this certificate revoked"):
            await site.pull(tmp_path, "app:1", auth=login)


async def test_a_layer_is_read_no_faster_than_the_node_takes_it(site):
    sent_mebibytes, ended = 0, asyncio.Event()

    async def layer():
        nonlocal sent_mebibytes
        try:
            while sent_mebibytes < 1024:
                sent_mebibytes += 1
                yield bytes(1 << 20)
        finally:
            ended.set()

    async def registry(_request):
        return Response(200, [], layer())

    async with listening(registry) as address, site.client() as node:
        site.offered[site.port] = f"http://{address}"
        stream = await node.stream("GET", f"/registry/{site.port}/v2/app/blobs/{DIGEST}")
        assert await stream.read()
        before = 0
        while before != sent_mebibytes:
            before = sent_mebibytes
            await SystemClock().sleep(0.1)
        await stream.close()
        await ended.wait()
    assert sent_mebibytes < 100  # what the sockets' buffers hold


async def test_the_mesh_dates_only_the_tag_of_its_own_envoy(tmp_path, monkeypatch):
    (tmp_path / "envoy").write_text("a program")
    monkeypatch.setattr(proxy_image, "_proxy_files", lambda: {"/envoy": tmp_path / "envoy"})
    with tempfile.TemporaryFile() as layer:
        registry = proxy_image.ImageRegistry(layer)
        for tag, is_dated in ((proxy_image.proxy_tag(), True), ("0.1.0-other", False)):
            path = f"/v2/{proxy_image.REPOSITORY}/manifests/{tag}"
            answer = await registry(Request("HEAD", path, "", Headers(), Peer("in-process"), NO_BODY))
            assert (answer.status, "last-modified" in dict(answer.headers)) == (200, is_dated)


@pytest.mark.parametrize(
    ("config", "expected"),
    [
        ("", {5000: "http://127.0.0.1:5000"}),
        ("{port: 5443, host: 0.0.0.0, tls_key: k}", {5443: "https://127.0.0.1:5443"}),
        ("host: 192.0.2.1", {}),
        ("port: many", {}),
    ],
)
def test_the_offered_ports_follow_the_configuration(tmp_path, config, expected):
    (tmp_path / "registry.yaml").write_text(config)
    layout = Layout(tmp_path)
    assert offered_registries(layout, ClusterSettings(added=("registry",), without=("mesh",))) == expected
    assert offered_registries(layout, ClusterSettings()) == {15014: "http://127.0.0.1:15014"}


async def test_builds_policies_and_pipelines_read_through_the_route_without_a_proxy(site, tmp_path, monkeypatch):
    async def resolve(egress):
        access = Access(egress=egress, cluster_route=lambda: control_planes(site.cluster.client(), config))
        async with access.open(parse_reference(f"127.0.0.1:{site.port}/app:1")) as repository:
            digest = (await repository.resolve()).digest
            assert await repository.referrers(digest) == []
            return digest

    config = load_file(site.cluster.kubeconfig).client_config()
    async with serving(tmp_path / "other") as other:
        site.offered[site.port] = f"http://{other.address}"
        pushed = await other.push(text="one")
        with pytest.raises(SextantError, match="loopback"):
            await resolve(EgressPolicy())
        monkeypatch.setattr("sextant._shared.images.remote.http.proxy_for", lambda *_: f"http://127.0.0.1:{site.port}")
        assert await resolve(None) == pushed.digest
        assert await resolve(EgressPolicy().trusting(f"127.0.0.1:{site.port}")) == pushed.digest
