"""Three control planes and a worker of the last release are upgraded one at a time, and taken back."""

import subprocess
import sys

import pytest

from tests.support.clusters import CHECKOUT, Cluster, Kubectl, needs_kubectl, needs_node, until
from tests.support.ha_cluster import SEXTANT, ha_cluster, has_vxlan
from tests.support.peers import find_peer
from tests.support.steady_workload import SteadyWorkload

pytestmark = [*needs_kubectl, *needs_node, pytest.mark.long, pytest.mark.timeout(1500)]


def test_machines_are_upgraded_one_at_a_time_and_taken_back(last_release, tmp_path_factory, monkeypatch):
    if not (find_peer("etcd") and has_vxlan()):
        pytest.skip("needs etcd and VXLAN")
    root, old_code = tmp_path_factory.mktemp("ha-upgrade"), str(last_release / "src")
    subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", root / "hello.tar"], check=True)
    monkeypatch.setenv("PYTHONPATH", old_code)
    with ha_cluster(root, [root / "hello.tar"]) as cluster:
        monkeypatch.undo()
        first, _, third = cluster.control_planes
        kubectl = Kubectl(Cluster(root, [str(first.directory / "enter")]), "steady")
        workload = SteadyWorkload(kubectl)
        for host in cluster.hosts:
            assert "upgraded" in (done := host.run(*SEXTANT, "upgrade")).err, f"{done.err}\n{host.logs()}"
            assert workload.failed_calls() == [], host.name
            kubectl.ok(f"create configmap after-{host.name}")
        workload.assert_whole()

        for host in reversed(cluster.hosts):
            host.sextant("upgrade", "--rollback")
            if host is third:
                assert "cannot spare this one" in first.run(*SEXTANT, "upgrade", "--rollback").err
            host.succeed("env", f"PYTHONPATH={old_code}", *SEXTANT, "up", "--detach")
        until(lambda: all(host.is_ready() for host in cluster.hosts))
        workload.assert_whole()
        kubectl.ok("get configmap", *(f"after-{host.name}" for host in cluster.hosts))
