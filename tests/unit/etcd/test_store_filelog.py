"""The log's files: rewritten beside readers and writers, full of hostile values, by the hundred, of any size."""

import asyncio
import os
import random
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._systems.etcd.disk import appender, wal
from sextant._systems.etcd.disk.commit_mark import CommitMark
from sextant._systems.etcd.disk.wal import Durability, FileOptions
from sextant._systems.etcd.embedded import EngineOptions
from sextant._systems.etcd.engine import CompactedError, DeleteRangeRequest, PutRequest, RangeRequest
from sextant._systems.etcd.errors import CorruptLogError, DiskFullError, RefusedError
from sextant._systems.etcd.local import FileLog, local_engine
from sextant._systems.etcd.log import TOMBSTONE, LogBatch, Row
from sextant._systems.etcd.mvcc import HistoryLimits
from sextant._systems.etcd.snapshot import restore
from sextant._tools.testkit.faulty_disk import Fault, FaultKind, FaultyDisk
from sextant._tools.testkit.power_loss import PowerLoss, Step, Survival

EVERYTHING = RangeRequest(b"\0", b"\0")


@pytest.fixture
def small_files(monkeypatch):
    monkeypatch.setattr(wal, "SEGMENT_BYTES", 4000)
    monkeypatch.setattr(appender, "ROOM_BYTES", 2000)


@pytest.fixture
def log(tmp_path):
    log = FileLog(tmp_path / "log")
    log.open()
    yield log
    log.close()


def put(revision, key, value=b""):
    return Row(revision << 12, key, value, revision, 1, 0, 0)


def delete(revision, key):
    return Row(revision << 12, key, b"", 0, 0, 0, TOMBSTONE)


def ids(rows):
    return [row.id >> 12 for row in rows]


def reopened(log):
    log.close()
    log.open()
    return list(log.rows())


def fill(log, revisions, size=180):
    for revision in revisions:
        log.commit(LogBatch([put(revision, b"%d" % revision, b"x" * size)]))
        log.acknowledged()


@pytest.mark.usefixtures("small_files")
def test_a_deletion_stays_as_long_as_what_it_hides(log):
    """The deleted key is in a file that is not worth rewriting, its deletion in one that is."""
    log.commit(LogBatch([put(2, b"gone")]))
    fill(log, range(3, 30))
    log.commit(LogBatch([delete(30, b"gone")]))
    fill(log, range(31, 60))
    log.commit(LogBatch(deleted_rows=[row << 12 for row in (2, *range(30, 60))]))
    while log.checkpoint():
        pass
    left = ids(log.scan())
    assert 2 in left
    assert 30 in left
    assert 31 not in left
    assert ids(reopened(log)) == left
    # now both go, the older one first
    log.commit(LogBatch(deleted_rows=[2 << 12, 30 << 12]))
    log.defragment()
    assert {2, 30}.isdisjoint(ids(reopened(log)))


@pytest.mark.usefixtures("small_files")
@pytest.mark.parametrize("writes", [30, 100], ids=["all files", "some files"])
def test_another_stores_merged_file_is_refused_and_replaces_none(log, tmp_path, writes):
    other = FileLog(tmp_path / "other")
    other.open()
    fill(other, range(2, 50), size=1)
    other.defragment()
    other.close()
    fill(log, range(2, writes))
    log.close()
    (tmp_path / "other/00000001.log").replace(tmp_path / "log/00000001.log")
    before = {path: path.read_bytes() for path in tmp_path.glob("log/*.log")}
    with pytest.raises(CorruptLogError, match="belongs to another store"):
        log.open()
    assert {path: path.read_bytes() for path in tmp_path.glob("log/*.log")} == before


@pytest.mark.usefixtures("small_files")
def test_what_is_dropped_while_a_file_is_rewritten_goes_next(log, monkeypatch):
    """The new file still has it, and must know that it is not needed."""
    fill(log, range(2, 60))
    log.commit(LogBatch(deleted_rows=[row << 12 for row in range(2, 20)]))
    rewrite = wal.rewrite

    def rewrite_and_drop(*arguments):
        rewritten = rewrite(*arguments)
        log.commit(LogBatch(deleted_rows=[row << 12 for row in range(20, 40)]))
        return rewritten

    with monkeypatch.context() as patched:
        patched.setattr(wal, "rewrite", rewrite_and_drop)
        assert log.checkpoint()
    in_use = log.size().in_use
    assert ids(log.scan())[0] >= 20
    log.defragment()
    assert ids(log.scan()) == list(range(40, 60))
    assert log.size().in_use == in_use


