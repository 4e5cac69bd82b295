"""Alarms, quota, snapshots, defragmentation, hashes, automatic compaction, recovery from a failed write."""

import asyncio
import hashlib
import os
import shutil
import subprocess
import sys
from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sextant._shared.foundation.clock import SystemClock, VirtualClock
from sextant._shared.foundation.component import Status
from sextant._shared.foundation.formats.bbolt import DatabaseError
from sextant._shared.foundation.formats.crc32c import checksum
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._systems.etcd.disk import filesystems
from sextant._systems.etcd.disk.filesystems import (
    NetworkFileSystemError,
    file_system_of,
    refuse_network,
    supports_async_overwrite,
)
from sextant._systems.etcd.disk.wal import Durability, FileOptions
from sextant._systems.etcd.embedded import EmbeddedEngine, EngineOptions
from sextant._systems.etcd.engine import (
    Alarm,
    CompactedError,
    DeleteRangeRequest,
    FutureRevisionError,
    KeyValue,
    PutRequest,
    RangeRequest,
    TxnRequest,
    WatchRequest,
)
from sextant._systems.etcd.errors import CorruptLogError, DiskFullError, LogFailedError, RefusedError
from sextant._systems.etcd.local import FileLog, local_engine
from sextant._systems.etcd.maintenance import AutoCompaction
from sextant._systems.etcd.snapshot import SnapshotError, advance_revision, make_log, restore
from sextant._tools.testkit.faulty_disk import FaultyDisk
from sextant._tools.testkit.power_loss import Step
from tests.support.waits import becomes

EVERYTHING = RangeRequest(b"\0", b"\0")


async def fill(store, count=200, size=2000):
    for number in range(count):
        await store.put(PutRequest(b"k%04d" % number, b"x" * size))


@pytest.mark.slow
async def test_quota_raises_an_alarm_that_stays_until_cleared(open_store):
    options = EngineOptions(quota_bytes=400_000)
    async with open_store(options=options) as store:
        with pytest.raises(RefusedError, match="database space exceeded"):
            await fill(store, 4000)
        assert store.alarms == (Alarm.NOSPACE,)
        with pytest.raises(RefusedError, match="database space exceeded"):
            await store.txn(TxnRequest(success=(PutRequest(b"a"),)))
        with pytest.raises(RefusedError, match="database space exceeded"):
            await store.lease_grant(10)
        revision = (await store.delete_range(DeleteRangeRequest(b"k", b"l"))).revision
        await store.compact(revision, physical=True)
        await store.defragment()
        with pytest.raises(RefusedError, match="database space exceeded"):
            await store.put(PutRequest(b"a"))
    async with open_store(options=options) as store:
        assert (await store.status()).alarms == (Alarm.NOSPACE,)
        assert await store.set_alarm(Alarm.NOSPACE, is_on=False)
        assert not await store.set_alarm(Alarm.NOSPACE, is_on=False)
        await store.put(PutRequest(b"a"))


@pytest.mark.slow
async def test_defragment_gives_space_back_and_keeps_everything(open_store):
    async with open_store() as store:
        await fill(store, 500)
        revision = (await store.delete_range(DeleteRangeRequest(b"k01", b"k9"))).revision
        await store.compact(revision, physical=True)
        before, expected = await store.status(), await store.range(EVERYTHING)
        watch = await store.watch(WatchRequest(b"after"))
        put = asyncio.ensure_future(store.put(PutRequest(b"before")))
        await store.defragment()
        await put
        await store.put(PutRequest(b"after"))
        assert (await watch.next()).events[0].kv.key == b"after"
        after = await store.status()
        assert after.size_bytes < before.size_bytes / 2
    async with open_store() as store:
        kvs = (await store.range(EVERYTHING)).kvs
        assert [kv for kv in kvs if kv.key.startswith(b"k")] == expected.kvs
        assert [kv.key for kv in kvs if not kv.key.startswith(b"k")] == [b"after", b"before"]


