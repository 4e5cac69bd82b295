"""A node on a machine as companies hand them out: with Docker's firewall, systemd-resolved and a registry of their own.

The machine is a network and a mount namespace, without a way out.
"""

import json
import os
import shlex
import subprocess
import sys
from base64 import b64encode
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.clusters import CHECKOUT, IMAGE, Cluster, Kubectl, Lines, needs_kubectl, needs_node, until
from tests.support.effort import long_test
from tests.support.peers import needs_peer

PYTHON = "/usr/bin/python3"
MACHINE = """
ip link set lo up
ip address add 192.0.2.1/32 dev lo
resolver=$(readlink -f /etc/resolv.conf)
mount -t tmpfs none /run
mkdir -p /run/systemd/resolve "$(dirname "$resolver")"
printf 'nameserver 192.0.2.1\\nsearch corp.example\\n' >/run/systemd/resolve/resolv.conf
printf 'nameserver 127.0.0.53\\nsearch corp.example\\n' >/run/stub
[ -e "$resolver" ] || touch "$resolver"
mount --bind /run/stub "$resolver"
iptables -P FORWARD DROP
iptables -N DOCKER-USER
iptables -I FORWARD -j DOCKER-USER
echo ready
exec sleep infinity
"""
UDP_SERVER = """
import socket
server = socket.socket(type=socket.SOCK_DGRAM)
server.bind(("", 5353))
while True:
    server.sendto(socket.gethostname().encode(), server.recvfrom(9)[1])
"""
UDP_CLIENT = """
import contextlib, socket, sys, time
client = socket.socket(type=socket.SOCK_DGRAM)
client.connect((sys.argv[1], int(sys.argv[2])))
client.settimeout(0.5)
while True:
    with contextlib.suppress(OSError):
        client.send(b"?")
        print(client.recv(99).decode(), flush=True)
    time.sleep(0.2)
"""
REGISTRY = """
import base64, http.server
class Refusing(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        print(base64.b64decode(self.headers.get("Authorization", "")[6:]).decode(), flush=True)
        self.send_response(401)
        self.send_header("WWW-Authenticate", 'Basic realm="r"')
        self.send_header("Content-Length", "0")
        self.end_headers()
    do_HEAD = do_GET
server = http.server.ThreadingHTTPServer(("127.0.0.1", 5000), Refusing)
print("ready", flush=True)
server.serve_forever()
"""

pytestmark = [
    *needs_kubectl,
    *needs_node,
    pytest.mark.timeout(300),
    long_test,
    needs_peer("iptables", PYTHON),
]


@pytest.fixture(scope="module")
def kube(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Kubectl]:
    root = tmp_path_factory.mktemp("company")
    with Cluster(root).running(["unshare", "--net", "--mount", "sh", "-ec", MACHINE]) as holder:
        assert holder.stdout.readline() == "ready\n", holder.stderr.read()
        cluster = Cluster(root, ["nsenter", f"--target={holder.pid}", "--net", "--mount"])
        try:
            cluster.start("--only", "node")
            # only the test of the firewall is to fail for it
            forward(cluster, "ACCEPT")
            subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", root / "hello.tar"], check=True)
            assert cluster.sextant("image load", str(root / "hello.tar")).code == 0
            yield Kubectl(cluster, "default")
        finally:
            cluster.stop()


def forward(cluster: Cluster, policy: str) -> None:
    assert cluster.run(["iptables", "-P", "FORWARD", policy]).code == 0


def create(kube: Kubectl, kind: str, name: str, **fields: Any) -> None:
    metadata = {"name": name, "labels": {"app": name}}
    kube.apply(json.dumps({"apiVersion": "v1", "kind": kind, "metadata": metadata, **fields}))


def pod(kube: Kubectl, name: str, script: str = "exec /hello", container: dict | None = None, **spec: Any) -> None:
    main = {"name": "main", "image": IMAGE, "command": ["sh", "-c", script], **(container or {})}
    usual = {"containers": [main], "restartPolicy": "Never", "terminationGracePeriodSeconds": 1}
    create(kube, "Pod", name, spec=usual | spec)


