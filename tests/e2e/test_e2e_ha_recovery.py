"""Three control planes without nodes go back to a snapshot together, and replace all their keys."""

import itertools
import re
import shutil
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support.clusters import until
from tests.support.etcd_servers import needs_etcd, needs_etcdctl
from tests.support.ha_cluster import SEXTANT, machines
from tests.support.peers import needs_peer

pytestmark = [
    pytest.mark.root,
    *(needs_etcd, needs_etcdctl, needs_peer("kubectl")),
    *(pytest.mark.long, pytest.mark.timeout(900)),
]
HOLD_2381 = """
import os, signal, socket
server = socket.create_server(("127.0.0.1", 2381))
if not os.fork():
    os.closerange(0, 3)
    signal.pause()
"""
FENCE = """
import asyncio, pathlib, sys
from sextant._cluster.ha.following import Layout, fence_former_cluster, require_member
layout = Layout(pathlib.Path(sys.argv[1]))
asyncio.run(fence_former_cluster(layout, require_member(layout)))
"""
KILLED_BEFORE_COMMIT = """
import os, runpy
from sextant._cluster.ha import founding
founding.retire_data = lambda _: os._exit(9)
runpy.run_module("sextant", run_name="__main__")
"""


@pytest.fixture(scope="module")
def hosts(tmp_path_factory):
    with machines(tmp_path_factory.mktemp("ha")) as cluster:
        first, *others = cluster.control_planes
        first.succeed(sys.executable, "-c", HOLD_2381)
        first.sextant("up", "--ha", "--detach", "--advertise-address", first.address, "--only", "control-plane")
        command = first.sextant("token", "create", "--control-plane", "--print-join-command").split()
        for host in others:
            host.sextant(*command[1:], "--without=node")
        first.succeed("kubectl", "create", "secret", "generic", "before")
        yield cluster.control_planes


def wait_until_whole(hosts):
    def is_whole():
        if not all(host.is_ready() for host in hosts):
            return False
        listing = hosts[0].run(*SEXTANT, "member", "list").out
        return "3 of 3 voting members" in listing and "the same files on all" in listing

    until(is_whole, 240, what="all three are members")


def secrets_at(host, *flags):
    return host.run("kubectl", "get", "secrets", "-o", "name", "--server", f"https://{host.address}:6443", *flags)


def test_one_command_takes_all_control_planes_back_to_a_snapshot(hosts):
    first = hosts[0]
    wait_until_whole(hosts)
    first.sextant("snapshot", "save", "earlier", "--state-only")
    first.succeed("kubectl", "create", "secret", "generic", "after")
    first.sextant("node", "remove", "-y", "stolen")
    first.sextant("snapshot", "restore", "-y", "earlier")
    wait_until_whole(hosts)
    assert [secrets_at(host).out for host in hosts] == ["secret/before\n"] * 3
    assert "stolen" in first.succeed("kubectl", "-n", "kube-system", "describe", "cm", "sextant-removed-nodes.v1")


def test_a_write_through_another_control_plane_after_a_restore_is_refused_or_kept(hosts):
    first, second, _ = hosts
    server = ("--server", f"https://{second.address}:6443", "--request-timeout=10s")
    attempts = (f"attempt-{number}" for number in itertools.count())

    def create():
        name = next(attempts)
        return name if second.run("kubectl", "create", "configmap", name, *server).code == 0 else None

    wait_until_whole(hosts)
    first.sextant("snapshot", "save", "fenced", "--state-only")
    restored = first.run(*SEXTANT, "snapshot", "restore", "-y", "fenced", "--no-wait")
    assert (restored.code, "could not be" in restored.err) == (0, False), restored.err
    acknowledged = until(create, 240, what="a write is acknowledged")
    wait_until_whole(hosts)
    first.succeed("kubectl", "get", "configmap", acknowledged)


def creates(host, name):
    server = ("--server", f"https://{host.address}:6443", "--request-timeout=10s")
    done = host.run("kubectl", "create", "configmap", name, *server)
    return done.code == 0 or "already exists" in done.err


