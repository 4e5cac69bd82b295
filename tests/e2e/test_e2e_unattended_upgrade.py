"""Upgrades and restarts that need no person: a broken build, kills, a full disk, an absent disk, invalid files."""

import contextlib
import json
import os
import random
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

import sextant
from sextant._cluster.defaults import alertmanager
from sextant._cluster.layout import Layout
from sextant._cluster.settings import load_settings, supervisor_pid
from sextant._cluster.supervision import upgrade_journal, upgrade_worker
from sextant._cluster.supervision.process_status import load_states
from sextant._cluster.supervision.running_code import running_fingerprint
from sextant._cluster.supervision.upgrade_journal import Phase
from sextant._shared.foundation.linux.processes import descendants
from sextant._tools.testkit.ports import free_port
from tests.e2e.test_e2e_upgrade import start_workload
from tests.support.clusters import Cluster, Kubectl, needs_kubectl, needs_node, network_namespace, until
from tests.support.demos import READERS_PATH, assert_shown
from tests.support.peers import find_peer

pytestmark = [*needs_kubectl, *needs_node, pytest.mark.long, pytest.mark.timeout(900)]

BROKEN_CONTROL_PLANE = ("_cluster/wiring/controlplane.py", "def control_plane_stages(*_): raise RuntimeError('a bug')")
BROKEN_SUPERVISOR = ("_cluster/supervision/startup.py", "def parts_of(*_): raise RuntimeError('a bug')")
ADD_MEMBER = """
import asyncio, pathlib, sys
from sextant._cluster.ha.membership import connect_etcd
from sextant._cluster.layout import Layout

async def add():
    async with connect_etcd(Layout(pathlib.Path(sys.argv[1])), ["127.0.0.1"]) as client:
        await client.call("etcdserverpb.Cluster/MemberAdd", {"peerURLs": ["https://192.0.2.2:2380"]})

asyncio.run(add())
"""


class Installation:
    """A package that is replaced in place, as by pip."""

    def __init__(self, root):
        original = Path(sextant.__path__[0])
        self.package = shutil.copytree(original, root / "site/sextant")
        for library in original.parent.glob("sextant__mypyc*"):
            shutil.copy2(library, self.package.parent)
        self.prefix = ["env", f"PYTHONPATH={self.package.parent}", "SEXTANT_PRIVATE_COPY=1"]
        self._originals = {}

    def install(self, name="_cluster/__init__.py", line="# another build"):
        for path, text in self._originals.items():
            path.write_text(text)
        path = self.package / name
        self._originals = {path: path.read_text()}
        path.write_text(f"{path.read_text()}\n{line}\n")


def phase_of(layout):
    journal = upgrade_journal.read(layout)
    return journal and journal.phase


def pids(layout):
    return {state.name: state.pid for state in load_states(layout.parts_file) if state.pid}


def succeed(cluster, command):
    done = cluster.sextant(command, timeout=300)
    assert done.code == 0, f"{done.err}\n{cluster.logs()}"
    return done.err


def test_pods_notice_no_failed_upgrade_no_rollback_and_no_new_flag(tmp_path):
    installation = Installation(tmp_path)
    with network_namespace() as prefix, contextlib.ExitStack() as stack:
        cluster = Cluster(tmp_path, [*prefix, *installation.prefix])
        layout = Layout(cluster.data_dir)
        stack.callback(cluster.stop)
        cluster.start("--only", "node", "--node-name", "n")
        workload = start_workload(cluster)
        supervisor = supervisor_pid(layout)
        old = running_fingerprint(layout)

        installation.install(*BROKEN_CONTROL_PLANE)
        failed = cluster.sextant("upgrade", timeout=300)
        assert (failed.code, running_fingerprint(layout)) == (1, old), failed.err
        assert "was taken back" in succeed(cluster, "status")
        installation.install()
        succeed(cluster, "upgrade")
        assert running_fingerprint(layout) != old
        succeed(cluster, "upgrade --rollback")
        assert running_fingerprint(layout) == old
        assert "without confinement" not in succeed(cluster, "up --detach --with registry")
        assert cluster.run(["curl", "-f", "http://127.0.0.1:5000/v2/"]).code == 0

        assert supervisor_pid(layout) == supervisor
        assert workload.failed_calls() == []
        workload.assert_whole()


@pytest.mark.ci
def test_a_supervisor_whose_new_build_crashes_goes_back_under_its_pid_and_stays_there(tmp_path):
    installation = Installation(tmp_path)
    cluster = Cluster(tmp_path, installation.prefix)
    layout = Layout(cluster.data_dir)
    try:
        cluster.start("--only", "control-plane", "--port", str(free_port()))
        before = (supervisor_pid(layout), running_fingerprint(layout))
        installation.install(*BROKEN_CONTROL_PLANE)
        os.kill(pids(layout)["control-plane"], signal.SIGKILL)
        until(lambda: cluster.sextant("status").code == 0, what="a control plane from the copy")

        installation.install(*BROKEN_SUPERVISOR)
        failed = cluster.sextant("upgrade", timeout=300)
        assert failed.code == 1
        assert "a bug" in failed.err
        assert (supervisor_pid(layout), running_fingerprint(layout)) == before
        cluster.stop()
        assert "has gone back" in succeed(cluster, "up --detach")
    finally:
        cluster.stop()


