"""When the node writes its tables: after ``nft flush ruleset``, and in batches. No program is run; time is virtual."""

import asyncio
import contextlib
import re
import subprocess
import sys
from collections.abc import AsyncIterator, Coroutine
from ipaddress import IPv4Network
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, MagicMock, Mock

import pytest

from sextant._shared.foundation import programs
from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.foundation.linux import nftables, nftables_seal
from sextant._systems.containers.runtime.net import bridge
from sextant._systems.kubernetes.node.net import network, policies, policyrules, tunnel
from tests.support.clusters import why_no_node


class Machine:
    """Knows which tables there are, and what ``nft`` was given."""

    def __init__(self) -> None:
        self.clock = VirtualClock()
        self.tables: set[str] = set()
        self.written: list[str] = []
        self.tasks: list[asyncio.Task[None]] = []

    def spawn(self, work: Coroutine[Any, Any, None], name: str = "") -> None:
        self.tasks.append(asyncio.create_task(work, name=name))

    async def run(self, *argv: str, stdin: bytes | None = None, **_: Any) -> programs.Outcome:
        if argv == ("nft", "list", "tables"):
            return programs.Outcome(0, "\n".join(self.tables).encode(), b"")
        if stdin is None:
            return programs.Outcome(1, b"", b"No such file or directory")
        self.written.append(stdin.decode())
        self.tables.update(re.findall(r"(table \S+ \S+) \{", stdin.decode()))
        return programs.Outcome(0, b"", b"")

    async def assert_restored(self) -> None:
        await self.clock.advance(90)
        (rules,) = self.written  # a table that is there is left alone
        self.tables.clear()
        await self.clock.advance(30)
        assert self.written == [rules, rules]


@pytest.fixture
async def machine(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Machine]:
    machine = Machine()
    monkeypatch.setattr(nftables, "_subscribe", lambda: None)
    for module in (nftables, nftables_seal):  # the real kernel has these tables after `make up`
        monkeypatch.setattr(module, "query", lambda *_: [])
    for module in (programs, bridge):
        monkeypatch.setattr(module, "run_program", machine.run)
    yield machine
    for task in machine.tasks:
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task


def informer(*objects: Any) -> Any:
    return Mock(wait_synced=AsyncMock(), lister=Mock(list=lambda: list(objects)))


@pytest.mark.parametrize("is_busy", [False, True])
async def test_services(machine: Machine, is_busy: bool) -> None:
    async def change_nothing_that_matters() -> None:
        while is_busy:
            services._updated({}, {})
            await machine.clock.sleep(1)

    services: Any = network.NodeNetwork(network.NodeNetworkConfig(), informer(), informer(), "n")
    services._listen, services._route_services, services._forget_flows = AsyncMock(), AsyncMock(), AsyncMock()
    await services.start(machine)
    services._forget_flows.reset_mock()
    machine.spawn(change_nothing_that_matters())
    await machine.assert_restored()
    services._forget_flows.assert_awaited_once()


@pytest.mark.slow
async def test_the_proxy_is_unhealthy_only_when_its_rules_are_a_minute_late(machine: Machine) -> None:
    services: Any = network.NodeNetwork(network.NodeNetworkConfig(), informer(), informer(), "n")
    services._listen, services._apply = AsyncMock(), AsyncMock()
    await services.start(machine)
    services._monitor = Mock(problem="cluster DNS does not answer")
    await machine.clock.advance(100)
    assert services.problem
    assert services.is_proxy_healthy

    services._apply.side_effect = OSError("nft failed")
    services._updated({}, {})
    await machine.clock.advance(55)
    assert (services.problem, services.is_proxy_healthy) == ("nft failed", True)
    await machine.clock.advance(10)
    assert not services.is_proxy_healthy
    services._apply.side_effect = None
    await machine.clock.advance(network.RETRY_SECONDS)
    assert services.is_proxy_healthy