def output(kube: Kubectl, name: str, script: str, **spec: Any) -> str:
    pod(kube, name, script, **spec)
    until(lambda: kube.path(f"pod {name}", "{.status.phase}") in {"Succeeded", "Failed"}, what=f"{name} ends")
    return kube.ok(f"logs {name}")


def test_pods_reach_each_other_through_dockers_firewall(kube: Kubectl) -> None:
    pod(kube, "web", container={"readinessProbe": {"tcpSocket": {"port": 8080}, "periodSeconds": 1}})
    kube.ok("wait pod/web --for=condition=Ready")
    fetch = f"timeout 10 wget -qO- {kube.path('pod web', '{.status.podIP}')}:8080; true"
    assert "Hello" in output(kube, "unhindered", fetch)
    forward(kube.cluster, "DROP")
    try:
        assert "Hello" in output(kube, "behind-firewall", fetch)
    finally:
        forward(kube.cluster, "ACCEPT")


@pytest.mark.parametrize(
    ("name", "spec", "line"),
    [
        ("stub", {"dnsPolicy": "Default"}, "nameserver 192.0.2.1"),
        ("search", {}, "search default.svc.cluster.local svc.cluster.local cluster.local corp.example"),
        ("ndots", {"dnsConfig": {"options": [{"name": "ndots", "value": "1"}]}}, "options ndots:1"),
    ],
)
def test_the_resolver_of_a_pod(kube: Kubectl, name: str, spec: dict, line: str) -> None:
    assert line in output(kube, name, "cat /etc/resolv.conf", **spec).splitlines()


def test_the_host_name_may_be_the_full_one(kube: Kubectl) -> None:
    said = output(kube, "full", "hostname", subdomain="s", setHostnameAsFQDN=True)
    assert said == "full.s.default.svc.cluster.local\n"


def test_the_status_names_the_image_that_was_asked_for(kube: Kubectl) -> None:
    output(kube, "named", "true")
    assert kube.path("pod named", "{.status.containerStatuses[0].image}") == IMAGE


def test_a_container_that_writes_beyond_its_limit_is_evicted(kube: Kubectl) -> None:
    limited = {"resources": {"limits": {"ephemeral-storage": "20Mi"}}}
    pod(kube, "writer", "dd if=/dev/zero of=/large bs=1M count=50; sleep 1000", limited)
    kube.ok("wait pod/writer --for=jsonpath={.status.reason}=Evicted --timeout=60s", timeout=90)


@pytest.mark.parametrize("name", ["no-claim", "no-class"])
def test_a_pod_waits_for_its_claim(kube: Kubectl, name: str) -> None:
    if name == "no-class":
        size = {"requests": {"storage": "1Mi"}}
        claim = {"storageClassName": "missing", "accessModes": ["ReadWriteOnce"], "resources": size}
        create(kube, "PersistentVolumeClaim", name, spec=claim)
    pod(kube, name, volumes=[{"name": "v", "persistentVolumeClaim": {"claimName": name}}])
    events = f"events --field-selector involvedObject.kind=Pod,involvedObject.name={name}"
    assert set(until(lambda: kube.path(events, "{.items[*].reason}").split())) == {"FailedScheduling"}
    assert kube.path(f"pod {name}", "{.status.phase}{.spec.nodeName}") == "Pending"


@pytest.mark.parametrize(
    ("name", "address", "port"),
    [("service", "10.96.0.53", 53), ("node-port", "192.0.2.1", 30053), ("host-port", "192.0.2.1", 5353)],
)
def test_a_udp_client_follows_a_replaced_pod(kube: Kubectl, name: str, address: str, port: int) -> None:
    ports = [{"protocol": "UDP", "port": 53, "targetPort": 5353, "nodePort": 30053}]
    service = {"type": "NodePort", "clusterIP": "10.96.0.53", "selector": {"app": name}, "ports": ports}
    create(kube, "Service", "udp", spec=service)
    shared = [one for one in ("usr", "lib", "lib64") if Path("/", one).exists()]
    volumes = [{"name": one, "hostPath": {"path": os.path.realpath(f"/{one}")}} for one in shared]
    server = {
        "volumeMounts": [{"name": one, "mountPath": f"/{one}", "readOnly": True} for one in shared],
        "ports": [{"protocol": "UDP", "containerPort": 5353, "hostPort": 5353}],
    }
    start = shlex.join(["exec", PYTHON, "-c", UDP_SERVER])
    try:
        pod(kube, name, start, server, volumes=volumes, hostname="first")
        kube.ok(f"wait pod/{name} --for=condition=Ready")
        until(lambda: name in kube.path("endpoints udp", "{.subsets[*].addresses}"))
        with kube.cluster.running([sys.executable, "-c", UDP_CLIENT, address, str(port)]) as client:
            answers = Lines(client).seen
            until(lambda: "first\n" in answers, 40, "the first pod answers")
            kube.ok(f"delete pod {name}")
            pod(kube, name, start, server, volumes=volumes, hostname="second")
            until(lambda: "second\n" in answers, 40, "the second pod answers")
    finally:
        kube.ok(f"delete pod {name}")


