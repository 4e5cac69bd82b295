"""Control planes on their own etcd, each in a network namespace, set up by the documented commands alone."""

import base64
import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from datetime import timedelta
from pathlib import Path

import pytest

from sextant._cluster.layout import Layout
from sextant._cluster.settings import supervisor_pid
from sextant._cluster.supervision.process_status import load_states
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.wire.selfsigned import self_signed
from tests.support.clusters import (
    CHECKOUT,
    IMAGE,
    Cluster,
    Kubectl,
    needs_kubectl,
    needs_node,
    network_namespace,
    until,
)
from tests.support.demos import assert_shown
from tests.support.effort import long_test
from tests.support.etcd_servers import needs_etcd, needs_etcdctl

pytestmark = [*needs_node, *needs_kubectl, needs_etcd, needs_etcdctl, pytest.mark.timeout(1200)]

FIRST = ("--detach", "--ha", "--advertise-address", "192.0.2.1")


@pytest.fixture
def machines(tmp_path: Path) -> Iterator[list[Cluster]]:
    with ExitStack() as stack:
        switch = stack.enter_context(network_namespace())
        subprocess.run([*switch, "ip", "link", "add", "lan", "up", "type", "bridge"], check=True)
        found = []
        for number in (1, 2, 3):
            machine = Cluster(tmp_path / str(number), stack.enter_context(network_namespace()))
            machine.root.mkdir()
            holder = machine.prefix[1].split("/")[2]
            cable = f"ip link add port{number} master lan up type veth peer name eth0 netns {holder}"
            subprocess.run([*switch, *cable.split()], check=True)
            plug = f"ip address add 192.0.2.{number}/24 dev eth0 && ip link set eth0 up"
            assert machine.run(["sh", "-c", plug]).code == 0
            stack.callback(succeed, machine, "down")
            found.append(machine)
        yield found


def succeed(machine: Cluster, command: str, *arguments: str) -> str:
    done = machine.sextant(command, *arguments, timeout=300)
    assert done.code == 0, done.out + done.err + machine.logs()
    return done.out


def refusal(machine: Cluster, command: str, *arguments: str) -> str:
    done = machine.sextant(command, *arguments, timeout=300)
    assert done.code != 0, done.out
    assert "Traceback" not in done.err
    return done.out + done.err


def join_words(machine: Cluster) -> list[str]:
    return succeed(machine, "token create", "--control-plane", "--print-join-command").split()[2:]


def crash(machine: Cluster) -> None:
    layout = Layout(machine.data_dir)
    for pid in filter(None, [supervisor_pid(layout), *(state.pid for state in load_states(layout.parts_file))]):
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
    until(lambda: supervisor_pid(layout) is None)


def write(machine: Cluster, name: str) -> dict:
    """Create a ConfigMap as soon as the cluster takes writes, and return its metadata."""
    kubectl = Kubectl(machine, "default")
    manifest = json.dumps({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}})
    until(lambda: kubectl("apply --server-side --validate=false -f -", stdin=manifest).code == 0, 120)
    return read(machine, name)


def read(machine: Cluster, name: str) -> dict:
    return Kubectl(machine, "default").get(f"configmap {name}")["metadata"]


@pytest.mark.ci
def test_a_cluster_converts_grows_and_outlives_its_first_machine(machines: list[Cluster]) -> None:
    first, second, third = machines
    succeed(first, "up", "--detach", "--only", "control-plane", "--node-name", "cp1")
    before, token = write(first, "before"), Kubectl(first, "default").ok("create token default").strip()
    succeed(first, "up", *FIRST)
    words = join_words(first)
    succeed(second, "join", *words, "--without=node", "--node-name", "cp2")
    succeed(third, "join", *words, "--without=node", "--node-name", "cp3")
    assert "3 of 3 voting members healthy" in succeed(third, "status")
    assert read(third, "before") == before, "the UID and the resourceVersion are kept"
    review = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": token}}
    answer = Kubectl(third, "default").ok_json("create --validate=false -o json -f -", stdin=json.dumps(review))
    assert answer["status"]["authenticated"]
    assert etcd_answers(first, "etcd/client")
    assert not etcd_answers(first, "admin"), "Kubernetes' certificates do not open etcd"

    crash(first)
    after = write(second, "after")
    succeed(second, "member remove -y", "cp1")
    assert "2 of 2 voting members healthy" in succeed(second, "member list")
    assert "would split the cluster" in refusal(second, "member reset", "--yes")

    crash(third)
    until(lambda: "quorum: lost" in second.sextant("member list").out)
    succeed(second, "member reset", "--yes")
    succeed(second, "up", "--detach")
    assert read(second, "after") == after
    assert int(write(second, "alone")["resourceVersion"]) > 10**9, "watchers from before must relist"
    assert "cp2 runs a new cluster" in refusal(third, "member reset", "--yes")
    assert "in a new cluster" in refusal(third, "member list")


