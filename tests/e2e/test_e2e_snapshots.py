"""Snapshots of clusters that run containers: restored in place, killed midway, and moved to another cluster."""

import contextlib
import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.clusters import CHECKOUT, IMAGE, Cluster, needs_node, network_namespace, until

pytestmark = [*needs_node, pytest.mark.long, pytest.mark.timeout(420)]

PODS = "/api/v1/namespaces/default/pods"
# a copy that is not of one moment has numbers that are further apart than one
WRITER = "i=0; while :; do i=$((i+1)); for f in a z; do echo $i >/data/$f.new; mv /data/$f.new /data/$f; done; done"
FREEZE = """
import sys, time
from pathlib import Path
from sextant._cluster.layout import Layout
from sextant._cluster.snapshots.pods import frozen
with frozen(Layout(Path(sys.argv[1]))):
    print("frozen", flush=True)
    time.sleep(300)
"""
KILLED_AT_THE_STORE = """
import os, sys
from sextant._tools.cli.main import main
sys.addaudithook(lambda event, given: event == "os.rename" and str(given[0]).endswith("new/store") and os._exit(9))
main()
"""


def cli(cluster: Cluster, *words: str, stdin: str | None = None) -> str:
    done = cluster.run([sys.executable, "-m", "sextant", *words], stdin=stdin, timeout=120)
    assert done.code == 0, f"{done.err}\n{cluster.logs()}"
    return done.out


def get(cluster: Cluster, path: str) -> Any:
    pki = cluster.data_dir / "pki"
    tls = ["--cacert", f"{pki}/ca.crt", "--cert", f"{pki}/admin.crt", "--key", f"{pki}/admin.key"]
    return cluster.run(["curl", "-s", "--noproxy", "*", *tls, f"https://127.0.0.1:6443{path}"]).json


def snapshot(cluster: Cluster, *words: str) -> str:
    return cli(cluster, "snapshot", *words, "--data-dir", str(cluster.data_dir))


def pod(name: str, script: str, **spec: Any) -> dict[str, Any]:
    container = {"name": "main", "image": IMAGE, "command": ["sh", "-c", script], **spec.pop("container", {})}
    spec |= {"containers": [container], "terminationGracePeriodSeconds": 0}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}


def apply(cluster: Cluster, *items: dict[str, Any]) -> None:
    cli(cluster, "apply", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))


def containers(cluster: Cluster, *names: str) -> dict[str, str]:
    """Wait until exactly these pods exist and are ready, and return their containers' ids."""

    def ready() -> dict[str, str]:
        pods = get(cluster, PODS)["items"]
        states = {one["metadata"]["name"]: (one["status"].get("containerStatuses") or [{}])[0] for one in pods}
        is_ready = states.keys() == set(names) and all(state.get("ready") for state in states.values())
        return {name: state["containerID"] for name, state in states.items()} if is_ready else {}

    return until(ready, 120, f"{names} are ready")


@contextlib.contextmanager
def started(root: Path, *flags: str) -> Iterator[Cluster]:
    with network_namespace() as prefix:
        cluster = Cluster(root, prefix)
        try:
            cluster.start("--only", "node", *flags)
            yield cluster
        finally:
            cluster.stop()


def populate(cluster: Cluster, writers_node: str) -> dict[str, str]:
    subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", cluster.root / "hello.tar"], check=True)
    assert cluster.sextant("image load", str(cluster.root / "hello.tar")).code == 0
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    probe = {"httpGet": {"port": 8000, "path": "/hostname"}, "periodSeconds": 1, "failureThreshold": 2}
    mounts = [{"name": "data", "mountPath": "/data"}]
    writer = pod(
        "writer",
        f"httpd -p 8000 -h /etc; {WRITER}",
        container={"volumeMounts": mounts, "livenessProbe": probe, "resources": {"limits": {"cpu": "300m"}}},
        volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
        nodeSelector={"kubernetes.io/hostname": writers_node},
    )
    volume = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": claim}
    apply(cluster, volume, writer, pod("bystander", "sleep 9999"), pod("victim", "sleep 9999"))
    ids = containers(cluster, "writer", "bystander", "victim")
    cli(cluster, "exec", "writer", "--", "sh", "-c", "echo saved >/data/word; truncate -s 3G /data/hole")
    return ids