async def test_snapshot_is_a_whole_store_of_one_moment(open_store, tmp_path):
    async with open_store() as store:
        await fill(store, 50)
        expected = await store.range(EVERYTHING)
        snapshot = await store.snapshot()
        await store.put(PutRequest(b"later"))
        data = b"".join(snapshot.chunks())
        snapshot.close()
        assert len(data) == snapshot.size + 32
        assert len(data) % 512 == 32
    assert [path.name for path in (tmp_path / "store").iterdir() if path.name.startswith(".")] == []
    file = tmp_path / "backup.db"
    file.write_bytes(data)
    restore(file, tmp_path / "restored")
    async with open_store(directory=tmp_path / "restored") as store:
        assert await store.range(EVERYTHING) == expected
        await store.put(PutRequest(b"more"))
    with pytest.raises(SnapshotError, match="exists"):
        restore(file, tmp_path / "restored")
    (tmp_path / "remains").mkdir()
    (tmp_path / "remains" / "mark").touch()
    with pytest.raises(SnapshotError, match="mark exists"):
        restore(file, tmp_path / "remains")
    file.write_bytes(data[:5000] + b"!" + data[5001:])
    with pytest.raises(SnapshotError, match="damaged"):
        restore(file, tmp_path / "other")
    file.write_bytes(b"\0" * 4096 + hashlib.sha256(b"\0" * 4096).digest())
    with pytest.raises(DatabaseError, match="not a database of etcd"):
        restore(file, tmp_path / "other")
    assert list((tmp_path / "other").iterdir()) == []


@pytest.mark.slow
@pytest.mark.parametrize("compacted", [1, 2, 5, 51])
async def test_a_snapshot_of_a_compacted_store_is_restored(open_store, tmp_path, compacted):
    async with open_store() as store:
        await fill(store, 50)
        await store.compact(compacted)
        expected, found = await store.range(EVERYTHING), await store.hash_kv()
        snapshot = await store.snapshot()
        (tmp_path / "backup.db").write_bytes(b"".join(snapshot.chunks()))
        snapshot.close()
    restore(tmp_path / "backup.db", tmp_path / "restored")
    async with open_store(directory=tmp_path / "restored") as store:
        assert await store.range(EVERYTHING) == expected
        assert await store.hash_kv() == found


async def test_a_snapshot_of_before_is_restored(open_store, tmp_path):
    """They were files of the log."""
    async with open_store() as store:
        await fill(store, 50)
        expected = await store.range(EVERYTHING)
    log = FileLog(tmp_path / "store")
    log.open()
    assert len(list(log.rows())) == 50
    make_log(log.contents(), tmp_path / "backup.db")
    log.close()
    content = (tmp_path / "backup.db").read_bytes()
    (tmp_path / "backup.db").write_bytes(content + hashlib.sha256(content).digest())
    restore(tmp_path / "backup.db", tmp_path / "restored")
    async with open_store(directory=tmp_path / "restored") as store:
        assert await store.range(EVERYTHING) == expected


async def test_hash_depends_on_content_not_on_physical_compaction(open_store, tmp_path):
    async def written(directory, *, physical):
        async with open_store(directory=directory) as store:
            for number in range(30):
                await store.put(PutRequest(b"k%d" % (number % 7), b"%d" % number))
            await store.delete_range(DeleteRangeRequest(b"k3"))
            before = await store.hash_kv(12)
            await store.compact(20, physical=physical)
            with pytest.raises(CompactedError):
                await store.hash_kv(12)
            with pytest.raises(FutureRevisionError):
                await store.hash_kv(1000)
            return before.hash, (await store.hash_kv()).hash, (await store.hash_kv(25)).hash

    first = await written(tmp_path / "a", physical=True)
    assert await written(tmp_path / "b", physical=False) == first
    assert len(set(first)) == 3


def test_crc32c_of_the_standard():
    assert checksum(b"123456789") == 0xE3069283
    assert checksum(bytes(32)) == 0x8A9136AA


