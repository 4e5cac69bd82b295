"""Freezing processes by cgroup v1, cgroup v2 and signals, and thawing those whose freezer has died."""

import asyncio
import os
import signal
import subprocess
import time
from pathlib import Path

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.linux.cgroups import DEFAULT_ROOT, CgroupTree
from sextant._shared.foundation.linux.processes import is_stopped
from sextant._systems.kubernetes.node.lifecycle.freezer import Freezer
from tests.support.clusters import until, why_no_node


@pytest.fixture
def writer(tmp_path):
    """The parent of a process that keeps appending to the file ``count``. It begins after a line on its input."""
    script = "read _; (while :; do echo >>count; sleep 0.01; done) & read _; kill -9 $!"
    with subprocess.Popen(["sh", "-c", script], cwd=tmp_path, stdin=subprocess.PIPE, bufsize=0) as process:
        yield process


def check_freezing(directory: Path, writer, freezer: Freezer, groups: list[str], parents: list[int]) -> None:
    writer.stdin.write(b"\n")
    until((count := directory / "count").exists)
    before = freezer.epoch()
    with freezer.holding():
        freezer.freeze(groups, parents)
        size = count.stat().st_size
        time.sleep(0.2)
        assert count.stat().st_size == size
        assert freezer.epoch() is None
    assert freezer.epoch() not in (None, before)
    until(lambda: count.stat().st_size > size)


def test_signals_freeze_where_there_are_no_cgroups(tmp_path, writer):
    check_freezing(tmp_path, writer, Freezer(tmp_path, None), [], [writer.pid])


@pytest.mark.root
@pytest.mark.skipif(bool(why_no_node()), reason=why_no_node())
@pytest.mark.parametrize("root", [DEFAULT_ROOT, *DEFAULT_ROOT.glob("unified")], ids=str)
def test_each_cgroup_hierarchy_of_this_machine_freezes(tmp_path, writer, root):
    tree, group = CgroupTree(root), f"/sextant-freezer-test-{os.getpid()}"
    (directory := root / ("freezer" if tree.version == 1 else "") / group[1:]).mkdir()
    try:
        (directory / "cgroup.procs").write_text(str(writer.pid))
        assert tree.can_freeze(group)
        check_freezing(tmp_path, writer, Freezer(tmp_path, tree), [group], [])
    finally:
        tree.kill(group)
        until(lambda: tree.remove(group))


async def test_the_agent_thaws_only_what_has_been_abandoned(tmp_path):
    freezer = Freezer(tmp_path, None)

    async def look_once():
        task = asyncio.create_task(freezer.thaw_when_abandoned(SystemClock()))
        await SystemClock().sleep(0.01)
        task.cancel()

    child = await asyncio.create_subprocess_exec("sleep", "100")
    try:
        with freezer.holding():
            await look_once()
            assert freezer.epoch() is None
        child.send_signal(signal.SIGSTOP)
        until(lambda: is_stopped(child.pid))
        (tmp_path / "frozen").write_text(f"version 1\nprocess {child.pid}\nproc")
        await look_once()
        assert not is_stopped(child.pid)
        assert freezer.epoch() is not None
    finally:
        child.kill()
        await child.wait()
