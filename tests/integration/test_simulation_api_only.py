"""An API server alone, what adds to it, and what a simulated cluster has of kind's."""

import asyncio
import subprocess
import sys
from contextlib import AsyncExitStack

import pytest

from sextant._shared.foundation.config import ConfigError
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import ClientConfig
from sextant._shared.kube.client.resources import CONFIGMAPS, DEPLOYMENTS, NAMESPACES, NODES, PODS
from sextant._shared.wire.http.server import TCPListener
from sextant._systems.kubernetes.apiserver.assembly import FeaturesConfig
from sextant._systems.kubernetes.apiserver.factory import ServerConfig
from sextant._systems.kubernetes.apiserver.server import ApiServerConfig
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from sextant._tools.simulation.nodes import default_nodes
from sextant._tools.simulation.outcomes import PodRule, outcome_of
from sextant._tools.testkit.control_client import send
from sextant._tools.testkit.envtest import control_plane
from sextant._tools.testkit.envtest.interference import Interference
from sextant._tools.testkit.options import SessionOptions
from sextant._tools.testkit.ports import free_port

METRICS = "/apis/metrics.k8s.io/v1beta1"
SPEC = {"containers": [{"name": "app", "image": "app", "resources": {"requests": {"cpu": "100m"}}}]}
POD = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "one"}, "spec": SPEC}
WEB = {
    "apiVersion": "apps/v1",
    "kind": "Deployment",
    "metadata": {"name": "web"},
    "spec": {"selector": {"matchLabels": {"a": "b"}}, "template": {"metadata": {"labels": {"a": "b"}}, "spec": SPEC}},
}


@pytest.mark.ci
@pytest.mark.cluster(api_only=True)
def test_nothing_writes_a_tests_objects(cluster):
    pod, web = cluster.apply(POD, WEB)
    cluster.advance(600)
    assert cluster.call("GET", "/api/v1/namespaces/default/pods/one") == pod
    assert cluster.call("GET", "/apis/apps/v1/namespaces/default/deployments/web") == web
    for plural in ("nodes", "serviceaccounts", "events"):
        assert not cluster.call("GET", f"/api/v1/{plural}")["items"]
    (subset,) = cluster.call("GET", "/api/v1/namespaces/default/endpoints/kubernetes")["subsets"]
    (piece,) = cluster.call("GET", "/apis/discovery.k8s.io/v1/endpointslices")["items"]
    assert piece["endpoints"][0]["addresses"] == [subset["addresses"][0]["ip"]]


@pytest.mark.long
def test_the_command_loads_no_workers():
    script = "import atexit, sys; from sextant._tools.cli import launch;"
    script += "atexit.register(lambda: print(*sys.modules)); launch()"
    command = [sys.executable, "-c", script, "test", "--api-only", "--", "sextant", "test", "settle"]
    modules = set(subprocess.check_output(command, text=True).split())
    assert "sextant._systems.kubernetes.apiserver.server" in modules
    assert not modules & {
        "sextant._systems.kubernetes.controllers",
        "sextant._systems.kubernetes.scheduler",
        "sextant._tools.simulation.kubelet",
        "numpy",
    }


@pytest.mark.long
async def test_nodes_run_pods_and_other_nodes_are_left_alone():
    async with Cluster(ClusterOptions.api_only(nodes=default_nodes(1))) as cluster:
        client = cluster.client()
        own = await client.create(NODES, {"metadata": {"name": "own"}})
        await client.create(PODS, POD, "default")
        await client.create(DEPLOYMENTS, WEB, "default")
        await cluster.advance(600)
        assert [pod["status"]["phase"] for pod in (await client.list(PODS))["items"]] == ["Running"]
        assert await client.get(NODES, "own") == own


@pytest.mark.long
async def test_garbage_collection_alone():
    async with Cluster(ClusterOptions.api_only(["garbage-collector-controller", "namespace-controller"])) as cluster:
        client = cluster.client()
        await client.create(NAMESPACES, {"metadata": {"name": "shop"}})
        await client.create(PODS, POD, "shop")
        web = await client.create(DEPLOYMENTS, WEB, "default")
        owner = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "uid": web["metadata"]["uid"]}
        await client.create(PODS, POD | {"metadata": {"name": "one", "ownerReferences": [owner]}}, "default")
        await client.delete(DEPLOYMENTS, "web", "default")
        await client.delete(NAMESPACES, "shop")
        await cluster.advance(60)
        assert not (await client.list(PODS))["items"]
        assert "shop" not in [item["metadata"]["name"] for item in (await client.list(NAMESPACES))["items"]]


