"""A running cluster of a release before the last one: ``upgrade`` refuses, and the steps that it names work."""

import subprocess
import sys

import pytest

from tests.support.clusters import CHECKOUT, IMAGE, Cluster, Kubectl, needs_kubectl, needs_node, network_namespace

pytestmark = [*needs_kubectl, *needs_node, pytest.mark.long, pytest.mark.timeout(600)]


def succeed(cluster, *command):
    done = cluster.sextant(*command, timeout=200)
    assert done.code == 0, done.err


def test_a_longer_jump_needs_a_stop_and_goes_back_by_the_backup(sixth_release, tmp_path):
    with network_namespace() as prefix:
        old, new = Cluster(tmp_path, [*prefix, "env", f"PYTHONPATH={sixth_release}/src"]), Cluster(tmp_path, prefix)
        kubectl, backup = Kubectl(new, "default"), str(tmp_path / "backup.tar")
        try:
            old.start("--only", "node")
            subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", tmp_path / "hello.tar"], check=True)
            succeed(old, "image load", str(tmp_path / "hello.tar"))
            kubectl.ok(f"run kept --image={IMAGE} --command -- sleep inf")
            kubectl.ok("wait --for=condition=ready pod/kept --timeout=80s", timeout=90)

            refused = new.sextant("upgrade --force")
            assert (refused.code, "runs release 0.4.0" in refused.err) == (1, True), refused.err
            kubectl.ok("exec kept -- true")

            succeed(new, "down")
            succeed(new, "backup", backup)
            new.start()
            kubectl.ok("wait --for=condition=ready pod/kept --timeout=80s", timeout=90)
            kubectl.ok("delete pod kept --now")
            assert "restore a backup" in new.sextant("upgrade --rollback").err

            succeed(new, "down")
            new.data_dir.rename(tmp_path / "upgraded")
            succeed(old, "restore", backup)
            old.start()
            kubectl.ok("get pod kept")
        finally:
            new.stop()
