"""``sextant upgrade`` with further nodes, rootless under a real systemd, and when the new code does not start."""

import contextlib
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from sextant._cluster.layout import Layout
from sextant._cluster.settings import supervisor_pid
from tests.e2e.test_e2e_rootless import BECOME, USER, machine, why_not_rootless  # noqa: F401 - a fixture
from tests.support.clusters import CHECKOUT, Cluster, Kubectl, needs_kubectl, needs_node, network_namespace, until
from tests.support.steady_workload import SteadyWorkload

pytestmark = [*needs_kubectl, *needs_node, pytest.mark.long, pytest.mark.timeout(900)]

SYSTEMD = Path("/lib/systemd/systemd")


@pytest.fixture(autouse=True)
def private_copies(monkeypatch):
    monkeypatch.setenv("SEXTANT_PRIVATE_COPY", "1")


def start_workload(cluster):
    subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", cluster.root / "hello.tar"], check=True)
    assert cluster.sextant("image load", str(cluster.root / "hello.tar")).code == 0
    return SteadyWorkload(Kubectl(cluster, "steady"))


def assert_unnoticed_upgrade(cluster, workload, *flags):
    before = supervisor_pid(Layout(cluster.data_dir))
    done = cluster.sextant("upgrade", *flags, timeout=300)
    assert done.code == 0, f"{done.err}\n{cluster.logs()}"
    assert supervisor_pid(Layout(cluster.data_dir)) == before
    assert workload.failed_calls() == [], done.err
    workload.assert_whole()


def test_further_nodes_keep_their_pods_and_the_cluster_its_variables(tmp_path):
    with network_namespace() as prefix, contextlib.ExitStack() as stack:
        stack.callback((cluster := Cluster(tmp_path, prefix)).stop)
        Cluster(tmp_path, [*prefix, "env", "SITE=edge"]).start("--only", "node", "--nodes", "2", "--node-name", "n")
        workload = start_workload(cluster)
        assert "this version already" in cluster.sextant("upgrade").err
        assert_unnoticed_upgrade(cluster, workload, "--force")
        assert b"SITE=edge" in Path(f"/proc/{cluster.pid_of('control-plane')}/environ").read_bytes().split(b"\0")


def test_a_failed_upgrade_from_a_release_without_a_copy_prints_a_way_back_that_works(last_release, tmp_path):
    with network_namespace() as prefix, contextlib.ExitStack() as stack:
        stack.callback((new := Cluster(tmp_path, prefix)).stop)
        old = Cluster(tmp_path, [*prefix, "env", f"PYTHONPATH={last_release}/src", "SEXTANT_PRIVATE_COPY=0"])
        kubectl = Kubectl(new, "default")
        old.start("--only", "node,telemetry", "--node-name", "n")
        workload, pid = start_workload(old), supervisor_pid(Layout(new.data_dir))
        kubectl.ok("create configmap precious")

        (new.data_dir / "backup.yaml").write_text("[")
        assert "backup.yaml" in new.sextant("upgrade", timeout=100).err
        assert supervisor_pid(Layout(new.data_dir)) == pid
        (new.data_dir / "backup.yaml").unlink()

        (new.data_dir / "telemetry.yaml").write_text("receivers: {unknown: }")
        failed = new.sextant("upgrade", timeout=300)
        assert failed.code == 1
        assert "the upgrade has failed: telemetry" in failed.err
        assert workload.failed_calls() == []
        kubectl.ok("delete configmap precious")
        (new.data_dir / "telemetry.yaml").unlink()
        for step in (r"  1\. (.*)", r"after step 1: (.*)"):
            assert (done := new.run(shlex.split(re.search(step, failed.err)[1]), timeout=120)).code == 0, done.err
        old.start("--only", "node")
        kubectl.ok("get configmap precious")
        assert workload.failed_calls() == []
        until(lambda: "standby" not in new.run(["nft", "list", "tables"]).out, what="the standby's end")
        workload.assert_whole()