def etcd_answers(machine: Cluster, pair: str) -> bool:
    pki = machine.data_dir / "pki"
    tls = [f"--cacert={pki}/etcd/ca.crt", f"--cert={pki}/{pair}.crt", f"--key={pki}/{pair}.key"]
    command = ["store", "get", "/registry/", "--endpoints=https://192.0.2.1:2379", "--dial-timeout=1s", *tls]
    return machine.run([sys.executable, "-m", "sextant", *command]).code == 0


@long_test
def test_joins_are_guarded_and_repeatable_and_machines_are_replaced(machines: list[Cluster]) -> None:
    first, second, third = machines
    succeed(first, "up", *FIRST, "--only", "control-plane", "--node-name", "cp1")
    assert "exclude each other" in stopped_refusal(first, "--store", "")
    words, revoked, early = join_words(first), join_words(first), join_words(first)
    succeed(first, "token delete", revoked[3])
    for token, reason in (
        (words[3].rpartition(".")[0], "a node's token does not suffice"),
        (f"{words[3].rpartition('.')[0]}.{'0' * 64}", "does not decrypt"),
        (revoked[3], "has expired, was deleted"),
    ):
        assert reason in refusal(second, "join", *words[:3], token, *words[4:], "--without=node")
    assert not (second.data_dir / "pki").exists()
    assert "already has the member cp1" in refusal(second, "join", *words, "--without=node", "--node-name", "cp1")
    assert "has not finished joining" in refusal(second, "up", "--detach")
    assert "has not finished joining" in refusal(second, "status")

    two, three = [*words, "--without=node", "--node-name", "cp2"], [*words, "--without=node", "--node-name", "cp3"]
    with second.running([sys.executable, "-m", "sextant", "join", *two, "--data-dir", str(second.data_dir)]):
        until(lambda: "cp1" in (second.data_dir / "etcd/member.json").read_text().partition("peers")[2])
    crash(second)
    succeed(second, "join", *two)
    succeed(third, "join", *three)
    members = until(lambda: "3 of 3" in (listed := first.sextant("member list").out) and listed)
    assert_shown("run-several-control-planes.md", "sextant member list", members)

    succeed(first, "token delete", words[3])
    crash(third)
    succeed(third, "join", *three)  # after a reboot, the token is not needed
    succeed(first, "member remove -y", "cp3")
    until(lambda: "was removed from its cluster" in third.sextant("status").out)
    assert "was removed from its cluster" in refusal(third, "up", "--detach")
    succeed(third, "join", *join_words(second), "--without=node")

    crash(first)
    succeed(first, "forget", "--yes")
    write(second, "without-the-first")
    # the token is older than the members that are left
    replacement = ["192.0.2.2:6443", *early[1:], "--without=node", "--node-name", "cp1"]
    assert "sextant member remove cp1" in refusal(first, "join", *replacement)
    removed = succeed(third, "member remove -y", "192.0.2.1")
    assert_shown("run-several-control-planes.md", "sextant member remove -y cp1", removed)
    succeed(first, "join", *replacement)
    assert "3 of 3 voting members healthy" in succeed(first, "status")


def stopped_refusal(machine: Cluster, *flags: str) -> str:
    machine.stop()
    said = refusal(machine, "up", "--detach", *flags)
    machine.start()
    return said


@long_test
def test_backups_are_taken_and_restored_without_a_quorum(machines: list[Cluster], tmp_path: Path) -> None:
    first, second, third = machines
    succeed(first, "up", *FIRST, "--only", "control-plane", "--node-name", "cp1")
    succeed(second, "join", *join_words(first), "--without=node", "--node-name", "cp2")
    kept = write(first, "kept")
    assert read(second, "kept") == kept
    crash(first)
    crash(second)
    assert "no quorum without cp2" in first.sextant("up", "--detach", timeout=100).err
    succeed(second, "up", "--detach")
    succeed(first, "up", "--detach")
    crash(first)
    until(lambda: "quorum: lost" in second.sextant("member list").out)
    succeed(second, "backup", str(tmp_path / "running.tar"))
    second.stop()
    succeed(second, "backup", str(tmp_path / "stopped.tar"))
    assert "there is a cluster" in refusal(second, "restore", str(tmp_path / "stopped.tar"))
    for archive in ("running.tar", "stopped.tar"):
        third.stop()
        succeed(third, "forget", "--yes")
        succeed(third, "restore", str(tmp_path / archive))
        succeed(third, "up", "--detach", "--advertise-address", "192.0.2.3")
        assert read(third, "kept") == kept
    succeed(first, "join", *join_words(third), "--without=node")  # its old data is of another etcd cluster
    assert read(first, "kept") == kept
    assert "2 of 2 voting members healthy" in succeed(first, "status")


