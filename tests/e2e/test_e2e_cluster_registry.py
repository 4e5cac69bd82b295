"""Every node pulls from the control planes' registries. The machines are real ones in namespaces."""

import json
import subprocess
import sys

import pytest

from sextant._cluster.addons.pipelines.model.runs import condition_of, is_done
from tests.support.clusters import CHECKOUT, KUBECTL, needs_kubectl, needs_node, until
from tests.support.effort import long_test
from tests.support.etcd_servers import needs_etcd
from tests.support.ha_cluster import SEXTANT, ha_cluster, has_vxlan, machines

pytestmark = [*needs_node, *needs_kubectl, long_test, pytest.mark.timeout(1200)]
PUSHED = "127.0.0.1:5000/hello:1"


@pytest.fixture
def archive(tmp_path):
    if not has_vxlan():
        pytest.skip("this kernel has no VXLAN")
    subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", tmp_path / "hello.tar"], check=True)
    return str(tmp_path / "hello.tar")


def kubectl(host, words, document=None):
    return host.succeed(str(KUBECTL), *words.split(), stdin=document and json.dumps(document))


def get(host, what):
    return json.loads(kubectl(host, f"get {what} -o json"))


def run_pod(host, name, image, node, labels=None):
    """Run a pod on ``node``, and return it once it is ready. No pull may fail on the way."""
    spec = {
        "nodeName": node,
        "containers": [{"name": "app", "image": image, "command": ["/bin/busybox", "sleep", "1d"]}],
    }
    metadata = {"name": name, "labels": labels or {}}
    kubectl(host, "create -f -", {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})

    def settled():
        pod = get(host, f"pod {name}")
        conditions = {condition["type"]: condition["status"] for condition in pod["status"].get("conditions", ())}
        return (conditions.get("Ready") == "True" or "ImagePull" in json.dumps(pod["status"])) and pod

    pod = until(settled, 240, f"pod {name} is ready")
    assert "ImagePull" not in json.dumps(pod["status"]), pod["status"]
    return pod


@needs_etcd
def test_every_node_runs_what_was_pushed_to_any_control_plane(tmp_path, archive):
    with ha_cluster(tmp_path, flags=("--with", "registry", "--without", "mesh,metrics,telemetry")) as cluster:
        first, second, third, worker = cluster.hosts
        first.sextant("image", "push", archive, PUSHED)
        run_pod(first, "on-worker", PUSHED, worker.name)
        run_pod(first, "on-second", PUSHED.replace("127.0.0.1", "localhost"), second.name)

        third.sextant("image", "push", archive, "127.0.0.1:5000/later:1")
        first.power_off()
        for host in (worker, second):
            host.sextant("image", "pull", "127.0.0.1:5000/later:1")


def test_dev_pipelines_and_sidecars_work_on_a_worker_until_it_is_removed(tmp_path, archive):
    with machines(tmp_path) as cluster:
        first, worker = cluster.control_planes[0], cluster.worker
        flags = ("--with", "registry,pipelines", "--without", "metrics,telemetry")
        first.sextant("up", "--detach", "--advertise-address", first.address, *flags)
        worker.sextant(*first.sextant("token", "create", "--print-join-command").split()[1:])
        first.sextant("image", "push", archive, PUSHED)
        kubectl(first, f"cordon {first.name}")

        task = {"steps": [{"name": "greet", "image": PUSHED, "script": "echo hello"}]}
        run = {"apiVersion": "tekton.dev/v1", "kind": "TaskRun", "metadata": {"name": "t"}, "spec": {"taskSpec": task}}
        kubectl(first, "create -f -", run)
        run = until(lambda: is_done(found := get(first, "taskrun t")) and found, 240, "the task ends")
        assert condition_of(run)["reason"] == "Succeeded", run["status"]
        assert get(first, f"pod {run['status']['podName']}")["spec"]["nodeName"] == worker.name

        spec = run_pod(first, "meshed", PUSHED, worker.name, {"sidecar.istio.io/inject": "true"})["spec"]
        images = {container["name"]: container["image"] for container in spec["containers"] + spec["initContainers"]}
        assert images["istio-proxy"].startswith("127.0.0.1:15014/")

        (project := tmp_path / "site").mkdir()
        (project / "index.html").write_text("from the worker")
        serve = json.dumps(["/bin/busybox", "httpd", "-f", "-p", "5055", "-h", "/site"])
        (project / "Dockerfile").write_text(f"FROM {PUSHED}\nCOPY index.html /site/\nEXPOSE 5055\nENTRYPOINT {serve}\n")
        flags = ("--once", "--no-install", "--namespace", "site", "--registry", "127.0.0.1:5000")
        url = first.sextant("dev", str(project), *flags).split()[-1]
        assert first.succeed("curl", "--silent", "--noproxy", "*", url) == "from the worker"
        assert [pod["spec"]["nodeName"] for pod in get(first, "pods -n site")["items"]] == [worker.name]

        first.sextant("node", "remove", "-y", worker.name)
        refused = worker.run(*SEXTANT, "image", "pull", PUSHED)
        assert refused.code == 1
        assert "this certificate revoked" in refused.err


def test_a_further_node_of_one_machine_runs_a_pushed_image(tmp_path, archive):
    with machines(tmp_path) as cluster:
        host = cluster.control_planes[0]
        host.sextant("up", "--detach", "--nodes", "2", "--with", "registry", "--without", "mesh,metrics,telemetry")
        host.sextant("image", "push", archive, PUSHED)
        (further,) = {node["metadata"]["name"] for node in get(host, "nodes")["items"]} - {host.name}
        run_pod(host, "further", PUSHED, further)