@contextlib.contextmanager
def delegated_cgroups(name):
    """Yield a cgroup of the user's in each hierarchy that systemd manages, below this process's own."""
    own = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    mounts = [line.split() for line in Path("/proc/mounts").read_text().splitlines()]
    groups = [
        Path(point + own["" if kind == "cgroup2" else "name=systemd"], f"user@{name}.service")
        for _, point, kind, options, *_ in mounts
        if point.startswith("/sys/") and (kind == "cgroup2" or "name=systemd" in options)
    ]
    for group in groups:
        group.mkdir()
        for path in (group, *group.iterdir()):
            shutil.chown(path, USER)
    try:
        yield groups
    finally:
        removal = ["find", *groups, "-type", "d", "-delete"]
        until(lambda: subprocess.run(removal, check=False) and not any(map(Path.exists, groups)))


@pytest.fixture
def with_systemd(machine):  # noqa: F811 - the fixture
    """A cluster's place in the home of a user for whom ``systemd --user`` runs, with no units but the test's."""
    home, prefix = machine
    as_root, units = prefix[: prefix.index(BECOME[0])], home / ".config/systemd/user"
    subprocess.run([*as_root, "sh", "-ec", "mount -t tmpfs none /run; mkdir -p /run/systemd/system"], check=True)
    places = (f"XDG_RUNTIME_DIR={home}", f"XDG_CONFIG_HOME={home}/.config", f"SYSTEMD_UNIT_PATH={units}")
    cluster = Cluster(home, [*prefix, *places])
    cluster.run(["mkdir", "-p", str(units)])
    for name in ("default", "basic"):
        (units / f"{name}.target").write_text("[Unit]\n")
    with delegated_cgroups(home.name) as groups:
        enter = "".join(f"echo $$ >{group}/cgroup.procs; " for group in groups) + 'exec "$@"'
        with subprocess.Popen(["sh", "-ec", enter, "sh", *cluster.prefix, SYSTEMD, "--user"]) as manager:
            try:
                until(lambda: cluster.run(["systemctl", "--user", "daemon-reload"]).code == 0, what="systemd")
                yield cluster
            finally:
                manager.kill()
                cluster.stop()


@pytest.mark.skipif(bool(why_not_rootless()) or not SYSTEMD.exists(), reason="needs systemd and a rootless node")
def test_a_rootless_cluster_of_the_last_release_stays_under_its_unit(with_systemd, last_release):
    new = with_systemd
    source = shutil.copytree(last_release / "src", new.root / "release")
    old = Cluster(new.root, [*new.prefix, f"PYTHONPATH={source}", "PYTHONDONTWRITEBYTECODE="])
    subprocess.run(["chown", "-R", USER, source], check=True)

    def systemctl(*words):
        done = new.run(["systemctl", "--user", *words], timeout=200)
        assert done.code == 0, done.err
        return done.out

    old.start("--only", "node", "--node-name", "n")
    old.stop()
    systemctl("set-environment", f"PYTHONPATH={source}")
    assert (installed := old.sextant("service install")).code == 0, installed.err
    systemctl("start", "sextant")
    workload = start_workload(old)
    systemctl("unset-environment", "PYTHONPATH")  # stands for installing the new package
    assert_unnoticed_upgrade(new, workload)
    kubectl = Kubectl(new, "default")
    kubectl.ok(f"apply -f {CHECKOUT / 'examples/01-hello/hello.yaml'}")
    until(lambda: "Hello from" in kubectl("get --raw /api/v1/namespaces/default/services/hello:http/proxy/").out)
    kubectl.ok("delete deployment hello --cascade=foreground", timeout=90)
    assert_unnoticed_upgrade(new, workload, "--force")
    assert int(systemctl("show", "--value", "--property=MainPID", "sextant")) == supervisor_pid(Layout(new.data_dir))
