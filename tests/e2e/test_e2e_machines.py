"""Three machines, each a network namespace. ``SEXTANT_LONG=1`` also cuts one off."""

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from sextant._cluster.layout import Layout
from sextant._cluster.wiring.identity import node_kubeconfig
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.kube.client.kubeconfig import load_file, single_user, write
from tests.support.agent_restart import resolve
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
from tests.support.effort import LONG, long_test

pytestmark = [*needs_node, *needs_kubectl, pytest.mark.timeout(900)]
RANGES = ("--cluster-cidr", "10.32.0.0/14", "--service-cidr", "10.43.0.0/20")


def succeed(machine: Cluster, command: str, *arguments: str) -> str:
    done = machine.sextant(command, *arguments, timeout=200)
    assert done.code == 0, done.err + machine.logs()
    return done.out


@pytest.fixture
def machines(tmp_path: Path) -> Iterator[list[Cluster]]:
    with ExitStack() as stack:
        switch = stack.enter_context(network_namespace())
        if subprocess.run(
            [*switch, "ip", "link", "add", "probe", "type", "vxlan", "id", "9", "dstport", "9"], check=False
        ).returncode:
            pytest.skip("this kernel has no VXLAN")
        subprocess.run([*switch, "ip", "link", "add", "lan", "up", "type", "bridge"], check=True)
        found = []
        for number in (1, 2, 3):
            machine = Cluster(tmp_path / str(number), stack.enter_context(network_namespace()))
            machine.root.mkdir()
            cable = (
                f"ip link add port{number} master lan up type veth peer name eth0 netns "
                f"{machine.prefix[1].split('/')[2]}"
            )
            subprocess.run([*switch, *cable.split()], check=True)
            assert (
                machine.run(["sh", "-c", f"ip address add 192.0.2.{number}/24 dev eth0 && ip link set eth0 up"]).code
                == 0
            )
            stack.callback(succeed, machine, "down")
            found.append(machine)
        yield found


def test_machines_join_and_their_pods_reach_each_other(machines: list[Cluster], tmp_path: Path) -> None:
    first, second, third = machines
    first.start("--only", "node", "--node-name", "n1", "--advertise-address", "192.0.2.1", *RANGES)
    command = succeed(first, "token create", "--print-join-command")
    words = command.split()[2:]
    shown = command.replace(words[2], "TOKEN").replace(words[-1], "sha256:HASH")
    assert_shown("add-machines.md", "sextant token create --print-join-command", shown)
    assert "are pinned" in second.sextant("join", *words[:-1], "sha256:" + "0" * 64, timeout=100).err
    succeed(second, "join", *words, "--node-name", "n2")
    succeed(third, "join", *words, "--node-name", "n3")
    assert load_file(second.kubeconfig).client_config().server == "https://127.0.0.1:6444"
    assert words[2][:6] in succeed(first, "token list")
    succeed(first, "token delete", words[2])
    subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", tmp_path / "hello.tar"], check=True)
    kubectl = Kubectl(first, "default")
    for number, machine in enumerate(machines, 1):
        succeed(machine, "image load", str(tmp_path / "hello.tar"))
        run_server(kubectl, f"p{number}", f"n{number}")
    kubectl.ok("create service clusterip web --tcp 80")
    kubectl.ok("wait --for=condition=Ready pod --all --timeout=100s", timeout=120)
    assert_shown("add-machines.md", "sextant get nodes", kubectl.ok("get nodes"))
    addresses = kubectl.path("pods", "{.items[*].status.podIP}").split()
    assert addresses == ["10.32.0.2", "10.34.0.2", "10.34.1.2"]
    asked = "; ".join(f"timeout 10 wget -qO- {address}" for address in addresses)
    until(lambda: kubectl("exec p2 -- sh -c", asked).out.split() == ["p1", "p2", "p3"], what="three listening servers")
    assert addresses[1] in kubectl.ok("logs p3"), "the source address is kept"
    assert int(kubectl.ok("exec p3 -- sh -c", f"timeout 20 wget -qO- {addresses[0]}/big | wc -c")) == 1 << 20
    until(lambda: served_by(kubectl) == {"p1", "p2", "p3"}, 60)
    kubectl.ok("exec p3 -- nc -w 10 kubernetes 443 -e true")
    if LONG:
        cut_off_and_bring_back(kubectl, third)