def test_a_stopped_cluster_goes_back_from_broken_builds_and_names_what_a_good_one_affects(tmp_path):
    installation = Installation(tmp_path)
    cluster = Cluster(tmp_path, installation.prefix)
    layout = Layout(cluster.data_dir)
    try:
        cluster.start("--only", "control-plane", "--port", str(free_port()))
        policy = {"metadata": {"name": "shop"}, "spec": {"podSelector": {}, "policyTypes": ["Egress"]}}
        Kubectl(cluster, "default").apply(
            json.dumps({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", **policy})
        )
        old = running_fingerprint(layout)
        for broken in (BROKEN_SUPERVISOR, BROKEN_CONTROL_PLANE):
            cluster.stop()
            installation.install(*broken)
            assert "was taken back" in succeed(cluster, "up --detach")
            assert running_fingerprint(layout) == old
        cluster.stop()

        succeed(cluster, "upgrade")
        with cluster.running([sys.executable, "-m", "sextant", "up", "--data-dir", str(layout.root)]) as unit:
            until(lambda: running_fingerprint(layout) == old, 200)
            until(lambda: cluster.sextant("status").code == 0, 120)
            assert "was taken back" in succeed(cluster, "status")
            assert supervisor_pid(layout) == unit.pid
            cluster.stop()

        installation.install()
        succeed(cluster, "upgrade")
        assert "default/shop will resolve no names" in succeed(cluster, "up --detach")
        until(lambda: phase_of(layout) is Phase.DONE)
        cluster.stop()
        succeed(cluster, "upgrade --rollback")
        told = succeed(cluster, "up --detach")
        assert "has gone back" in told
        assert "shop" not in told
    finally:
        cluster.stop()


def test_a_container_whose_first_process_is_the_supervisor_is_upgraded_in_place(tmp_path):
    installation = Installation(tmp_path)
    outside = Cluster(tmp_path, installation.prefix)
    layout = Layout(outside.data_dir)
    up = ["up", "--only", "control-plane", "--port", str(free_port()), "--data-dir", str(layout.root)]
    unshare = ["unshare", "--pid", "--kill-child", "--mount-proc"]
    with outside.running([*unshare, sys.executable, "-m", "sextant", *up]) as container:
        first = until(lambda: descendants([container.pid]))[0]
        inside = Cluster(tmp_path, ["nsenter", "--pid", "--mount", f"--target={first}", *installation.prefix])
        until(lambda: inside.sextant("status").code == 0)
        old = running_fingerprint(layout)
        installation.install()
        variables = {"PATH": READERS_PATH, "SEXTANT_DATA_DIR": str(layout.root)}
        upgraded = inside.run(["sextant", "upgrade"], timeout=300, env=variables)
        assert upgraded.code == 0, f"{upgraded.err}\n{inside.logs()}"
        assert_shown("upgrade.md", "sextant upgrade", upgraded.out + upgraded.err)
        assert running_fingerprint(layout) != old
        assert (supervisor_pid(layout), container.poll()) == (1, None)


def kill_command_in(phase, cluster):
    layout = Layout(cluster.data_dir)
    with cluster.running([sys.executable, "-m", "sextant", "upgrade", "--data-dir", str(layout.root)]) as command:
        until(lambda: upgrade_worker.pid_file(layout).exists() or command.poll() is not None, 200)
        assert not command.poll(), command.stderr.read()
        until(lambda: list(Phase).index(phase_of(layout)) >= list(Phase).index(phase), 200)


def kill_worker(layout):
    with contextlib.suppress(FileNotFoundError, ProcessLookupError, ValueError):
        pid = int(upgrade_worker.pid_file(layout).read_text())
        if bytes(layout.root) in Path(f"/proc/{pid}/cmdline").read_bytes():
            os.kill(pid, signal.SIGKILL)


def inject(fault, cluster, disk):
    layout = Layout(cluster.data_dir)
    if fault == "kill":
        kill_worker(layout)
    elif fault == "full":
        subprocess.run(["dd", "if=/dev/zero", f"of={disk}/filler", "bs=4M"], capture_output=True, check=False)
        phase = phase_of(layout)
        until(lambda: phase_of(layout) is not phase or not upgrade_worker.has_worker(layout), 300)
        (disk / "filler").unlink()
    else:
        supervisor = supervisor_pid(layout)
        subprocess.run(["umount", "--lazy", layout.root], check=True)
        until(lambda: not upgrade_worker.has_worker(Layout(disk)), 300)
        written = [path for path in layout.root.rglob("*") if path.is_file() and path.stat().st_size]
        subprocess.run(["mount", "--bind", disk, layout.root], check=True)
        assert [path for path in written if path.parent.name in ("pki", "store")] == []
        if supervisor_pid(layout) != supervisor:
            cluster.sextant("up --detach", timeout=300)  # as its unit would


@pytest.mark.parametrize("fault", ["kill", "full", "absent"])
def test_an_upgrade_that_is_interrupted_in_each_phase_ends_on_one_build(fault, tmp_path):
    installation = Installation(tmp_path)
    cluster = Cluster(tmp_path, installation.prefix)
    layout = Layout(cluster.data_dir)
    disk = tmp_path / "disk"
    with contextlib.ExitStack() as stack:
        for source, point in ((["-t", "tmpfs", "-o", "size=900m,mode=700", "none"], disk), (["-B", disk], layout.root)):
            point.mkdir()
            subprocess.run(["mount", *source, point], check=True)
            stack.callback(subprocess.run, ["umount", "--lazy", point], check=False)
        stack.callback(cluster.stop)
        cluster.start("--only", "control-plane", "--port", str(free_port()))
        Kubectl(cluster, "default").ok("create configmap precious")
        for phase in random.Random(fault).sample([Phase.SWITCHING, Phase.CHECKING, Phase.RETURNING], 3):
            installation.install(*(BROKEN_CONTROL_PLANE if phase is Phase.RETURNING else ()))
            upgrade_worker.pid_file(layout).unlink(missing_ok=True)
            kill_command_in(phase, cluster)
            inject(fault, cluster, disk)
            until(lambda: not upgrade_journal.is_under_way(layout), 300)
            until(lambda: cluster.sextant("status").code == 0, 120, what=f"ready after {phase}")
            assert running_fingerprint(layout) == upgrade_journal.read(layout).wanted.fingerprint
            Kubectl(cluster, "default").ok("get configmap precious")


def test_invalid_optional_files_are_reported_and_an_invalid_protection_is_refused(tmp_path):
    ignored = ("history.yaml", "kubelet.yaml", "scheduler.yaml")
    with network_namespace() as prefix, contextlib.ExitStack() as stack:
        cluster = Cluster(tmp_path, prefix)
        layout = Layout(cluster.data_dir).create()
        stack.callback(cluster.stop)
        for name in (*ignored, "backup.yaml", "registry.yaml", "telemetry.yaml", "audit-policy.yaml"):
            (layout.root / name).write_text("[")
        start = "up --detach --only node,registry,telemetry --node-name n"
        assert "audit-policy.yaml" in cluster.sextant(start).err
        assert supervisor_pid(layout) is None
        (layout.root / "audit-policy.yaml").unlink()
        for told in (succeed(cluster, start), succeed(cluster, "status")):
            assert all(name in told for name in (*ignored, "backup.yaml"))
        metrics = Kubectl(cluster, "default").ok("get --raw /metrics")
        for name in (*ignored, "registry", "telemetry"):
            assert f'sextant_feature_disabled{{feature="{name}"}} 1' in metrics

        for file in layout.root.glob("*.yaml"):
            file.unlink()
        succeed(cluster, "up --restart")
        assert "sextant_feature_disabled" not in Kubectl(cluster, "default").ok("get --raw /metrics")

        failed = cluster.sextant("up --restart --port 10250", timeout=300)  # the kubelet's
        assert (failed.code, load_settings(layout).port) == (1, 6443), failed.err
        succeed(cluster, "status")


def test_a_hung_etcd_and_alertmanager_are_restarted_and_alerting_starts_without_etcd(tmp_path):
    if not (find_peer("etcd") and any(map(shutil.which, alertmanager.PROGRAMS))):
        pytest.skip("needs etcd and Alertmanager")
    with network_namespace() as prefix, contextlib.ExitStack() as stack:
        cluster = Cluster(tmp_path, prefix)
        layout = Layout(cluster.data_dir)
        stack.callback(cluster.stop)
        assert cluster.run(["ip", "address", "add", "192.0.2.1/32", "dev", "lo"]).code == 0
        cluster.start("--ha", "--advertise-address", "192.0.2.1", "--only", "metrics,alertmanager")
        (layout.root / "metrics.yaml").write_text("[")
        assert "metrics is missing" in succeed(cluster, "up --restart")
        before = pids(layout)
        for pid in (before["etcd"], *descendants([before["alertmanager"]])):
            os.kill(pid, signal.SIGSTOP)
        until(lambda: not {before["etcd"], before["alertmanager"]} & set(pids(layout).values()), 150)
        until(lambda: cluster.sextant("status", timeout=60).code == 0, 120)
        until(lambda: "FeatureDisabled" in cluster.run(["curl", "-s", "http://127.0.0.1:9093/api/v2/alerts"]).out)
        (layout.root / "metrics.yaml").unlink()

        def add_absent_member():
            return cluster.run([sys.executable, "-c", ADD_MEMBER, str(layout.root)]).code == 0

        until(add_absent_member)
        cluster.stop()
        with cluster.running([sys.executable, "-m", "sextant", "up", "--data-dir", str(layout.root)]):
            alerts = ["curl", "-s", "http://127.0.0.1:9090/api/v1/alerts"]
            until(
                lambda: '"alertname":"Etcd' in cluster.run(alerts).out or "TargetDown" in cluster.run(alerts).out, 150
            )
            assert cluster.run(["curl", "-f", "http://127.0.0.1:9093/-/ready"]).code == 0
            assert "control-plane" not in pids(layout)