async def test_policies(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(policies, "_filter_bridged", Mock())
    monkeypatch.setattr(policies, "ruleset", lambda *_: f"table {policyrules.TABLE} {{}}")
    enforcer: Any = policies.PolicyEnforcer(Mock(clock=machine.clock), "n", "pods0")
    enforcer._policies, enforcer._cluster = informer({}), AsyncMock()
    machine.spawn(enforcer._follow())
    await machine.assert_restored()


@pytest.mark.parametrize("is_refused", [False, True])
async def test_pods_wait_for_policies_that_are_slow_to_come(machine: Machine, is_refused: bool) -> None:
    pod = {"metadata": {"name": "a"}, "spec": {"containers": []}, "status": {"podIP": "10.88.0.2"}}
    enforcer: Any = policies.PolicyEnforcer(Mock(clock=machine.clock), "n", "pods0")
    enforcer._informers.run = AsyncMock()
    await enforcer.isolate(pod)  # it is not started where policies are turned off
    machine.spawn(enforcer.start(machine))
    await machine.clock.advance(2 * policies.LIST_SECONDS)
    assert machine.tasks[0].done()
    with pytest.raises(OSError, match="not listed yet: no answer yet"):
        await enforcer.isolate(pod)
    await enforcer.isolate(pod | {"spec": {"hostNetwork": True}})
    if is_refused:
        enforcer._policies.reflector.refused.set()
        with pytest.raises(OSError, match="let nodes list and watch them"):
            await enforcer.isolate(pod)
    assert "not listed yet" in enforcer.problem
    enforcer._policies = informer()
    assert not enforcer.problem
    await enforcer.isolate(pod)


async def test_a_loss_that_netlink_shows_is_mended_at_once(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(nftables, "is_in_kernel", lambda table: f"table {table}" in machine.tables)
    way: Any = tunnel.Tunnel("192.0.2.1", "10.88.0.0/24", informer(), machine.clock)
    way._make_link = way._route = AsyncMock()
    machine.spawn(way.run())
    await machine.clock.advance(5)
    machine.tables.clear()
    await machine.clock.advance(2)
    assert machine.tables


FLUSH = """
import asyncio, subprocess
from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.foundation.linux.nftables import TableWatch

async def main():
    watch = TableWatch("ip ours", VirtualClock())  # time stands still, so no poll helps
    for _ in range(2):
        subprocess.run(["nft", "add table ip ours; add table ip theirs"], check=True)
        lost = asyncio.create_task(watch.lost_before(asyncio.Event()))
        await asyncio.sleep(0.05)
        subprocess.run(["nft", "delete table ip theirs"], check=True)
        await asyncio.sleep(0.05)
        assert not lost.done()
        subprocess.run(["nft", "flush ruleset"], check=True)
        assert await lost

asyncio.run(main())
"""


@pytest.mark.slow
@pytest.mark.root
@pytest.mark.skipif(bool(why_no_node()), reason=why_no_node())
def test_the_kernel_reports_a_flush() -> None:
    subprocess.run(["unshare", "--net", sys.executable, "-c", FLUSH], check=True, timeout=60)


DAMAGE = """
import asyncio, subprocess, tempfile
from pathlib import Path
from unittest.mock import AsyncMock, Mock
from sextant._shared.foundation.clock import SystemClock
from sextant._systems.kubernetes.node.net import network, policies, policyrules
from sextant._systems.containers.runtime.net import bridge

def informer(*objects):
    return Mock(wait_synced=AsyncMock(), lister=Mock(list=lambda: list(objects)))

def nft(command):
    return sorted(subprocess.check_output(["nft", command]).split())

async def main(directory):
    host = Mock(clock=SystemClock(), spawn=asyncio.create_task)
    metadata = {"namespace": "kube-system", "name": "a"}
    web = {"metadata": metadata, "spec": {"clusterIP": "10.96.0.5", "ports": [{"port": 80}]}}
    services = network.NodeNetwork(network.NodeNetworkConfig(), informer(web), informer(), "n")
    services._listen = services._route_services = AsyncMock()
    await services.start(host)
    policies._filter_bridged = Mock()
    enforcer = policies.PolicyEnforcer(host, "n", "pods0", "10.88.0.1")
    enforcer._policies = informer({"metadata": metadata})
    enforcer._cluster = AsyncMock(return_value=policyrules.Cluster([], {}))
    await enforcer._apply()
    bridge.GLANCE_SECONDS = 0.05
    pods = bridge.BridgeNetwork(bridge.BridgeConfig(), Path(directory))
    await pods._apply_rules()
    tasks = [host.spawn(enforcer._follow()), host.spawn(pods.keep_open(host.clock))]
    whole = nft("list ruleset")
    for damage in (
        "flush table inet sextant_policies",
        "flush chain inet sextant_policies Ingress_all",
        "flush table ip sextant_services",
        "flush set ip sextant_services no_endpoints",
        "insert rule ip sextant-pods-cni0 input accept",
    ):
        nft(damage)
        while nft("list ruleset") != whole:
            await asyncio.sleep(0.05)
        async with services._writing, enforcer._applying, pods._writing:
            assert not any(owner._seal.is_broken() for owner in (services, enforcer, pods))
    nft("add table ip theirs")
    assert not any(owner._seal.is_broken() for owner in (services, enforcer, pods))

with tempfile.TemporaryDirectory() as directory:
    asyncio.run(main(directory))
"""


@pytest.mark.slow
@pytest.mark.root
@pytest.mark.skipif(bool(why_no_node()), reason=why_no_node())
def test_a_table_that_is_emptied_or_edited_is_repaired() -> None:
    subprocess.run(["unshare", "--net", sys.executable, "-c", DAMAGE], check=True, timeout=60)


async def test_the_tunnel(machine: Machine) -> None:
    way: Any = tunnel.Tunnel("192.0.2.1", "10.88.0.0/24", informer(), machine.clock)
    way._make_link = way._route = AsyncMock()
    machine.spawn(way.run())
    await machine.assert_restored()


async def test_the_tunnels_routes(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    routes = [Mock(link=tunnel.LINK, destination=IPv4Network("10.88.1.0/24"))]
    monkeypatch.setattr(asyncio, "to_thread", AsyncMock(return_value=routes))
    peer = {"metadata": {"annotations": {tunnel.ADDRESS_ANNOTATION: "192.0.2.2"}}, "spec": {"podCIDR": "10.88.1.0/24"}}
    way: Any = tunnel.Tunnel("192.0.2.1", "10.88.0.0/24", informer(peer), machine.clock)
    way._make_link = AsyncMock()
    way._route = AsyncMock()
    machine.spawn(way.run())
    await machine.clock.advance(100)
    assert way._route.await_count == 1
    routes.clear()
    await machine.clock.advance(30)
    assert way._route.await_count == 2


async def test_masquerade_and_host_ports(machine: Machine, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr(bridge, "RouteSocket", MagicMock())
    monkeypatch.setattr(bridge, "take_back", AsyncMock())
    pods: Any = bridge.BridgeNetwork(bridge.BridgeConfig(), tmp_path)
    pods._set_sysctl, pods.pass_firewall = Mock(), AsyncMock()
    pods.restore("pod", "10.88.0.2", [{"hostPort": 80, "containerPort": 8080}])
    await pods.start()
    machine.spawn(pods.keep_open(machine.clock))
    await machine.assert_restored()
    await pods.remove()
    machine.tables.clear()
    await machine.clock.advance(90)
    assert not machine.tables, "what was removed on purpose stays away"


@pytest.mark.parametrize(("cost", "pause"), [(0.001, 0.05), (0.1, 0.4), (2.0, 1.0)])
async def test_changes_are_gathered_longer_where_they_cost_more(
    machine: Machine, monkeypatch, cost: float, pause: float
) -> None:
    def work(*_objects) -> list:
        machine.clock._elapsed += cost
        return []

    services: Any = network.NodeNetwork(network.NodeNetworkConfig(), informer(), informer(), "n")
    services._listen = services._forget_flows = AsyncMock()
    monkeypatch.setattr(network, "service_ports", computed := Mock(side_effect=work))
    await services.start(machine)
    computed.reset_mock()
    for _ in range(9):
        services._updated({}, {})
        await machine.clock.advance(pause / 10)
    computed.assert_not_called()
    await machine.clock.advance(pause / 5)
    computed.assert_called_once()
