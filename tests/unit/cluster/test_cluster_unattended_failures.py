"""Failures that nobody watches: a start that hangs, the OOM killer, a full temporary directory, failing backups."""

import math
import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from sextant._cluster.layout import Layout
from sextant._cluster.sdnotify import DUMP_SIGNAL
from sextant._cluster.settings import ClusterSettings, save_settings
from sextant._cluster.supervision import backup_schedule
from sextant._cluster.supervision.startup import parts_of
from sextant._cluster.supervision.supervisor import START_SECONDS, ProcessSpec
from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files import scratch
from sextant._shared.foundation.files.trees import remove_tree
from tests.support.archives import archived, write_earlier_archive


class CountingClock(VirtualClock):
    """Sleeps take no time. The sleep that passes ``limit`` seconds in all raises TimeoutError."""

    def __init__(self, limit=math.inf):
        super().__init__()
        self.slept, self.limit = 0, limit

    async def sleep(self, seconds):
        self.slept += seconds
        if self.slept > self.limit:
            raise TimeoutError


@pytest.fixture
async def silent(tmp_path, monkeypatch):
    """A running system that sends no notification."""
    (program := tmp_path / "python").write_text("#!/bin/sh\nexec sleep 600\n")
    program.chmod(0o755)
    monkeypatch.setattr(sys, "executable", str(program))
    part = ProcessSpec("silent", [], tmp_path / "log", AsyncMock(), oom_score_adj=1000)
    await part.spawn()
    yield part
    await part.stop()


async def test_a_start_that_hangs_is_killed_and_gets_twice_the_time_next(silent):
    for seconds in (START_SECONDS, 2 * START_SECONDS):
        await silent.kill_when_hung(clock := CountingClock())
        assert seconds <= clock.slept < seconds + 10
        assert f"did not start within {seconds:.0f} s" in silent.why_ended(await silent.process.wait())
        await silent.spawn()


async def test_a_ready_system_that_never_pings_is_left_alone(silent):
    await silent.wait_ready(0)
    with pytest.raises(TimeoutError):
        await silent.kill_when_hung(CountingClock(limit=3 * START_SECONDS))
    assert not silent.has_hung


@pytest.mark.slow
def test_a_process_that_hangs_in_an_import_logs_its_stack(tmp_path):
    (tmp_path / "click.py").write_text("import time\nprint('hangs', flush=True)\ntime.sleep(600)")
    environment = os.environ | {"WATCHDOG_USEC": "60000000", "PYTHONPATH": str(tmp_path)}
    command = [sys.executable, "-m", "sextant", "--version"]
    with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        try:
            assert process.stdout.readline() == b"hangs\n"
            process.send_signal(DUMP_SIGNAL)
            assert b"most recent call first" in process.stderr.readline()
            assert b"click.py" in process.stderr.readline()
        finally:
            process.send_signal(signal.SIGKILL)


async def test_a_system_gets_its_oom_score(silent):
    assert Path(f"/proc/{silent.process.pid}/oom_score_adj").read_text() == "1000\n"  # raising needs no capability


def test_the_control_plane_and_the_node_are_killed_last(tmp_path):
    layout, settings = Layout(tmp_path).create(), ClusterSettings(node=True)
    save_settings(layout, settings)
    scores = {part.name: part.oom_score_adj for part in parts_of(layout, settings)}
    assert [scores.pop(name) for name in ("control-plane", "node", "node-listeners")] == [-999] * 3
    assert [scores.pop(name) for name in ("metrics", "telemetry")] == [900] * 2
    assert set(scores.values()) == {-900}


@pytest.mark.parametrize(
    ("blocks", "inodes", "free_inodes", "place"),
    [(9999, 999, 999, "tmp"), (9999, 0, 0, "tmp"), (0, 999, 999, "memory"), (9999, 999, 0, "memory")],
)
def test_scratch_files_go_to_memory_when_tmp_is_full(tmp_path, monkeypatch, blocks, inodes, free_inodes, place):
    usage = {
        "tmp": SimpleNamespace(f_frsize=4096, f_bavail=blocks, f_files=inodes, f_favail=free_inodes),
        "memory": SimpleNamespace(f_frsize=4096, f_bavail=9999, f_files=999, f_favail=999),
    }
    for name in usage:
        (tmp_path / name).mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "tmp"))
    monkeypatch.setattr(scratch, "MEMORY_DIRECTORY", str(tmp_path / "memory"))
    monkeypatch.setattr(os, "statvfs", lambda path: usage[Path(path).name])
    with scratch.scratch_directory("test-") as directory:
        assert (Path(directory).parent.name, Path(directory).stat().st_mode & 0o777) == (place, 0o700)


async def test_a_failed_backup_is_reported_and_a_corrected_schedule_is_tried_at_once(tmp_path, monkeypatch):
    async def back_up(_layout, schedule, _clock):
        tried.append(schedule.directory)
        if schedule.directory == "full":
            raise SextantError("no room")

    class CorrectingClock(CountingClock):
        async def sleep(self, seconds):
            if self.slept == 180:
                assert not list(layout.run.glob("backup-*")), "the next backup would take it for a directory"
                problems.append(backup_schedule.backup_problem(layout))
                (tmp_path / "backup.yaml").write_text("directory: roomy")
            await super().sleep(seconds)

    layout, tried, problems = Layout(tmp_path).create(), [], []
    monkeypatch.setattr(backup_schedule, "back_up_if_due", back_up)
    assert backup_schedule.backup_problem(layout) == ""
    (tmp_path / "backup.yaml").write_text("kep: 3")
    assert "unknown field `kep`" in backup_schedule.backup_problem(layout)
    (tmp_path / "backup.yaml").write_text("directory: full")
    with pytest.raises(TimeoutError):
        await backup_schedule.back_up_on_schedule(layout, CorrectingClock(limit=240))
    assert (tried, problems) == (["full", "roomy"], ["the last scheduled backup failed: no room"])
    assert backup_schedule.backup_problem(layout) == ""


