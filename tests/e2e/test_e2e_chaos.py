"""``kill -9`` of agent, runtime and monitors while pods come and go: no container is lost, nothing is left.

``SEXTANT_EFFORT`` asks for more kills.
"""

import contextlib
import json
import os
import random
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, save_settings
from sextant._systems.containers.runtime.tasks.monitor_link import running_monitors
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
from tests.support.effort import scaled

KILLS = scaled(3)

pytestmark = [*needs_node, *needs_kubectl, pytest.mark.timeout(300 + 30 * KILLS)]


class Node:
    """Agent and runtime as two processes beside the cluster's control plane."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.root = cluster.data_dir / "runtime"
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.uids: list[str] = []

    def kill(self, part: str) -> None:
        if process := self.processes.pop(part, None):
            process.kill()
            process.wait()

    def restart(self, part: str) -> None:
        self.kill(part)
        data = self.cluster.data_dir
        flags = [f"--container-runtime-endpoint={data}/run/cri.sock"] if part == "node" else []
        log = data / "logs" / f"{part}.log"
        with log.open("a") as file:
            start = file.tell()
            command = [*self.cluster.prefix, sys.executable, "-m", "sextant", "run", part, "--data-dir", data, *flags]
            process = self.processes[part] = subprocess.Popen(command, stderr=file)
        until(lambda: b"ready: " in log.read_bytes()[start:] or process.poll() is not None, 120)
        assert process.poll() is None, self.cluster.logs()

    def monitors(self) -> set[int]:
        return {pid for pid, _ in running_monitors(self.root / "sandboxes")}

    def census(self) -> set[str]:
        """Mounts (which pin the namespaces), links, rules, addresses, cgroups, processes and records."""
        found = [line for line in Path("/proc/self/mounts").read_text().splitlines() if str(self.cluster.root) in line]
        found += self.cluster.run(
            ["sh", "-c", "ip -brief link | cut -d' ' -f1; nft list table ip sextant-pods-sextant0"]
        ).lines
        for pattern in (
            "network/*/*",
            "sandboxes/*",
            "containers/*",
            "snapshots/*",
            "runc/*",
            "state/*/*.json",
            "../node/pods/*",
        ):
            found += self.root.glob(pattern)
        for pattern in ("sextant-*/kubepods/*/pod*", "*/sextant-*/kubepods/*/pod*"):
            found += [group for group in Path("/sys/fs/cgroup").glob(pattern) if group.name[3:] in self.uids]
        for file in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                groups = (file / "cgroup").read_text()
                found += [file] if any(uid in groups for uid in self.uids) else []
        return {*map(str, found), *(f"monitor {pid}" for pid in self.monitors())}

    def create(self, kubectl: Kubectl, number: int) -> None:
        container = {
            "name": "c",
            "image": IMAGE,
            "command": ["sleep", "0.2" if number % 3 == 1 else "inf"],
            "ports": [{"containerPort": 80, "hostPort": 20000 + number}],
        }
        spec = {
            "containers": [container],
            "terminationGracePeriodSeconds": 0,
            "shareProcessNamespace": number % 2 == 1,
            "volumes": [{"name": "v", "emptyDir": {"medium": "Memory"}}],
        }
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": f"p{number}"}, "spec": spec}
        self.uids.append(
            kubectl.ok_json("create --raw /api/v1/namespaces/default/pods -f -", stdin=json.dumps(pod))["metadata"][
                "uid"
            ]
        )


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    with network_namespace() as prefix:
        node = Node(Cluster(tmp_path, prefix))
        save_settings(Layout(node.cluster.data_dir).create(), ClusterSettings(node_name="node-1"))
        try:
            for part in ("control-plane", "runtime", "node"):
                node.restart(part)
            yield node
        finally:
            for part in list(node.processes):
                node.kill(part)
            node.cluster.stop()


@pytest.mark.long
def test_kills_lose_no_container_and_leak_nothing(node: Node, tmp_path: Path) -> None:
    kubectl, chance = Kubectl(node.cluster, "default"), random.Random(1)
    subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", tmp_path / "hello.tar"], check=True)
    assert node.cluster.sextant("image load", str(tmp_path / "hello.tar")).code == 0
    node.create(kubectl, 0)
    kubectl.ok("wait --for=condition=Ready pod/p0 --timeout=100s", timeout=120)
    before, spared = node.census(), node.monitors()
    victims = (["runtime", "node", "monitor"] * KILLS)[:KILLS]
    chance.shuffle(victims)
    for number, victim in enumerate(victims, 1):
        if number > 2:
            kubectl.ok(f"delete pod p{number - 2} --wait=false")
        node.create(kubectl, number)
        time.sleep(chance.random() * 0.4)
        if victim == "monitor":
            with contextlib.suppress(ProcessLookupError):
                os.kill(chance.choice(until(lambda: sorted(node.monitors() - spared), 120)), signal.SIGKILL)
        else:
            node.restart(victim)
    kubectl.ok("delete pod --field-selector metadata.name!=p0", timeout=120)
    with contextlib.suppress(AssertionError):  # the next line says what differs
        until(lambda: node.census() == before, 120)
    assert sorted(node.census() ^ before) == [], node.cluster.logs()
    assert kubectl.path("pod p0", "{.status.containerStatuses[0].restartCount}") == "0"