def has_process(container_id: str) -> bool:
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if container_id.rpartition("/")[2] in (process / "cgroup").read_text():
                return True
    return False


def word(cluster: Cluster) -> str:
    return cli(cluster, "exec", "writer", "--", "cat", "/data/word").strip()


@pytest.mark.ci
def test_a_running_cluster_returns_to_its_snapshot(tmp_path: Path) -> None:
    with started(tmp_path, "--node-name", "one") as cluster:
        before = populate(cluster, "one")
        snapshot(cluster, "save", "good")
        (saved,) = (cluster.data_dir / "snapshots/good/node/volumes").iterdir()
        assert int((saved / "a").read_text()) - int((saved / "z").read_text()) in (0, 1)
        cli(cluster, "exec", "writer", "--", "sh", "-c", "echo damaged >/data/word")
        assert has_process(before["victim"])
        cli(cluster, "delete", "pod", "victim")
        until(lambda: not has_process(before["victim"]))  # a restore would keep a container that is still stopping
        apply(cluster, pod("intruder", "sleep 9999"))
        seen = int(get(cluster, PODS)["metadata"]["resourceVersion"])

        snapshot(cluster, "restore", "-y", "good")

        assert word(cluster) == "saved"
        assert min(int(one["metadata"]["resourceVersion"]) for one in get(cluster, PODS)["items"]) > seen
        assert get(cluster, f"{PODS}?watch=1&timeoutSeconds=5&resourceVersion={seen}")["object"]["code"] == 410
        after = containers(cluster, *before)
        assert {name for name in before if before[name] == after[name]} == {"bystander"}


def test_frozen_pods_outlast_their_probes_and_the_command(tmp_path: Path) -> None:
    with started(tmp_path, "--node-name", "one") as cluster:
        before = populate(cluster, "one")
        (counter,) = cluster.data_dir.glob("node/volumes/*/a")
        with cluster.running([sys.executable, "-c", FREEZE, str(cluster.data_dir)]) as freezing:
            assert freezing.stdout.readline() == "frozen\n"
            count = counter.read_text()
            with pytest.raises(subprocess.TimeoutExpired):
                freezing.wait(8)  # twice what the liveness probe needs to give up
            assert counter.read_text() == count
        until(lambda: counter.read_text() != count, 30, "the writer is thawed")
        assert containers(cluster, *before) == before

        snapshot(cluster, "save", "good")
        cli(cluster, "exec", "writer", "--", "sh", "-c", "echo damaged >/data/word")
        restore = ["snapshot", "restore", "-y", "good", "--data-dir", str(cluster.data_dir)]
        assert cluster.run([sys.executable, "-c", KILLED_AT_THE_STORE, *restore], timeout=120).code == 9
        until(lambda: not (cluster.data_dir / ".restoring").exists(), 60, "the supervisor completes the restore")
        cluster.start()
        until(lambda: containers(cluster, *before)["writer"] != before["writer"], 60, "the writer restarts")
        assert word(cluster) == "saved"


def test_a_snapshot_of_two_nodes_moves_to_another_cluster(tmp_path: Path) -> None:
    archive = tmp_path / "good.tgz"
    with started(tmp_path / "first", "--node-name", "one", "--nodes", "2") as first:
        before = populate(first, "one-2")
        snapshot(first, "save", "good")
        cli(first, "exec", "writer", "--", "rm", "/data/word")
        snapshot(first, "restore", "-y", "good")
        assert word(first) == "saved"
        assert containers(first, *before)["bystander"] == before["bystander"]
        snapshot(first, "export", "good", str(archive))
    assert Cluster(first.root).sextant("forget", "--yes").code == 0
    with started(tmp_path / "second", "--node-name", "other", "--cluster-cidr", "10.120.0.0/15") as second:
        snapshot(second, "save", "own")
        snapshot(second, "import", "theirs", str(archive))
        snapshot(second, "restore", "-y", "theirs")
        containers(second, *before)
        assert word(second) == "saved"
        assert cli(second, "get", "nodes", "-o", "name").split() == ["node/one", "node/one-2"]
        snapshot(second, "restore", "-y", "own")
        assert cli(second, "get", "nodes,pods", "-o", "name").split() == ["node/other"]
