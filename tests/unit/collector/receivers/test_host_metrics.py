"""Measurements of machines: a made up one, and this one."""

import os
from pathlib import Path
from typing import Any

import pytest

from sextant._shared.foundation.clock import VirtualClock
from sextant._systems.collector.component import Signal
from sextant._systems.collector.confmap.decoding import DecodingError, InvalidError
from sextant._tools.testkit.telemetry import Sink, settings_for
from sextant._tools.testkit.telemetry_data import configured, items, receiver, resources

FILES = {
    "proc/stat": "cpu  9 9 9 9\ncpu0 100 0 200 300 4 5 6 7 0 0\ncpu1 100 0 200 300 4 5 6 7 0 0\n"
    "btime 1000\nprocesses 77\nprocs_running 2\nprocs_blocked 1\n",
    "proc/cpuinfo": "processor : 0\ncpu MHz : 2000.5\ncore id : 0\n\nprocessor : 1\ncpu MHz : 1000\ncore id : 0\n\n",
    "proc/loadavg": "0.5 1.5 2.5 1/100 200\n",
    "proc/uptime": "1234.56 99\n",
    "proc/meminfo": "MemTotal: 1000 kB\nMemFree: 100 kB\nMemAvailable: 400 kB\nBuffers: 50 kB\nCached: 200 kB\n"
    "SReclaimable: 30 kB\nSUnreclaim: 20 kB\n",
    "proc/swaps": "Filename Type Size Used Priority\n/dev/sdb partition 100 25 -2\n",
    "proc/vmstat": "pgpgin 1\npgpgout 2\npswpin 3\npswpout 4\npgfault 50\npgmajfault 10\n",
    "proc/diskstats": "8 0 sda 1 2 3 4000 5 6 7 8000 9 10000 11000 0 0\n7 0 loop0 0 0 0 0 0 0 0 0 0 0 0 0\n",
    "proc/1/net/dev": "h\nh\n eth0: 1 2 3 4 0 0 0 0 5 6 7 8 0 0 0 0\n lo: 1 1 1 1 0 0 0 0 1 1 1 1 0 0 0 0\n",
    "proc/1/net/tcp": "h\n 0: 0100007F:0016 00000000:0000 0A 0\n 1: 0100007F:0016 00000000:0000 01 0\n",
    "proc/1/stat": "1 (init (x)) S 0 1 1 0 -1 0 8 0 9 0 250 150 0 0 20 0 3 0 5000 4096 2 " + "0 " * 17 + "100 0 0\n",
    "proc/1/cmdline": "/sbin/init\0--now\0",
    "proc/1/io": "syscr: 3\nsyscw: 4\nread_bytes: 512\nwrite_bytes: 1024\n",
    "proc/1/cgroup": "0::/\n",
}


@pytest.fixture
def root(tmp_path: Path) -> Path:
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    place = f"{tmp_path}/da\\040ta"
    (tmp_path / "da ta").mkdir()
    (tmp_path / "proc/filesystems").write_text("nodev\ttmpfs\n\text4\n")
    mounts = f"1 0 8:1 / {place} ro,relatime shared:1 - ext4 /dev/sda1 rw\n2 0 0:1 / /tmp rw - tmpfs tmpfs rw\n"
    (tmp_path / "proc/1/mountinfo").write_text(mounts)
    return tmp_path


async def measured(root: Path | str, scrapers: str, times: int = 1) -> Sink:
    sink, clock = Sink(), VirtualClock(start=2000)
    config = f"root_path: '{root}'\nscrapers: {scrapers}"
    stage = receiver("host_metrics", config, {Signal.METRICS: sink}, settings_for("host_metrics", clock=clock))
    for _ in range(times):
        await stage.scrape()
        await clock.advance(10)
    return sink


def values(sink: Sink) -> dict[str, dict[str, Any]]:
    """Return the values of the last payload by metric and attributes."""
    found = {}
    for metric in items(sink.payloads[-1]):
        points = (metric.get("sum") or metric["gauge"])["data_points"]
        found[metric["name"]] = {
            " ".join(point.get("attributes", {}).values()): point.get("as_int", point.get("as_double"))
            for point in points
        }
    return found


async def test_processors(root: Path) -> None:
    found = values(await measured(root, "{cpu: , load: , system: }"))
    ticks = os.sysconf("SC_CLK_TCK")
    assert found["system.cpu.time"] == {
        state: count / ticks
        for state, count in {
            "user": 200,
            "nice": 0,
            "system": 400,
            "idle": 600,
            "wait": 8,
            "interrupt": 10,
            "softirq": 12,
            "steal": 14,
        }.items()
    }
    assert found["system.cpu.logical.count"] == {"": 2}
    assert found["system.cpu.load_average.5m"] == {"": 1.5}
    assert found["system.uptime"] == {"": 1234.0}


async def test_settings_of_metrics(root: Path) -> None:
    sink = await measured(
        root,
        """{cpu: {metrics: {
            system.cpu.time: {attributes: [cpu], aggregation_strategy: max}, system.cpu.logical.count: {enabled: false},
            system.cpu.physical.count: {enabled: true}, system.cpu.frequency: {enabled: true},
            system.cpu.utilization: {enabled: true}}}}""",
        times=2,
    )
    found = values(sink)
    assert found["system.cpu.time"] == {"cpu0": 300 / os.sysconf("SC_CLK_TCK"), "cpu1": 300 / os.sysconf("SC_CLK_TCK")}
    assert found["system.cpu.physical.count"] == {"": 1}
    assert found["system.cpu.frequency"] == {"cpu0": 2_000_500_000.0, "cpu1": 1e9}
    assert set(found["system.cpu.utilization"].values()) == {0.0}
    assert "system.cpu.logical.count" not in found
    assert "system.cpu.utilization" not in {metric["name"] for metric in items(sink.payloads[0])}