@pytest.mark.slow
@given(st.integers(0, 9000), st.integers(0, 9000), st.randoms(use_true_random=False))
def test_crc32c_of_parts_is_that_of_the_whole(size, cut, rng):
    data = rng.randbytes(size)
    slow = 0
    for start in range(0, size, 500):  # below the size that is done in lanes
        slow = checksum(data[start : start + 500], slow)
    assert checksum(data) == slow
    assert checksum(data[cut:], checksum(data[:cut])) == slow


async def until(clock, condition):
    for _ in range(50):
        await clock.advance(1)
        await SystemClock().sleep(0.005)
        if condition():
            return
    await becomes(condition)  # the disk takes real time


async def test_compaction_by_time_keeps_the_last_period(open_store):
    clock = VirtualClock()
    options = EngineOptions(auto_compaction=AutoCompaction(seconds=10))
    async with open_store(clock, options) as store:
        for _ in range(5):
            await store.put(PutRequest(b"a"))
        await clock.advance(5)
        assert (await store.status()).compact_revision == 0
        await until(clock, lambda: store._state.compact_revision == 6)


async def test_compaction_by_revisions(open_store):
    clock = VirtualClock()
    async with open_store(clock, EngineOptions(auto_compaction=AutoCompaction(revisions=3))) as store:
        for _ in range(9):
            await store.put(PutRequest(b"a"))
        await clock.advance(290)
        assert (await store.status()).compact_revision == 0
        await until(clock, lambda: store._state.compact_revision == 7)


class BrokenLog(FileLog):
    """A log whose next commit fails with ``fault``, before or after it is on the disk."""

    fault = None
    is_late = False

    begun = -1

    def begin(self, batch):
        return False

    def commit(self, batch):
        fault, self.fault = self.fault, None
        if fault is None:
            return super().commit(batch)
        if self.is_late:
            super().commit(batch)
        raise fault


async def broken_store(tmp_path, host):
    log = BrokenLog(tmp_path / "store")
    store = EmbeddedEngine(log, SystemClock(), EngineOptions(reopen_seconds=0.01), tmp_path)
    await store.start(host)
    return log, store


@pytest.mark.parametrize("is_late", [False, True])
async def test_a_failed_write_reopens_the_log_and_tells_what_is_in_it(tmp_path, is_late):
    async with StandaloneHost("store") as host:
        log, store = await broken_store(tmp_path, host)
        await store.put(PutRequest(b"a", b"1"))
        lease = await store.lease_grant(100)
        log.fault, log.is_late = OSError(5, "Input/output error"), is_late
        with pytest.raises(LogFailedError, match="Input/output"):
            await store.put(PutRequest(b"a", b"2"))
        assert host.statuses["store"][0] is Status.DEGRADED
        async with asyncio.timeout(40):
            while host.statuses["store"][0] is not Status.READY:
                await SystemClock().sleep(0.01)
        found = (await store.range(RangeRequest(b"a"))).kvs[0]
        assert found.value == (b"2" if is_late else b"1")
        await store.put(PutRequest(b"b", lease=lease.id))
        assert (await store.status()).revision == (4 if is_late else 3)
        await store.stop()


async def test_a_full_disk_is_an_alarm(tmp_path):
    async with StandaloneHost("store") as host:
        log, store = await broken_store(tmp_path, host)
        log.fault = DiskFullError("store: No space left on device")
        with pytest.raises(LogFailedError, match="No space left"):
            await store.put(PutRequest(b"a"))
        async with asyncio.timeout(40):
            while host.statuses["store"][0] is not Status.READY:
                await SystemClock().sleep(0.01)
        with pytest.raises(RefusedError, match="space exceeded"):
            await store.put(PutRequest(b"a"))
        await store.delete_range(DeleteRangeRequest(b"a"))
        await store.stop()


