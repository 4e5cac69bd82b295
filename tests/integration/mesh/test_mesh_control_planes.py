"""The mesh while its control plane loads, restarts or has several replicas."""

import asyncio
import base64
import hashlib

import pytest

from sextant._shared.foundation.lifecycle import running
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client import resources as r
from sextant._shared.kube.client.lookup import find
from sextant._shared.wire.grpc.server import GrpcServer
from sextant._shared.wire.http.basic_auth import basic_header
from sextant._shared.wire.http.server import TCPListener
from sextant._systems.mesh.model.kinds import KINDS
from sextant._systems.mesh.server.basic_auth import CHECK, BasicAuthService
from sextant._systems.mesh.server.config import MeshConfig
from sextant._systems.mesh.server.control import PushController
from sextant._systems.mesh.server.pilot import Pilot
from sextant._systems.mesh.server.standby import Standby
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from sextant._tools.testkit.ports import free_port
from tests.support.ingresses import ingress, ingress_class, secret
from tests.support.injected_mesh import InjectedMesh
from tests.support.meshes import needs_envoy, obj, settings
from tests.support.waits import becomes

pytestmark = needs_envoy
OPTIONS = ClusterOptions(controllers=(), scheduler=False)
PORTS = ("grpc_address", "secure_grpc_address", "monitoring_address", "https_address")


class RestartableMesh(InjectedMesh):
    async def _listen(self, server):
        if isinstance(server, GrpcServer):
            self.server = server
        return await super()._listen(server)

    async def listen_again(self):
        services = self.control.discovery.services()
        services.unary(CHECK, BasicAuthService(self._world).check)
        await self._listen(GrpcServer(services, [TCPListener(*self.addresses["xds"])]))


async def test_only_new_logins_wait_for_a_control_plane_that_restarts():
    users = secret("users", {"auth": "ann:{SHA}" + base64.b64encode(hashlib.sha1(b"right").digest()).decode()})
    site = ingress(auth_type="basic", auth_secret="users")

    async def login(password):
        headers = {"authorization": basic_header("ann", password)}
        return (await mesh.get("http://a.test/", headers, source="ingressgateway")).status

    async def has_retried():
        retries = await mesh.series("ingressgateway", "envoy_cluster_upstream_rq_retry", cluster_name="xds-grpc")
        return logins.done() or any(series["value"] >= 128 for series in retries)

    async with RestartableMesh() as mesh:
        await mesh.service("other")
        await mesh.gateway()
        await mesh.apply(settings("rootNamespace: default"), ingress_class(), users, site)
        await mesh.server.stop()
        logins = asyncio.gather(*map(login, ["right"] * 63 + ["wrong"]))
        await becomes(has_retried)
        await mesh.listen_again()
        assert await logins == [200] * 63 + [401]
        assert await login("wrong") == 401
        await mesh.server.stop()
        assert await login("right") == 200
        await mesh.listen_again()
        changed = secret("users", {"auth": "ann:{SHA}" + base64.b64encode(hashlib.sha1(b"new").digest()).decode()})
        await mesh.apply(settings("rootNamespace: default"), ingress_class(), changed, site)
        await becomes(lambda: login("right"), 401)
        assert await login("new") == 200


@pytest.mark.slow
async def test_a_mesh_that_stands_by_refuses_an_invalid_protected_path(tmp_path):
    addresses = {name: f"127.0.0.1:{free_port()}" for name in PORTS}
    config = MeshConfig(directory=tmp_path, bridge_address="127.0.0.2", **addresses)
    protected = {"use_regex": "true", "allowlist_source_range": "192.0.2.0/24"}
    async with Cluster(OPTIONS) as cluster:
        client = cluster.client()
        async with running({"mesh": Standby(config, cluster.client())}):
            with pytest.raises(StatusError, match="is not a regular expression of RE2"):
                await client.create(r.INGRESSES, ingress("a", "/(?!public)", **protected), "default")
            await client.create(r.INGRESSES, ingress("b", "/(admin)", **protected), "default")
            await client.create(r.INGRESSES, ingress("c", "/x/(?!public)", use_regex="true"), "default")


@pytest.mark.slow
async def test_a_rejection_at_a_follower_reaches_the_status(tmp_path, monkeypatch):
    config = MeshConfig(directory=tmp_path, leader_elect=True, **dict.fromkeys(PORTS, ""))
    rules = KINDS["DestinationRule"]
    rejected = {}
    monkeypatch.setattr(PushController, "refusals", lambda control: iter(rejected.get(control, ())))

    async def has_leader():
        return bool(await find(client, r.LEASES, "sextant-mesh", "kube-system"))

    async def reported():
        conditions = (await client.get(rules, "it", "default")).get("status", {}).get("conditions", ())
        return [condition["message"] for condition in conditions if condition["type"] == "Programmed"]

    async with Cluster(OPTIONS) as cluster, running({"leader": Pilot(config, cluster.client())}):
        client = cluster.client()
        await becomes(has_leader)
        await client.create(rules, obj("DestinationRule", "host: web"), "default")
        follower = Pilot(config, cluster.client())
        async with running({"follower": follower}):
            for messages in (["a proxy refused it"], []):
                rejected[follower.control] = [("DestinationRule default/it", message) for message in messages]
                follower.control.changed()
                await becomes(reported, messages)