async def test_memory(root: Path) -> None:
    found = values(await measured(root, "{memory: {metrics: {system.memory.utilization: {enabled: true}}}, paging: }"))
    assert {state: value / 1024 for state, value in found["system.memory.usage"].items()} == {
        "used": 600,
        "free": 100,
        "buffered": 50,
        "cached": 230,
        "slab_reclaimable": 30,
        "slab_unreclaimable": 20,
    }
    assert found["system.memory.utilization"]["used"] == 0.6
    assert found["system.paging.usage"] == {"/dev/sdb used": 25 * 1024, "/dev/sdb free": 75 * 1024}
    assert found["system.paging.faults"] == {"major": 10, "minor": 40}
    assert found["system.paging.operations"]["page_out minor"] == 2


async def test_disks(root: Path) -> None:
    found = values(await measured(root, "{disk: , filesystem: }"))
    assert found["system.disk.io"] == {"sda read": 3 * 512, "sda write": 7 * 512}
    assert found["system.disk.operation_time"] == {"sda read": 4.0, "sda write": 8.0}
    assert found["system.disk.weighted_io_time"] == {"sda": 11.0}
    states = {key.rsplit(" ", 1)[1] for key in found["system.filesystem.usage"]}
    assert states == {"used", "free", "reserved"}
    assert all(key.startswith(f"/dev/sda1 ro {root}/da ta ext4") for key in found["system.filesystem.usage"])
    excluded = "{filesystem: {exclude_fs_types: {fs_types: [ext4], match_type: strict}}}"
    assert (await measured(root, excluded)).payloads == []


async def test_network(root: Path) -> None:
    found = values(await measured(root, "{network: {exclude: {interfaces: ['^l'], match_type: regexp}}}"))
    assert found["system.network.io"] == {"eth0 transmit": 5, "eth0 receive": 1}
    assert found["system.network.dropped"] == {"eth0 transmit": 8, "eth0 receive": 4}
    connections = found["system.network.connections"]
    assert {state: count for state, count in connections.items() if count} == {"tcp LISTEN": 1, "tcp ESTABLISHED": 1}
    assert len(connections) == 11


async def test_processes(root: Path) -> None:
    sink = await measured(root, "{processes: , process: {metrics: {process.threads: {enabled: true}}}}")
    found = values(sink)
    assert found["system.processes.count"] == {"sleeping": 1, "blocked": 1, "running": 2}
    assert found["system.processes.created"] == {"": 77}
    ticks = os.sysconf("SC_CLK_TCK")
    assert found["process.cpu.time"] == {"user": 250 / ticks, "system": 150 / ticks, "wait": 100 / ticks}
    assert found["process.disk.io"] == {"read": 512, "write": 1024}
    assert found["process.memory.virtual"] == {"": 4096}
    assert found["process.threads"] == {"": 3}
    process = next(one for one in resources(sink.payloads[0]) if one)
    owner = process.pop("process.owner")
    assert owner
    assert process == {
        "process.pid": 1,
        "process.parent_pid": 0,
        "process.executable.name": "init (x)",
        "process.command": "/sbin/init",
        "process.command_line": "/sbin/init --now",
    }


async def test_this_machine() -> None:
    everything = (
        "{cpu: , disk: , filesystem: , load: , memory: , network: , paging: , process: , processes: , system: }"
    )
    sink = await measured("", everything)
    found = values(sink)
    assert found["system.cpu.logical.count"] == {"": os.cpu_count()}
    assert {
        "system.memory.usage",
        "system.network.io",
        "system.processes.created",
        "process.memory.usage",
    } <= found.keys()
    pids = [one.get("process.pid") for one in resources(sink.payloads[0])]
    assert os.getpid() in pids


def test_wrong_configurations() -> None:
    for config, kind, message in (
        ("scrapers: {}", InvalidError, "must specify at least one scraper"),
        ("scrapers: {nonsense: }", DecodingError, "nonsense"),
        ("scrapers: {cpu: {metrics: {a: {enabled: true}}}}", InvalidError, "invalid keys: a"),
        (
            "scrapers: {cpu: {metrics: {system.cpu.time: {attributes: [x]}}}}",
            InvalidError,
            r"metric system.cpu.time doesn't have an attribute x, valid attributes: \[cpu, state\]",
        ),
    ):
        with pytest.raises(kind, match=message):
            configured("telemetry.receiver", "host_metrics", config)


async def test_a_mount_point_may_hold_a_carriage_return(root: Path) -> None:
    (root / "a\rb").mkdir()
    (root / "proc/1/mountinfo").write_bytes(b"1 0 8:1 / /a\rb rw - ext4 /dev/sda1 rw\n")
    found = values(await measured(root, "{filesystem: }"))
    assert ["/a\rb" in attributes for attributes in found["system.filesystem.usage"]] == [True] * 3
