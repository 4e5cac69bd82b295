"""A local cluster's mesh stands by until a connection or an object needs it."""

import asyncio
import base64
import json
import logging
import ssl
import subprocess
import sys
from contextlib import closing
from http.client import HTTPSConnection

import pytest
import pytest_asyncio

from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.foundation.errors import flatten
from sextant._shared.foundation.lifecycle import running
from sextant._shared.kube.client import resources as r
from sextant._shared.kube.client.lookup import ensure, find
from sextant._systems.mesh.kubernetes.definitions import define
from sextant._systems.mesh.kubernetes.registration import _MUTATING
from sextant._systems.mesh.model.kinds import KINDS
from sextant._systems.mesh.server.config import MeshConfig
from sextant._systems.mesh.server.standby import Standby, can_stand_by
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from sextant._tools.testkit.ports import free_port
from tests.support.waits import becomes

pytestmark = [pytest.mark.ci, pytest.mark.asyncio(loop_scope="module"), pytest.mark.xdist_group("mesh-standby")]
USES = {
    "Pod": {"containers": [{"name": "istio-proxy", "image": "proxy"}]},
    "Ingress": {"defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}},
    "GatewayClass": {"controllerName": "istio.io/gateway-controller"},
    "HTTPRoute": {},
}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def cluster():
    async with Cluster(ClusterOptions(controllers=(), scheduler=False)) as cluster:
        yield cluster


@pytest.fixture
def config(tmp_path, caplog):
    caplog.set_level(logging.INFO, "sextant.mesh")
    ports = {f"{name}_address": f"127.0.0.1:{free_port()}" for name in ("grpc", "secure_grpc", "monitoring", "https")}
    return MeshConfig(directory=tmp_path, bridge_address="127.0.0.2", leader_elect=True, **ports)


def injection(address, hook):
    pod = {"metadata": {"labels": {"sidecar.istio.io/inject": "true"}}, "spec": {"containers": [{"name": "app"}]}}
    context = ssl.create_default_context(cadata=base64.b64decode(hook["clientConfig"]["caBundle"]).decode())
    with closing(HTTPSConnection(address, context=context, timeout=60)) as connection:
        connection.request("POST", "/inject", json.dumps({"request": {"object": pod}}))
        return base64.b64decode(json.load(connection.getresponse())["response"]["patch"])


async def test_an_unused_mesh_is_installed_and_answers_its_first_request(cluster, config, caplog):
    client = cluster.client()

    async def is_installed():
        status = (await find(client, KINDS["GatewayClass"], "istio") or {}).get("status", {})
        return "supportedFeatures" in status and bool(await find(client, r.LEASES, "sextant-mesh", "kube-system"))

    async with running({"mesh": Standby(config, cluster.client())}):
        await becomes(is_installed)
        await client.clock.sleep(0.3)
        hook = (await client.get(_MUTATING, "istio-sidecar-injector"))["webhooks"][0]
        assert hook["timeoutSeconds"] == 30
        assert b"istio-proxy" in await asyncio.to_thread(injection, config.https_address, hook)
    assert "loading the mesh for a connection" in caplog.text


@pytest.mark.parametrize("kind", USES)
async def test_an_object_loads_it_also_after_a_restart_and_a_failure_ends_it(
    cluster, config, caplog, monkeypatch, kind
):
    client, namespace = cluster.client(), "default" if KINDS[kind].namespaced else ""
    monkeypatch.setattr("sextant._systems.mesh.server.standby.pilot", DeferredModule("uninstalled"))
    await define(client)
    await ensure(client, r.SERVICEACCOUNTS, {"metadata": {"name": "default", "namespace": "default"}})
    await ensure(client, KINDS[kind], {"metadata": {"name": "use", "namespace": namespace}, "spec": USES[kind]})
    with pytest.raises(Exception) as failure:
        async with running({"mesh": Standby(config, cluster.client())}):
            await client.clock.sleep(60)
    await client.delete(KINDS[kind], "use", namespace)
    assert [type(leaf) for leaf in flatten(failure.value)] == [ModuleNotFoundError]
    assert f"loading the mesh for {kind} " in caplog.text


async def test_the_leader_reconciles_once_a_namespace_opts_in(cluster, config):
    client = cluster.client()

    async def has_roots():
        return bool(await find(client, r.CONFIGMAPS, "istio-ca-root-cert", "shop"))

    async with running({"mesh": Standby(config, cluster.client())}):
        await client.create(r.NAMESPACES, {"metadata": {"name": "shop", "labels": {"istio-injection": "enabled"}}})
        await becomes(has_roots)
    await client.patch(r.NAMESPACES, "shop", {"metadata": {"labels": {"istio-injection": None}}})


async def test_only_a_local_cluster_stands_by_and_it_loads_no_model(config):
    assert can_stand_by(config)
    assert not can_stand_by(MeshConfig())
    code = "import sys, sextant._systems.mesh.factory;"
    code += "assert 'sextant._systems.mesh.model.push_context' not in sys.modules"
    await asyncio.to_thread(subprocess.run, [sys.executable, "-c", code], check=True)
