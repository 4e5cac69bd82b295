"""API servers on one store, whose machines differ in their nodes and systems."""

import asyncio
import contextlib

import pytest

from sextant._cluster.bundled.system_hosts import record_systems
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings
from sextant._cluster.wiring.other_machines import serve_other_machines
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import running
from sextant._shared.kube.client import resources
from sextant._shared.kube.client.endpoint import client_for
from sextant._shared.kube.client.lookup import find
from sextant._shared.wire.http.messages import Response, UpgradeResponse
from sextant._shared.wire.http.server import TCPListener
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

WEBHOOKS = resources.ResourceType(
    "admissionregistration.k8s.io", "v1", "mutatingwebhookconfigurations", "MutatingWebhookConfiguration", False
)
NODE = {"metadata": {"name": "cp2", "annotations": {ADDRESS_ANNOTATION: "127.0.0.2"}}}
NODELESS = ClusterSettings(node=False, advertise_address="127.0.0.1")


@pytest.fixture
async def start(tmp_path):
    engine = local_engine(tmp_path / "store", SystemClock())
    pki = ClusterPKI(tmp_path / "pki", SystemClock())
    tls = ServerTLS(str(pki.server().certificate), str(pki.server().key), str(pki.ca_file))

    @contextlib.asynccontextmanager
    async def server_at(host, registry=""):
        address = (host, free_port())
        core = ApiServerConfig([TCPListener(*address, tls)], shared_store=True)
        api = CompleteApiServer(ServerConfig(core, FeaturesConfig(pki, endpoint=address), registry), engine)
        async with running({"apiserver": api}):
            yield api

    async with running({"store": engine}):
        yield server_at


def admin(api, name="ann"):
    return client_for(api, name, ("system:masters",))


async def test_the_first_node_brings_dns_and_storage(start, tmp_path):
    async def has_dns():
        return bool(await find(admin(api), resources.ENDPOINTSLICES, "kube-dns", "kube-system"))

    async with start("127.0.0.1") as api:
        await serve_other_machines(api.server, Layout(tmp_path), NODELESS, ())
        assert not await has_dns()
        await admin(api).create(resources.NODES, NODE)
        await becomes(has_dns)
        assert (await admin(api).get(resources.SERVICES, "kube-dns", "kube-system"))["spec"][
            "clusterIP"
        ] == "10.96.0.10"
        assert await find(admin(api), resources.STORAGECLASSES, "standard")


async def test_logs_and_exec_go_through_a_control_plane_with_a_node_as_their_user(start, tmp_path):
    async def answer(context, _registered):
        text = f"{context.user.name} {context.info.name} {context.param('container')}".encode()
        if context.request.headers.get("upgrade"):
            return UpgradeResponse(
                lambda stream: stream.write(text), [("upgrade", "SPDY/3.1"), ("connection", "Upgrade")]
            )
        return Response(200, [], text)

    path = "/api/v1/namespaces/default/pods/web/{}?container=app"
    async with start("127.0.0.1") as nodeless, start("127.0.0.2") as peer:
        peer.server.routes.subresources |= {("", "pods", name): answer for name in ("log", "exec")}
        await admin(nodeless).create(resources.NODES, NODE)
        await serve_other_machines(nodeless.server, Layout(tmp_path), NODELESS, ())
        transport = admin(nodeless).transport
        assert (await transport.request("GET", path.format("log"))).body == b"ann web app"
        upgrade = [("upgrade", "SPDY/3.1"), ("connection", "Upgrade")]
        _, stream = await transport.upgrade("POST", path.format("exec"), headers=upgrade)
        assert await stream.read() == b"ann web app"
        await stream.close()
        assert (await client_for(nodeless, "stranger").transport.request("GET", path.format("log"))).status == 403


async def test_a_systems_objects_go_with_its_last_control_plane(start, monkeypatch):
    async def remains_after_start(host, systems, members=None):
        jobs = []
        with monkeypatch.context() as patch:
            patch.setattr(api.server, "spawn", lambda job, _name: jobs.append(job))
            await record_systems(api.server, host, systems, members)
        await asyncio.gather(*jobs)
        registry = await find(admin(api), resources.CONFIGMAPS, "local-registry-hosting", "kube-public")
        return [bool(await find(admin(api), WEBHOOKS, "injector")), bool(registry)]

    async with start("127.0.0.2", "127.0.0.1:5000"), start("127.0.0.1") as api:
        await admin(api, "sextant-mesh").create(WEBHOOKS, {"metadata": {"name": "injector", "labels": {"app": "mesh"}}})
        assert await remains_after_start("never had them", ()) == [True, True]
        for host in ("cp1", "cp2", "removed"):
            await remains_after_start(host, ("mesh", "registry"))
        assert await remains_after_start("cp1", (), ["cp2"]) == [True, True]
        assert await remains_after_start("cp2", ("registry",), ["cp1"]) == [False, True]
        assert await remains_after_start("cp2", (), ["cp1"]) == [False, False]
