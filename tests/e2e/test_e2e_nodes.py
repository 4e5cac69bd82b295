"""``up --nodes 3`` on a machine that is a network namespace, with a second namespace as its LAN."""

import json
import os
import signal
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

from sextant._cluster.layout import Layout
from sextant._cluster.supervision.process_status import load_states
from tests.support.clusters import (
    CHECKOUT,
    IMAGE,
    KUBECTL,
    Cluster,
    Kubectl,
    needs_kubectl,
    needs_node,
    network_namespace,
    until,
)

pytestmark = [*needs_node, *needs_kubectl, pytest.mark.long, pytest.mark.timeout(1800)]
NODES = ["box", "box-2", "box-3"]
FIREWALL = """table ip filter {
  chain INPUT { type filter hook input priority 0; policy drop; iifname != "sextant*" accept; }
}"""
"""It refuses what comes from pods and further nodes, unless the cluster lets it through."""
SERVE = "trap exit TERM; mkdir -p /www; hostname > /www/index.html; httpd -f -v -p 80 -h /www & wait"
WEB = f"""
apiVersion: v1
kind: ConfigMap
metadata: {{name: sextant-ports, namespace: kube-system}}
data: {{loopback: default 7001}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{name: web}}
spec:
  replicas: 3
  selector: {{matchLabels: {{app: web}}}}
  template:
    metadata: {{labels: {{app: web}}, annotations: {{sextant.dev/node-loopback-ports: "7001"}}}}
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - {{topologyKey: kubernetes.io/hostname, labelSelector: {{matchLabels: {{app: web}}}}}}
      containers:
      - {{name: web, image: "{IMAGE}", imagePullPolicy: Never, command: [sh, -c, "{SERVE}"]}}
---
apiVersion: v1
kind: Service
metadata: {{name: web}}
spec: {{type: LoadBalancer, selector: {{app: web}}, ports: [{{port: 9000, targetPort: 80}}]}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{name: data}}
spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1Mi}}}}}}
---
apiVersion: v1
kind: Pod
metadata: {{name: writer}}
spec:
  nodeSelector: {{kubernetes.io/hostname: box-2}}
  restartPolicy: Never
  hostNetwork: true
  volumes: [{{name: data, persistentVolumeClaim: {{claimName: data}}}}]
  containers:
  - name: writer
    image: "{IMAGE}"
    command: [sh, -c, "wget -qO /data/catalog 127.0.0.1:5000/v2/_catalog"]
    volumeMounts: [{{name: data, mountPath: /data}}]
"""
NAMES_ITS_CLIENT = """
import socket, sys
server = socket.create_server((sys.argv[1], int(sys.argv[2])))
while True:
    connection, (peer, _) = server.accept()
    connection.sendall(peer.encode())
    connection.close()
"""


@pytest.fixture
def machine_and_lan(tmp_path):
    with network_namespace() as own, network_namespace() as other:
        machine, lan = Cluster(tmp_path, own), Cluster(tmp_path, other)
        shell(machine, f"ip link add eth0 up type veth peer name eth0 netns {other[1].split('/')[2]}")
        shell(machine, "ip address add 192.0.2.1/24 dev eth0")
        shell(lan, "ip address add 192.0.2.2/24 dev eth0 && ip link set eth0 up")
        try:
            yield machine, lan
        finally:
            succeed(machine, "down")


def shell(machine, command):
    done = machine.run(["sh", "-c", command])
    assert done.code == 0, done.err
    return done.out


def succeed(machine, command, *arguments):
    done = machine.sextant(command, *arguments, timeout=400)
    assert done.code == 0, done.out + done.err + machine.logs()
    return done.out + done.err


def web_pods(kubectl):
    """Return the ready pods' names and addresses, by node."""
    return {
        pod["spec"]["nodeName"]: (pod["metadata"]["name"], pod["status"]["podIP"])
        for pod in kubectl.get("pods -l app=web")["items"]
        if any(status["ready"] for status in pod["status"].get("containerStatuses", ()))
    }


def answering(machine, address="127.0.0.1"):
    """Return the pods that answer at the LoadBalancer's port."""
    calls = f"for _ in $(seq 30); do timeout 3 busybox wget -qO- {address}:9000; done"
    return set(machine.run(["sh", "-c", calls], timeout=120).lines)


def agent(machine, name):
    return next(state for state in load_states(Layout(machine.data_dir).parts_file) if state.name == name)


def test_three_nodes_on_one_machine(machine_and_lan, tmp_path):
    machine, lan = machine_and_lan
    kubectl = Kubectl(machine, "default")
    assert machine.run(["nft", "-f", "-"], stdin=FIREWALL).code == 0
    flags = ("--only", "node,registry", "--node-name", "box", "--publish", "192.0.2.1")
    succeed(machine, "up", "--detach", *flags, "--nodes", "3")
    assert kubectl.path("nodes", "{.items[*].metadata.name}").split() == NODES

    subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", tmp_path / "hello.tar"], check=True)
    succeed(machine, "image load", str(tmp_path / "hello.tar"))
    assert machine.run([KUBECTL, "apply", "-f", "-"], stdin=WEB).code == 0
    until(lambda: len(web_pods(kubectl)) == 3, 200, "a pod on each node")
    check_separation_and_sharing(machine, kubectl)
    check_network(machine, lan, kubectl)
    check_failures(machine, kubectl)

    kubectl.ok("drain box-3 --timeout=100s", timeout=120)
    assert set(web_pods(kubectl)) == {"box", "box-2"}
    kubectl.ok("uncordon box-3")
    check_down_and_up(machine, kubectl)

    succeed(machine, "down")
    assert "node box-2 cannot be removed" in machine.sextant("up", "--detach", "--nodes", "1").err
    assert "add --yes" in machine.sextant("up", "--detach", "--nodes", "2").err
    assert "node box-3 is removed" in succeed(machine, "up", "--detach", "--nodes", "2", "--yes")
    assert kubectl.path("nodes", "{.items[*].metadata.name}").split() == NODES[:2]
    assert [path.name for path in (machine.data_dir / "nodes").iterdir()] == ["2"]
    succeed(machine, "down")
    succeed(machine, "forget", "--yes")
    assert not machine.data_dir.exists()


