"""A whole cluster in a network namespace of its own, and its node killed with ``kill -9`` under running pods."""

import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import orjson
import pytest

from sextant._cluster.layout import Layout
from sextant._cluster.wiring.nodeconfig import own_cgroup
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.linux.cgroups import CgroupTree
from sextant._shared.images.oci.layout import FileEntry, write_archive, write_layer

CLOCK = SystemClock()
ROOT = Path(__file__).parents[2]
NEEDED = ("runc", "nft", "unshare", "nsenter", "kubectl", "curl")
MISSING = [name for name in NEEDED if not shutil.which(name)]

pytestmark = [
    pytest.mark.root,
    pytest.mark.kubectl,
    pytest.mark.long,
    pytest.mark.timeout(400),
    pytest.mark.skipif(bool(MISSING), reason=f"needs {', '.join(MISSING)}"),
]

MANIFEST = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 2
      initContainers:
      - {name: setup, image: "sextant.local/hello:1", command: [sh, -c, "echo setup"]}
      - {name: side, image: "sextant.local/hello:1", restartPolicy: Always, command: [sleep, "10000"]}
      volumes:
      - {name: memory, emptyDir: {medium: Memory}}
      - {name: disk, emptyDir: {}}
      containers:
      - name: main
        image: sextant.local/hello:1
        volumeMounts: [{name: memory, mountPath: /memory}, {name: disk, mountPath: /part, subPath: part}]
        ports: [{containerPort: 8080}]
        readinessProbe: {httpGet: {port: 8080, path: /}, periodSeconds: 1, timeoutSeconds: 30}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: NodePort, selector: {app: web}, ports: [{port: 80, targetPort: 8080, nodePort: 30080}]}
---
apiVersion: v1
kind: Service
metadata: {name: alias}
spec: {type: ExternalName, externalName: web.default.svc.cluster.local}
---
apiVersion: v1
kind: Pod
metadata: {name: host-port}
spec:
  containers:
  - {name: main, image: "sextant.local/hello:1", ports: [{containerPort: 8080, hostPort: 30081}]}
---
apiVersion: v1
kind: Pod
metadata: {name: words}
spec:
  restartPolicy: Never
  containers:
  - {name: file, image: "sextant.local/hello:1", command: [sh, -c, "echo written > /dev/termination-log; exit 3"]}
  - name: log
    image: sextant.local/hello:1
    terminationMessagePolicy: FallbackToLogsOnError
    command: [sh, -c, "echo logged; exit 4"]
  - name: volume
    image: sextant.local/hello:1
    command: [sh, -c, "ls /image/bin/busybox /programs/busybox > /dev/termination-log; exit 5"]
    volumeMounts: [{name: image, mountPath: /image}, {name: image, mountPath: /programs, subPath: bin}]
  volumes:
  - {name: image, image: {reference: "sextant.local/hello:1", pullPolicy: IfNotPresent}}
---
apiVersion: v1
kind: Pod
metadata: {name: once}
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 20
  containers:
  - name: main
    image: sextant.local/hello:1
    command: [sh, -c, "trap 'echo saved; exit 5' TERM; echo begun; while true; do sleep 0.1; done"]
    lifecycle: {preStop: {exec: {command: [sh, -c, "echo hook > /proc/1/fd/1"]}}}
---
apiVersion: v1
kind: Pod
metadata: {name: done}
spec:
  restartPolicy: Never
  containers: [{name: main, image: "sextant.local/hello:1", command: [echo, all of it]}]
