"""Backups and restores meet a kill, a full disk or an absent disk at each step: a whole state always remains.

A step opens a file for writing, or changes a name or mode. The seed chooses the disk, and the quick runs' steps.
"""

import asyncio
import contextlib
import itertools
import os
import random
import shutil
import subprocess
import sys
import traceback
import warnings
from pathlib import Path

import pytest

from sextant._cluster.capture import copying
from sextant._cluster.capture.reading import verify
from sextant._cluster.layout import Layout
from sextant._cluster.snapshots.restoring import finish_restore, restore_snapshot
from sextant._cluster.snapshots.saving import save_snapshot
from sextant._cluster.stores import missing_stores, missing_volumes, record_restored, volume_inventories
from sextant._cluster.supervision import backup_schedule, backups
from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files.trees import remove_path
from tests.support.clusters import needs_node
from tests.support.effort import EFFORT
from tests.unit.cluster.test_cluster_snapshots import STEPS, cluster, fill, no_containers, state

DISKS = {"store": "store", "volumes": "node/volumes", "volume": "node/volumes/pvc-1"}
SUCCEEDED, FAILED, UNDISTURBED, CRASHED = range(4)

pytestmark = [
    pytest.mark.ci,
    *needs_node,
    pytest.mark.timeout(900),
    pytest.mark.parametrize("fault", ["kill", "full disk", "absent disk"]),
    pytest.mark.parametrize("stride", [20, pytest.param(1, marks=pytest.mark.long)]),
]


def is_step(event, arguments):
    return event in STEPS or (event == "open" and arguments[2] & os.O_ACCMODE != os.O_RDONLY)


class Machine:
    """A small file system with a data directory, whose store and volumes are on "disks" beside it."""

    def __init__(self, top, fault, stride):
        self.top = top
        self.layout = Layout(top / "data")
        self._fault = fault
        self._stride = stride
        self._dice = random.Random(f"{fault} {EFFORT}")

    def link_disks(self, *disks):
        for disk in disks:
            path = self.layout.root / DISKS[disk]
            path.mkdir(parents=True, exist_ok=True)
            path.rename(self.top / disk)
            path.symlink_to(self.top / disk)

    def interruptions(self, work, disks):
        """Run ``work`` from the present state with a fault at each step. Mend that, and yield whether it succeeded."""
        original = self.top.with_name("original")
        subprocess.run(["cp", "-a", "--sparse=always", self.top, original], check=True)
        for step in itertools.count(self._dice.randrange(self._stride), self._stride):
            disk = self.top / self._dice.choice(disks)
            outcome = self._run(work, step, disk)
            assert outcome != CRASHED, f"at step {step}"
            if outcome == UNDISTURBED:
                assert step >= 20
                return
            remove_path(self.top / "filler")
            if self._fault == "absent disk":
                remove_path(disk)
                (self.top / "unplugged").rename(disk)
            yield outcome == SUCCEEDED
            for path in self.top.iterdir():
                remove_path(path)
            subprocess.run(["cp", "-aT", original, self.top], check=True)

    def _run(self, work, step, disk):
        with warnings.catch_warnings(action="ignore", category=DeprecationWarning):  # the test runner has threads
            pid = os.fork()
        if pid:
            return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
        count = itertools.count()
        sys.addaudithook(lambda event, given: is_step(event, given) and next(count) == step and self._strike(disk))
        try:
            work()
        except BaseException as error:  # noqa: BLE001 - the child must not return
            if isinstance(error, SextantError | OSError) and next(count) > step:
                os._exit(FAILED)
            os.write(2, traceback.format_exc().encode())
            os._exit(CRASHED)
        os._exit(SUCCEEDED if next(count) > step else UNDISTURBED)

    def _strike(self, disk):
        if self._fault == "kill":
            os._exit(FAILED)
        elif self._fault == "full disk":
            with (self.top / "filler").open("wb") as filler:
                os.posix_fallocate(filler.fileno(), 0, shutil.disk_usage(self.top).free)
        else:
            disk.rename(self.top / "unplugged")
            disk.mkdir()


