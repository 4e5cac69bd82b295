"""A capture of a running cluster holds each volume as it was while frozen, whatever happened before and after."""

import contextlib
import mmap
import os
import random
import signal
import subprocess
import sys
import tarfile
import tempfile
import time
from pathlib import Path

import pytest

from sextant._cluster.capture import changes, copying, ledger, pods
from sextant._cluster.capture.consistency import noted_inconsistency
from sextant._cluster.layout import Layout
from sextant._cluster.snapshots import revisions, saving
from sextant._cluster.supervision import backups, pausing
from sextant._shared.foundation.files.inventory import Inventory
from sextant._shared.foundation.files.trees import remove_path
from sextant._shared.foundation.linux.processes import descendants, is_stopped
from sextant._systems.containers.runtime.pods.state import READY, RUNNING
from sextant._systems.kubernetes.node.lifecycle.freezer import FreezeError, Freezer
from tests.support.archives import picture
from tests.support.clusters import until
from tests.support.effort import scaled

pytestmark = pytest.mark.slow

SETTLED = 0.03


class Site:
    """A cluster that seems to run. ``before`` and ``after`` are called around the freeze."""

    def __init__(self, root):
        self.layout = Layout(root / "data").create()
        revisions.read_store(self.layout.store)
        self.volume = self.layout.node / "volumes/pvc-1"
        self.volume.mkdir(parents=True)
        self.archive = root / "backup.tar.gz"
        self.before = self.after = lambda: None
        self.moment = None

    def captured(self, kind="backup"):
        time.sleep(2 * SETTLED)
        if kind == "snapshot":
            return picture(saving.save_snapshot(self.layout, "one") / "node/volumes")
        backups.save(self.layout, self.archive)
        copy = Layout(self.archive.with_name("copy"))
        backups.restore(copy, self.archive)
        return picture(copy.node / "volumes")


@pytest.fixture
def site(tmp_path, monkeypatch):
    @contextlib.contextmanager
    def holding(layout):
        made.before()
        made.moment = picture(made.volume.parent)
        with really_holding(layout) as machine:
            yield machine
        made.after()

    made = Site(tmp_path)
    really_holding = pods.holding
    monkeypatch.setattr(pods, "holding", holding)
    for module in (backups, saving):
        monkeypatch.setattr(module, "supervisor_pid", lambda _layout: 1)
    monkeypatch.setattr(backups, "steady_store", lambda layout, *_, **__: layout.store)
    monkeypatch.setattr(backups, "least_free_bytes", lambda *_: 0)
    monkeypatch.setattr(pausing, "require_pausable", lambda _layout: None)
    monkeypatch.setattr(changes, "SETTLED_SECONDS", SETTLED)
    monkeypatch.setattr(ledger, "QUIET_SECONDS", 0)
    monkeypatch.setattr(copying, "syncfs", lambda _descriptor: None)
    monkeypatch.setattr(os, "fsync", lambda _descriptor: None)
    return made


def churn(top, dice, steps):
    """Change a tree at random. Writes keep a file's modification time."""

    def write(path):
        path.touch()
        before = path.stat()
        with path.open("r+b") as file:
            file.seek(dice.choice([0, 0, 5000, 200_000]))
            file.write(dice.randbytes(dice.choice([1, 70_000])))
        os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))

    def hollow(path):
        size = path.stat().st_size
        os.truncate(path, 10)
        os.truncate(path, dice.choice([0, size]))

    def step():
        paths = sorted(path for path in top.rglob("*") if not path.is_symlink())
        new = dice.choice([top, *filter(Path.is_dir, paths)]) / dice.choice(["a", "b", "c", "é", "\udcff", "x" * 120])
        old = dice.choice(paths or [new])
        if new.is_symlink():
            new.unlink()
        actions = [lambda: write(new), lambda: write(old), new.mkdir, lambda: old.rename(new)] * 3
        actions += [lambda: remove_path(old), lambda: hollow(old), lambda: old.chmod(0o750)]
        actions += [lambda: new.hardlink_to(old), lambda: new.symlink_to(top.parents[2] / "store")]
        actions += [lambda: os.setxattr(old, "user.note", b"\xff")]
        dice.choice(actions)()

    for _ in range(steps):
        with contextlib.suppress(OSError):  # such as renaming a directory into itself
            step()