@long_test
def test_the_output_of_a_joined_machines_pod_outlives_it(machines: list[Cluster], tmp_path: Path) -> None:
    first, second, _ = machines
    first.start("--only", "node,telemetry", "--node-name", "n1", "--advertise-address", "192.0.2.1")
    succeed(second, "join", *succeed(first, "token create", "--print-join-command").split()[2:], "--node-name", "n2")
    subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", tmp_path / "hello.tar"], check=True)
    succeed(second, "image load", str(tmp_path / "hello.tar"))
    kubectl, script = Kubectl(first, "default"), "trap 'echo bye; exit' TERM; echo hello; sleep inf & wait"
    spec = {"nodeName": "n2", "containers": [{"name": "c", "image": IMAGE, "command": ["sh", "-c", script]}]}
    kubectl.apply(json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "far"}, "spec": spec}))
    until(lambda: kubectl.ok_json("get --raw /telemetry/v1/logs?query=node:n2")["logs"], 120)
    kubectl.ok("delete pod far", timeout=100)
    until(lambda: first.run([sys.executable, "-m", "sextant", "logs", "far"]).out == "hello\nbye\n")


@long_test
def test_a_running_node_renews_its_certificates(machines: list[Cluster], tmp_path: Path) -> None:
    first, second, _ = machines
    succeed(first, "up", "--detach", "--only", "node", "--node-name", "n1", "--advertise-address", "192.0.2.1")
    words = succeed(first, "token create", "--print-join-command").split()[2:]
    succeed(second, "join", *words, "--node-name", "n2")
    subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", tmp_path / "hello.tar"], check=True)
    succeed(second, "image load", str(tmp_path / "hello.tar"))
    kubectl = Kubectl(first, "default")
    run_server(kubectl, "p", "n2")
    kubectl.ok("wait --for=condition=Ready pod/p --timeout=100s", timeout=120)
    layout = Layout(second.data_dir)
    serving = (layout.pki / "node-n2.crt").read_bytes()
    make_due_in_a_minute(node_kubeconfig(layout), Layout(first.data_dir).pki / "ca.key")
    assert second.run(["sh", "-c", f"kill {second.pid_of('node')}"]).code == 0

    def has_renewed_while_dns_answers() -> bool:
        netns = Path(second.prefix[1].removeprefix("--net="))
        assert resolve(netns, "10.96.0.10", "kubernetes.default.svc.cluster.local") == ["10.96.0.1"]
        return "ready:" in (layout.logs / "node.log").read_text().partition("were renewed")[2]

    until(has_renewed_while_dns_answers, 200)
    assert (layout.pki / "node-n2.crt").read_bytes() != serving
    until(lambda: kubectl("exec p -- hostname").lines == ["p"], 60)
    assert kubectl.path("pod p", "{.status.containerStatuses[0].restartCount}") == "0"