def test_a_killed_restore_is_undone_and_a_machine_that_was_off_follows_the_next(hosts):
    first, second, third = hosts
    wait_until_whole(hosts)
    first.sextant("snapshot", "save", "interrupted", "--state-only")
    assert first.run(sys.executable, "-c", KILLED_BEFORE_COMMIT, "snapshot", "restore", "-y", "interrupted").code == 9
    until(lambda: creates(second, "undone"), 240, what="the fence is lifted")
    assert "a restore was interrupted" in first.layout.supervisor_log.read_text()

    wait_until_whole(hosts)
    third.sextant("down")
    restored = first.run(*SEXTANT, "snapshot", "restore", "-y", "interrupted")
    assert (restored.code, "cp3 could not be reached" in restored.err) == (0, True), restored.err
    third.sextant("up", "--detach")
    wait_until_whole(hosts)
    assert "undone" not in third.succeed("kubectl", "get", "configmaps")
    assert not [host.name for host in hosts if (host.layout.etcd / "set-aside").exists()]


def test_a_write_beyond_a_partition_is_set_aside_and_can_be_applied(hosts):
    first, second, third = hosts
    wait_until_whole(hosts)
    first.sextant("snapshot", "save", "parted", "--state-only")
    first.drop_from([second.address, third.address])
    restored = first.run(*SEXTANT, "snapshot", "restore", "-y", "parted", "--no-wait")
    assert "cp2, cp3 could not be told" in restored.err, restored.err
    until(lambda: creates(second, "meanwhile"), 120)
    first.drop_from([])
    wait_until_whole(hosts)
    assert "meanwhile" not in first.succeed("kubectl", "get", "configmaps")
    advice = re.search(r"member set-aside [^']+", second.run(*SEXTANT, "status").err)
    first.succeed("kubectl", "apply", "-f", "-", stdin=second.sextant(*advice[0].split()))
    first.succeed("kubectl", "get", "configmap", "meanwhile")


def test_all_keys_are_replaced_in_place(hosts, tmp_path):
    first, *others = hosts
    old = shutil.copytree(first.layout.pki, tmp_path / "old")

    def accepted(pki):
        admin = (f"--client-certificate={pki}/admin.crt", f"--client-key={pki}/admin.key", "--kubeconfig=/dev/null")
        api = secrets_at(first, *admin, f"--certificate-authority={first.layout.pki}/ca.crt")
        client = (
            f"--cert={pki}/etcd/client.crt",
            f"--key={pki}/etcd/client.key",
            f"--cacert={first.layout.etcd_pki}/ca.crt",
        )
        etcd = first.run("etcdctl", "--endpoints=https://127.0.0.1:2379", *client, "get", "health")
        return [api.code == 0, etcd.code == 0]

    assert accepted(old) == [True, True]
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda host: host.sextant("down"), hosts))
        first.sextant("certs", "rotate-ca", "--all", "--export", str(tmp_path / "keys"))
        list(pool.map(lambda host: host.sextant("certs", "import", str(tmp_path / "keys")), others))
        list(pool.map(lambda host: host.sextant("up", "--detach"), hosts))
    wait_until_whole(hosts)
    assert all("secret/before" in secrets_at(host).out for host in hosts)
    assert accepted(first.layout.pki) == [True, True]
    assert accepted(old) == [False, False]


def test_a_fenced_control_plane_is_reset_if_the_restoring_one_is_lost(hosts):
    first, second, _ = hosts
    wait_until_whole(hosts)
    first.sextant("down")
    first.succeed(sys.executable, "-c", FENCE, str(first.layout.root))
    until(lambda: "quorum: lost" in second.run(*SEXTANT, "member", "list").out, 60, what="the fence is reported")
    second.sextant("member", "reset", "--yes")
    second.sextant("up", "--detach")
    server = ("--server", f"https://{second.address}:6443")
    second.succeed("kubectl", "create", "secret", "generic", "later", *server)
    assert secrets_at(second).out == "secret/before\nsecret/later\n"