"""


class RealCluster:
    """A cluster started as a person starts it."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self._holder = subprocess.Popen(["unshare", "--net", "sleep", "1000"])
        own = Path("/proc/self/ns/net").readlink()
        self.wait(lambda: Path(f"/proc/{self._holder.pid}/ns/net").readlink() != own)
        self.inside("ip", "link", "set", "lo", "up")

    def inside(self, *words: str, stdin: str = "", seconds: float = 120) -> str:
        """Run a program in the cluster's network."""
        enter = ["nsenter", f"--net=/proc/{self._holder.pid}/ns/net", *words]
        result = subprocess.run(enter, input=stdin, capture_output=True, text=True, check=False, timeout=seconds)
        assert result.returncode == 0, f"{' '.join(words)}: {result.stdout}{result.stderr}"
        return result.stdout

    def sextant(self, *words: str) -> str:
        return self.inside(sys.executable, "-m", "sextant", *words, "--data-dir", str(self.directory))

    def kubectl(self, *words: str, stdin: str = "") -> str:
        return self.inside("kubectl", "--kubeconfig", str(self.directory / "kubeconfig"), *words, stdin=stdin)

    def get(self, *words: str) -> dict[str, Any]:
        return dict(orjson.loads(self.kubectl("get", *words, "--output=json")))

    def node_process(self) -> int:
        """The process of the agent and the runtime, 0 while there is none."""
        for path in Path("/proc").glob("[0-9]*/cmdline"):
            try:
                words = path.read_bytes().split(b"\0")
            except OSError:
                continue
            if b"node" in words and b"run" in words and str(self.directory).encode() in words:
                return int(path.parent.name)
        return 0

    @staticmethod
    def wait(condition: Callable[[], Any], seconds: float = 60) -> Any:
        deadline = CLOCK.monotonic() + seconds
        while not (answer := condition()):
            assert CLOCK.monotonic() < deadline, "not so in time"
            time.sleep(0.1)
        return answer

    def close(self) -> None:
        try:
            self.sextant("down")
        finally:
            self._holder.kill()
            self._holder.wait()


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealCluster]:
    directory = tmp_path_factory.mktemp("cluster")
    image = directory / "hello.tar"
    subprocess.run([str(ROOT / "examples/01-hello/build"), str(image)], check=True, timeout=60, capture_output=True)
    cluster = RealCluster(directory / "data")
    if shutil.which("iptables"):
        # as Docker leaves a machine
        for words in ("-P FORWARD DROP", "-N DOCKER-USER", "-I FORWARD -j DOCKER-USER"):
            cluster.inside("iptables", *words.split())
    try:
        cluster.sextant("up", "--only", "node", "--port", "6443", "--detach")
        cluster.sextant("image", "load", str(image))
        cluster.kubectl("apply", "--filename=-", stdin=MANIFEST)
        cluster.kubectl("rollout", "status", "deployment/web", "--timeout=90s")
        cluster.wait(lambda: ":8080" in cluster.inside("nft", "list", "table", "ip", "sextant_services"))
        yield cluster
    finally:
        cluster.close()


def traces(cluster: RealCluster) -> list[Any]:
    """What of the running pods must not change: ids, starts, counts, addresses, and the times of conditions."""
    found = []
    for pod in cluster.get("pods", "--selector=app=web")["items"]:
        status = pod["status"]
        every = [*status["initContainerStatuses"], *status["containerStatuses"]]
        runs = [(one["containerID"], one["restartCount"], one["state"], one["ready"]) for one in every]
        moments = {one["type"]: (one["status"], one["lastTransitionTime"]) for one in status["conditions"]}
        found.append((pod["metadata"]["name"], status["podIP"], runs, moments))
    return sorted(found)


def test_pods_do_not_notice_that_their_node_was_killed(cluster: RealCluster) -> None:
    before = traces(cluster)
    address = cluster.get("service", "web")["spec"]["clusterIP"]

    def ask() -> str:
        return cluster.inside("curl", "--silent", "--fail", "--max-time", "5", f"http://{address}/")

    assert "Hello" in ask()
    killed = cluster.node_process()
    os.kill(killed, signal.SIGKILL)
    assert "Hello" in ask(), "services go on without the agent"
    cluster.wait(lambda: cluster.node_process() not in {0, killed})

    def is_followed() -> bool:
        lease = cluster.get(
            "lease", cluster.get("nodes")["items"][0]["metadata"]["name"], "--namespace=kube-node-lease"
        )
        return bool(lease["spec"]["renewTime"] > renewed)

    renewed = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime())
    cluster.wait(is_followed)
    time.sleep(3)
    assert traces(cluster) == before
    assert "Hello" in ask()
    victim = before[0][0]
    cluster.kubectl("exec", victim, "--container=main", "--", "true")
    cluster.kubectl("delete", "pod", victim, "--timeout=60s")
    cluster.kubectl("rollout", "status", "deployment/web", "--timeout=60s")