@long_test
def test_a_worker_reports_its_backups_outlives_a_rebuild_and_is_removed(machines, tmp_path):
    def failed_backups():
        alerts = first.run(["curl", "-s", "--noproxy", "*", "127.0.0.1:9090/api/v1/alerts"]).json["data"]["alerts"]
        return [alert["labels"]["node"] for alert in alerts if alert["labels"]["alertname"] == "BackupFailed"]

    first, second, _ = machines
    first.start("--only", "node,metrics", "--node-name", "n1", "--advertise-address", "192.0.2.1")
    succeed(second, "join", *succeed(first, "token create", "--print-join-command").split()[2:], "--node-name", "n2")
    (second.data_dir / "backup.yaml").write_text("keep: 0")
    subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", tmp_path / "hello.tar"], check=True)
    succeed(second, "image load", str(tmp_path / "hello.tar"))
    succeed(first, "backup", archive := str(tmp_path / "backup.tar"))
    run_server(kubectl := Kubectl(first, "default"), "lost", "n2")
    kubectl.ok("wait --for=condition=Ready pod/lost --timeout=100s", timeout=120)
    lost = Layout(second.data_dir).node / "pods" / kubectl.path("pod lost", "{.metadata.uid}")
    assert (until(failed_backups, 120), lost.exists()) == (["n2"], True)

    for words in (["down"], ["forget", "--yes"], ["restore", archive], ["up", "--detach"]):
        succeed(first, *words)
    run_server(kubectl, "new", "n2")
    kubectl.ok("wait --for=condition=Ready pod/new --timeout=100s", timeout=120)
    until(lambda: not lost.exists(), 120, "the worker ends the pod that the backup lacks")

    removed = first.sextant("node remove -y", "n2", timeout=200)
    assert removed.code == 0, removed.err
    assert_shown("add-machines.md", "sextant node remove -y n2", removed.out + removed.err)
    until(lambda: "certificate revoked" in (Layout(second.data_dir).logs / "node.log").read_text(), 60)
    assert kubectl.path("nodes", "{.items[*].metadata.name}") == "n1"


def make_due_in_a_minute(kubeconfig: Path, authority_key: Path) -> None:
    config = load_file(kubeconfig).client_config()
    old = x509.load_pem_x509_certificate(config.cert_data)
    due, day = datetime.fromtimestamp(SystemClock().now() + 60, UTC), timedelta(days=1)
    builder = x509.CertificateBuilder(
        old.issuer, old.subject, old.public_key(), 1, due - 4 * day, due + day, list(old.extensions)
    )
    aged = builder.sign(serialization.load_pem_private_key(authority_key.read_bytes(), None), hashes.SHA256())
    pem = aged.public_bytes(serialization.Encoding.PEM)
    write(kubeconfig, single_user(config.server, "node", config.ca_data, pem, config.key_data))


def run_server(kubectl: Kubectl, name: str, node: str) -> None:
    script = "cd /tmp; hostname >index.html; head -c 1048576 /dev/zero >big; exec httpd -fv"
    impatient = {
        "key": "node.kubernetes.io/unreachable",
        "operator": "Exists",
        "effect": "NoExecute",
        "tolerationSeconds": 1,
    }
    spec = {"nodeName": node, "terminationGracePeriodSeconds": 1, "tolerations": [impatient]}
    kubectl.ok(
        f"run {name} --image {IMAGE} -l app=web --overrides",
        json.dumps({"spec": spec}),
        "--command",
        "--",
        "sh",
        "-c",
        script,
    )


def served_by(kubectl: Kubectl) -> set[str]:
    return set(
        kubectl(
            "exec p2 -- sh -c", "for i in $(seq 20); do timeout 5 wget -qO- web || { echo lost; break; }; done"
        ).lines
    )


def cut_off_and_bring_back(kubectl: Kubectl, machine: Cluster) -> None:
    machine.run(["ip", "link", "set", "eth0", "down"])
    kubectl.ok("wait pod/p3 --for=jsonpath={.metadata.deletionTimestamp} --timeout=180s", timeout=200)
    until(lambda: served_by(kubectl) == {"p1", "p2"}, 60)
    machine.run(["ip", "link", "set", "eth0", "up"])
    kubectl.ok("wait pod/p3 --for=delete --timeout=180s", timeout=200)
    until(lambda: "unreachable" not in kubectl.path("node n3", "{.spec.taints}"), 120)
    run_server(kubectl, "p4", "n3")
    until(lambda: served_by(kubectl) == {"p1", "p2", "p4"}, 120)