@pytest.mark.long
async def test_the_summary_names_who_wrote_objects_that_the_suite_has_deleted(tmp_path):
    port, interference = free_port(), Interference()
    config = ServerConfig(ApiServerConfig([TCPListener("127.0.0.1", port)]), FeaturesConfig(authorization=False))
    (tmp_path / "control").mkdir()
    async with AsyncExitStack() as stack:
        stop = asyncio.Event()
        cluster = control_plane._cluster(tmp_path, config, "http://127.0.0.1:1", SessionOptions(), interference, stop)
        await stack.enter_async_context(cluster)
        suite = connect(ClientConfig(f"http://127.0.0.1:{port}"), is_direct=True)
        stack.push_async_callback(suite.close)
        await suite.create(CONFIGMAPS, {"metadata": {"name": "untouched"}}, "default")
        assert interference.summary(is_api_only=False) == ""
        await suite.create(DEPLOYMENTS, WEB, "default")
        await suite.create(PODS, POD, "default")
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("SEXTANT_TEST_CONTROL", str(tmp_path / "control"))
            await asyncio.to_thread(send, "settle", 60.0)
        await suite.delete(DEPLOYMENTS, "web", "default")
    assert interference.summary(is_api_only=False).splitlines()[1:] == [
        "  deployment-controller: deployment/web in default",
        "  kube-scheduler: pod/one in default",
        "  kubelet: pod/one in default",
        "If the suite does not expect that, add --api-only.",
    ]


@pytest.mark.long
@pytest.mark.cluster(POD, WEB, nodes=1)
def test_only_pods_that_declare_usage_report_it(cluster):
    cluster.settle()
    assert "metrics.k8s.io" not in [group["name"] for group in cluster.call("GET", "/apis")["groups"]]
    annotations = {"simulation.sextant.dev/cpu": "0.25", "simulation.sextant.dev/memory": "1Mi"}
    cluster.call("PATCH", "/api/v1/namespaces/default/pods/one", {"metadata": {"annotations": annotations}})
    cluster.settle()
    (pod,), (node,) = (cluster.call("GET", f"{METRICS}/{plural}")["items"] for plural in ("pods", "nodes"))
    assert pod["containers"][0]["usage"] == node["usage"] == {"cpu": "250m", "memory": "1024Ki"}
    cluster.lose_node("node-1")
    assert not cluster.call("GET", f"{METRICS}/pods")["items"]


@pytest.mark.long
@pytest.mark.cluster(WEB, nodes=1, pod_rules=[PodRule("app", cpu="200m")])
def test_an_autoscaler_follows_usage(cluster):
    spec = {"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}, "maxReplicas": 3}
    path = "/apis/autoscaling/v1/namespaces/default/horizontalpodautoscalers"
    cluster.call("POST", path, {"metadata": {"name": "web"}, "spec": spec})
    cluster.advance(120)
    status = cluster.call("GET", f"{path}/web")["status"]
    assert (status["currentReplicas"], status["currentCPUUtilizationPercentage"]) == (3, 200)


@pytest.mark.parametrize("amount", ["-1", "much", "nan", ""])
def test_invalid_usage_is_refused(amount):
    with pytest.raises(ValueError, match="cpu: invalid value"):
        outcome_of(POD | {"metadata": {"annotations": {"simulation.sextant.dev/cpu": amount}}}, "app", ())


@pytest.mark.parametrize(
    ("annotations", "policy", "ends"),
    [
        ({"helm.sh/hook": "test"}, "Never", True),
        ({"helm.sh/hook": "test"}, "Always", False),
        ({"helm.sh/hook": "test", "simulation.sextant.dev/run-for": "forever"}, "Never", False),
        ({}, "Never", False),
    ],
)
def test_helms_hooks_end(annotations, policy, ends):
    pod = {"metadata": {"annotations": annotations}, "spec": SPEC | {"restartPolicy": policy}}
    assert (outcome_of(pod, "app", ()).run_for == 0) is ends


@pytest.mark.long
@pytest.mark.cluster(nodes=2, system_pods=True)
def test_system_pods_run_from_the_start(cluster):
    pods = cluster.call("GET", "/api/v1/namespaces/kube-system/pods")["items"]
    assert [pod["status"]["phase"] for pod in pods] == ["Running"] * 8


@pytest.mark.long
async def test_system_pods_that_cannot_run_are_refused():
    with pytest.raises(ConfigError, match="need a simulated node"):
        await Cluster(ClusterOptions.api_only(system_pods=True)).__aenter__()