@long_test
def test_pods_outlive_the_conversion_and_every_server_reaches_them(machines: list[Cluster], tmp_path: Path) -> None:
    first, second, _ = machines
    subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", tmp_path / "hello.tar"], check=True)
    ranges = ("--cluster-cidr", "10.32.0.0/14", "--service-cidr", "10.43.0.0/20")
    succeed(first, "up", "--detach", "--only", "node,mesh", "--node-name", "cp1", *ranges)
    pod = run_pod(first, "cp1", tmp_path / "hello.tar")
    succeed(first, "up", *FIRST)
    succeed(second, "join", *join_words(first), "--node-name", "cp2")
    assert run_pod(second, "cp2", tmp_path / "hello.tar")["status"]["podIP"].startswith("10.34.")
    for machine in (first, second):
        for name in ("cp1", "cp2"):
            until(lambda: Kubectl(machine, "default")(f"exec {name} -- hostname").lines == [name])  # noqa: B023
        injected = f"run meshed --image {IMAGE} -l sidecar.istio.io/inject=true --dry-run=server -o json"
        assert "istio-proxy" in Kubectl(machine, "default").ok(injected)
    now = Kubectl(second, "default").get("pod cp1")
    assert (now["metadata"]["uid"], now["status"]["containerStatuses"]) == (
        pod["metadata"]["uid"],
        pod["status"]["containerStatuses"],
    )
    succeed(first, "member remove -y", "cp2")
    until(lambda: supervisor_pid(Layout(second.data_dir)) is None)
    assert Kubectl(first, "default").path("nodes", "{.items[*].metadata.name}") == "cp1"


@long_test
def test_a_workers_pod_is_reached_without_a_node_and_outlives_a_rotation(
    machines: list[Cluster], tmp_path: Path
) -> None:
    first, second, worker = machines
    subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", tmp_path / "hello.tar"], check=True)
    succeed(first, "up", *FIRST, "--only", "node", "--node-name", "cp1")
    succeed(second, "join", *join_words(first), "--without=node", "--node-name", "cp2")
    words = succeed(first, "token create", "--print-join-command").split()[2:]
    assert "Denied: another machine is the node" in refusal(worker, "join", *words, "--node-name", "cp1")
    succeed(worker, "join", *words, "--node-name", "far")
    succeed(worker, "image load", str(tmp_path / "hello.tar"))
    pod = run_pod(first, "far", tmp_path / "hello.tar")
    kubectl = Kubectl(second, "default")
    until(lambda: kubectl("exec far --server https://192.0.2.2:6443 -- hostname").lines == ["far"])
    kubectl.ok("logs far --server https://192.0.2.2:6443")

    for machine, *command in ((first, "certs rotate-ca", "--export"), (second, "certs import")):
        succeed(machine, "down")
        succeed(machine, *command, str(tmp_path / "keys"))
        succeed(machine, "up", "--detach")
        until(lambda: kubectl("exec far -- hostname").lines == ["far"], 120)
    until(lambda: len({(machine.data_dir / "pki/ca.crt").read_bytes() for machine in machines}) == 1, 200)
    until(lambda: "ready:" in (worker.data_dir / "logs/node.log").read_text().partition("CA has changed")[2], 120)
    until(lambda: kubectl("exec far -- hostname").lines == ["far"], 120)
    assert kubectl.get("pod far")["status"]["containerStatuses"] == pod["status"]["containerStatuses"]