@pytest.mark.slow
@pytest.mark.usefixtures("small_files")
def test_deletions_alone_do_not_fill_the_disk(log):
    """A key that stays, and many that come and go: each deletion waits for the files before it, not for ever."""
    fill(log, range(2, 20))
    dead = [2 << 12]
    for revision in range(20, 3000, 2):
        log.commit(LogBatch([put(revision, b"come"), delete(revision + 1, b"come")], deleted_rows=dead))
        dead = [revision << 12, (revision + 1) << 12]
        if revision % 20 == 0:
            log.checkpoint()
    while log.checkpoint():
        pass
    assert log.size().total < 3 * log.size().in_use + 2 * wal.SEGMENT_BYTES
    assert ids(row for row in log.scan() if row.key != b"come") == list(range(2 + (2 not in ids(log.scan())), 20))


@pytest.mark.slow
@pytest.mark.usefixtures("small_files")
@pytest.mark.parametrize("lifetime", [0, 30], ids=["within a file", "across files"])
def test_tombstones_go_beside_keys_that_never_change(log, tmp_path, lifetime):
    fill(log, range(2, 100))
    unchanging = (tmp_path / "log/00000001.log").read_bytes()
    for revision in range(100, 500, 2):
        log.commit(LogBatch([put(revision, b"%d" % revision, b"x" * 180)]))
        if (created := revision - 2 * lifetime) >= 100:
            dead = [created << 12, (revision + 1) << 12]
            log.commit(LogBatch([delete(revision + 1, b"%d" % created)], deleted_rows=dead))
        while log.checkpoint():
            pass
    assert sum(row.kind == TOMBSTONE for row in log.scan()) < 50
    kept = [*range(2, 100), *range(500 - 2 * lifetime, 500, 2)]
    assert sorted(int(kv.key) for kv in log.read_at(b"\0", b"\0", 500)) == kept
    assert lifetime or (tmp_path / "log/00000001.log").read_bytes() == unchanging


@pytest.mark.slow
@pytest.mark.usefixtures("small_files")
@pytest.mark.parametrize("seed", range(3))
def test_no_merge_brings_a_deleted_key_back(log, seed):
    """Keys are created, changed and deleted again and again. Their old values stay in files that are mostly live."""
    rng, current, dead = random.Random(seed), {}, []
    for revision in range(2, 300):
        is_lasting = revision // 40 % 2 == 0 and rng.random() < 0.8
        key = b"%d" % (100 + revision if is_lasting else rng.randrange(12))
        row = put(revision, key, b"x" * 180)
        if old := current.pop(key, None):
            dead.append(old.id)
            row = rng.choice([delete(revision, key), row._replace(create_revision=old.create_revision)])
        if row.kind == TOMBSTONE:
            dead.append(row.id)
        else:
            current[key] = row
        due = rng.randint(0, len(dead)) if revision % 5 == 0 else 0
        log.commit(LogBatch([row], deleted_rows=dead[:due]))
        del dead[:due]
        if log.checkpoint():
            assert log.read_at(b"\0", b"\0", revision) == sorted(row.kv for row in current.values())
    assert list(log.scan()) == reopened(log)


@pytest.mark.usefixtures("small_files")
def test_an_old_copy_of_one_file_is_refused(log, tmp_path):
    """Else the key that was deleted would be there again: neither is its deletion."""
    fill(log, range(2, 19))
    log.commit(LogBatch([put(19, b"gone")]))
    fill(log, range(20, 38))
    log.commit(LogBatch([delete(38, b"gone")]))
    fill(log, range(39, 60))
    first = tmp_path / "log" / "00000001.log"
    old = first.read_bytes()
    log.commit(LogBatch(deleted_rows=[19 << 12, 38 << 12]))
    log.defragment()
    log.close()
    first.write_bytes(old)
    with pytest.raises(CorruptLogError, match=r"00000001\.log is older than .*: an old copy"):
        log.open()


def test_values_may_hold_frames_of_this_very_file(log, tmp_path):
    """Whoever stores a copy of the log in the log must not confuse it, not even by a write that was torn."""
    path = tmp_path / "log" / "00000001.log"
    fill(log, range(2, 10))
    copy = path.read_bytes()[wal.HEADER_BYTES : 2500]
    log.commit(LogBatch([put(10, b"copy", copy * 3)]))
    end = log.size().total
    log.commit(LogBatch([put(11, b"copy", copy * 3)]))
    assert ids(reopened(log)) == list(range(2, 12))
    log.close()
    (tmp_path / "log" / "mark").unlink()
    with path.open("r+b") as file:
        file.seek(end + 50)
        file.write(b"torn")
    log.open()
    assert ids(log.rows()) == list(range(2, 11))
    fill(log, [11])
    assert ids(reopened(log)) == list(range(2, 12))


