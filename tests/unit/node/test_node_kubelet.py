"""What the kubelet API answers: logs of containers in every state, stats as upstream shapes them."""

from pathlib import Path
from typing import Any

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.foundation.linux.cgroups import CgroupTree
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import Response
from sextant._systems.kubernetes.node.cri import CRIClient
from sextant._systems.kubernetes.node.kubeletapi.podlogs import PodLogs, log_options, why
from sextant._systems.kubernetes.node.kubeletapi.requesterror import RequestError
from sextant._systems.kubernetes.node.runtime_metrics import RuntimeOperationMetrics
from sextant._systems.kubernetes.node.usage.cadvisor import container_metrics
from sextant._systems.kubernetes.node.usage.kubeletmetrics import kubelet_metrics
from sextant._systems.kubernetes.node.usage.stats import NodeUsage, read_node_usage, resource_metrics, summary

World = Any


async def read(world: World, pod: dict[str, Any], container: str, **query: str) -> str:
    """The log as the kubelet API gives it."""
    transport = HttpClient(f"unix://{world.runtime.socket}")
    async with StandaloneHost("logs") as host:
        logs = PodLogs(CRIClient(transport), world.directory / "logs", host)
        try:
            reply = await logs.reply({key: [value] for key, value in query.items()}, pod, container)
            assert isinstance(reply, Response)
            assert not isinstance(reply.body, bytes)
            return b"".join([piece async for piece in reply.body]).decode()
        finally:
            await transport.close()


def write(world: World, pod: dict[str, Any], container: str, attempt: int, text: str) -> None:
    meta = pod["metadata"]
    path: Path = world.directory / "logs" / f"{meta['namespace']}_{meta['name']}_{meta['uid']}" / container
    path.mkdir(parents=True, exist_ok=True)
    (path / f"{attempt}.log").write_text(f"2026-01-01T00:00:00.000000000Z stdout F {text}\n")


@pytest.mark.slow
async def test_logs_of_this_run_and_the_one_before(world: World) -> None:
    world.runtime.outcomes = {"main": [1]}
    await world.start()
    await world.create(world.pod_of("web"))
    await world.until_ready("web")
    pod = await world.pod("web")
    for attempt in (0, 1):
        write(world, pod, "main", attempt, f"run {attempt}")
    assert await read(world, pod, "main") == "run 1\n"
    assert await read(world, pod, "main", previous="true") == "run 0\n"
    world.runtime.exit(world.running("main"), 0)
    assert await read(world, pod, "main", follow="true", timestamps="true") == "2026-01-01T00:00:00.000000000Z run 1\n"


@pytest.mark.slow
async def test_the_previous_log_of_a_container_in_back_off_is_that_of_its_last_crash(world: World) -> None:
    world.runtime.outcomes = {"main": [1] * 20}
    await world.start()
    await world.create(world.pod_of("web"))
    await world.until_waiting("web", "CrashLoopBackOff")
    pod = await world.pod("web")
    last = pod["status"]["containerStatuses"][0]["restartCount"]
    for attempt in range(last + 1):
        write(world, pod, "main", attempt, f"run {attempt}")
    assert await read(world, pod, "main", previous="true") == f"run {last}\n"


@pytest.mark.slow
async def test_logs_that_are_not_there(world: World) -> None:
    world.runtime.pullable = lambda _name: False
    await world.start()
    await world.create(world.pod_of("web"))
    await world.until_waiting("web", "ImagePullBackOff")
    pod = await world.pod("web")
    cases = {
        ("main", ""): 'container "main" in pod "web" is waiting to start: trying and failing to pull image',
        ("main", "true"): 'previous terminated container "main" in pod "web" not found',
        ("other", ""): 'container "other" not found in pod "web"',
    }
    for (container, previous), text in cases.items():
        with pytest.raises(RequestError) as caught:
            await read(world, pod, container, previous=previous)
        assert str(caught.value) == text