@pytest.mark.parametrize("seed", range(scaled(3)))
@pytest.mark.parametrize("way", ["sent", "staged", "compared", "without room", "snapshot"])
@pytest.mark.long(but_every=3)
def test_a_volume_comes_back_as_it_was_while_frozen(site, monkeypatch, way, seed):
    def copy_ahead(self, volume):
        really_copy_ahead(self, volume)
        churn(site.volume, dice, 15)

    dice = random.Random(f"{way} {seed}")
    really_copy_ahead = ledger.Ledger.copy_ahead
    monkeypatch.setattr(ledger.Ledger, "copy_ahead", copy_ahead)
    if way == "staged":
        monkeypatch.setattr(ledger, "QUIET_SECONDS", 3600)
    elif way == "compared":
        monkeypatch.setattr(changes, "_reports_mapped_writes", lambda *_: False)
    elif way == "without room":
        monkeypatch.setattr(backups, "least_free_bytes", lambda *_: 1 << 60)
    churn(site.volume, dice, 80)
    site.after = lambda: churn(site.volume, dice, 30)
    assert site.captured(way) == site.moment


@pytest.mark.parametrize("kind", ["backup", "snapshot"])
@pytest.mark.parametrize("disk", [None, "/dev/shm"])
def test_a_write_to_a_dirty_page_is_saved_although_its_mapping_is_gone(site, kind, disk):
    def write_and_unmap():
        page[:3] = b"new"
        page.close()

    with tempfile.TemporaryDirectory(dir=disk) as directory:
        site.volume.rmdir()
        site.volume.symlink_to(directory)
        (site.volume / "db").write_bytes(b"---")
        with (site.volume / "db").open("r+b") as file:
            page = mmap.mmap(file.fileno(), 0)
        page[:3] = b"old"
        site.before = write_and_unmap
        assert site.captured(kind)["pvc-1/db"][-1][0] == b"new"


def test_a_write_within_one_step_of_a_coarse_clock_is_saved(site, monkeypatch):
    monkeypatch.setattr(ledger, "stamp_of", lambda status: status.st_ino)
    monkeypatch.setattr(changes, "SETTLED_SECONDS", 3600)
    (site.volume / "db").write_text("old")
    site.before = lambda: (site.volume / "db").write_text("new")
    assert site.captured()["pvc-1/db"][-1][0] == b"new"


def test_a_quiet_file_is_read_once_and_needs_no_local_room(site, monkeypatch):
    def open_file(found):
        opened.append(found.entry)
        return really_open_file(found)

    opened = []
    really_open_file = ledger.open_file
    monkeypatch.setattr(ledger, "open_file", open_file)
    monkeypatch.setattr(ledger, "update_copy", None)
    monkeypatch.setattr(changes, "_reports_mapped_writes", lambda *_: True)
    (site.volume / "photo").write_text("pixels")
    assert site.captured() == site.moment
    assert opened == ["photo"]


def test_a_freeze_reads_only_what_has_changed(site, monkeypatch):
    def note_reads():
        (site.volume / "logs/today").write_text("new")
        describe = ledger.describe
        monkeypatch.setattr(ledger, "describe", lambda found, *file: read.append(found) or describe(found, *file))

    read = []
    monkeypatch.setattr(changes, "_reports_mapped_writes", lambda *_: True)
    for folder in ("logs", "photos"):
        (site.volume / folder).mkdir()
        (site.volume / folder / "today").write_text("old")
        (site.volume / folder / "latest").symlink_to("today")
    site.before = note_reads
    assert site.captured("snapshot") == site.moment
    assert [found.name for found in read] == ["node/volumes/pvc-1/logs/today"]