def test_the_nodes_address_is_reached_by_pods_and_by_the_machine(cluster: RealCluster) -> None:
    cluster.kubectl("wait", "pod/host-port", "--for=condition=Ready", "--timeout=60s")
    node = cluster.get("nodes")["items"][0]
    address = next(one["address"] for one in node["status"]["addresses"] if one["type"] == "InternalIP")
    pod = cluster.get("pods", "--selector=app=web")["items"][0]
    assert pod["status"]["hostIP"] == address
    for port in (30080, 30081):
        url = f"http://{address}:{port}/"
        assert "Hello" in cluster.inside("curl", "--silent", "--fail", "--max-time", "5", url)
        ask = ("exec", pod["metadata"]["name"], "--container=main", "--", "wget", "-q", "-O", "-")
        assert "Hello" in cluster.kubectl(*ask, url)
    assert "Hello" in cluster.kubectl(*ask, "http://alias/")


TALK = """
import asyncio, sys
from pathlib import Path
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.tls import ClientTLS

async def main(pki, pod):
    tls = ClientTLS(f"{pki}/ca.crt", cert_file=f"{pki}/admin.crt", key_file=f"{pki}/admin.key")
    client = HttpClient("https://127.0.0.1:6443", tls)
    base = f"/api/v1/namespaces/default/pods/{pod}"
    for target, protocol in (
        (f"{base}/exec?container=main&stdout=1&stderr=1&command=echo&command=said", "channel.k8s.io"),
        (f"{base}/log?container=setup", "binary.k8s.io"),
        (f"{base}/log?container=setup", "base64.binary.k8s.io"),
    ):
        socket = await client.websocket(target, subprotocols=[protocol])
        found = []
        while (message := await socket.receive()) is not None:
            found.append(message)
        print(socket.subprotocol, found)
    for offered in ([], ["v4.base64.channel.k8s.io"]):
        socket = await client.websocket(f"{base}/portforward?ports=8080", subprotocols=offered)
        print(await socket.receive())
    await client.close()

asyncio.run(main(*sys.argv[1:]))
"""


def test_commands_and_logs_over_websockets_of_old_clients(cluster: RealCluster) -> None:
    pod = cluster.get("pods", "--selector=app=web")["items"][0]["metadata"]["name"]
    said = cluster.inside(sys.executable, "-c", TALK, str(cluster.directory / "pki"), pod).splitlines()
    assert said == [
        "channel.k8s.io [b'\\x01said\\n']",
        "binary.k8s.io [b'setup\\n']",
        "base64.binary.k8s.io ['c2V0dXAK']",
        str(b"\0" + (8080).to_bytes(2, "little")),
        "0kB8=",
    ]


def test_an_image_is_loaded_from_standard_input(cluster: RealCluster, tmp_path: Path) -> None:
    archive, name = tmp_path / "piped.tar", "sextant.local/piped:1"
    write_archive(archive, [write_layer({"file": FileEntry(b"x")})], name=name, config={})
    load = [sys.executable, "-m", "sextant", "image", "load", "-", "--data-dir", str(cluster.directory)]
    assert cluster.inside("sh", "-c", 'cat "$0" | "$@"', str(archive), *load) == f"loaded {name}\n"
    assert name in cluster.sextant("image", "ls")


def test_what_is_measured(cluster: RealCluster) -> None:
    """By the names that dashboards ask for."""
    node = cluster.get("nodes")["items"][0]["metadata"]["name"]

    def names(path: str) -> set[str]:
        text = cluster.kubectl("get", "--raw", f"/api/v1/nodes/{node}/proxy/{path}")
        return {line.partition("{")[0].partition(" ")[0] for line in text.splitlines() if not line.startswith("#")}

    assert names("metrics") >= {
        "kubelet_node_name",
        "kubelet_running_pods",
        "kubelet_running_containers",
        "kubelet_runtime_operations_total",
        "kubelet_runtime_operations_duration_seconds_bucket",
        "process_cpu_seconds_total",
    }
    assert names("metrics/cadvisor") >= {
        "container_cpu_usage_seconds_total",
        "container_memory_working_set_bytes",
        "container_network_receive_bytes_total",
        "container_spec_memory_limit_bytes",
        "machine_cpu_cores",
    }
    assert names("metrics/resource") >= {"node_cpu_usage_seconds_total", "container_memory_working_set_bytes"}
    text = cluster.kubectl("get", "--raw", f"/api/v1/nodes/{node}/proxy/metrics/cadvisor")
    assert f'container="main",id="{own_cgroup(Layout(cluster.directory))}/kubepods/besteffort/pod' in text
    summary = orjson.loads(cluster.kubectl("get", "--raw", f"/api/v1/nodes/{node}/proxy/stats/summary"))
    assert {pod["podRef"]["name"] for pod in summary["pods"]} >= {"host-port"}