def test_every_pull_secret_that_matches_is_tried(kube: Kubectl) -> None:
    users = {"old": "127.0.0.1:5000", "new": "127.0.0.1:5000", "glob": "*.0.0.1:5000"}
    for user, host in users.items():
        logins = json.dumps({"auths": {host: {"username": user, "password": "x"}}})
        data = {".dockerconfigjson": b64encode(logins.encode()).decode()}
        create(kube, "Secret", user, type="kubernetes.io/dockerconfigjson", data=data)
    with kube.cluster.running([sys.executable, "-c", REGISTRY]) as registry:
        shown = Lines(registry).seen
        until(lambda: shown)
        secrets = [{"name": user} for user in users]
        pod(kube, "private", container={"image": "127.0.0.1:5000/app:1"}, imagePullSecrets=secrets)
        until(lambda: "Pull" in kube.path("pod private", "{.status.containerStatuses[*].state.waiting.reason}"))
    assert {line.partition(":")[0] for line in shown if ":" in line} == set(users)


def test_an_address_of_no_service_is_refused_here(kube: Kubectl) -> None:
    connect = "import socket; socket.create_connection(('10.96.7.7', 80), 20)"
    assert "No route to host" in kube.cluster.run([sys.executable, "-c", connect]).err


def test_a_second_cluster_starts_as_the_help_says(kube: Kubectl, tmp_path: Path) -> None:
    (line,) = (one for one in kube.cluster.sextant("up --help").lines if "a second cluster" in one)
    second = Cluster(tmp_path, kube.cluster.prefix)
    try:
        second.start(*line.partition("--data-dir ./c")[2].partition("a second cluster")[0].split())
    finally:
        second.stop()


@pytest.fixture(scope="module")
def diaries(kube: Kubectl, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Where a pod has written what happened to it during ``down`` and ``up``."""
    directory = tmp_path_factory.mktemp("diaries")
    script = "trap 'echo TERM >>/d/ends; exit 5' TERM; echo begun >>/d/starts; while true; do sleep 0.2; done"
    container = {
        "volumeMounts": [{"name": "d", "mountPath": "/d"}],
        "lifecycle": {"preStop": {"exec": {"command": ["sh", "-c", "echo preStop >>/d/ends"]}}},
    }
    volumes = [{"name": "d", "hostPath": {"path": str(directory)}}]
    (directory / "ends").touch()
    pod(kube, "once", script, container, volumes=volumes, terminationGracePeriodSeconds=20)
    pod(kube, "always", "echo earlier; exec sleep 1000", restartPolicy="Always")
    kube.ok("wait pod/once pod/always --for=condition=Ready")
    output(kube, "done", "echo all of it")
    kube.cluster.stop()
    kube.cluster.start()
    output(kube, "afterwards", "sleep 5")
    return directory


def test_down_asks_pods_to_end(diaries: Path) -> None:
    assert (diaries / "ends").read_text() == "preStop\nTERM\n"


def test_a_pod_that_never_restarts_is_not_run_again(kube: Kubectl, diaries: Path) -> None:
    assert (diaries / "starts").read_text() == "begun\n"
    kube.ok("wait pod/once --for=jsonpath={.status.phase}=Failed")


@pytest.mark.usefixtures("diaries")
@pytest.mark.parametrize(("asked", "text"), [("done", "all of it\n"), ("always --previous", "earlier\n")])
def test_logs_outlive_a_restart(kube: Kubectl, asked: str, text: str) -> None:
    assert kube.ok(f"logs {asked}") == text