def test_a_volume_that_an_outside_program_writes_is_named(site, monkeypatch, capsys):
    def fingerprint(volume):
        with (site.volume / "log").open("a") as file:
            file.write("more")
        return ledger.fingerprint(volume)

    site.volume.with_name("pvc-2").mkdir()
    with monkeypatch.context() as patch:
        patch.setattr("sextant._cluster.capture.procedure.fingerprint", fingerprint)
        site.captured()
        with pytest.raises(saving.SnapshotError, match="pvc-1 kept changing"):
            site.captured("snapshot")
    said = capsys.readouterr().err
    assert said.count("node/volumes/pvc-1 was written to") == 2, "by the backup, and by the restore"
    assert "pvc-2" not in said
    assert "node/volumes/pvc-1 may not fit together" in noted_inconsistency(site.layout)
    backups.save(site.layout, site.archive)
    assert noted_inconsistency(site.layout) == ""


def pod_with(layout, uid, *volumes, monitors=()):
    mounts = [{"hostPath": str(layout.node / "volumes" / name)} for name in volumes]
    container = {"state": RUNNING, "cgroups_path": "", "config": {"mounts": mounts}}
    return pods.Pod(layout, uid, [{"state": READY}], [container], list(monitors))


def test_pods_that_share_a_volume_are_frozen_together(site, monkeypatch):
    running = [pod_with(site.layout, names, *names) for names in ("ab", "cd", "e", "bc")]
    monkeypatch.setattr(pods, "pods_of", lambda _node: running)
    with pods.holding(site.layout) as machine:
        groups = machine.groups(f"node/volumes/{name}" for name in "abcdef")
    assert sorted("".join(sorted(name[-1] for name in group)) for group in groups) == ["abcd", "e", "f"]


def test_a_volume_is_taken_again_if_a_container_started_meanwhile(site, monkeypatch):
    def take(self, volume):
        running.append(pod_with(site.layout, "late", "pvc-1"))
        return really_take(self, volume)

    running = []
    really_take = ledger.Ledger.take
    monkeypatch.setattr(ledger.Ledger, "take", take)
    monkeypatch.setattr(pods, "pods_of", lambda _node: running)
    site.captured()
    assert (len(running), noted_inconsistency(site.layout)) == (2, "")


def test_a_backup_into_a_volume_holds_no_archive(site):
    for name in ("1.tar", "2.tar"):
        backups.save(site.layout, site.volume / name)
    with tarfile.open(site.volume / "2.tar") as tar:
        assert [name for name in tar.getnames() if "pvc-1/" in name] == []
    assert noted_inconsistency(site.layout) == ""


LEASING = """
import fcntl, os, signal, sys
def give_up(*_):
    os.write(file, b"cached")
    fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_UNLCK)
signal.signal(signal.SIGIO, give_up)
input()
file = os.open(sys.argv[1], os.O_RDWR | os.O_CREAT)
fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK)
print(flush=True)
sys.stdin.read()
"""


@pytest.mark.parametrize("when", ["ahead", "frozen", "last attempt", "stopped"])
def test_a_write_lease_is_waited_for_while_its_holder_runs(site, monkeypatch, when):
    def lease():
        os.write(monitor.stdin.fileno(), b"\n")
        assert monitor.stdout.readline()

    monkeypatch.setattr(sys.modules[__name__], "picture", lambda _top: None)  # it would break the lease
    command = ["sh", "-c", '"$@"; true', "sh", sys.executable, "-Sc", LEASING, site.volume / "shared"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as monitor:
        monkeypatch.setattr(pods, "pods_of", lambda node: [pod_with(node, "one", "pvc-1", monitors=[monitor.pid])])
        if when == "stopped":
            monkeypatch.setattr(backups, "supervisor_pid", lambda _layout: None)
        elif when == "last attempt":
            monkeypatch.setattr("sextant._cluster.capture.procedure.ATTEMPTS", 1)
            monkeypatch.setattr(ledger, "_MOST_HELD_OPEN", 0)
        if when in ("ahead", "stopped"):
            lease()
        else:
            site.before = lease
        site.captured()
    assert (site.archive.with_name("copy") / "node/volumes/pvc-1/shared").read_text() == "cached"
    assert bool(noted_inconsistency(site.layout)) == (when == "last attempt")


FREEZING = """
import sys
from pathlib import Path
from sextant._cluster.capture.thaw import Freezer, guarded
freezer = Freezer(Path(sys.argv[1]), None)
with freezer.holding(), guarded([Path(sys.argv[1])]) as require_unbroken:
    freezer.freeze([], [int(sys.argv[2])])
    print(flush=True)
    input()
    require_unbroken()
"""


def test_a_killed_capture_leaves_nothing_frozen_even_without_a_node_agent(tmp_path):
    with subprocess.Popen(["sh", "-c", "cat; true"], stdin=subprocess.PIPE) as monitor:
        (writer,) = until(lambda: descendants([monitor.pid]), 30, "the writer runs")
        command = [sys.executable, "-c", FREEZING, tmp_path, str(monitor.pid)]
        try:
            with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, process_group=0) as backup:
                backup.stdout.readline()
                assert is_stopped(writer)
                os.killpg(backup.pid, 9)
            until(lambda: not is_stopped(writer), 30, "the writer is thawed")
        finally:
            os.kill(writer, 9)