def check_separation_and_sharing(machine, kubectl):
    pods = web_pods(kubectl)
    snapshots = [
        json.loads(path.read_text()) for path in machine.data_dir.glob("nodes/*/runtime/snapshots/*/meta.json")
    ]
    assert {snapshot["kind"] for snapshot in snapshots} == {"active"}, "layers are stored once"
    assert not list(machine.data_dir.glob("nodes/*/runtime/content"))
    assert "a container on node box-2 uses it" in machine.sextant("image rm", IMAGE).err
    records = machine.data_dir.glob("**/runtime/state/containers/*.json")
    assert len({json.loads(record.read_text())["cgroups_path"].split("/")[1] for record in records}) == 3
    kubectl.ok("wait --for=jsonpath={.status.phase}=Succeeded pod/writer --timeout=100s", timeout=120)
    (written,) = machine.data_dir.glob("nodes/2/node/volumes/*/catalog")
    assert json.loads(written.read_text()) == {"repositories": []}, "the machine's loopback is reached"
    assert pods["box-3"][0] in kubectl.ok("get --raw /api/v1/nodes/box-3/proxy/stats/summary")


def check_network(machine, lan, kubectl):
    pods = web_pods(kubectl)
    names, (caller, caller_address) = [pods[node][0] for node in NODES], pods["box-2"]
    calls = "; ".join(f"timeout 10 wget -qO- {pods[node][1]}" for node in NODES)
    until(lambda: kubectl(f"exec {caller} -- sh -c", calls).out.split() == names, what="calls across nodes")
    assert caller_address in kubectl.ok(f"logs {names[2]}"), "the source address is kept"
    assert kubectl.ok(f"exec {caller} -- wget -qO- web:9000").strip() in names
    kubectl.ok(f"exec {caller} -- nc -w 10 kubernetes 443 -e true")
    until(lambda: answering(machine) == set(names), what="every pod answers on loopback")
    with kubectl.running(f"port-forward {names[2]} 9001:80"):
        until(lambda: machine.run(["busybox", "wget", "-qO-", "127.0.0.1:9001"]).lines == names[2:])
    with lan.running([sys.executable, "-c", NAMES_ITS_CLIENT, "192.0.2.2", "7000"]):
        until(lambda: kubectl(f"exec {caller} -- nc -w 5 192.0.2.2 7000").out == "192.0.2.1", what="a way out")
    with machine.running([sys.executable, "-c", NAMES_ITS_CLIENT, "127.0.0.1", "7001"]):
        until(lambda: kubectl(f"exec {caller} -- nc -w 5 127.0.0.1 7001").out == "127.0.0.1", what="its loopback")
    until(lambda: answering(lan, "192.0.2.1") == set(names), what="every pod answers at the published address")

    node_port = kubectl.path("service/web", "{.spec.ports[0].nodePort}")
    assert shell(machine, f"busybox wget -qO- 10.89.255.2:{node_port}").strip() in names
    shell(lan, "ip route add 10.88.0.0/15 via 192.0.2.1")
    assert shell(lan, f"busybox wget -qO- 192.0.2.1:{node_port}").strip() in names
    for target in (f"10.89.255.2:{node_port}", caller_address):
        assert lan.run(["timeout", "2", "busybox", "wget", "-qO-", target]).code, f"the LAN reaches {target}"


def check_failures(machine, kubectl):
    pods, killed = web_pods(kubectl), agent(machine, "node-2").pid
    os.kill(killed, signal.SIGKILL)
    until(lambda: agent(machine, "node-2").restarts == 1 and agent(machine, "node-2").phase == "ready", 200)
    assert web_pods(kubectl) == pods

    succeed(machine, "node stop", "box-3")
    assert "node-3 is missing: it was stopped on request" in succeed(machine, "status")
    assert machine.run(["timeout", "2", "busybox", "wget", "-qO-", pods["box-3"][1]]).code
    succeed(machine, "node start", "box-3")
    until(lambda: kubectl(f"exec {pods['box-3'][0]} -- wget -qO- {pods['box'][1]}").code == 0, 200, "its pod is back")


def check_down_and_up(machine, kubectl):
    archive = machine.root / "backup.tar"
    succeed(machine, "backup", str(archive))
    with tarfile.open(archive) as backup:
        assert any(Path(name).match("nodes/2/node/volumes/*/catalog") for name in backup.getnames())
    succeed(machine, "down")
    assert [link["ifname"] for link in json.loads(shell(machine, "ip -json link"))] == ["lo", "eth0"]
    assert shell(machine, "nft list tables") == "table ip filter\n"
    assert shell(machine, "nft list ruleset").count("sextant") == FIREWALL.count("sextant")
    assert str(machine.data_dir) not in Path("/proc/self/mountinfo").read_text()
    succeed(machine, "up", "--detach")
    assert "ready" in succeed(machine, "status")
    until(lambda: len(web_pods(kubectl)) == 3 and len(answering(machine)) == 3, 200, "a pod on each node again")