@pytest.mark.slow
def test_a_full_disk_has_room_for_small_writes(tmp_path):
    """Deletions, above all: the newest file was made larger than it had to be."""
    log = FileLog(tmp_path / "log")
    with FaultyDisk(tmp_path / "log") as disk:
        log.open()
        disk.fault = Fault(disk.operations + 1, FaultKind.ENOSPC, is_lasting=True)
        fill(log, range(2, 100))
        assert ids(reopened(log)) == list(range(2, 100))
        with pytest.raises(DiskFullError, match=f"{tmp_path}.*No space left"):
            fill(log, [100], size=appender.ROOM_BYTES)
        assert ids(reopened(log)) == list(range(2, 100))
        log.close()


def test_what_a_failed_sync_dropped_is_written_again(tmp_path):
    """It is read from memory when the log is opened again, and served: then it must be on the disk."""
    log = FileLog(tmp_path / "log")
    with FaultyDisk(tmp_path / "log") as disk:
        log.open()
        fill(log, [2, 3])
        disk.fault = Fault(disk.operations + 2, FaultKind.EIO)
        with pytest.raises(OSError, match="Input/output"):
            fill(log, [4])
        assert disk.trace[-1].step is Step.FAILED_SYNC
        assert ids(reopened(log)) == [2, 3, 4]
        before = len(disk.trace)
        fill(log, [5])
        log.close()
    for steps, found in ((disk.trace[:before], [2, 3, 4]), (disk.trace, [2, 3, 4, 5])):
        for name, content in PowerLoss(steps, random.Random(1), Survival.NOTHING).image().items():
            (tmp_path / "log" / name).write_bytes(content)
        log.open()
        assert ids(log.rows()) == found
        log.close()


def test_what_a_failed_sync_dropped_of_relaxed_writes_is_written_again(tmp_path):
    """Any of them may be in memory alone. The first sync after them is that of the next start."""
    log = FileLog(tmp_path / "log", FileOptions(Durability.RELAXED))
    with FaultyDisk(tmp_path / "log") as disk:
        log.open()
        fill(log, range(2, 8))
        log.close()
        # the lock twice, the directory, a file's size, a write
        disk.fault = Fault(disk.operations + 6, FaultKind.EIO)
        with pytest.raises(OSError, match="Input/output"):
            log.open()
        disk.fault = None
        assert Step.FAILED_SYNC in {step.step for step in disk.trace}
        log.open()
        assert ids(log.rows()) == list(range(2, 8))
    log.close()
    for name, content in PowerLoss(disk.trace, random.Random(1), Survival.NOTHING).image().items():
        (tmp_path / "log" / name).write_bytes(content)
    log.open()
    assert ids(log.rows()) == list(range(2, 8))
    log.close()


@pytest.mark.usefixtures("small_files")
def test_a_failed_sync_of_relaxed_writes_is_not_forgotten(tmp_path):
    """A background task may see it; then nothing more is written, or cleaned away, until all is written again."""
    log = FileLog(tmp_path / "log", FileOptions(Durability.RELAXED))
    dead = LogBatch(deleted_rows=[row << 12 for row in range(2, 50)])
    with FaultyDisk(tmp_path / "log") as disk:
        log.open()
        fill(log, range(2, 60))
        log.commit(dead)
        disk.fault = Fault(disk.operations + 1, FaultKind.EIO)
        for work in (log.checkpoint, log.checkpoint, lambda: fill(log, [60]), log.checkpoint):
            with pytest.raises(OSError, match="Input/output"):
                work()
        assert reopened(log)[-1].revision == 59
        fill(log, [60])
        log.commit(dead)
        assert log.checkpoint()
        log.close()


def test_what_a_power_loss_made_unreadable_never_comes_back(tmp_path):
    """Relaxed: a write is lost, those after it are not. The next one takes the place of the lost one, byte for byte."""
    log = FileLog(tmp_path / "log", FileOptions(Durability.RELAXED))
    log.open()
    fill(log, [2, 3])
    lost = log.size().total
    fill(log, [4, 5, 6])
    log.close()
    with (tmp_path / "log" / "00000001.log").open("r+b") as file:
        file.seek(lost)
        file.write(bytes(100))
    assert ids(reopened(log)) == [2, 3]
    fill(log, [4])
    assert ids(reopened(log)) == [2, 3, 4]
    log.close()


