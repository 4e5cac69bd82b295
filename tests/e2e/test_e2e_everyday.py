"""The command on an ordinary day: restarts, full disks, proxies, other programs' files."""

import json
import os
import socket
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from sextant._shared.foundation.formats import yamlio
from tests.support.clusters import Cluster, needs_node, until
from tests.support.effort import long_test

SEXTANT = [sys.executable, "-m", "sextant"]
MACHINE = (
    'ip link set lo up; mkdir "$0"; mount -t tmpfs -o size=300m,mode=700 none "$0"; echo ready; exec sleep infinity'
)

pytestmark = [
    *needs_node,
    pytest.mark.timeout(300),
    long_test,
]


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    """Not started; with a network and a small disk of its own."""
    made = Cluster(tmp_path)
    with made.running(["unshare", "--net", "--mount", "sh", "-ec", MACHINE, str(made.data_dir)]) as holder:
        assert holder.stdout.readline() == "ready\n", holder.stderr.read()
        made.prefix = ["nsenter", f"--target={holder.pid}", "--net", "--mount"]
        try:
            yield made
        finally:
            made.sextant("down", timeout=60)


def fill_disk(cluster: Cluster) -> str:
    """Leave 4 KB; return the file that takes the rest."""
    filler = str(cluster.data_dir / "filler")
    assert cluster.run(["sh", "-c", 'head -c 300M /dev/zero >"$0"; truncate -s -4K "$0"', filler]).code == 0
    return filler


def test_the_port_stays(cluster: Cluster) -> None:
    cluster.start("--only", "control-plane", "--port", "7443")
    cluster.stop()
    cluster.start("--only", "control-plane")
    written = yamlio.load(cluster.run(["cat", str(cluster.kubeconfig)]).out)
    assert written["clusters"][0]["cluster"]["server"] == "https://127.0.0.1:7443"


def test_a_full_disk_refuses_a_new_cluster_but_not_one_that_exists(cluster: Cluster) -> None:
    filler = fill_disk(cluster)
    started = cluster.sextant("up --detach --only control-plane", timeout=120)
    assert started.code == 1, started.err
    assert "no room" in started.err
    assert cluster.run(["rm", filler]).code == 0
    cluster.start("--only", "control-plane")
    cluster.stop()
    fill_disk(cluster)
    cluster.start("--only", "control-plane")


def test_writes_are_taken_when_there_is_room_again(cluster: Cluster) -> None:
    def is_written() -> bool:
        names = [{"name": os.urandom(8).hex()} for _ in range(5)]
        maps = [
            {"apiVersion": "v1", "kind": "ConfigMap", "metadata": one, "data": {"a": "x" * 900_000}} for one in names
        ]
        return cluster.run([*SEXTANT, "apply", "-f", "-"], stdin="\n---\n".join(map(json.dumps, maps))).code == 0

    cluster.start("--only", "control-plane")
    assert is_written()
    filler = fill_disk(cluster)
    until(lambda: not is_written(), 120, "a write is refused")
    assert cluster.run(["rm", filler]).code == 0
    until(is_written, 45, "writes are taken again")


def test_merging_keeps_the_settings_of_other_programs(cluster: Cluster, tmp_path: Path) -> None:
    others = {"preferences": {"colors": True}, "extensions": [{"name": "tool", "extension": {"a": "b"}}]}
    own = tmp_path / ".kube" / "config"
    own.parent.mkdir()
    own.write_text(json.dumps({"apiVersion": "v1", "kind": "Config", **others}))
    cluster.start("--only", "control-plane")
    merge = [*SEXTANT, "kubeconfig", "--merge", "--data-dir", str(cluster.data_dir)]
    assert cluster.run(merge, env={"HOME": str(tmp_path), "KUBECONFIG": str(own)}).code == 0
    merged = yamlio.load(own.read_text())
    assert merged["clusters"]
    assert {name: merged.get(name) for name in others} == others


def test_the_proxy_of_a_kubeconfig_is_asked(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = "{}:{}".format(*listener.getsockname())
        config = {
            "clusters": [{"name": "c", "cluster": {"server": f"https://{address}", "proxy-url": f"http://{address}"}}],
            "users": [{"name": "u", "user": {"token": "t"}}],
            "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
            "current-context": "c",
        }
        (tmp_path / "config").write_text(json.dumps(config))
        listener.settimeout(60)
        with (
            Cluster(tmp_path).running([*SEXTANT, "get", "pods"], {"KUBECONFIG": str(tmp_path / "config")}),
            listener.accept()[0] as connection,
        ):
            assert connection.recv(7, socket.MSG_WAITALL) == b"CONNECT"


@pytest.mark.parametrize("command", ["status", "kubeconfig", "image ls", "get pods"])
def test_advice_names_a_command_that_is_not_on_the_path(tmp_path: Path, command: str) -> None:
    env = {"PATH": "/nowhere", "HOME": str(tmp_path), "KUBECONFIG": "", "SEXTANT_DATA_DIR": str(tmp_path)}
    said = Cluster(tmp_path).run([*SEXTANT, *command.split()], env=env)
    assert "bin/sextant up" in said.out + said.err


def test_the_member_list_shows_the_peer_urls(cluster: Cluster) -> None:
    peer = "http://127.0.0.1:12380"
    ask = ["curl", "--silent", "--noproxy", "*", "--data", "{}", "http://127.0.0.1:2379/v3/cluster/member/list"]
    flags = [f"--data-dir={cluster.data_dir}/etcd", f"--initial-advertise-peer-urls={peer}"]
    with cluster.running([*SEXTANT, "run", "etcd", *flags]):
        (member,) = json.loads(until(lambda: cluster.run(ask).out))["members"]
    assert member.get("peerURLs") == [peer]
