"""Behind a firewall that drops what comes in, pods resolve names on each way back to the last release."""

import contextlib

import pytest

from sextant._cluster.layout import Layout
from sextant._cluster.supervision.running_code import running_fingerprint
from tests.e2e.test_e2e_unattended_upgrade import BROKEN_SUPERVISOR, Installation, start_workload, succeed
from tests.support.clusters import Cluster, needs_kubectl, needs_node, network_namespace
from tests.support.peers import needs_peer

pytestmark = [*needs_kubectl, *needs_node, needs_peer("iptables-nft"), pytest.mark.long, pytest.mark.timeout(900)]
FIREWALL = ("-P INPUT DROP", "-A INPUT -i lo -j ACCEPT", "-A INPUT -m conntrack --ctstate ESTABLISHED -j ACCEPT")
FAILING_CHECK = """
_require_ready = require_ready
async def require_ready(layout, expected):
    await _require_ready(layout, expected)
    if not (flag := layout.root / "has-failed").exists():
        flag.touch()
        raise SextantError("a bug")
"""
BROKEN_ONCE_THE_NODE_RUNS = ("_cluster/upgrade/checks.py", FAILING_CHECK)


def rules(cluster):
    return sorted(cluster.run(["iptables-nft", "-S", "INPUT"]).lines)


@contextlib.contextmanager
def behind_firewall(root, release, *, keeps_copy):
    """Yield the running release, the package that will replace it, and its commands."""
    installation = Installation(root)
    with network_namespace() as prefix:
        variables = [f"PYTHONPATH={release / 'src'}", f"SEXTANT_PRIVATE_COPY={keeps_copy:d}"]
        old, new = Cluster(root, [*prefix, "env", *variables]), Cluster(root, [*prefix, *installation.prefix])
        for rule in FIREWALL:
            assert old.run(["iptables-nft", *rule.split()]).code == 0
        try:
            old.start("--only", "node", "--node-name", "n")
            yield old, installation, new
        finally:
            new.stop()


def test_an_automatic_and_a_requested_rollback(tmp_path, last_release):
    with behind_firewall(tmp_path, last_release, keeps_copy=True) as (old, installation, new):
        workload, layout = start_workload(old), Layout(old.data_dir)
        before = (running_fingerprint(layout), rules(old))
        for broken in (BROKEN_ONCE_THE_NODE_RUNS, BROKEN_SUPERVISOR):
            installation.install(*broken)
            failed = new.sextant("upgrade", timeout=300)
            assert "The cluster has gone back" in failed.err
            assert workload.failed_calls() == []
            assert (running_fingerprint(layout), rules(old)) == before

        installation.install()
        succeed(new, "upgrade")
        assert "-A INPUT -i sextant0 -j ACCEPT" not in rules(new)
        succeed(new, "upgrade --rollback")
        assert workload.failed_calls() == []
        assert (running_fingerprint(layout), rules(old)) == before


def test_a_rollback_that_needs_the_earlier_package(tmp_path, last_release):
    with behind_firewall(tmp_path, last_release, keeps_copy=False) as (old, _, new):
        workload, before = start_workload(old), rules(old)
        succeed(new, "upgrade")
        assert "install the earlier package" in succeed(new, "upgrade --rollback")
        old.start()
        assert workload.failed_calls() == []
        assert rules(old) == before
