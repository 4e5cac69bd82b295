"""Redis and PostgreSQL on claims keep every acknowledged write through cluster restarts and process kills.

Both are this machine's own programs, mounted into the pods. Redis only writes snapshots, so it loses what it has unless
it is either left running or asked to end.
"""

import json
import os
import select
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from itertools import cycle
from pathlib import Path

import pytest

from sextant._cluster.layout import Layout
from sextant._cluster.settings import supervisor_pid
from sextant._shared.foundation.syscalls import pidfd_open
from tests.support.clusters import (
    CHECKOUT,
    IMAGE,
    Cluster,
    Kubectl,
    Result,
    needs_kubectl,
    needs_node,
    network_namespace,
    until,
)
from tests.support.effort import long_test, scaled
from tests.support.peers import find_peer

ROUNDS = scaled(20)
REDIS = find_peer("redis-server") or ""
POSTGRES = next((path.parent for path in Path("/usr/lib/postgresql").glob("*/bin/initdb")), None)
VICTIMS = ("node", "control-plane", "supervisor", "postgres", "redis", "postgres monitor", "redis monitor")
ADDRESSES = {"redis": "10.96.0.51", "postgres": "10.96.0.52"}
START_POSTGRES = f"""
cd /data
[ -d db ] || {{ {POSTGRES}/initdb -U postgres db && echo 'host all all all trust' >>db/pg_hba.conf; }}
exec {POSTGRES}/postgres -D db -h '*' -k /tmp
"""

pytestmark = [
    *needs_kubectl,
    *needs_node,
    long_test,
    pytest.mark.skipif(
        not (REDIS and find_peer("redis-cli") and POSTGRES), reason="redis-server or PostgreSQL is not installed"
    ),
]


def manifest(name: str, port: int, command: list[str]) -> str:
    mounted = {path: path for path in ("/usr", "/lib", "/lib64") if Path(path).exists()} | {"/redis-server": REDIS}
    volumes = [
        {"name": f"v{at}", "hostPath": {"path": os.path.realpath(path)}} for at, path in enumerate(mounted.values())
    ]
    mounts = [{"name": f"v{at}", "mountPath": path, "readOnly": True} for at, path in enumerate(mounted)]
    mounts.append({"name": "data", "mountPath": "/data"})
    container = {"name": name, "image": IMAGE, "command": command, "volumeMounts": mounts}
    pod = {"containers": [container], "volumes": volumes, "securityContext": {"runAsUser": 65534, "fsGroup": 65534}}
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    stateful_set = {
        "selector": {"matchLabels": {"app": name}},
        "template": {"metadata": {"labels": {"app": name}}, "spec": pod},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}],
    }
    service = {"selector": {"app": name}, "ports": [{"port": port}], "clusterIP": ADDRESSES[name]}
    items = [
        {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": name}, "spec": stateful_set},
        {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": service},
    ]
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": items})


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with network_namespace() as prefix:
        made = Cluster(tmp_path, prefix)
        try:
            made.start("--only", "node")
            subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", tmp_path / "hello.tar"], check=True)
            assert made.sextant("image load", str(tmp_path / "hello.tar")).code == 0
            kubectl = Kubectl(made, "default")
            kubectl.apply(manifest("redis", 6379, ["/redis-server", "--dir", "/data", "--protected-mode", "no"]))
            kubectl.apply(manifest("postgres", 5432, ["sh", "-ec", START_POSTGRES]))
            yield made
        finally:
            made.stop()


def ask(cluster: Cluster, *command: str) -> Result:
    """Run a client until its connection is not refused: a restarted pod's Service can briefly lose its endpoint."""

    def attempt() -> Result | None:
        result = cluster.run(list(command))
        return None if "Connection refused" in result.err else result

    return until(attempt, 180, f"{command} connects")


def redis(cluster: Cluster, *words: str) -> list[str]:
    return ask(cluster, "timeout", "10", "redis-cli", "-h", ADDRESSES["redis"], *words).out.split()


def sql(cluster: Cluster, statement: str) -> list[str]:
    server = f"host={ADDRESSES['postgres']} user=postgres connect_timeout=10"
    return ask(cluster, f"{POSTGRES}/psql", server, "-Atc", statement).lines


def wait_for_both(cluster: Cluster) -> None:
    until(lambda: redis(cluster, "ping") == ["PONG"], 180, "Redis answers")
    until(lambda: sql(cluster, "select 1") == ["1"], 180, "PostgreSQL answers")


def process_of(cluster: Cluster, victim: str) -> int:
    name, _, monitor = victim.partition(" ")
    if name not in ADDRESSES:
        found = supervisor_pid(Layout(cluster.data_dir)) if name == "supervisor" else cluster.pid_of(name)
        assert found
        return found
    uid = Kubectl(cluster, "default").path(f"pod {name}-0", "{.metadata.uid}")
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            status = {words[0]: words[1:] for words in map(str.split, (process / "status").read_text().splitlines())}
            is_first = status["NSpid:"][-1] == "1" and status["Name:"][0].startswith(name)
            if is_first and uid in (process / "cgroup").read_text():
                pid = int(status["PPid:"][0] if monitor else process.name)
                assert not monitor or b"monitor" in Path(f"/proc/{pid}/cmdline").read_bytes()
                return pid
    raise AssertionError(f"no process of {victim}")


def kill(cluster: Cluster, victim: str) -> None:
    """A container dies with its monitor, as it does with containerd's shim."""
    name = victim.partition(" ")[0]
    if name == "redis":
        assert redis(cluster, "save") == ["OK"]
    with os.fdopen(pidfd_open(process_of(cluster, name))) as ending:
        os.kill(process_of(cluster, victim), signal.SIGKILL)
        assert select.select([ending], [], [], 120)[0], f"{name} has not ended"


@pytest.mark.timeout(300 + 200 * ROUNDS)
def test_acknowledged_writes_survive(cluster: Cluster) -> None:
    written: list[str] = []

    def check_and_write(word: str) -> None:
        wait_for_both(cluster)
        assert redis(cluster, "lrange", "words", "0", "-1") == written, word
        assert sql(cluster, "select word from words order by at") == written, word
        written.append(word.replace(" ", "-"))
        assert redis(cluster, "rpush", "words", written[-1]) == [str(len(written))]
        assert sql(cluster, f"insert into words (word) values ('{written[-1]}')") == ["INSERT 0 1"]

    wait_for_both(cluster)
    assert sql(cluster, "create table words (at serial, word text)") == ["CREATE TABLE"]
    check_and_write("first")
    for number, victim in zip(range(ROUNDS), cycle(VICTIMS)):
        kill(cluster, victim)
        check_and_write(f"{number} killed {victim}")
        cluster.stop()
        cluster.start()
        check_and_write(f"{number} restarted")
