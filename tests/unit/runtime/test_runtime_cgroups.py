"""The cgroup driver: v2 on a fake root, v1 on this machine where it can."""

import os
import subprocess
from pathlib import Path

import pytest

from sextant._shared.foundation.linux.cgroups import UNLIMITED, CgroupTree, Limits, detect_version, shares_to_weight


@pytest.fixture
def unified(tmp_path: Path) -> Path:
    (tmp_path / "cgroup.controllers").write_text("cpuset cpu io memory hugetlb pids\n")
    (tmp_path / "cgroup.subtree_control").write_text("")
    return tmp_path


def test_versions_are_told_apart(unified: Path, tmp_path_factory: pytest.TempPathFactory) -> None:
    assert detect_version(unified) == 2
    assert detect_version(tmp_path_factory.mktemp("none")) == 0
    legacy = tmp_path_factory.mktemp("legacy")
    (legacy / "memory").mkdir()
    (legacy / "unified").mkdir()
    (legacy / "unified" / "cgroup.controllers").write_text("")
    assert CgroupTree(legacy).version == 1  # hybrid: the controllers are still v1's


def test_v2_enables_controllers_on_the_way_down(unified: Path) -> None:
    (unified / "cgroup.controllers").write_text("memory hugetlb\n")
    inner = unified / "kubepods"
    inner.mkdir()
    (inner / "cgroup.subtree_control").touch()
    tree = CgroupTree(unified)
    tree.create("/kubepods/pod1")
    assert (inner / "pod1").is_dir()
    assert (unified / "cgroup.subtree_control").read_text() == "+memory"
    assert (inner / "cgroup.subtree_control").read_text() == "+memory"


@pytest.mark.parametrize("is_container", [True, False])
def test_only_a_containers_top_cgroup_is_vacated(unified: Path, is_container: bool) -> None:
    (unified / "cgroup.procs").write_text("7\n0\n")
    (unified / "init").mkdir()
    (unified / "init/cgroup.procs").touch()
    if is_container:
        (unified / "cgroup.type").write_text("domain\n")
    CgroupTree(unified).create("/kubepods")
    assert (unified / "init/cgroup.procs").read_text() == ("7" if is_container else "")


def test_v2_limits_are_written_in_its_own_terms(unified: Path) -> None:
    tree = CgroupTree(unified)
    group = unified / "g"
    group.mkdir()
    for name in ("cpu.weight", "cpu.max", "memory.max", "pids.max"):
        (group / name).touch()
    tree.set_limits("/g", Limits(cpu_shares=1024, cpu_quota_us=50_000, memory_bytes=1 << 20, pids=UNLIMITED))
    assert (group / "cpu.weight").read_text() == "100"
    assert (group / "cpu.max").read_text() == "50000 100000"
    assert (group / "memory.max").read_text() == str(1 << 20)
    assert (group / "pids.max").read_text() == "max"


def test_v2_usage_and_oom_counter(unified: Path) -> None:
    group = unified / "g"
    group.mkdir()
    for name, text in {
        "memory.stat": "anon 10\ninactive_file 30\npgfault 4\npgmajfault 2\n",
        "memory.current": "100\n",
        "memory.max": "max\n",
        "cpu.stat": "usage_usec 7\nuser_usec 3\n",
        "pids.current": "5\n",
        "memory.events": "low 0\noom 3\noom_kill 2\n",
    }.items():
        (group / name).write_text(text)
    tree = CgroupTree(unified)
    usage = tree.usage("/g")
    assert (usage.cpu_ns, usage.memory_bytes, usage.working_set_bytes, usage.rss_bytes) == (7000, 100, 70, 10)
    assert (usage.memory_limit_bytes, usage.pids, usage.major_page_faults) == (UNLIMITED, 5, 2)
    assert tree.oom_kills("/g") == 2
    with pytest.raises(FileNotFoundError):
        tree.usage("/gone")


def test_v2_kills_through_cgroup_kill(unified: Path) -> None:
    (unified / "g").mkdir()
    (unified / "g" / "cgroup.kill").touch()
    tree = CgroupTree(unified)
    tree.kill("/g")
    assert (unified / "g" / "cgroup.kill").read_text() == "1"
    tree.kill("/gone")


def test_shares_become_weights() -> None:
    assert [shares_to_weight(shares) for shares in (0, 2, 1024, 262144, 1 << 30)] == [1, 1, 100, 10000, 10000]


@pytest.mark.root
@pytest.mark.skipif(os.geteuid() != 0 or not detect_version(), reason="needs root and mounted cgroups")
def test_a_real_group_limits_counts_and_kills() -> None:
    tree = CgroupTree()
    path = f"/sextant-unit-{os.getpid()}/inner"
    tree.create(path)
    try:
        tree.set_limits(path, Limits(memory_bytes=64 << 20, pids=50))
        # the shell moves itself before it makes children
        directories = " ".join(f"{d}/cgroup.procs" for d in tree._driver.directories(path))
        script = f"for f in {directories}; do echo $$ > $f; done; (while true; do sleep 100; done) & echo ready; wait"
        with subprocess.Popen(["sh", "-c", script], stdout=subprocess.PIPE) as process:
            assert process.stdout is not None
            assert process.stdout.readline() == b"ready\n"
            assert process.pid in tree.pids(path)
            assert tree.path_of(process.pid).endswith(path)
            assert tree.usage(path).memory_limit_bytes == 64 << 20
            assert not tree.remove(path)
            tree.kill(path)
            assert process.wait() == -9
        assert tree.oom_kills(path) == 0
    finally:
        for _ in range(100):
            if tree.remove(path.rpartition("/")[0]):
                break
    assert not tree.exists(path)


def test_v2_limits_memory_where_the_cpu_controller_is_not_delegated(unified: Path) -> None:
    (unified / "cgroup.controllers").write_text("memory pids\n")
    (unified / "g").mkdir()
    (unified / "g/memory.max").touch()
    CgroupTree(unified).set_limits("/g", Limits(cpu_shares=2, cpu_quota_us=50_000, memory_bytes=4096))
    assert (unified / "g/memory.max").read_text() == "4096"
