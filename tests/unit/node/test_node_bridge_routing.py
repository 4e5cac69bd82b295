"""NetworkPolicies hold between the pods of one bridge on a kernel without ``br_netfilter``."""

import asyncio
import shutil
import socket
import subprocess
import sys
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.linux.netns import open_socket
from sextant._systems.containers.runtime.net.bridge import BridgeConfig, BridgeNetwork
from sextant._systems.kubernetes.node.net.network import remove_rules
from sextant._systems.kubernetes.node.net.policies import PolicyEnforcer
from sextant._systems.kubernetes.node.net.policyrules import Cluster, member_of
from sextant._tools.cli.commands.doctor import look
from sextant._tools.project.workloads.isolation import network_policies
from tests.support.clusters import CHECKOUT
from tests.support.hosts import (
    Listed,
    caller_seen,
    listening,
    mock_program,
    needs_own_host,
    new_netns,
    on_own_host,
    sh,
    unload_bridge_netfilter,
)
from tests.support.waits import becomes

pytestmark = [*needs_own_host, pytest.mark.slow]
PROJECT = {
    "name": "shop",
    "services": {"db": {"networks": ["back"]}, "api": {"networks": ["back"]}, "web": {"networks": ["front"]}},
    "networks": {"back": {"name": "shop_back"}, "front": {"name": "shop_front"}},
}


@pytest.fixture(autouse=True)
def no_modules(tmp_path, monkeypatch):
    mock_program(monkeypatch, tmp_path, "modprobe", "exit 1")


async def start_project(directory: Path) -> tuple[PolicyEnforcer, dict[str, dict]]:
    """Connect a pod for each service, with its network namespace in ``directory``."""
    network = BridgeNetwork(BridgeConfig(), directory)
    await network.start()
    pods = {}
    for name in PROJECT["services"]:
        address = await network.attach(name, new_netns(directory / name), [])
        metadata = {"namespace": "shop", "uid": name, "labels": {"app.kubernetes.io/name": name}}
        pods[name] = {"metadata": metadata, "spec": {"containers": [], "nodeName": "n"}, "status": {"podIP": address}}
    policies = list(network_policies(PROJECT, PROJECT["services"]))
    for policy in policies:
        policy["metadata"]["namespace"] = "shop"
    enforcer = PolicyEnforcer(Mock(clock=SystemClock()), "n", network.config.name)
    enforcer._policies = Listed(*policies)
    enforcer._cluster = AsyncMock(return_value=Cluster(list(map(member_of, pods.values())), {}))
    return enforcer, pods


def connects(client: Path, address: str, family: int = socket.AF_INET) -> bool:
    with open_socket(client, family, socket.SOCK_STREAM) as connection:
        connection.settimeout(0.5)
        return connection.connect_ex((address, 80)) == 0


@on_own_host
async def test_composes_networks_are_separated(tmp_path):
    load = unload_bridge_netfilter()
    enforcer, pods = await start_project(tmp_path)
    address = pods["db"]["status"]["podIP"]
    with listening(tmp_path / "db", 80) as server:
        assert caller_seen(tmp_path / "web", address, server) == pods["web"]["status"]["podIP"]
        await enforcer.isolate(pods["db"])
        assert not connects(tmp_path / "web", address)
        assert caller_seen(tmp_path / "api", address, server) == pods["api"]["status"]["podIP"]
        for name in ("web", "db"):  # with the node's answer, the policy decides
            sh("ip neighbour flush dev eth0", tmp_path / name)
        assert not connects(tmp_path / "web", address)

        sh(load)
        assert (connects(tmp_path / "api", address), connects(tmp_path / "web", address)) == (True, False)
        keeping = asyncio.create_task(enforcer._keep_routing())
        await becomes(lambda: "table bridge" not in sh("nft list tables"))
        keeping.cancel()
        assert (connects(tmp_path / "api", address), connects(tmp_path / "web", address)) == (True, False)


def test_a_rootless_node_separates_them_too(tmp_path):
    script = f"import pathlib, sys, {__name__} as tests; tests.test_composes_networks_are_separated"
    command = [sys.executable, "-c", f"{script}(tmp_path=pathlib.Path(sys.argv[1]))", tmp_path]
    subprocess.run(["unshare", "--map-root-user", "--net", "--mount", *command], check=True, cwd=CHECKOUT)


@on_own_host
async def test_ipv6_is_no_way_round(tmp_path):
    unload_bridge_netfilter()
    enforcer, pods = await start_project(tmp_path)
    for number, name in enumerate(pods, 1):
        sh(f"ip address add fd00::{number}/64 dev eth0 nodad", tmp_path / name)
    with open_socket(tmp_path / "db", socket.AF_INET6, socket.SOCK_STREAM) as server:
        server.bind(("::", 80))
        server.listen()
        await becomes(lambda: connects(tmp_path / "web", "fd00::1", socket.AF_INET6))
        await enforcer.isolate(pods["db"])
        assert not connects(tmp_path / "web", "fd00::1", socket.AF_INET6)


@on_own_host
async def test_the_table_is_restored_and_goes_with_the_other_rules(tmp_path):
    unload_bridge_netfilter()
    enforcer, pods = await start_project(tmp_path)
    await enforcer.isolate(pods["db"])
    keeping = asyncio.create_task(enforcer._keep_routing())
    await SystemClock().sleep(0)
    sh("nft delete table bridge sextant_policies")
    await becomes(lambda: "table bridge" in sh("nft list tables"))
    keeping.cancel()
    await remove_rules()
    assert "sextant_policies" not in sh("nft list tables")


@on_own_host
async def test_a_pod_waits_if_the_kernel_has_no_way(tmp_path, monkeypatch):
    unload_bridge_netfilter()
    enforcer, pods = await start_project(tmp_path)
    script = f'rules=$(cat); case $rules in *"table bridge"*) exit 1;; esac; echo "$rules" | {shutil.which("nft")} "$@"'
    mock_program(monkeypatch, tmp_path, "nft", script)
    with pytest.raises(OSError, match="modprobe br_netfilter"):
        await enforcer.isolate(pods["db"])
    assert "modprobe br_netfilter" in enforcer.problem


@on_own_host
def test_the_doctor_tries_a_policy():
    unload_bridge_netfilter()
    assert {finding.name: finding.value for finding in look()}["network policy"] == "enforced"
