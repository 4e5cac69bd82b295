"""Whole clusters of older Kubernetes versions, and the original's answers to the table of cases."""

import contextlib
import subprocess
import sys

import pytest

from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import DEPLOYMENTS, NODES, PODS
from sextant._shared.kube.client.rest import STRATEGIC_PATCH
from sextant._systems.kubernetes.controllers.pods import is_ready
from sextant._tools.plan.rehearsal import rehearsal
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from sextant._tools.simulation.nodes import default_nodes
from sextant._tools.testkit.kube_apiserver import SEXTANT, Commands, started
from tests.support.apiservers import eventually
from tests.support.peers import needs_peer, peer
from tests.support.plans import apply, deployment, manifest, service, snapshot_of
from tests.support.version_cases import disagreements, pod
from tests.support.waits import becomes

pytestmark = pytest.mark.long


@needs_peer("kube-apiserver")
@pytest.mark.timeout(300)
async def test_kube_apiserver_answers_as_the_table_says_of_its_version(tmp_path):
    async with started(Commands([peer("kube-apiserver")], SEXTANT.etcd), tmp_path) as server:
        await eventually(server.client.call, "GET", "/api/v1/namespaces/default")
        minor = (await server.client.call("GET", "/version"))["minor"].rstrip("+")
        assert not await disagreements(server.client, f"1.{minor}")


@pytest.mark.cluster(kubernetes_version="1.31", nodes=1)
def test_workloads_roll_out_and_are_collected_in_the_oldest_version(cluster):
    for image in ("app:1", "app:2"):
        kinds = ("Deployment", "StatefulSet", "DaemonSet")
        cluster.apply(*(deployment(kind.lower(), 1, {"image": image}, kind) for kind in kinds))
        cluster.settle()
        pods = cluster.call("GET", "/api/v1/namespaces/default/pods")["items"]
        assert [(pod["spec"]["containers"][0]["image"], is_ready(pod)) for pod in pods] == [(image, True)] * 3
        assert not any("observedGeneration" in pod["status"] for pod in pods)
    assert cluster.call("GET", "/api/v1/nodes/node-1")["status"]["nodeInfo"]["kubeletVersion"] == "v1.31.0"
    cluster.call("POST", "/api/v1/namespaces", {"metadata": {"name": "brief"}})
    cluster.call("DELETE", "/api/v1/namespaces/brief")
    cluster.settle()
    with pytest.raises(StatusError, match="not found"):
        cluster.call("GET", "/api/v1/namespaces/brief")


SUITE = """
import asyncio, os, pathlib
from sextant._tools.testkit.kube_apiserver import Commands, started

async def main():
    commands = Commands([os.environ["TEST_ASSET_KUBE_APISERVER"]], [os.environ["TEST_ASSET_ETCD"]])
    flags = "--runtime-config=resource.k8s.io/v1beta2=true,autoscaling/v2=false",
    async with started(commands, pathlib.Path.cwd(), *flags) as server:
        while (await server.client.transport.request("GET", "/healthz")).status != 200:
            await asyncio.sleep(0.2)
        scalers = await server.client.transport.request("GET", "/apis/autoscaling/v2/horizontalpodautoscalers")
        print((await server.client.call("GET", "/version"))["minor"], scalers.status)

asyncio.run(main())
"""


@pytest.mark.timeout(300)
def test_an_envtest_suite_gets_its_version_and_is_told_of_unmet_flags(tmp_path):
    command = [sys.executable, "-m", "sextant", "test", "--envtest", "--kubernetes-version=1.33", "--"]
    done = subprocess.run(
        [*command, sys.executable, "-c", SUITE], cwd=tmp_path, capture_output=True, text=True, check=False
    )
    assert (done.returncode, done.stdout) == (0, "33 404\n"), done.stderr
    assert "warning: kube-apiserver: --runtime-config resource.k8s.io/v1beta2=true has no effect" in done.stderr


async def test_the_copy_of_a_cluster_validates_as_its_source_does():
    snapshot = await snapshot_of(deployment("web", 1))
    snapshot.version["gitVersion"] = "v1.31.4-eks-1"
    async with rehearsal(snapshot) as copy:
        with pytest.raises(StatusError, match="DNS-1035 label"):
            await apply(copy.cluster.client(), service("3d-viewer"))
        with pytest.raises(StatusError, match="a valid environment variable name"):
            await apply(copy.cluster.client(), deployment("web", 1, {"env": [{"name": "Logging:Level"}]}))


@pytest.mark.timeout(300)
async def test_clients_are_told_of_unmet_flags_where_the_log_is_discarded(tmp_path):
    silenced = ["sh", "-c", 'exec "$@" 2>/dev/null', "sh", *SEXTANT.kube_apiserver]
    async with started(Commands(silenced, SEXTANT.etcd), tmp_path, "--runtime-config=api/all=true") as server:
        discovery = await server.client.transport.request("GET", "/apis")
        assert "--runtime-config api/all=true" in discovery.headers.get("warning")
        assert not (await server.client.transport.request("GET", "/api/v1/pods")).headers.get("warning")


@pytest.mark.timeout(400)
async def test_a_separate_manager_and_scheduler_work_with_the_oldest_version(tmp_path):
    async def placements():
        return [pod["spec"].get("nodeName") for pod in (await server.client.list(PODS, "default"))["items"]]

    log = tmp_path / "programs.log"
    async with started(SEXTANT, tmp_path, "--emulated-version=1.31") as server, contextlib.AsyncExitStack() as stack:
        flags = f"--kubeconfig={server.kubeconfig}", "--leader-elect=false", "--secure-port=0"
        output = stack.enter_context(log.open("w"))
        for name in ("kube-controller-manager", "kube-scheduler"):
            process = subprocess.Popen([sys.executable, "-m", "sextant", "run", name, *flags], stderr=output)
            stack.callback(stack.enter_context(process).kill)
        room = {"cpu": "4", "memory": "4Gi", "pods": "10"}
        await server.client.create(NODES, {"metadata": {"name": "a"}, "status": {"capacity": room}})
        web = deployment("web", 2)
        web["spec"]["template"]["spec"]["tolerations"] = [{"operator": "Exists"}]
        await server.client.create(DEPLOYMENTS, web, "default")
        await becomes(placements, ["a", "a"], seconds=200)
    assert "service-cidr-controller waits" in log.read_text()
    assert "list or watch failed" not in log.read_text()


async def test_an_older_version_leaves_an_infeasible_resize_to_the_kubelet():
    async with Cluster(ClusterOptions(nodes=default_nodes(1), kubernetes_version="1.34")) as cluster:
        client = cluster.client()
        small, large = (pod({"resources": {"requests": {"cpu": cpu}}}) for cpu in ("1", "500"))
        await apply(client, manifest("v1", "Pod", "web", spec=small))
        await cluster.settle()
        await client.patch(PODS, "web", {"spec": large}, "default", content_type=STRATEGIC_PATCH, subresource="resize")
        await cluster.settle()
        conditions = (await client.get(PODS, "web", "default"))["status"]["conditions"]
        assert [one["reason"] for one in conditions if one["type"] == "PodResizePending"] == ["Infeasible"]
