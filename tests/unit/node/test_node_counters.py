"""The counters that cAdvisor's metrics take from the kernel's files, in both cgroup versions."""

import pytest

from sextant._shared.foundation.linux.cgroups import CgroupTree
from sextant._systems.kubernetes.node.usage.cadvisor import container_metrics
from sextant._systems.kubernetes.node.usage.stats import read_node_usage

V1 = {
    "memory/c/memory.stat": "cache 9\ntotal_cache 1\ntotal_swap 2\n",
    "blkio/c/blkio.throttle.io_service_bytes": "999:0 Read 3\n999:0 Write 4\n999:0 Total 7\nTotal 7\n",
    "blkio/c/blkio.throttle.io_serviced": "999:0 Read 5\n999:0 Write 6\nTotal 11\n",
}
V2 = {
    "cgroup.controllers": "io memory\n",
    "c/memory.stat": "anon 9\nfile 1\n",
    "c/memory.swap.current": "2\n",
    "c/io.stat": "999:0 rbytes=3 wbytes=4 rios=5 wios=6 dbytes=0\n999:1 \n",
}


GROUP = "kubepods/besteffort/podu/c1"
MORE_V1 = {
    "memory/c/memory.oom_control": "oom_kill_disable 0\nunder_oom 0\noom_kill 3\n",
    "memory/c/memory.max_usage_in_bytes": "70\n",
    "cpuacct/c/cpuacct.stat": "user 150\nsystem 25\n",
    "cpu/c/cpu.cfs_quota_us": "-1\n",
    "cpu/c/cpu.stat": "nr_periods 0\nnr_throttled 0\nthrottled_time 0\n",
    "pids/c/pids.current": "8\n",
}
MORE_V2 = {
    "c/memory.events": "low 0\nmax 4\noom 3\noom_kill 3\n",
    "c/memory.peak": "70\n",
    "c/cpu.stat": "usage_usec 1750000\nuser_usec 1500000\nsystem_usec 250000\nnr_periods 0\n",
    "c/cpu.max": "max 100000\n",
    "c/pids.current": "8\n",
}


@pytest.mark.parametrize("files", [V1 | MORE_V1, V2 | MORE_V2])
def test_cadvisors_usual_series(tmp_path, files):
    for name, text in files.items():
        file = tmp_path / f"/{name}".replace("/c/", f"/{GROUP}/").lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
    running = {"name": "c", "state": {"running": {"startedAt": "2026-01-01T00:00:01Z"}}}
    pod = {
        "metadata": {"name": "p", "namespace": "d", "uid": "u"},
        "spec": {"containers": [{"name": "c", "image": "app:1"}]},
        "status": {"qosClass": "BestEffort", "containerStatuses": [running]},
    }
    container = {"attributes": {"id": "c1", "metadata": {"name": "c"}}}
    stats = {"attributes": {"metadata": {"uid": "u"}}, "linux": {"containers": [container]}}
    text = container_metrics(read_node_usage(tmp_path), 4, [pod], [stats], CgroupTree(tmp_path))
    lines = [line.removeprefix("container_") for line in text.splitlines() if 'container="c"' in line]
    values = {line.partition("{")[0]: float(line.split()[-1]) for line in lines}
    expected = {
        "start_time_seconds": 1767225601,
        "oom_events_total": 3,
        "cpu_user_seconds_total": 1.5,
        "cpu_system_seconds_total": 0.25,
        "threads": 8,
        "memory_max_usage_bytes": 70,
        "memory_cache": 1,
        "memory_swap": 2,
        "fs_reads_bytes_total": 3,
        "fs_writes_bytes_total": 4,
        "fs_reads_total": 5,
        "fs_writes_total": 6,
    }
    assert {name: values.get(name) for name in expected} == expected
    assert not {"spec_cpu_quota", "cpu_cfs_periods_total"} & values.keys(), "it has no quota"
    assert len({line.rpartition(" ")[0] for line in lines}) == len(lines)
