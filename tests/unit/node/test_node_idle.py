"""Periodic work that is skipped while nothing changes, and done again as soon as something does."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from sextant._shared.foundation.clock import VirtualClock
from sextant._systems.containers.runtime.net import bridge
from sextant._systems.kubernetes.node.cleanup import localstorage
from sextant._systems.kubernetes.node.config import NodeConfig
from sextant._systems.kubernetes.node.cri import CONTAINER_NAME, POD_UID, CRIClient
from sextant._systems.kubernetes.node.lifecycle.worker import REFRESH_SECONDS, RELIST_SECONDS
from sextant._systems.kubernetes.node.usage.summary import StatsProvider


async def test_cadvisors_counters_are_fresh_while_the_runtime_is_not_asked(tmp_path):
    group = tmp_path / "kubepods/besteffort/podu/c1"
    group.mkdir(parents=True)
    (tmp_path / "cgroup.controllers").write_text("memory\n")
    (group / "memory.stat").write_text("inactive_file 1\n")
    pods = [{"metadata": {"name": "p", "namespace": "d", "uid": "u"}, "spec": {"containers": [{"name": "c"}]}}]
    container = {"attributes": {"id": "c1", "metadata": {"name": "c"}}, "memory": {"workingSetBytes": {"value": 99}}}
    stats = [{"attributes": {"metadata": {"uid": "u"}}, "linux": {"containers": [container]}}]
    cri, clock = Mock(pod_stats=AsyncMock(return_value=stats)), VirtualClock()
    config = NodeConfig("node", tmp_path, tmp_path / "cri.sock", cgroup_root=tmp_path)
    provider = StatsProvider(config, cri, pods.copy, Mock(), list, clock)

    async def scrape(used):
        (group / "memory.current").write_text(str(used))
        lines = (await provider.text("cadvisor")).decode().splitlines()
        (line,) = (line for line in lines if line.startswith('container_memory_working_set_bytes{container="c"'))
        assert line.endswith(f" {used - 1}")
        return cri.pod_stats.await_count

    assert [await scrape(10), await scrape(11)] == [1, 2], "the container does not run in that cgroup"
    (group / "cgroup.procs").write_text("99999999\n")
    assert [await scrape(12), await scrape(13)] == [3, 3]
    pods[0] = pods[0] | {"status": {"phase": "Running"}}
    assert [await scrape(14), await scrape(15)] == [4, 4]
    await clock.advance(60)
    assert await scrape(16) == 5


async def test_the_hosts_firewall_is_read_again_when_it_has_changed_or_refused(monkeypatch):
    clock, network = VirtualClock(), AsyncMock(problem="", table="none", _keep_sysctls=Mock())
    keeping = asyncio.create_task(bridge.BridgeNetwork.keep_open(network, clock))
    await clock.advance(1)
    for version, problem, readings in ((1, "", 1), (2, "refused", 2), (2, "", 1), (None, "", 2)):
        monkeypatch.setattr(bridge, "firewall_version", Mock(return_value=version))
        network._firewall_problem, network.pass_firewall = problem, AsyncMock()
        await clock.advance(2 * bridge.CHECK_SECONDS)
        assert network.pass_firewall.await_count == readings
    keeping.cancel()


async def test_layers_are_measured_again_when_free_space_has_changed_or_after_some_checks(tmp_path, monkeypatch):
    disk, evict = Mock(free=10**12), Mock()
    monkeypatch.setattr(localstorage.shutil, "disk_usage", lambda _: disk)
    container = {"name": "c", "resources": {"limits": {"ephemeral-storage": "1G"}}}
    pod = {"metadata": {"name": "p", "namespace": "d", "uid": "u"}, "spec": {"containers": [container]}}
    layer = {"fsId": {"mountpoint": "/layers"}}
    stats = [{"attributes": {"labels": {POD_UID: "u", CONTAINER_NAME: "c"}}, "writableLayer": layer}]
    cri = Mock(container_stats=AsyncMock(return_value=stats))
    watch = localstorage.LocalStorageWatch(cri, Mock(), tmp_path, [pod].copy, evict)
    for _ in range(localstorage.MAX_SKIPPED_CHECKS + 2):
        disk.free -= 1000
        await watch.check()
    assert (cri.container_stats.await_count, evict.call_count) == (2, 0)
    disk.free, layer["usedBytes"] = disk.free - 2**30, {"value": 2**30}
    await watch.check()
    evict.assert_called_once()


@pytest.mark.slow
async def test_a_settled_pods_status_is_read_again_only_at_the_relist(world, monkeypatch):
    await world.start()
    await world.create(world.pod_of("web"))
    await world.until_ready("web")
    await world.pass_time(10)
    asked, observe = [], CRIClient.observe
    monkeypatch.setattr(CRIClient, "observe", lambda cri, uid: asked.append(uid) or observe(cri, uid))
    await world.pass_time(2 * REFRESH_SECONDS)
    assert not asked
    await world.until(lambda: asked, RELIST_SECONDS)


@pytest.mark.slow
async def test_an_exit_whose_event_is_lost_is_noticed_within_seconds(world):
    await world.start()
    await world.create(world.pod_of("job", restartPolicy="Never"))
    await world.until_ready("job")
    await world.pass_time(10)
    world.runtime._listeners.clear()
    world.runtime.exit(world.running("main"), 0)
    await world.until_phase("job", "Succeeded", seconds=30)