async def lose_an_acknowledged_write(tmp_path):
    async with StandaloneHost("store") as host:
        log, store = await broken_store(tmp_path, host)
        await store.put(PutRequest(b"a"))
        shutil.copytree(tmp_path / "store", tmp_path / "old")
        await store.put(PutRequest(b"b"))
        # what the disk has kept of it, and of the mark, is what was there before
        for path in (tmp_path / "old").iterdir():
            shutil.copyfile(path, tmp_path / "store" / path.name)
        log.fault = OSError(5, "Input/output error")
        with pytest.raises(LogFailedError):
            await store.put(PutRequest(b"c"))
        try:
            await SystemClock().sleep(40)
        finally:
            await store.stop()


async def test_a_log_that_lost_an_acknowledged_write_ends_the_process(tmp_path):
    # the mark may tell, or the engine itself: it is written while the answer is on its way
    with pytest.raises(CorruptLogError, match="was acknowledged, but the log ends with"):
        await lose_an_acknowledged_write(tmp_path)


MOUNTS = """\
22 1 254:0 / / rw,relatime - ext4 /dev/vda rw
40 22 0:40 / /home rw - nfs4 server:/home rw
41 40 0:41 / /home/me/with\\040space rw - tmpfs tmpfs rw
"""


@pytest.mark.parametrize(
    ("path", "kind"),
    [("/var", "ext4"), ("/home", "nfs4"), ("/home/me", "nfs4"), ("/homes", "ext4"), ("/home/me/with space/x", "tmpfs")],
)
def test_file_systems(path, kind):
    assert file_system_of(path, MOUNTS) == kind


def test_the_system_writes_pages_by_itself_only_where_it_can(tmp_path, monkeypatch):
    mounts = tmp_path / "mountinfo"
    for kind, is_able in (("ext4", True), ("xfs", True), ("ext2", False), ("overlay", False), ("tmpfs", False)):
        mounts.write_text(f"22 1 254:0 / {tmp_path} rw - {kind} /dev/sda rw\n")
        monkeypatch.setattr(filesystems, "PAGE_BYTES", os.statvfs(tmp_path).f_bsize)
        assert supports_async_overwrite(tmp_path, mounts) == is_able
        # the disk's blocks may be larger than what is written
        monkeypatch.setattr(filesystems, "PAGE_BYTES", os.statvfs(tmp_path).f_bsize - 1)
        assert not supports_async_overwrite(tmp_path, mounts)
    assert not supports_async_overwrite(tmp_path, tmp_path / "absent")


def test_network_file_systems_are_refused(tmp_path):
    mounts = tmp_path / "mountinfo"
    mounts.write_text(f"22 1 254:0 / {tmp_path} rw - nfs4 server:/ rw\n")
    with pytest.raises(NetworkFileSystemError, match=r"network file system \(nfs4\)"):
        refuse_network(tmp_path / "store", mounts)


@pytest.mark.parametrize("name", ["données", "line\u2028break", "form\ffeed", "re\rturn", "latin\udce9"])
def test_network_file_systems_are_refused_whatever_their_mount_point(tmp_path, name):
    mounts = tmp_path / "mountinfo"
    mounts.write_bytes(os.fsencode(f"{MOUNTS}50 22 0:50 / {tmp_path / name} rw - nfs4 server:/ rw\n"))
    with pytest.raises(NetworkFileSystemError, match=r"network file system \(nfs4\)"):
        refuse_network(tmp_path / name / "store", mounts)


@pytest.mark.parametrize("durability", list(Durability))
async def test_relaxed_durability_is_an_option(tmp_path, durability):
    with FaultyDisk(tmp_path) as disk:
        store = local_engine(tmp_path, SystemClock(), None, FileOptions(durability))
        async with StandaloneHost("store") as host:
            await store.start(host)
            before = len(disk.trace)
            await store.put(PutRequest(b"a"))
            is_synced = any(step.step is Step.SYNC for step in disk.trace[before:])
            await store.stop()
    assert is_synced == (durability is Durability.FULL)


