"""The parts of containerd's task service that need no container."""

import base64
import os
from contextlib import AsyncExitStack
from types import SimpleNamespace

import pytest

from sextant._shared.foundation.linux.cgroups import CgroupTree
from sextant._systems.containers.runtime.config import RuntimeConfig
from sextant._systems.containers.runtime.containerd.execution.bundles import Bundles
from sextant._systems.containers.runtime.containerd.execution.metrics import metrics_of
from sextant._systems.containers.runtime.containerd.mounting import mount_all
from sextant._systems.containers.runtime.containerd.protocol import CGROUPS
from sextant._systems.containers.runtime.containerd.restart import wants_restart
from sextant._systems.containers.runtime.errors import FailedPreconditionError, InvalidArgumentError


def measured(root, files):
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    packed = metrics_of(CgroupTree(root), "/c")
    return CGROUPS.decode(packed["typeUrl"], base64.b64decode(packed["value"]))


def test_metrics_of_cgroup_v1(tmp_path):
    files = {
        "memory/c/memory.stat": "total_pgpgin 1\npgmajfault 2\nhierarchical_memsw_limit 3\nswap 9\n",
        "memory/c/memory.memsw.usage_in_bytes": "4\n",
        "cpu/c/cpu.stat": "nr_periods 5\nnr_throttled 6\nthrottled_time 7\n",
        "cpuacct/c/cpuacct.stat": "user 1\nsystem 2\n",
    }
    metrics = measured(tmp_path, files)
    assert [metrics["memory"][name] for name in ("totalPgPgIn", "pgMajFault", "hierarchicalSwapLimit")] == [1, 2, 3]
    assert metrics["memory"]["swap"]["usage"] == 4
    assert metrics["cpu"]["throttling"] == {"periods": 5, "throttledPeriods": 6, "throttledTime": 7}
    assert metrics["cpu"]["usage"]["kernel"] == 20_000_000


def test_metrics_of_cgroup_v2(tmp_path):
    files = {
        "cgroup.controllers": "cpu memory io\n",
        "c/cpu.stat": "usage_usec 1\ncore_sched.force_idle_usec 0\nnr_throttled 2\n",
        "c/memory.max": "max\n",
        "c/io.stat": "8:16 rbytes=1 wbytes=2 rios=3 wios=4 dbytes=0\n",
    }
    metrics = measured(tmp_path, files)
    assert (metrics["cpu"]["usageUsec"], metrics["cpu"]["nrThrottled"]) == (1, 2)
    assert metrics["memory"]["usageLimit"] == 2**64 - 1
    assert metrics["io"]["usage"] == [{"major": 8, "minor": 16, "rbytes": 1, "wbytes": 2, "rios": 3, "wios": 4}]


@pytest.mark.parametrize(
    ("labels", "exit_status", "expected"),
    [
        ({}, 0, True),
        ({"explicitly-stopped": "true"}, 1, False),
        ({"policy": "no"}, 1, False),
        ({"policy": "on-failure"}, 0, False),
        ({"policy": "on-failure:2", "count": "1"}, 1, True),
        ({"policy": "on-failure:2", "count": "2"}, 1, False),
    ],
)
def test_restart_policies(labels, exit_status, expected):
    prefixed = {f"containerd.io/restart.{key}": value for key, value in labels.items()}
    assert wants_restart(prefixed, exit_status) is expected


def test_a_runtime_without_root_says_why_it_has_no_tasks(tmp_path, monkeypatch):
    context = SimpleNamespace(config=RuntimeConfig(tmp_path, state_dir=tmp_path / "state"), cleanup=AsyncExitStack())
    bundles = Bundles(SimpleNamespace(context=context))
    monkeypatch.setattr(os, "access", lambda path, mode: mode == os.F_OK and path.exists())
    with pytest.raises(FailedPreconditionError, match=f"runs as root: this one cannot write to {tmp_path}$"):
        bundles.make(bundles.path("default", "c"))


def test_a_link_does_not_lead_a_mount_out_of_the_root_file_system(tmp_path):
    (tmp_path / "rootfs").mkdir()
    (tmp_path / "rootfs" / "link").symlink_to(tmp_path / "outside")
    with pytest.raises(InvalidArgumentError, match="leads out"):
        mount_all([{"type": "tmpfs", "source": "tmpfs", "target": "link", "options": []}], tmp_path / "rootfs")