@pytest.fixture
def machine(tmp_path, monkeypatch, fault, stride):
    monkeypatch.setattr(copying, "SPARE_BYTES", 0)
    monkeypatch.setattr(backups, "SPARE_BYTES", 0)
    for module in ("supervision.backups", "supervision.backup_schedule", "snapshots.catalog"):
        monkeypatch.setattr(f"sextant._cluster.{module}.least_free_bytes", lambda *_: 0)
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    (top := tmp_path / "machine").mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=32m", "none", top], check=True)
    yield Machine(top, fault, stride)
    subprocess.run(["umount", "--lazy", top], check=True)


def contents(layout):
    """Return the objects, and the data of each volume, all of which the inventory must know."""
    volumes = {path.name: (path / "data").read_text() for path in layout.node.glob("volumes/pvc-*")}
    assert {Path(name).name for name in volume_inventories(layout)[0].entries()} == set(volumes)
    assert not [*missing_stores(layout), *missing_volumes(layout)]
    return state(layout)[0], volumes


@pytest.mark.parametrize("is_running", [False, True])
@pytest.mark.long(but_every=6)
def test_the_last_good_archive_survives_a_scheduled_backup(machine, monkeypatch, is_running):
    async def in_this_process(layout, arguments, _floors):
        if arguments[0] == "--verify":
            with Path(arguments[1]).open("rb") as file:
                verify(file, Path(arguments[1]))
        else:
            backups.save(layout, Path(arguments[0]), read_back="--read-back" in arguments)

    def back_up(day):
        schedule = backup_schedule.Schedule(directory=str(machine.top / "archives"), keep=1)
        asyncio.run(backup_schedule.back_up_if_due(layout, schedule, VirtualClock(day * 86400)))

    monkeypatch.setattr(backup_schedule, "_run_backup", in_this_process)
    monkeypatch.setattr(backups, "supervisor_pid", lambda _layout: 1 if is_running else None)
    monkeypatch.setattr(backups, "steady_store", lambda layout, *_, **__: layout.store.resolve())
    monkeypatch.setattr("sextant._cluster.capture.pods.guarded", lambda *_, **__: contextlib.nullcontext(lambda: None))
    layout = cluster(machine.layout.root)
    machine.link_disks(*DISKS)
    record_restored(layout)
    old = contents(layout)
    back_up(1)
    record_restored(fill(layout, "later"))
    new = contents(layout)
    for has_succeeded in machine.interruptions(lambda: back_up(2), [*DISKS, "archives"]):
        backups.restore(copy := Layout(machine.top / "copy"), max(machine.top.glob("archives/sextant-*")))
        assert contents(copy) in ([new] if has_succeeded else [old, new])
        assert contents(layout) == new
        back_up(3)
        assert len(list((machine.top / "archives").iterdir())) == 1


@pytest.mark.long(but_every=3)
def test_a_restore_is_whole_or_cannot_be_started_and_can_be_repeated(machine):
    record_restored(lost := cluster(machine.top / "lost"))
    saved = contents(lost)
    backups.save(lost, archive := machine.top / "backup.tar.gz")
    layout = machine.layout
    machine.link_disks("store", "volumes")
    for has_succeeded in machine.interruptions(lambda: backups.restore(layout, archive), ["store", "volumes"]):
        if layout.restore_journal.exists() or not layout.cluster_file.exists():
            assert not has_succeeded
            for path in (*machine.top.glob("store/*"), *machine.top.glob("volumes/*")):
                assert layout.restore_journal.exists()
                remove_path(path)  # a restore empties no linked disk
            backups.restore(layout, archive)
        assert contents(layout) == saved


@pytest.mark.long(but_every=3)
def test_a_snapshots_restore_leaves_the_old_state_or_the_new(machine):
    layout = cluster(machine.layout.root)
    machine.link_disks(*DISKS)
    record_restored(layout)
    saved = contents(layout)
    save_snapshot(layout, "good")
    record_restored(fill(layout, "later"))
    later = contents(layout)
    for has_succeeded in machine.interruptions(lambda: restore_snapshot(layout, "good", no_containers), list(DISKS)):
        finish_restore(layout, no_containers)
        assert contents(layout) in ([saved] if has_succeeded else [later, saved])