def test_last_words(cluster: RealCluster) -> None:
    cluster.wait(lambda: cluster.get("pod", "words")["status"]["phase"] == "Failed")
    statuses = cluster.get("pod", "words")["status"]["containerStatuses"]
    ended = {one["name"]: one["state"]["terminated"] for one in statuses}
    assert {name: (one["exitCode"], one["message"]) for name, one in ended.items()} == {
        "file": (3, "written\n"),
        "log": (4, "logged\n"),
        "volume": (5, "/image/bin/busybox\n/programs/busybox\n"),
    }
    assert cluster.kubectl("logs", "words", "--container=log") == "logged\n"


def test_nothing_is_left_of_a_deleted_pod(cluster: RealCluster) -> None:
    uid = cluster.get("pod", "words")["metadata"]["uid"]
    cluster.kubectl("delete", "pod", "words", "--timeout=60s")

    def is_clean() -> bool:
        return not (
            list(Path("/sys/fs/cgroup").glob(f"*/sextant-*/kubepods/*/pod{uid}"))
            or list((cluster.directory / "logs" / "pods").glob(f"*{uid}"))
            or (cluster.directory / "node" / "pods" / uid).exists()
            or uid in Path("/proc/self/mounts").read_text()
        )

    # the object of a pod that is over goes at once, what it had on the node right after it
    cluster.wait(is_clean, 20)


def test_down_leaves_nothing_in_the_kernel(cluster: RealCluster) -> None:
    uids = [pod["metadata"]["uid"] for pod in cluster.get("pods")["items"]]
    assert any(uid in Path("/proc/self/mounts").read_text() for uid in uids)
    assert CgroupTree().exists(own_cgroup(Layout(cluster.directory)))
    cluster.sextant("down")
    assert not CgroupTree().exists(own_cgroup(Layout(cluster.directory)))
    assert str(cluster.directory) not in Path("/proc/self/mounts").read_text()
    if shutil.which("iptables"):
        assert "sextant0" not in cluster.inside("iptables", "-S")


def test_the_next_up_goes_on_from_there(cluster: RealCluster) -> None:
    """Pods were ended as a machine's shutdown ends them; what is over is over, and its logs can be read."""
    cluster.sextant("up", "--detach")
    cluster.wait(lambda: cluster.get("pod", "once")["status"]["phase"] == "Failed")
    once = cluster.get("pod", "once")["status"]["containerStatuses"][0]
    assert (once["restartCount"], once["state"]["terminated"]["exitCode"]) == (0, 5)
    assert cluster.kubectl("logs", "once") == "begun\nhook\nsaved\n"
    assert cluster.get("pod", "done")["status"]["phase"] == "Succeeded"
    assert cluster.kubectl("logs", "done") == "all of it\n"
    # Until the node has reported on its pods, the Deployment has its status from before the stop.
    restarted = "--for=jsonpath={.status.containerStatuses[0].restartCount}=1"
    cluster.kubectl("wait", "pods", "--selector=app=web", restarted, "--timeout=90s")
    cluster.kubectl("rollout", "status", "deployment/web", "--timeout=90s")
    for pod in cluster.get("pods", "--selector=app=web")["items"]:
        main = pod["status"]["containerStatuses"][0]
        assert main["restartCount"] == 1
        assert "lastState" in main
        assert cluster.kubectl("logs", pod["metadata"]["name"], "--container=setup") == "setup\n"