def test_what_a_container_waits_for() -> None:
    assert why({}, "a") == "ContainerCreating"
    waiting = {"name": "a", "state": {"waiting": {"reason": "PodInitializing"}}}
    assert why({"status": {"containerStatuses": [waiting]}}, "a") == "PodInitializing"


@pytest.mark.parametrize("query", [{"tailLines": ["x"]}, {"sinceTime": ["yesterday"]}, {"limitBytes": [""]}])
def test_options_that_make_no_sense(query: dict[str, list[str]]) -> None:
    with pytest.raises(RequestError) as caught:
        log_options(query, 0)
    assert caught.value.status == 400


# ---------------------------------------------------------------------------------------------------------------- stats
POD = {
    "metadata": {"name": "p", "namespace": "d", "uid": "u"},
    "status": {
        "startTime": "2026-01-01T00:00:00Z",
        "containerStatuses": [{"name": "c", "state": {"running": {"startedAt": "2026-01-01T00:00:01Z"}}}],
    },
}
LABELS = {"io.kubernetes.pod.uid": "u", "io.kubernetes.pod.name": "p", "io.kubernetes.pod.namespace": "d"}
CPU = {
    "timestamp": 1_767_225_600_000_000_000,
    "usageCoreNanoSeconds": {"value": 2_000_000_000},
    "usageNanoCores": {"value": 5},
}
MEMORY = {"timestamp": 1_767_225_600_000_000_000, "workingSetBytes": {"value": 1024}, "usageBytes": {"value": 2048}}
SANDBOX = {
    "attributes": {"labels": LABELS},
    "linux": {
        "cpu": CPU,
        "memory": MEMORY,
        "process": {"processCount": {"value": 3}},
        "network": {"timestamp": 0, "defaultInterface": {"name": "eth0", "rxBytes": {"value": 7}}},
        "containers": [
            {
                "attributes": {"labels": {**LABELS, "io.kubernetes.container.name": "c"}, "metadata": {"name": "c"}},
                "cpu": CPU,
                "memory": MEMORY,
                "writableLayer": {"timestamp": 0, "usedBytes": {"value": 9}, "inodesUsed": {"value": 2}},
            }
        ],
    },
}
USAGE = NodeUsage(3_000_000_000, 100, 40, 1_767_225_600.0, (10, 4, 6))


def test_the_summary() -> None:
    strange = {"attributes": {"labels": {**LABELS, "io.kubernetes.pod.uid": "other"}}}
    document = summary("n", USAGE, 17, [POD], [SANDBOX, strange], 1_767_225_600.0)
    node = document["node"]
    assert (node["nodeName"], node["cpu"]["usageNanoCores"], node["memory"]["workingSetBytes"]) == ("n", 17, 60)
    (pod,) = document["pods"]
    assert pod["podRef"] == {"name": "p", "namespace": "d", "uid": "u"}
    assert pod["network"]["rxBytes"] == 7
    assert pod["process_stats"] == {"process_count": 3}
    (container,) = pod["containers"]
    assert container["cpu"] == {
        "time": "2026-01-01T00:00:00Z",
        "usageNanoCores": 5,
        "usageCoreNanoSeconds": 2_000_000_000,
    }
    assert container["memory"]["workingSetBytes"] == 1024
    assert (container["startTime"], container["rootfs"]["usedBytes"]) == ("2026-01-01T00:00:01Z", 9)


def test_the_metrics() -> None:
    document = summary("n", USAGE, 17, [POD], [SANDBOX], 1_767_225_600.0)
    lines = resource_metrics(document, {("d", "p", "c"): 5.0}).splitlines()
    for line in (
        "# TYPE node_cpu_usage_seconds_total counter",
        "node_cpu_usage_seconds_total 3.0",
        'pod_memory_working_set_bytes{namespace="d",pod="p"} 1024',
        'container_cpu_usage_seconds_total{container="c",namespace="d",pod="p"} 2.0',
        'container_start_time_seconds{container="c",namespace="d",pod="p"} 5.0',
        "resource_scrape_error 0",
    ):
        assert line in lines