@pytest.mark.parametrize(("interval", "expected"), [("5m", [60, 360, 660, 960]), ("24h", [60, 960])])
async def test_a_failed_backup_is_retried_within_its_interval(tmp_path, monkeypatch, interval, expected):
    async def back_up(_layout, _schedule, clock):
        attempts.append(clock.slept)
        raise ConnectionRefusedError

    class AdvancingClock(CountingClock):
        def monotonic(self):
            return self.slept

    layout, attempts = Layout(tmp_path).create(), []
    monkeypatch.setattr(backup_schedule, "back_up_if_due", back_up)
    (tmp_path / "backup.yaml").write_text(f"interval: {interval}")
    with pytest.raises(TimeoutError):
        await backup_schedule.back_up_on_schedule(layout, AdvancingClock(limit=1080))
    assert attempts == expected


def test_a_backup_restores_although_the_first_name_of_a_hard_link_vanished(tmp_path):
    def delete_first(name):
        if name == "volume/c":
            (volume / "c").unlink()

    (volume := tmp_path / "volume").mkdir()
    (volume / "a").write_text("rows")
    for name in "bc":
        (volume / name).hardlink_to(volume / "a")
    with archived(volume, "volume", delete_first) as tar:
        assert [tar.extractfile(f"volume/{name}").read() for name in "ab"] == [b"rows", b"rows"]
        assert tar.getmember("volume/a").linkname == "volume/b"


@pytest.mark.slow
async def test_lowering_keep_makes_room_on_a_full_backup_disk(tmp_path, monkeypatch):
    async def back_up(_layout, archive, _floor):
        if len(list(archive.parent.glob("*.gz"))) == 3:
            raise SextantError("no room")
        write_earlier_archive(layout.root, archive)

    async def on_day(day, keep):
        await backup_schedule.back_up_if_due(layout, backup_schedule.Schedule(keep=keep), VirtualClock(day * 86400))
        return sorted(int(file.name.split("-")[2]) for file in (tmp_path / "backups").iterdir())

    layout = Layout(tmp_path).create()
    monkeypatch.setattr(backup_schedule, "_back_up", back_up)
    monkeypatch.setattr(backup_schedule, "least_free_bytes", lambda *_: 0)
    assert [await on_day(day, keep=7) for day in (1, 2, 3)][-1] == [1, 2, 3]
    with pytest.raises(SextantError, match="no room"):
        await on_day(4, keep=3)
    newest = max((tmp_path / "backups").iterdir())
    newest.write_text("damaged")
    with pytest.raises(SextantError, match="no room"):
        await on_day(4, keep=1)
    write_earlier_archive(layout.root, newest)
    assert await on_day(4, keep=2) == [3, 4]


@pytest.mark.slow
def test_a_volume_of_any_depth_is_archived(tmp_path):
    deepest = volume = tmp_path / "volumes/pvc-1"
    volume.mkdir(parents=True)
    for _ in range(1100):
        (deepest := deepest / "d").mkdir()
    try:
        assert archived(volume, "v").getnames()[-1] == "v" + "/d" * 1100
    finally:
        remove_tree(volume)


@pytest.mark.parametrize(("moved", "rest"), [(["b/z"], ["v/b/a", "v/a"]), (["b/z", "b"], ["v/a"])])
def test_a_backup_stays_in_its_volume_when_directories_are_moved_out(tmp_path, moved, rest):
    def move(member):
        for name in moved if member == "v/b/z/file" else ():
            (volume / name).rename(tmp_path / Path(name).name)

    ((volume := tmp_path / "volume") / "b/z").mkdir(parents=True)
    for name in ("a", "b/a"):
        (volume / name).mkdir()
    (volume / "b/z/file").touch()
    assert archived(volume, "v", move).getnames() == ["v", "v/b", "v/b/z", "v/b/z/file", *rest]


async def test_an_unverified_encrypted_archive_does_not_stand_for_older_ones(tmp_path, monkeypatch):
    async def back_up(_layout, archive, _floor):
        if is_full:
            raise SextantError("no room")
        archive.with_name(f"{archive.name}.age").write_text("unreadable without the key")

    async def on_day(day, keep):
        await backup_schedule.back_up_if_due(layout, backup_schedule.Schedule(keep=keep), VirtualClock(day * 86400))

    layout = Layout(tmp_path).create()
    monkeypatch.setattr(backup_schedule, "_back_up", back_up)
    monkeypatch.setattr(backup_schedule, "least_free_bytes", lambda *_: 0)
    is_full = False
    for day in (1, 2, 3):
        await on_day(day, keep=7)
    is_full = True
    with pytest.raises(SextantError, match="no room"):
        await on_day(4, keep=1)
    assert len(list((tmp_path / "backups").iterdir())) == 3
    is_full = False
    await on_day(4, keep=1)
    assert [file.name.split("-")[2] for file in (tmp_path / "backups").iterdir()] == ["000004"]
