"""Nothing is kept for a pod or a container that is gone, and a passing fault leaves no lasting damage."""

import errno
from unittest.mock import AsyncMock, Mock

import pytest

from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.foundation.linux.cgroups import CgroupTree
from sextant._shared.kube.apimachinery.meta import rfc3339
from sextant._shared.kube.client import resources as r
from sextant._systems.containers.runtime.monitor.log import STDOUT, Log
from sextant._systems.kubernetes.node.cleanup.imagegc import ImageGCManager
from sextant._systems.kubernetes.node.cri import CRIError
from sextant._systems.kubernetes.node.lifecycle.cgroup import PodCgroups
from sextant._systems.kubernetes.node.lifecycle.hooks import PostStartHooks
from sextant._systems.kubernetes.node.lifecycle.prober import ProbeManager
from sextant._systems.kubernetes.node.lifecycle.termination import PodTerminator
from sextant._systems.kubernetes.node.logs.rotation import LogRotator
from sextant._systems.kubernetes.node.machine.capacity import NodeCapacity
from sextant._systems.kubernetes.node.pod.criconfig import linux_resources
from sextant._systems.kubernetes.node.pod.hostsfile import hosts_mount
from sextant._systems.kubernetes.node.runtime_status import Container, RuntimePodStatus, State
from sextant._systems.kubernetes.node.thresholds import Observation
from sextant._systems.kubernetes.node.volumes.tokens import TokenCache

COMMAND = {"exec": {"command": ["true"]}}


def pod_with(*containers, qos="Burstable", **spec):
    metadata = {"name": "p", "namespace": "d", "uid": "u"}
    return {"metadata": metadata, "spec": {"containers": list(containers), **spec}, "status": {"qosClass": qos}}


@pytest.mark.slow
async def test_an_object_is_dropped_with_the_last_pod_that_has_read_it(world):
    await world.start()
    for name in ("shared", "a", "b"):
        await world.client.create(r.CONFIGMAPS, {"metadata": {"name": name, "namespace": "default"}})
    for name in "ab":
        mounts = [{"name": "own", "mountPath": "/own"}]
        container = world.container(name, envFrom=[{"configMapRef": {"name": "shared"}}], volumeMounts=mounts)
        await world.create(world.pod_of(name, container, volumes=[{"name": "own", "configMap": {"name": name}}]))
        await world.until_ready(name)
    objects = world.agent._services.objects
    await world.delete("a")
    await world.until(lambda: {name for _, _, name in objects._seen} == {"shared", "b"})
    await world.delete("b")
    await world.until(lambda: not objects._seen and not objects._read_by and not world.agent._workers)


async def test_a_pre_stop_hook_runs_once_for_each_run_and_only_the_last_is_remembered():
    services = Mock(cri=AsyncMock(), clock=VirtualClock())
    services.cri.exec_sync.return_value = b"", 0
    terminator = PodTerminator(services, pod_with({"name": "c", "lifecycle": {"preStop": COMMAND}}))
    for attempt in (0, 0, 1, 2, 2):
        await terminator.stop_run(Container(f"c{attempt}", "c", attempt, State.RUNNING, "s"), 30, RuntimePodStatus())
    assert (services.cri.exec_sync.await_count, len(terminator._pre_stopped)) == (3, 1)


@pytest.mark.slow
async def test_a_container_with_a_post_start_hook_gets_ready_on_a_full_disk(world, monkeypatch):
    monkeypatch.setattr(PostStartHooks, "_set_mark", Mock(side_effect=OSError(errno.ENOSPC, "No space left")))
    await world.start()
    await world.create(world.pod_of("web", world.container("main", lifecycle={"postStart": {"sleep": {"seconds": 1}}})))
    await world.until_ready("web")


@pytest.mark.slow
async def test_a_pod_is_evicted_though_images_cannot_be_removed(world, monkeypatch):
    await world.start()
    await world.create(world.pod_of("web"))
    await world.until_ready("web")
    monkeypatch.setattr(ImageGCManager, "remove_unused", AsyncMock(side_effect=CRIError("INTERNAL", "damaged")))
    monkeypatch.setattr(NodeCapacity, "observe", lambda *_: {"imagefs.available": Observation(0, 1 << 30)})
    assert (await world.until_phase("web", "Failed"))["reason"] == "Evicted"