async def test_a_compaction_while_hashing_changes_no_hash(store):
    """The log is read twice; rows go away in between."""
    for number in range(50):
        await store.put(PutRequest(b"a/%d" % (number % 3), b"%d" % number))
    await store.compact(5)
    loop, frames, scans = asyncio.get_running_loop(), store._log.frames, []

    def scan_and_compact():
        scans.append(1)
        if len(scans) == 2:
            asyncio.run_coroutine_threadsafe(store.compact(40, physical=True), loop).result(10)
        return frames()

    store._log.frames = scan_and_compact
    found = await store.hash_kv()
    store._log.frames = frames
    assert found == await store.hash_kv()
    assert found.compact_revision == 40


async def test_what_a_crash_left_half_copied_is_removed(open_store, tmp_path):
    async with open_store():
        pass
    (tmp_path / "store" / "00000002.new").write_bytes(b"half")
    (tmp_path / "store" / ".snapshot.file").write_bytes(b"half")
    (tmp_path / "store" / ".snapshot.abc").mkdir()
    (tmp_path / "store" / ".snapshot.abc" / "snapshot").write_bytes(b"half")
    async with open_store():
        assert {path.name for path in (tmp_path / "store").iterdir()} == {"lock", "00000001.log"}


def restore_and_kill(snapshot, place):
    """Restore ``snapshot`` 1,000 revisions later, by the command line, but only up to the first log file."""
    command = ["store", "snapshot", "restore", str(snapshot), "--bump-revision", "1000", "--data-dir", str(place)]
    with subprocess.Popen([sys.executable, "-m", "sextant", *command]) as process:
        while process.poll() is None and not list(place.glob("*.log")):
            pass
        process.kill()


@pytest.mark.slow
async def test_a_restore_that_is_killed_leaves_no_store_that_gives_revisions_again(open_store, tmp_path):
    async with open_store() as store:
        revision = (await store.put(PutRequest(b"a", b"1"))).revision
        snapshot = await store.snapshot()
        (tmp_path / "snapshot").write_bytes(b"".join(snapshot.chunks()))
        snapshot.close()
    await asyncio.to_thread(restore_and_kill, tmp_path / "snapshot", tmp_path / "restored")
    with suppress(CorruptLogError):
        async with open_store(directory=tmp_path / "restored") as store:
            assert (await store.status()).revision >= revision + 1000


async def test_half_a_restored_store_is_refused(open_store, tmp_path):
    """Its first file comes last."""
    async with open_store() as store:
        await store.put(PutRequest(b"a", b"1"))
        snapshot = await store.snapshot()
        (tmp_path / "snapshot").write_bytes(b"".join(snapshot.chunks()))
        snapshot.close()
    place = tmp_path / "restored"
    restore(tmp_path / "snapshot", place, lambda directory: advance_revision(FileLog(directory), 1000))
    assert {path.name for path in place.iterdir()} == {"00000001.log", "00000002.log"}
    (place / "00000001.log").unlink()
    with pytest.raises(CorruptLogError, match="write 1 is missing"):
        async with open_store(directory=place):
            pass


async def test_a_restored_store_gives_no_revision_twice(open_store, tmp_path):
    """Somebody has seen what came after the snapshot, and watches on from there."""
    async with open_store() as store:
        await store.put(PutRequest(b"a", b"1"))
        snapshot = await store.snapshot()
        (tmp_path / "snapshot").write_bytes(b"".join(snapshot.chunks()))
        snapshot.close()
        seen = (await store.put(PutRequest(b"a", b"lost"))).revision
    await asyncio.to_thread(restore, tmp_path / "snapshot", tmp_path / "restored")
    revision = await asyncio.to_thread(advance_revision, FileLog(tmp_path / "restored"), 1000)
    for _ in range(2):
        async with open_store(directory=tmp_path / "restored") as store:
            assert (await store.status()).revision >= revision > seen
            assert (await store.range(RangeRequest(b"\0", b"\0"))).kvs == [KeyValue(b"a", b"1", 2, 2, 1)]
            watch = await store.watch(WatchRequest(b"a", start_revision=seen + 1))
            with pytest.raises(CompactedError):
                await watch.next()
            await store.put(PutRequest(b"b"))
            await store.delete_range(DeleteRangeRequest(b"b"))