@pytest.fixture
def writing_pod():
    """Yield the process IDs of a monitor and its child."""
    with subprocess.Popen(["sh", "-c", "cat; true"], stdin=subprocess.PIPE) as monitor:
        (writer,) = until(lambda: descendants([monitor.pid]), 30, "the writer runs")
        yield monitor.pid, writer
        os.kill(writer, signal.SIGKILL)


def test_a_suspended_capture_lets_the_pods_and_the_node_go_on_and_then_fails(tmp_path, writing_pod):
    monitor, writer = writing_pod
    command = [sys.executable, "-c", FREEZING, tmp_path, str(monitor)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as backup:
        backup.stdout.readline()
        assert is_stopped(writer)
        backup.send_signal(signal.SIGSTOP)
        try:
            until(Freezer(tmp_path, None).epoch, 25, "the node may start containers")
            assert not is_stopped(writer)
        finally:
            backup.send_signal(signal.SIGCONT)
        assert b"thawed early" in backup.communicate(b"\n")[0]


def test_a_stalled_backup_thaws_its_pods_and_leaves_no_archive(site, writing_pod, monkeypatch):
    def take(_ledger, volume):
        until(lambda: not is_stopped(writer), 60, "the writer is thawed")
        return ledger.fingerprint(volume)

    monitor, writer = writing_pod
    monkeypatch.setattr("sextant._cluster.capture.thaw.STALL_SECONDS", 0.3)
    monkeypatch.setattr(ledger.Ledger, "take", take)
    monkeypatch.setattr(pods, "pods_of", lambda node: [pod_with(node, "one", "pvc-1", monitors=[monitor])])
    with pytest.raises(FreezeError, match="thawed early"):
        site.captured()
    assert not site.archive.exists()


@pytest.mark.long
def test_a_tree_of_any_depth_is_in_a_snapshot_and_fails_a_backup_that_could_not_be_restored(site, monkeypatch):
    monkeypatch.setattr(sys.modules[__name__], "picture", lambda _top: None)
    subprocess.run(["mkdir", "-p", "deep/" * 1100], cwd=site.volume, check=True)
    try:
        site.captured("snapshot")
        listed = subprocess.check_output(["find", site.layout.snapshots, "-name", "deep", "-printf", "."])
        assert len(listed) == 1100
        with pytest.raises(backups.BackupError, match="its path has over 4095 bytes"):
            site.captured()
    finally:
        remove_path(site.layout.root)


def test_an_archive_that_may_withdraw_members_has_a_version_that_earlier_releases_refuse(site):
    site.captured()
    with tarfile.open(site.archive) as tar:
        assert tar.extractfile("run/archive.json").read().startswith(b'{"version":2,')


@pytest.mark.parametrize("kind", ["backup", "snapshot"])
@pytest.mark.parametrize("when", ["before", "after"])
def test_a_claim_may_be_deleted_meanwhile(site, kind, when):
    def reclaim():
        inventory.discard("volumes/pvc-1")
        remove_path(site.volume)

    (site.volume / "rows").write_text("rows")
    inventory = Inventory(site.layout.node)
    inventory.record("volumes")
    inventory.record("volumes/pvc-1")
    setattr(site, when, reclaim)
    assert site.captured(kind) == site.moment