EXTENSION = """
import http.server, json, os, ssl, sys

class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        self.answer({"resources": [], "user": self.headers["x-remote-user"]})

    def do_POST(self):
        review = json.loads(self.rfile.read(int(self.headers["content-length"])))
        refusal = {"uid": review["request"]["uid"], "allowed": False, "status": {"message": os.environ["HOSTNAME"]}}
        self.answer(review | {"response": refusal})

    def answer(self, document):
        body = json.dumps(document).encode()
        self.send_response(200)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain(sys.argv[1])
server = http.server.ThreadingHTTPServer(("", 8443), Handler)
server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
server.serve_forever()
"""
EXTENSION_POD = """
apiVersion: v1
kind: Pod
metadata: {{name: on-{node}, labels: {{app: extension}}}}
spec:
  nodeName: {node}
  terminationGracePeriodSeconds: 1
  volumes: [{{name: host, hostPath: {{path: /}}}}]
  containers:
  - name: server
    image: {image}
    command: {command}
    volumeMounts: [{{name: host, mountPath: /host, readOnly: true}}]
    readinessProbe: {{tcpSocket: {{port: 8443}}, periodSeconds: 1}}
"""
EXTENSION_OBJECTS = """
apiVersion: v1
kind: Service
metadata: {{name: extension}}
spec: {{selector: {{app: extension}}, ports: [{{port: 443, targetPort: 8443}}]}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {{name: extension}}
webhooks:
- name: extension.example.com
  admissionReviewVersions: [v1]
  sideEffects: None
  clientConfig: {{caBundle: {bundle}, service: {{namespace: default, name: extension}}}}
  rules: [{{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [limitranges]}}]
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {{name: v1.example.com}}
spec:
  group: example.com
  version: v1
  groupPriorityMinimum: 100
  versionPriority: 100
  caBundle: {bundle}
  service: {{namespace: default, name: extension}}
"""


@long_test
def test_a_control_plane_without_a_node_calls_webhooks_and_aggregated_apis_in_pods(
    machines: list[Cluster], tmp_path: Path
) -> None:
    def deploy(machine: Cluster, node: str) -> None:
        """Run the extension with this machine's Python, since the tests have no image with a TLS server."""
        succeed(machine, "image load", str(tmp_path / "hello.tar"))
        command = ["chroot", "/host", sys.executable, "-S", "-c", EXTENSION, str(tmp_path / "pair.pem")]
        kubectl.apply(EXTENSION_POD.format(node=node, image=IMAGE, command=json.dumps(command)))
        kubectl.ok(f"wait --for=condition=Ready pod/on-{node} --timeout=100s", timeout=120)

    def is_denied_by(pod: str) -> bool:
        manifest = json.dumps({"apiVersion": "v1", "kind": "LimitRange", "metadata": {"name": "limits"}})
        result = kubectl(f"create {nodeless} --dry-run=server --validate=false -f -", stdin=manifest)
        return f"denied the request: {pod}" in result.err

    first, second, worker = machines
    kubectl, nodeless = Kubectl(first, "default"), "--server https://192.0.2.2:6443"
    subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", tmp_path / "hello.tar"], check=True)
    certificate, key = self_signed(
        ["extension.default.svc"], SystemClock().now(), owner="test", valid=timedelta(days=1)
    )
    (tmp_path / "pair.pem").write_bytes(certificate + key)
    succeed(first, "up", *FIRST, "--only", "node", "--node-name", "cp1")
    succeed(second, "join", *join_words(first), "--without=node", "--node-name", "cp2")
    succeed(worker, "join", *succeed(first, "token create", "--print-join-command").split()[2:], "--node-name", "far")
    deploy(worker, "far")
    kubectl.apply(EXTENSION_OBJECTS.format(bundle=base64.b64encode(certificate).decode()))
    until(lambda: is_denied_by("on-far"))
    until(lambda: '"user"' in kubectl(f"get {nodeless} --raw /apis/example.com/v1/things").out)

    deploy(first, "cp1")
    until(lambda: len(kubectl.get("endpoints extension")["subsets"][0]["addresses"]) == 2)
    crash(worker)
    assert all(is_denied_by("on-cp1") for _ in range(6)), "the lost node's endpoint is still listed, and is passed over"


def run_pod(machine: Cluster, node: str, image: Path) -> dict:
    succeed(machine, "image load", str(image))
    kubectl, spec = Kubectl(machine, "default"), {"nodeName": node, "terminationGracePeriodSeconds": 1}
    kubectl.ok(f"run {node} --image {IMAGE} --overrides", json.dumps({"spec": spec}), "--command", "--", "sleep", "1d")
    kubectl.ok(f"wait --for=condition=Ready pod/{node} --timeout=100s", timeout=120)
    return kubectl.get(f"pod {node}")
