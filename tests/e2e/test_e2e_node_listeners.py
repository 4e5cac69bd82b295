"""Who serves cluster DNS and published ports: the node when it is run alone, else a process beside it."""

import contextlib
import json
import os
import signal
import socket
import sys
from pathlib import Path

import pytest

from sextant._cluster.layout import Layout
from sextant._cluster.settings import load_settings, lock_holder
from sextant._shared.foundation.linux.netns import open_socket
from tests.e2e.test_e2e_rootless import machine, why_not_rootless  # noqa: F401
from tests.support.agent_restart import connect, resolve
from tests.support.clusters import Cluster, Kubectl, needs_kubectl, needs_node, network_namespace, until

pytestmark = [*needs_kubectl, *needs_node, pytest.mark.long, pytest.mark.timeout(600)]
needs_rootless = pytest.mark.skipif(bool(why_not_rootless()), reason=why_not_rootless())
API_NAME = "kubernetes.default.svc.cluster.local"
REWRITE = f"api.override=rewrite name api.example {API_NAME}"


@pytest.fixture
def cluster(request, tmp_path):
    with network_namespace() as prefix:
        is_rootless = getattr(request, "param", "") == "rootless"
        cluster = Cluster(*request.getfixturevalue("machine")) if is_rootless else Cluster(tmp_path, prefix)
        try:
            yield cluster
        finally:
            cluster.stop()


def succeeds(attempt):
    with contextlib.suppress(OSError):
        return attempt()


@pytest.mark.parametrize("cluster", ["root", pytest.param("rootless", marks=needs_rootless)], indirect=True)
def test_a_node_that_is_run_alone_serves_them_itself(cluster):
    cluster.start("--only", "node")
    Kubectl(cluster, "default").ok("create service loadbalancer web --tcp 18080")
    Kubectl(cluster, "kube-system").ok(f"create configmap coredns-custom --from-literal '{REWRITE}'")
    cluster.stop()
    layout, sextant = Layout(cluster.data_dir), [sys.executable, "-m", "sextant", "run"]
    with (
        cluster.running([*sextant, "control-plane", "--data-dir", str(layout.root)]),
        cluster.running([*sextant, "node", "--data-dir", str(layout.root)]) as node,
    ):
        host = Path(f"/proc/{node.pid}/ns/net")
        until(lambda: Kubectl(cluster, "default")("get --raw /readyz").code == 0, 120)
        until(lambda: succeeds(lambda: connect(host, ("127.0.0.1", 18080))), 120).close()
        inside, gateway = Path(f"/proc/{lock_holder(layout.keeper_lock) or node.pid}"), load_settings(layout).gateway
        until(lambda: gateway in (inside / "net/fib_trie").read_text().split(), 120, "the pod bridge")
        assert resolve(inside / "ns/net", gateway, API_NAME) == ["10.96.0.1"]
        assert resolve(inside / "ns/net", gateway, "api.example") == ["10.96.0.1"]


@needs_rootless
@pytest.mark.parametrize("cluster", ["rootless"], indirect=True)
def test_the_listeners_follow_a_rootless_node_into_new_namespaces(cluster):
    cluster.start("--only", "node")
    layout = Layout(cluster.data_dir)
    os.kill(lock_holder(layout.keeper_lock), signal.SIGKILL)
    until(lambda: all(part["restarts"] for part in json.loads(layout.parts_file.read_text())[1:]))
    until(lambda: cluster.sextant("status").code == 0, 120)
    assert resolve(Path(f"/proc/{lock_holder(layout.keeper_lock)}/ns/net"), "10.96.0.10", API_NAME) == ["10.96.0.1"]


def test_a_taken_dns_port_is_named(cluster):
    with open_socket(Path(cluster.prefix[1].removeprefix("--net=")), socket.AF_INET, socket.SOCK_STREAM) as other:
        other.bind(("", 53))
        other.listen()
        started = cluster.sextant("up", "--detach", "--only", "node", timeout=300)
        assert started.code == 1
        for text in (started.err, cluster.sextant("status").out):
            assert "cluster DNS cannot listen on 10.88.0.1:53: Address already in use" in text
    until(lambda: cluster.sextant("status").code == 0, 120)