def test_the_machine_is_read(tmp_path: Path) -> None:
    usage = read_node_usage(tmp_path)
    assert usage.cpu_ns > 0
    assert 0 < usage.memory_available <= usage.memory_total
    assert usage.boot_time > 1e9


def test_container_metrics_by_their_usual_names(tmp_path: Path) -> None:
    """With the labels that dashboards join by, and how often a quota held a container back."""
    (tmp_path / "cpu" / "kubepods" / "burstable" / "podu" / "c1").mkdir(parents=True)
    throttled = "nr_periods 50\nnr_throttled 7\nthrottled_time 2500000000\n"
    (tmp_path / "cpu/kubepods/burstable/podu/c1/cpu.stat").write_text(throttled)
    resources = {"limits": {"cpu": "500m", "memory": "64Mi"}}
    pod = {
        "metadata": {"name": "p", "namespace": "d", "uid": "u"},
        "spec": {"containers": [{"name": "c", "image": "app:1", "resources": resources}]},
        "status": {"qosClass": "Burstable"},
    }
    usage = {"cpu": {"usageCoreNanoSeconds": {"value": "1500000000"}}, "memory": {"workingSetBytes": {"value": "5"}}}
    container = {"attributes": {"id": "c1", "metadata": {"name": "c"}}, **usage}
    network = {"defaultInterface": {"name": "eth0", "rxBytes": {"value": "9"}}}
    stats = {
        "attributes": {"metadata": {"uid": "u"}},
        "linux": {**usage, "containers": [container], "network": network},
    }
    text = container_metrics(read_node_usage(tmp_path), 4, [pod], [stats], CgroupTree(tmp_path))
    labels = 'container="c",id="/kubepods/burstable/podu/c1",image="app:1",name="c1",namespace="d",pod="p"'
    lines = text.splitlines()
    assert f'container_cpu_usage_seconds_total{{{labels},cpu="total"}} 1.5' in lines
    assert f"container_cpu_cfs_throttled_periods_total{{{labels}}} 7" in lines
    assert f"container_cpu_cfs_throttled_seconds_total{{{labels}}} 2.5" in lines
    assert f"container_spec_memory_limit_bytes{{{labels}}} {64 << 20}" in lines
    assert f"container_spec_cpu_quota{{{labels}}} 50000" in lines
    assert any(
        line.startswith("container_network_receive_bytes_total") and 'interface="eth0"' in line for line in lines
    )


async def test_the_nodes_own_metrics(tmp_path: Path) -> None:
    counts = RuntimeOperationMetrics(SystemClock())
    with counts.counted("ListPodSandbox"):
        pass
    with pytest.raises(OSError, match="no"), counts.counted("StartContainer"):
        raise OSError("no")
    state = {"containerStatuses": [{"state": {"running": {}}}, {"state": {"terminated": {}}}], "phase": "Running"}
    text = kubelet_metrics("n", [{"status": state}], counts, [("d", "data", tmp_path), ("d", "gone", tmp_path / "x")])
    lines = text.splitlines()
    assert 'kubelet_running_containers{container_state="exited"} 1' in lines
    assert 'kubelet_runtime_operations_total{operation_type="list_pod_sandbox"} 1' in lines
    assert 'kubelet_runtime_operations_errors_total{operation_type="start_container"} 1' in lines
    assert 'kubelet_runtime_operations_duration_seconds_count{operation_type="start_container"} 1' in lines
    used = 'kubelet_volume_stats_capacity_bytes{namespace="d",persistentvolumeclaim="data"} '
    assert any(line.startswith(used) and int(line.split()[-1]) > 0 for line in lines)
    assert "gone" not in text