async def test_a_missing_log_is_reopened(tmp_path):
    (tmp_path / "c").mkdir()
    log = Log(str(path := tmp_path / "c/0.log"))
    path.unlink()
    path.parent.rmdir()
    assert not await LogRotator(VirtualClock()).rotate(path, AsyncMock(side_effect=log.reopen))
    log.feed(STDOUT, b"seen\n")
    log.close()
    assert path.read_text().endswith(" seen\n")


def test_a_log_stays_bounded_if_the_node_ends_in_the_middle_of_a_rotation(tmp_path):
    log = Log(str(tmp_path / "0.log"), max_bytes=100, max_files=3)
    (tmp_path / "0.log").rename(tmp_path / "0.log.20000101-000000.000000")
    for number in range(50):
        log.feed(STDOUT, b"%d\n" % number)
    log.close()
    files = [*sorted(tmp_path.glob("0.log.*")), tmp_path / "0.log"]
    kept = [int(line.split()[-1]) for path in files for line in path.read_text().splitlines()]
    assert kept == list(range(42, 50)), "two full files of three lines, and the current one"
    assert sum(path.stat().st_size for path in tmp_path.iterdir()) < 3 * 150


@pytest.mark.parametrize(("set_back", "requests"), [(10, 1), (3 * 3600, 2)])
async def test_a_token_from_the_future_is_renewed(set_back, requests):
    clock, client = VirtualClock(), AsyncMock()
    client.post_subresource.return_value = {
        "status": {"token": "t", "expirationTimestamp": rfc3339(clock.now() + 3600)}
    }
    tokens, earlier = TokenCache(client, clock), clock.now() - set_back
    await tokens.token(pod_with(), "", 3600)
    clock.now = lambda: earlier
    await tokens.token(pod_with(), "", 3600)
    assert client.post_subresource.await_count == requests


async def test_a_container_that_started_in_the_future_is_probed_after_its_initial_delay():
    clock, cri = VirtualClock(), AsyncMock()
    cri.exec_sync.return_value = b"", 0
    probes = ProbeManager(cri, clock, Mock(), Mock())
    run = Container("c0", "c", 0, State.RUNNING, "s", started_at=clock.now() + 3 * 3600)
    pod = pod_with({"name": "c", "readinessProbe": {**COMMAND, "initialDelaySeconds": 5}})
    probes.results(pod, RuntimePodStatus((), {"c": (run,)}), "")
    await clock.advance(4)
    assert not cri.exec_sync.await_count
    await clock.advance(2)
    assert cri.exec_sync.await_count == 1
    await probes.stop()


def test_a_hosts_file_that_a_container_has_overwritten_is_repaired(tmp_path):
    (tmp_path / "etc-hosts").write_bytes(b"\xff\xfe")
    hosts_mount(pod_with(), {}, ["10.0.0.2"], "cluster.local", tmp_path)
    assert "10.0.0.2\tp\n" in (tmp_path / "etc-hosts").read_text()


def test_a_pod_level_memory_request_lowers_the_oom_scores():
    containers = {"name": "a", "resources": {"requests": {"memory": "100"}}}, {"name": "b"}
    pod = pod_with(*containers, resources={"requests": {"memory": "500"}})
    assert [linux_resources(pod, container, 1000)["oomScoreAdj"] for container in containers] == [700, 800]


def test_the_qos_classes_share_the_cpu_by_their_requests(tmp_path):
    for name in ("burstable", "besteffort"):
        (tmp_path / "cpu/kubepods" / name).mkdir(parents=True)
        (tmp_path / "cpu/kubepods" / name / "cpu.shares").touch()
    burstable = pod_with({"name": "c", "resources": {"requests": {"cpu": "1500m"}}})
    guaranteed = pod_with(*burstable["spec"]["containers"], qos="Guaranteed")
    PodCgroups(CgroupTree(tmp_path)).weigh_classes([burstable, burstable, guaranteed])
    shares = {path.parent.name: int(path.read_text()) for path in tmp_path.glob("cpu/kubepods/*/cpu.shares")}
    assert shares == {"burstable": 3072, "besteffort": 2}
