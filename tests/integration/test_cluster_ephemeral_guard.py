"""The guard of an ephemeral cluster's namespaces, with a shell script in place of ``sextant up``."""

import asyncio
import os
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from sextant._cluster.ephemeral import cluster
from sextant._cluster.layout import Layout
from sextant._cluster.rootless.support import why_isolated
from sextant._shared.foundation.children.processes import temporary_directory
from sextant._shared.foundation.linux.cgroups import CgroupTree
from sextant._shared.foundation.reporting import CommandError
from tests.support.clusters import needs_node
from tests.support.effort import long_test

pytestmark = needs_node


@pytest.fixture
def layout():
    with temporary_directory() as directory:
        yield Layout(directory / "cluster").create()


async def test_a_failed_start_is_explained(layout, monkeypatch):
    monkeypatch.setattr(cluster, "own_command", lambda: ["/bin/sh", "-c", "echo no room; exit 1"])
    with (
        pytest.raises(CommandError, match=r"(?s)did not start.*no room"),
        cluster.launched(layout, [], os.environ) as one,
    ):
        await one.serving().__aenter__()
    assert not layout.root.exists()


async def test_a_frozen_process_ends_and_a_mounted_folder_is_not_emptied(layout, tmp_path, monkeypatch):
    tree, cgroup = CgroupTree(), f"/{layout.root.parent.name}"
    tree.create(f"{cgroup}/pod")
    (tmp_path / "kept").touch()
    lists = " ".join(map(str, tree.process_lists(f"{cgroup}/pod")))
    script = f"mount --bind {tmp_path} {layout.store}; sleep 600 & echo $! | tee {lists}"
    monkeypatch.setattr(cluster, "own_command", lambda: ["/bin/sh", "-ec", script])
    with cluster.launched(layout, [], os.environ) as launched:
        async with launched.serving():
            [sleeper] = tree.pids(cgroup)
            tree.set_frozen(f"{cgroup}/pod", frozen=True)
            assert not any(layout.store.iterdir())
    assert not await asyncio.to_thread(Path(f"/proc/{sleeper}").exists)
    assert (tree.exists(cgroup), layout.root.exists(), (tmp_path / "kept").exists()) == (False, False, True)


async def test_a_proxy_on_the_machines_loopback_is_reached(layout, monkeypatch):
    with socket.create_server(("127.0.0.1", 0)) as proxy:
        proxy.settimeout(30)
        port = proxy.getsockname()[1]
        monkeypatch.setenv("HTTPS_PROXY", f"socks5://127.0.0.1:{port}")
        script = f"until echo pull >/dev/tcp/127.0.0.1/{port}; do sleep 0.1; done &"
        monkeypatch.setattr(cluster, "own_command", lambda: ["/bin/bash", "-c", script])
        with cluster.launched(layout, [], os.environ) as launched:
            async with launched.serving():
                connection, _ = await asyncio.to_thread(proxy.accept)
                with connection:
                    assert await asyncio.to_thread(connection.recv, 4) == b"pull"


ASK_STUB_RESOLVER = """
import os, pathlib, socket, sys
from sextant._cluster.ephemeral import cluster
resolver = socket.socket(type=socket.SOCK_DGRAM)
resolver.bind(("127.0.0.53", 53))
resolver.settimeout(30)
cluster.own_command = lambda: ["/bin/sh", "-c", "getent hosts registry.test"]
with cluster.launched(cluster.Layout(pathlib.Path(sys.argv[1])), [], os.environ):
    print(resolver.recv(512))
"""


@long_test
@pytest.mark.skipif(why_isolated() is not None, reason="not installed: slirp4netns")
def test_names_are_resolved_by_the_machines_resolver(layout, tmp_path):
    (tmp_path / "resolv.conf").write_text("nameserver 127.0.0.53\n")
    prepare = f'ip link set lo up; mount --bind {tmp_path}/resolv.conf /etc/resolv.conf; exec "$@"'
    machine = ["unshare", "--net", "--mount", "sh", "-ec", prepare, "sh"]
    assert b"registry" in subprocess.check_output([*machine, sys.executable, "-c", ASK_STUB_RESOLVER, layout.root])


def test_a_cgroup_leaves_the_hierarchies_that_only_runc_uses(tmp_path):
    for hierarchy in ("memory", "hugetlb", "perf_event"):
        (tmp_path / hierarchy / "cluster/pod").mkdir(parents=True)
    assert CgroupTree(tmp_path).remove("cluster")
    assert not any(tmp_path.glob("*/cluster"))
