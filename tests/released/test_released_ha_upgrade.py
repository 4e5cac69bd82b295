"""Three control planes and a worker of the last release are upgraded one at a time, and taken back."""

import subprocess
import sys

import pytest

from tests.support.clusters import CHECKOUT, Cluster, Kubectl, needs_kubectl, needs_node, until
from tests.support.ha_cluster import SEXTANT, ha_cluster, has_vxlan, machines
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


def test_machines_of_the_fourth_release_join_and_are_not_left_behind_by_a_restore(fourth_release, tmp_path_factory):
    if not (find_peer("etcd") and has_vxlan()):
        pytest.skip("needs etcd and VXLAN")
    old = ("env", f"PYTHONPATH={fourth_release / 'src'}", *SEXTANT)
    with machines(tmp_path_factory.mktemp("mixed")) as cluster:
        first, second, _ = cluster.control_planes
        first.sextant("up", "--ha", "--detach", "--advertise-address", first.address, "--only", "node")
        command = first.sextant("token", "create", "--control-plane", "--print-join-command").split()
        second.succeed(*old, *command[1:], "--no-node")
        cluster.worker.succeed(*old, *first.sextant("token", "create", "--print-join-command").split()[1:])
        assert "not compared with cp2" in first.sextant("member", "list")
        first.sextant("snapshot", "save", "mixed", "--state-only")
        assert "cannot follow a restore" in first.run(*SEXTANT, "snapshot", "restore", "-y", "mixed").err
        first.sextant("member", "remove", "-y", "cp2")
        for words in (["snapshot", "restore", "-y", "mixed"], ["down"], ["certs", "rotate-ca"], ["up", "--detach"]):
            first.sextant(*words)
        until(lambda: first.run("kubectl", "get", "--raw", "/api/v1/nodes/worker/proxy/healthz").code == 0, 120)
        until(lambda: cluster.worker.run(*old, "get", "node", "worker").code == 0, 120)