@pytest.mark.usefixtures("small_files")
def test_replaced_files_that_a_crash_left_are_removed(log, tmp_path):
    fill(log, range(2, 60))
    log.commit(LogBatch(deleted_rows=[row << 12 for row in range(2, 50)]))
    old = {path: path.read_bytes() for path in (tmp_path / "log").glob("*.log")}
    log.defragment()
    kept = ids(log.scan())
    names = set((tmp_path / "log").glob("*.log"))
    log.close()
    left = old.keys() - names
    assert len(left) > 1
    for path in left:
        path.write_bytes(old[path])
    log.open()
    assert ids(log.rows()) == kept
    assert set((tmp_path / "log").glob("*.log")) == names


@pytest.mark.slow
@pytest.mark.parametrize("size", [0, 3000, 9_000_000])
def test_batches_of_any_size(log, size):
    """Nothing, thousands of rows, rows larger than a block."""
    log.commit(LogBatch())
    rows = [put(revision, b"%d" % revision, bytes(size // 3000)) for revision in range(2, 2 + min(size, 3000))]
    rows.append(put(5000, b"large", os.urandom(size)))
    log.commit(LogBatch(rows))
    log.commit(LogBatch())
    fill(log, [5001])
    assert reopened(log)[:-1] == rows
    assert ids(log.read_changes(b"large", b"", 1, 6000, 10)) == [5000]


@pytest.mark.usefixtures("small_files")
def test_rows_larger_than_a_file(log):
    rows = [put(revision, b"a", os.urandom(9000)) for revision in range(2, 9)]
    for row in rows:
        log.commit(LogBatch([row]))
    log.commit(LogBatch(deleted_rows=[row.id for row in rows[:-1]]))
    while log.checkpoint():
        pass
    assert reopened(log) == rows[-1:]


@pytest.mark.usefixtures("small_files")
def test_many_leases_do_not_begin_a_file_with_each_write(log, tmp_path):
    """Each file begins with all leases; here they take more than a file is meant to have."""
    log.commit(LogBatch(granted=[(number << 40, 10) for number in range(3000)]))
    fill(log, range(2, 50))
    assert len(list((tmp_path / "log").glob("*.log"))) < 6
    log.close()
    log.open()
    assert len(log.leases()) == 3000


@pytest.mark.slow
def test_hundreds_of_files(log, tmp_path, monkeypatch):
    monkeypatch.setattr(wal, "SEGMENT_BYTES", 300)
    monkeypatch.setattr(appender, "ROOM_BYTES", 300)
    assert reopened(log) == []
    fill(log, range(2, 602))
    assert len(list((tmp_path / "log").glob("*.log"))) >= 300
    assert ids(reopened(log)) == list(range(2, 602))
    assert ids(log.read_changes(b"\0", b"\0", 300, 304, 100)) == list(range(300, 305))
    monkeypatch.undo()
    log.defragment()
    assert len(list((tmp_path / "log").glob("*.log"))) == 2
    assert ids(reopened(log)) == list(range(2, 602))


def test_no_descriptor_is_left(tmp_path, monkeypatch):
    monkeypatch.setattr(wal, "SEGMENT_BYTES", 500)

    def held():
        return [name for link in Path("/proc/self/fd").iterdir() if str(tmp_path) in (name := target(link))]

    log = FileLog(tmp_path)
    log.open()
    fill(log, range(2, 50))
    log.commit(LogBatch(deleted_rows=[row << 12 for row in range(2, 40)]))
    while log.checkpoint():
        pass
    # the files, the directory, its lock and the mark
    assert len(set(held())) == len(list(tmp_path.glob("*.log"))) + 3
    log.defragment()
    assert not [name for name in held() if "deleted" in name]
    log.close()
    assert held() == []


@pytest.mark.slow
def test_the_mark_is_opened_once(tmp_path):
    """Both who write it may come first: the loop, and the thread."""
    before = len(list(Path("/proc/self/fd").iterdir()))
    with ThreadPoolExecutor(4) as threads:
        for _ in range(300):
            mark = CommitMark(tmp_path / "mark")
            assert list(threads.map(mark.write, [1] * 4)) == [None] * 4
            mark.close()
    assert len(list(Path("/proc/self/fd").iterdir())) == before


def target(link):
    with suppress(FileNotFoundError):
        return str(link.readlink())
    return ""


def test_a_directory_that_was_moved_away_keeps_its_store_to_itself(small_files, tmp_path):
    """Whoever restores a backup in the place of a store that still runs must not have it written over."""
    place = tmp_path / "store"
    running, restored = FileLog(place), FileLog(place)
    running.open()
    fill(running, [2])
    place.rename(tmp_path / "old")
    restored.open()
    for revision in range(2, 30):
        restored.commit(LogBatch([put(revision, b"acknowledged", b"x" * 500)]))
    files = {path.name: path.read_bytes() for path in place.iterdir()}
    with pytest.raises(OSError, match="was moved away") as refusal:
        fill(running, range(3, 100))
    assert refusal.value.filename == str(place)
    assert {path.name: path.read_bytes() for path in place.iterdir()} == files
    restored.close()
    running.close()
    with pytest.raises(OSError, match="was moved away"):
        running.open()
    assert ids(reopened(restored)) == list(range(2, 30))
    restored.close()


def test_a_closed_log_does_not_seem_empty(log):
    """It may have failed to open again while a read of old history waited."""
    fill(log, [2])
    log.close()
    for read in (lambda: log.read_at(b"2", b"", 2), lambda: list(log.scan()), log.contents):
        with pytest.raises(RefusedError, match="stopped"):
            read()


@asynccontextmanager
async def opened(directory):
    engine = local_engine(directory, SystemClock(), EngineOptions(history=HistoryLimits(max_events=5)))
    async with StandaloneHost("store") as host:
        await engine.start(host)
        try:
            yield engine
        finally:
            await engine.stop()


async def write(engine, told, rng, count):
    for number in range(count):
        key = b"key/%d" % rng.randrange(40)
        if rng.random() < 0.3:
            await engine.delete_range(DeleteRangeRequest(key))
        else:
            await engine.put(PutRequest(key, b"%d " % number * 30))
        response = await engine.range(EVERYTHING)
        told[response.revision] = response.kvs
        if number % 20 == 19:
            await engine.compact(response.revision - rng.randrange(10), physical=rng.random() < 0.3)
        if number % 150 == 149:
            await engine.defragment()


@pytest.mark.slow
@pytest.mark.usefixtures("small_files")
async def test_snapshots_and_old_reads_while_files_are_replaced(tmp_path):
    """Every one is of one moment, though compaction takes rows away and files are rewritten under it."""
    rng = random.Random(1)
    told, snapshots, reads = {}, 0, 0
    async with opened(tmp_path / "store") as engine:
        writing = asyncio.ensure_future(write(engine, told, rng, 250))

        async def read():
            nonlocal reads
            while not writing.done():
                status = await engine.status()
                revision = rng.randint(max(2, status.compact_revision), max(2, status.revision))
                if revision in told:
                    with suppress(CompactedError):
                        assert (await engine.range(RangeRequest(b"\0", b"\0", revision=revision))).kvs == told[revision]
                        reads += 1
                await SystemClock().sleep(0)

        reading = asyncio.ensure_future(read())
        while not writing.done():
            snapshot = await engine.snapshot()
            (tmp_path / f"{snapshots}").write_bytes(b"".join(snapshot.chunks()))
            snapshot.close()
            snapshots += 1
        await writing
        await reading
    for number in rng.sample(range(snapshots), min(snapshots, 30)):
        restore(tmp_path / f"{number}", tmp_path / f"restored-{number}")
        async with opened(tmp_path / f"restored-{number}") as engine:
            response = await engine.range(EVERYTHING)
            assert response.kvs == told.get(response.revision, [])
    assert snapshots > 5
    assert reads > 50


@pytest.mark.slow
@pytest.mark.usefixtures("small_files")
def test_readers_beside_the_writer(log):
    """Files are replaced and read by other threads, as fast as can be, while rows come and go."""
    newest, being_read, failures = [2], [2], []
    fill(log, [2])
    is_over = threading.Event()

    def run(work):
        try:
            while not is_over.is_set():
                work()
        except BaseException as exc:
            failures.append(exc)
            raise

    def read():
        last = being_read[0] = newest[0]
        found = ids(log.read_changes(b"\0", b"\0", last - 30, last, 1000))
        assert found == list(range(max(2, last - 30), last + 1))

    threads = [threading.Thread(target=run, args=(work,)) for work in (log.checkpoint, read, lambda: list(log.scan()))]
    for thread in threads:
        thread.start()
    for revision in range(3, 250):
        # a reader may be a hundred rows behind
        while revision - being_read[0] > 100 and not failures:
            is_over.wait(0.001)
        dead = [(revision - 150) << 12] if revision > 152 and revision % 3 else []
        log.commit(LogBatch([put(revision, b"%d" % revision, b"x" * 100)], deleted_rows=dead))
        newest[0] = revision
    is_over.set()
    for thread in threads:
        thread.join()
    assert failures == []
    assert any(segment.is_sealed for segment in log._segments)
