"""The node's self-test sends real packets, and names what stops them."""

import asyncio
from collections.abc import Callable
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, save_settings
from sextant._shared.foundation.clock import VirtualClock
from sextant._systems.kubernetes.node.dns import message as dns
from tests.support.hosts import (
    mock_program,
    needs_own_host,
    new_netns,
    node_network,
    on_own_host,
    other_network,
    sh,
    unload_bridge_netfilter,
)

pytestmark = [pytest.mark.slow, *needs_own_host]


@pytest.fixture
def layout(tmp_path: Path) -> Layout:
    return Layout(tmp_path).create()


def lose_patience(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorten the timeouts, once packets are bound to be lost."""
    for name in ("TIMEOUTS_SECONDS", "PATIENT_TIMEOUTS_SECONDS"):
        monkeypatch.setattr(f"sextant._systems.kubernetes.node.net.monitor.{name}", (0.2,))


def firewall(table: str, hook: str, rules: str) -> None:
    sh(f"nft 'table {table} {{ chain base {{ type filter hook {hook} priority 10; {rules}; }}; }}'")


async def until(clock: VirtualClock, condition: Callable[[], bool]) -> None:
    async with asyncio.timeout(50):
        while not condition():
            await clock.advance(5)


@on_own_host
async def test_a_healthy_host_passes_and_the_probes_take_no_pods_address(layout, tmp_path):
    save_settings(layout, ClusterSettings(pod_cidr="10.88.0.0/29"))
    for _ in ("started", "restarted"):
        async with node_network(layout) as (bridge, network):
            assert (network.problem, network.untested) == ("", "")
    given = [await bridge.attach(pod, new_netns(tmp_path / pod), []) for pod in "abc"]
    assert given == ["10.88.0.2", "10.88.0.3", "10.88.0.4"]
    with pytest.raises(Exception, match="no free address"):
        bridge.pool.allocate("d")


@pytest.mark.parametrize(
    ("table", "hook", "rules", "words"),
    [
        ("inet firewalld", "forward", "reject with icmpx admin-prohibited", ["a Service fails", "--zone=trusted"]),
        (
            "inet filter",
            "input",
            "reject",
            ["cluster DNS at 10.96.0.10", "refuses", "'iifname sextant0 meta mark and 0x40"],
        ),
        ("ip office", "forward", "tcp dport 1-1023 reject", ["a Service fails", "may refuse"]),
    ],
)
@on_own_host
async def test_a_firewall_is_named_with_its_table_and_chain(layout, table, hook, rules, words):
    firewall("ip harmless", hook, "counter")
    firewall(table, hook, rules)
    async with node_network(layout) as (_, network):
        assert f"the packets in table {table}, chain base; remedy: " in network.problem
        assert [word for word in words if word not in network.problem] == []


@on_own_host
async def test_an_overlapping_route_is_named(layout, monkeypatch):
    other_network("podman0", "10.88.0.1/16")
    lose_patience(monkeypatch)
    async with node_network(layout) as (_, network):
        assert "the pod range 10.88.0.0/16 overlaps the route to 10.88.0.0/16 on podman0" in network.problem


@on_own_host
async def test_a_lost_route_to_the_pods_is_named(layout, monkeypatch):
    async with node_network(layout):
        sh("ip route delete 10.88.0.0/16")
    lose_patience(monkeypatch)
    monkeypatch.setattr("sextant._systems.containers.runtime.net.bridge.BridgeNetwork.start", AsyncMock())
    async with node_network(layout) as (_, network):
        assert "the host has no route to the pod range 10.88.0.0/16" in network.problem


@on_own_host
async def test_a_reply_without_the_record_is_a_failure(layout, monkeypatch):
    monkeypatch.setattr("sextant._systems.kubernetes.node.dns.zone.Zone.answer", lambda *_: dns.Answer(dns.SERVFAIL))
    async with node_network(layout) as (_, network):
        assert "cluster DNS at 10.96.0.10 does not answer the pod network (No data available)" in network.problem


@on_own_host
async def test_a_slow_machine_is_no_failure(layout, monkeypatch):
    monkeypatch.setattr("sextant._systems.kubernetes.node.net.monitor.TIMEOUTS_SECONDS", (0.0,))
    async with node_network(layout) as (_, network):
        assert (network.problem, network.untested) == ("", "")


@on_own_host
async def test_the_fallback_for_a_missing_module_passes(layout, tmp_path, monkeypatch):
    unload_bridge_netfilter()
    mock_program(monkeypatch, tmp_path, "modprobe", "exit 1")
    async with node_network(layout) as (_, network):
        assert (network.problem, network.untested) == ("", "")


@pytest.mark.parametrize(
    ("forwarding", "cause"),
    [("1", "br_netfilter is not loaded; remedy: modprobe br_netfilter"), ("0", "IP forwarding is off; remedy: sysctl")],
)
@on_own_host
async def test_a_fault_of_the_kernel_is_named(layout, monkeypatch, forwarding, cause):
    clock, switch = VirtualClock(), "/proc/sys/net/ipv4/ip_forward"
    async with node_network(layout, clock) as (_, network):
        lose_patience(monkeypatch)
        unload_bridge_netfilter()
        sh(f"echo {forwarding} > {switch}; mount --bind -o ro {switch} {switch}")
        await until(clock, lambda: cause in network.problem)


@on_own_host
async def test_a_later_fault_is_noticed_and_so_is_its_end(layout):
    clock = VirtualClock()
    async with node_network(layout, clock) as (_, network):
        firewall("inet filter", "forward", "meta l4proto tcp reject")
        await until(clock, lambda: "table inet filter" in network.problem)
        sh("nft delete table inet filter")
        await until(clock, lambda: network.problem == "")


@on_own_host
async def test_sysctls_and_routes_are_restored(layout):
    clock = VirtualClock()
    async with node_network(layout, clock):
        sh("echo 0 > /proc/sys/net/ipv4/ip_forward; ip route delete 10.96.0.0/16")
        await until(clock, lambda: "10.96.0.0/16 dev sextant0" in sh("ip route"))
        assert sh("cat /proc/sys/net/ipv4/ip_forward") == "1\n"


@on_own_host
async def test_it_says_that_it_did_not_run_where_a_cni_plugin_connects_the_pods(layout, monkeypatch):
    monkeypatch.setattr("sextant._systems.containers.runtime.net.bridge.BridgeNetwork.start", AsyncMock())
    async with node_network(layout) as (_, network):
        assert (network.problem, network.untested) == ("", "a CNI plug-in or another runtime connects the pods")
        assert "sextant-test" not in sh("ip link")


@on_own_host
async def test_a_wider_route_that_appears_later_is_reported_although_the_test_passes(layout):
    clock = VirtualClock()
    async with node_network(layout, clock) as (_, network):
        assert network.overlap == ""
        other_network("vpn0", "10.80.0.1/12")
        await until(clock, lambda: network.overlap)
        assert network.overlap.startswith("the pod range 10.88.0.0/16 overlaps the route to 10.80.0.0/12 on vpn0")
        sh("ip link delete vpn0")
        await until(clock, lambda: not network.overlap)
        assert network.problem == ""
