"""Namespaced objects cannot make a system read the host's files or call its loopback.

Every object here names a marker file or a mock server of the test's own.
"""

import json
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

import pytest

from sextant._cluster.addons.pipelines.controller import Pipelines, PipelinesConfig
from sextant._cluster.addons.pipelines.model.kinds import TASKRUNS, TASKS
from sextant._cluster.addons.pipelines.model.params import as_pairs
from sextant._cluster.upgrade.lost_exemptions import lost_destinations
from sextant._shared.foundation.lifecycle import running
from sextant._shared.kube.client.resources import CONFIGMAPS
from sextant._shared.wire.http.messages import Response
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._systems.kubernetes.apiserver.egress import publish_local_registry
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from tests.support.egress import allow
from tests.support.onnxmodels import put, times
from tests.support.tenant_objects import ADDRESS_CASES, FILE_CASES, ISSUERS, MODELS, model, system_of
from tests.support.waits import becomes, until

DENIED = "which the egress policy denies"


@dataclass
class Mock:
    address: str = ""
    paths: list[str] = field(default_factory=list)
    redirect: str = ""

    async def __call__(self, request):
        self.paths.append(request.path)
        if self.redirect:
            return Response(302, [("location", self.redirect)])
        return Response(body=times(2)) if request.path == "/m.onnx" else Response(404)


@asynccontextmanager
async def mocked():
    mock = Mock()
    server = HttpServer(mock, [TCPListener()])
    async with running({"mock": server}):
        mock.address = f"127.0.0.1:{server.addresses[0][1]}"
        yield mock


@pytest.fixture
async def mock():
    async with mocked() as started:
        yield started


@pytest.fixture
async def cluster():
    async with Cluster(ClusterOptions((), scheduler=False, listen=True)) as started:
        yield started


async def apply(cluster, resource, spec, name="it", namespace="default"):
    metadata = {"name": name, "namespace": namespace}
    document = {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": metadata, "spec": spec}
    return await cluster.client().apply(resource, document, field_manager="test")


async def shows(cluster, resource, text, name="it"):
    async def status():
        found = json.dumps((await cluster.client().get(resource, name, "default")).get("status"))
        return text in found or found

    await becomes(status, seconds=20)


@pytest.mark.parametrize("case", ADDRESS_CASES)
@pytest.mark.ci
async def test_loopback_is_denied_until_the_administrator_allows_it(cluster, mock, caplog, case):
    resource, spec = ADDRESS_CASES[case](mock.address)
    async with system_of(cluster, resource):
        await apply(cluster, resource, spec)
        await (until(lambda: DENIED in caplog.text) if resource is ISSUERS else shows(cluster, resource, DENIED))
        assert mock.paths == []
        await allow(cluster.client(), mock.address)
        await apply(cluster, resource, spec, "later")
        await until(lambda: mock.paths)


@pytest.mark.parametrize("case", FILE_CASES)
async def test_a_host_file_is_denied_without_telling_whether_it_exists(cluster, tmp_path, case):
    marker = put(tmp_path / "marker.onnx", times(2))
    async with system_of(cluster, FILE_CASES[case](marker)[0]):
        for name, path in {"present": marker, "missing": tmp_path / "missing"}.items():
            resource, spec = FILE_CASES[case](path)
            await apply(cluster, resource, spec, name)
            await shows(cluster, resource, f"{path} is a file of the host, {DENIED}", name)


async def test_the_clusters_registry_is_allowed_but_not_where_it_redirects(cluster, mock):
    await publish_local_registry(mock.address, cluster.api.server)
    async with mocked() as other, system_of(cluster, MODELS):
        await apply(cluster, *model(f"http://{mock.address.replace('127.0.0.1', 'localhost')}/m.onnx"))
        await shows(cluster, MODELS, "Loaded")
        mock.redirect = f"http://{other.address}/m.onnx"
        for scheme in ("http", "oci"):
            await apply(cluster, *model(f"{scheme}://{mock.address}/moved"), scheme)
            await shows(cluster, MODELS, f"{other.address} is a loopback address", scheme)
        assert other.paths == []
    await publish_local_registry("", cluster.api.server)
    assert (await cluster.client().list(CONFIGMAPS, "kube-public"))["items"] == []


async def test_an_old_exemption_allows_nothing_and_an_upgrade_names_it(cluster, mock):
    client = cluster.client()
    async with system_of(cluster, MODELS):
        await apply(cluster, *model(f"http://{mock.address}/m.onnx"), "old")
    uid = (await client.get(MODELS, "old", "default"))["metadata"]["uid"]
    record = {"object": "inferenceservices default/old", "generation": 1, "allow": [mock.address, "hub.example:443"]}
    exemptions = {"metadata": {"name": "sextant-egress-exemptions"}, "data": {uid: json.dumps(record), "b": "damaged"}}
    await client.create(CONFIGMAPS, exemptions, "kube-system")
    async with system_of(cluster, MODELS):
        await shows(cluster, MODELS, DENIED, "old")
    assert mock.paths == []
    (line,) = await lost_destinations(client)
    assert line.startswith(f"inferenceservices default/old will lose access to {mock.address}: ")
    await allow(client, mock.address)
    assert await lost_destinations(client) == []


@pytest.mark.parametrize(
    ("settings", "text"),
    [
        ({"allowed_namespaces": "default, shared"}, "namespace kube-public is not allowed"),
        ({"blocked_namespaces": "kube-system,kube-public"}, "namespace kube-public is blocked"),
        ({"allowed_namespaces": "kube-public"}, "the other's script"),
    ],
)
async def test_the_cluster_resolver_reads_only_the_namespaces_that_it_may(cluster, settings, text):
    params = as_pairs({"name": "it", "kind": "task", "namespace": "kube-public"})
    async with running({"pipelines": Pipelines(cluster.client(), PipelinesConfig(**settings))}):
        task = {"steps": [{"image": "localhost/unused", "script": "the other's script"}]}
        await apply(cluster, TASKS, task, namespace="kube-public")
        await apply(cluster, TASKRUNS, {"taskRef": {"resolver": "cluster", "params": params}})
        await shows(cluster, TASKRUNS, text)
