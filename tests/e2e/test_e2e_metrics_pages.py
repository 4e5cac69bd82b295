"""The real Prometheus accepts the metrics page of every system."""

import sys

import pytest

from tests.support.clusters import Cluster, needs_kubectl, needs_node, network_namespace, until
from tests.support.effort import long_test
from tests.support.promtool import assert_prometheus_accepts

pytestmark = [*needs_kubectl, *needs_node, long_test, pytest.mark.timeout(900)]

NODE = "/api/v1/nodes/node-1/proxy/metrics"
THROUGH_THE_API = ("/metrics", NODE, f"{NODE}/cadvisor", f"{NODE}/resource")
ON_LOOPBACK = ("15014/metrics", "9090/metrics", "9090/metrics/kube-state", "8888/metrics", "2379/metrics")
FEDERATION = "9090/federate?match[]=%7Bjob%21%3D%22%22%7D"


def test_every_page(tmp_path):
    with network_namespace() as prefix:
        cluster = Cluster(tmp_path, prefix)
        store = [sys.executable, "-m", "sextant", "run", "etcd", f"--data-dir={tmp_path}/etcd"]
        commands = [["kubectl", "get", "--raw", path] for path in THROUGH_THE_API]
        commands += [["curl", "-fsg", f"http://127.0.0.1:{place}"] for place in (*ON_LOOPBACK, FEDERATION)]
        try:
            started = cluster.sextant("up", "--detach", "--port", "6443", "--node-name", "node-1", timeout=400)
            assert started.code == 0, cluster.logs()
            with cluster.running(store):
                for command in commands:
                    page = until(lambda command=command: cluster.run(command).out, 120, command[-1])
                    assert_prometheus_accepts(page, command[-1])
        finally:
            cluster.stop()
