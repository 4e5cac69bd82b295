"""Under ``sextant up``, a pod reaches a model from a private registry, and another machine does not."""

import asyncio
import json
import subprocess
import sys
from contextlib import contextmanager

import bcrypt
import pytest

from sextant._shared.images.artifacts import push_artifact
from tests.e2e.test_e2e_rootless import machine, why_not_rootless  # noqa: F401 - a fixture
from tests.support import registries
from tests.support.clusters import CHECKOUT, Cluster, Kubectl, needs_kubectl, needs_node, network_namespace, until
from tests.support.effort import long_test
from tests.support.onnxmodels import put, question, times

pytestmark = [*needs_node, *needs_kubectl, long_test, pytest.mark.timeout(900)]

SERVICE = """
apiVersion: serving.kserve.io/v1beta1
kind: InferenceService
metadata: {name: m}
spec: {predictor: {imagePullSecrets: [{name: login}], model: {storageUri: "oci://localhost:5000/m:1"}}}
"""


@contextmanager
def with_a_pod(cluster, systems):
    try:
        cluster.start("--only", f"node,{systems}", "--with", systems)
        archive = cluster.root / "hello.tar"
        subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", archive], check=True)
        assert cluster.sextant("image load", str(archive)).code == 0
        kubectl = Kubectl(cluster, "default")
        kubectl.apply((CHECKOUT / "examples/01-hello/hello.yaml").read_text().replace("replicas: 3", "replicas: 1"))
        kubectl.ok("wait --for=condition=Available deployment/hello --timeout=240s", timeout=250)
        yield kubectl
    finally:
        cluster.stop()


def answer_to_a_pod(kubectl, url):
    answer = until(
        lambda: kubectl("exec deploy/hello -- wget -q -O -", f"--post-data={question()}", f"{url}/infer").out, 240
    )
    return json.loads(answer)["outputs"][0]["data"]


async def push(root):
    async with registries.serving(root) as registry, registry.open("m:1") as repository:
        await push_artifact(repository, times(2), "application/octet-stream")


def test_a_pod_reaches_a_private_model_and_another_machine_does_not(tmp_path):
    with network_namespace() as prefix, network_namespace() as neighbour:
        cluster = Cluster(tmp_path, prefix)
        users = put(tmp_path / "users", b"ci:" + bcrypt.hashpw(b"secret", bcrypt.gensalt(4)))
        put(cluster.data_dir / "registry.yaml", f"htpasswd: {users}".encode())
        asyncio.run(push(cluster.data_dir))
        with with_a_pod(cluster, "inference,registry") as kubectl:
            login = "--docker-server=localhost:5000 --docker-username=ci --docker-password=secret"
            kubectl.ok(f"create secret docker-registry login {login}")
            until(lambda: kubectl("get inferenceservices").code == 0, 240)
            kubectl.apply(SERVICE)
            url = until(lambda: kubectl.path("inferenceservice/m", "{.status.address.url}"), 240)
            assert answer_to_a_pod(kubectl, url) == [2, 4]

            far = neighbour[1].removeprefix("--net=")
            near = f"ip link add lan type veth peer lan netns {far}"
            near += " && ip addr add 192.0.2.1/24 dev lan && ip link set lan up"
            routed = "ip addr add 192.0.2.2/24 dev lan && ip link set lan up && ip route add default via 192.0.2.1"
            for side, script in ((prefix, near), (neighbour, routed)):
                subprocess.run([*side, "sh", "-c", script], check=True)
            for address in (
                "10.88.0.1",
                kubectl.ok("get service inference -n kube-system -o jsonpath={.spec.clusterIP}"),
            ):
                curl = [*neighbour, "curl", "-s", "-m", "2", "--noproxy", "*", f"http://{address}:8008/v2"]
                assert subprocess.run(curl, check=False).returncode == 28  # dropped at the node


@pytest.mark.skipif(bool(why_not_rootless()), reason=why_not_rootless())
def test_a_rootless_nodes_pod_reaches_a_model(machine):  # noqa: F811
    cluster = Cluster(*machine)
    put(cluster.root / "models/m.onnx", times(2))
    assert cluster.run(["mkdir", str(cluster.data_dir)]).code == 0
    put(cluster.data_dir / "inference.yaml", f"model_repository: {cluster.root}/models".encode())
    with with_a_pod(cluster, "inference") as kubectl:
        assert answer_to_a_pod(kubectl, "http://inference.kube-system:8008/v2/models/m") == [2, 4]
