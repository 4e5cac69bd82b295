"""What survives: kill -9, restarts, flipped bits, a full disk. SEXTANT_EFFORT asks for more rounds."""

import asyncio
import errno
import os
import random
import signal
import struct
import subprocess
import sys
import textwrap
import zlib

import msgspec
import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.component import Status
from sextant._shared.foundation.files.atomic import LockHeldError
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.foundation.platform.files import is_private
from sextant._systems.etcd.disk import wal
from sextant._systems.etcd.disk.commit_mark import CommitMark
from sextant._systems.etcd.disk.frame import decode_rows, encode_frame
from sextant._systems.etcd.disk.segment import open_segment
from sextant._systems.etcd.embedded import EmbeddedEngine, EngineOptions
from sextant._systems.etcd.engine import (
    DeleteRangeRequest,
    PutRequest,
    RangeRequest,
    TxnRequest,
    WatchClosedError,
    WatchRequest,
)
from sextant._systems.etcd.errors import CorruptLogError, LogFailedError
from sextant._systems.etcd.local import FileLog, local_engine
from sextant._systems.etcd.log import LogBatch, Row
from tests.support.effort import scaled

CRASH_ROUNDS = scaled(10)
EVERYTHING = RangeRequest(b"\0", b"\0")

WRITER = textwrap.dedent(
    """
    import asyncio, sys
    from pathlib import Path
    from sextant._shared.foundation.clock import SystemClock
    from sextant._shared.foundation.lifecycle import StandaloneHost
    from sextant._systems.etcd.disk import wal
    from sextant.store.engine import DeleteRangeRequest, PutRequest, TxnRequest
    from sextant._systems.etcd.local import local_engine

    # so that files begin and are replaced all the time
    wal.SEGMENT_BYTES = 20_000

    async def write(store, name):
        number = 0
        while True:
            number += 1
            value = b"%d" % number * 200
            pair = TxnRequest(success=(PutRequest(b"x/%d" % name, value), PutRequest(b"y/%d" % name, value)))
            response = await store.txn(pair)
            print(response.revision, name, number, flush=True)
            if number % 7 == 0:
                await store.delete_range(DeleteRangeRequest(b"z/%d" % name))
                await store.put(PutRequest(b"z/%d" % name, value))
            if name == 0 and number % 50 == 0:
                await store.compact(response.revision)

    async def main():
        store = local_engine(Path(sys.argv[1]), SystemClock())
        async with StandaloneHost("store") as host:
            await store.start(host)
            print("ready", flush=True)
            await asyncio.gather(*(write(store, name) for name in range(8)))

    asyncio.run(main())
    """
)


def run_writer_and_kill_it(directory, seconds):
    """Run the writer, kill it, return the last acknowledged number of each of its tasks and the revision."""
    # without a buffer: communicate() would miss what readline() has read ahead
    process = subprocess.Popen(
        [sys.executable, "-c", WRITER, directory], stdout=subprocess.PIPE, stderr=subprocess.PIPE, bufsize=0
    )
    try:
        assert process.stdout.readline().strip() == b"ready", process.stderr.read().decode()
        try:
            process.wait(seconds)
        except subprocess.TimeoutExpired:
            process.kill()
        output, errors = process.communicate(timeout=20)
    finally:
        process.kill()
        process.wait()
    if sys.platform == "win32":
        assert (process.returncode, b"Traceback" in errors) == (1, False), errors.decode()
    else:
        assert process.returncode == -signal.SIGKILL, errors.decode()
    acked, revision = {}, 0
    for line in output.decode().splitlines(keepends=True):
        if line.endswith("\n"):
            at, name, number = map(int, line.split())
            acked[name], revision = number, max(revision, at)
    return acked, revision


@pytest.mark.slow
@pytest.mark.timeout(60 + 5 * CRASH_ROUNDS)
async def test_kill_9_loses_nothing_acknowledged(open_store, tmp_path):
    rng = random.Random(4)
    revision = acknowledged = 0
    for _ in range(CRASH_ROUNDS):
        acked, last_acked = await asyncio.to_thread(
            run_writer_and_kill_it, str(tmp_path / "store"), rng.uniform(0.02, 0.25)
        )
        revision = max(revision, last_acked)  # a writer may be killed before its first write
        acknowledged += sum(acked.values())
        async with open_store() as store:
            assert (await store.status()).revision >= revision
            found = {kv.key: kv for kv in (await store.range(EVERYTHING)).kvs}
            for name, number in acked.items():
                value = found[b"x/%d" % name].value
                assert int(value[: len(value) // 200]) >= number
            for name in range(8):
                x, y = found.get(b"x/%d" % name), found.get(b"y/%d" % name)
                assert (x and (x.value, x.mod_revision)) == (y and (y.value, y.mod_revision)), "a transaction was torn"
    sys.stdout.write(
        f"{CRASH_ROUNDS} kills, {acknowledged} acknowledged transactions, none lost, revision {revision}\n"
    )
    assert revision > 20 * CRASH_ROUNDS, "the writer hardly wrote anything"


def test_the_mark_never_goes_back(tmp_path):
    """The loop and the writer thread both note what was acknowledged: the later one may come first."""
    mark = CommitMark(tmp_path / "mark")
    for number in (1, 3, 2):
        mark.write(number)
    mark.close()
    assert mark.read() == 3


async def test_a_restart_restores_everything(open_store):
    async with open_store() as store:
        await store.lease_grant(100, 5)
        for number in range(50):
            await store.txn(TxnRequest(success=(PutRequest(b"a%d" % (number % 7), b"%d" % number), PutRequest(b"b"))))
        await store.delete_range(DeleteRangeRequest(b"a1", b"a3"))
        await store.put(PutRequest(b"c", lease=5))
        before = await store.range(EVERYTHING)
        old = await store.range(RangeRequest(b"\0", b"\0", revision=20))
    async with open_store() as store:
        assert await store.range(EVERYTHING) == before
        assert (await store.range(RangeRequest(b"\0", b"\0", revision=20))).kvs == old.kvs
        assert (await store.put(PutRequest(b"n"))).revision == before.revision + 1


@pytest.mark.slow
async def test_a_cancelled_start_holds_nothing(open_store, tmp_path):
    async with open_store() as store:
        await asyncio.gather(*(store.put(PutRequest(b"%d" % number, b"x" * 500)) for number in range(5000)))
    engine = local_engine(tmp_path / "store", SystemClock())
    async with StandaloneHost("store") as host:
        starting = asyncio.ensure_future(engine.start(host))
        await SystemClock().sleep(0)
        starting.cancel()
        with pytest.raises(asyncio.CancelledError):
            await starting
    async with open_store() as store:
        assert (await store.status()).revision == 5001


async def test_accepted_writes_are_flushed_by_a_stop(open_store):
    async with open_store() as store:
        waiting = [asyncio.ensure_future(store.put(PutRequest(b"%d" % number))) for number in range(500)]
        await SystemClock().sleep(0)
        await store.stop()
        assert {(await task).revision for task in waiting} == set(range(2, 502))
    async with open_store() as store:
        assert (await store.range(EVERYTHING)).count == 500


async def test_files_are_for_their_owner_only(store, tmp_path):
    await store.put(PutRequest(b"a"))
    assert is_private(tmp_path / "store")
    for path in (tmp_path / "store").iterdir():
        assert is_private(path), path


async def test_the_files_are_as_documented(open_store, tmp_path):
    """Read with nothing but what docs/format/store.md says."""
    async with open_store() as store:
        await store.put(PutRequest(b"a", b"1"))
        await store.txn(TxnRequest(success=(PutRequest(b"a", b"2"), PutRequest(b"b"))))
        await store.delete_range(DeleteRangeRequest(b"a"))
        identity = store.identity
    data = (tmp_path / "store" / "00000001.log").read_bytes()
    magic, version, salt, _, relaxed, first, end, following, swept, forgets = struct.unpack("<8sIIIIQQQQQ", data[:64])
    assert (magic, version, relaxed, first, end, following, swept, forgets) == (b"sextant\0", 1, 0, 1, 0, 0, 0, 0)
    assert struct.unpack("<I", data[64:68]) == (zlib.crc32(data[:64]),)
    rows, changes, at = [], [], 128
    while any(head := data[at : at + 24]):
        crc, found, size, count, number = struct.unpack("<IIIIQ", head)
        assert (found, number) == (salt, first + len(changes))
        assert crc == zlib.crc32(data[at + 4 : at + 24 + size], salt)
        at, end = at + 24, at + 24 + size
        for _ in range(count):
            row = struct.unpack_from("<qqqqIIB", data, at)
            key = at + 41
            value = key + row[4]
            at = value + row[5]
            rows.append((row[0] >> 12, row[0] % 4096, data[key:value], data[value:at], *row[1:4], row[6]))
        changes.append(msgspec.msgpack.decode(data[at:end]) if at < end else None)
        at = end
    assert rows == [
        (2, 0, b"a", b"1", 2, 1, 0, 0),
        (3, 0, b"a", b"2", 2, 2, 0, 0),
        (3, 1, b"b", b"", 3, 1, 0, 0),
        (4, 0, b"a", b"", 0, 0, 0, 1),
    ]
    assert changes == [
        [[], [], {"cluster_id": identity.cluster_id, "member_id": identity.member_id}, {}, True],
        *[None] * 3,
    ]
    mark = (tmp_path / "store" / "mark").read_bytes()
    assert struct.unpack("<QI", mark) == (4, zlib.crc32(mark[:8]))


async def test_only_one_process_may_hold_a_directory(store, tmp_path):
    second = local_engine(tmp_path / "store", SystemClock())
    async with StandaloneHost("second") as host:
        with pytest.raises(LockHeldError, match=f"is locked by pid {os.getpid()}"):
            await second.start(host)
        await second.stop()
    await store.put(PutRequest(b"a"))


async def test_a_store_whose_lock_file_was_removed_is_held_all_the_same(store, tmp_path):
    """A user may delete the lock file; a second writer would overwrite what the first acknowledged."""
    if sys.platform == "win32":
        with pytest.raises(PermissionError):
            (tmp_path / "store" / "lock").unlink()
        return
    (tmp_path / "store" / "lock").unlink()
    second = local_engine(tmp_path / "store", SystemClock())
    async with StandaloneHost("second") as host:
        for _ in range(2):
            with pytest.raises(LockHeldError, match="is locked by an unknown process"):
                await second.start(host)
    await store.put(PutRequest(b"a"))


async def fill_and_close(open_store):
    async with open_store() as store:
        for number in range(40):
            await store.put(PutRequest(b"key%d" % number, b"value-%d-" % number * 20))


def rewritten(path, change):
    """Rewrite a file's frames with correct checksums, after ``change`` was applied to their rows."""
    segment = open_segment(path)
    frames = [decode_rows(frame) for frame in segment.frames(segment.size)]
    rows = [rows for rows, _ in frames]
    change(rows)
    content = path.read_bytes()[: wal.HEADER_BYTES]
    for number, (kept, (_, ledger)) in enumerate(zip(rows, frames, strict=True), 1):
        content += encode_frame(segment.header.salt, number, kept, ledger)
    path.write_bytes(content)


def lose_revision(revision):
    def change(frames):
        frames[revision - 1].clear()

    return change


def exchange(frames):
    frames[5][0], frames[6][0] = frames[6][0], frames[5][0]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("change", "message"),
    [
        (lose_revision(7), "revision 7 is missing from the log; the next one there is 8"),
        (exchange, "revision 6 is missing from the log; the next one there is 7"),
    ],
)
async def test_a_log_that_is_not_whole_is_not_served(open_store, tmp_path, change, message):
    await fill_and_close(open_store)
    rewritten(tmp_path / "store" / "00000001.log", change)
    for _ in range(2):  # the refusal lets go of the lock
        with pytest.raises(CorruptLogError, match=message):
            async with open_store():
                pass


@pytest.mark.parametrize(
    ("place", "content", "message"),
    [
        (0, b"SEXTANT", "is not a file of a store's log"),
        (8, b"\x03", "has format version 3; this program knows up to 2"),
        (16, b"other", "the checksum of its header is wrong"),
        (140, b"other", "is damaged, or files after it are missing"),
        (2000, b"other", r"write \d+ was acknowledged, but the log ends with write \d+: .* is damaged"),
    ],
)
async def test_a_changed_file_is_told_by_its_name(open_store, tmp_path, place, content, message):
    await fill_and_close(open_store)
    with (tmp_path / "store" / "00000001.log").open("r+b") as file:
        if place == 8:
            header = bytearray(file.read(64))
            header[8:9] = content
            content = bytes(header) + zlib.crc32(header).to_bytes(4, "little")
            place = 0
        file.seek(place)
        file.write(content)
    with pytest.raises(CorruptLogError, match=message) as refusal:
        async with open_store():
            pass
    assert str(tmp_path / "store/00000001.log") in str(refusal.value)


@pytest.mark.slow
async def test_flipped_bits_are_never_served(open_store, tmp_path):
    """Whatever single bit of the file flips: the store refuses, or shows exactly what was written."""
    await fill_and_close(open_store)
    path = tmp_path / "store" / "00000001.log"
    whole = path.read_bytes()
    async with open_store() as store:
        expected = (await store.range(EVERYTHING)).kvs
    rng = random.Random(11)
    refused = 0
    for _ in range(60):
        damaged = bytearray(whole)
        # half of the flips go where the rows are
        place = (
            whole.find(b"value-%d-" % rng.randrange(40)) + rng.randrange(150)
            if rng.random() < 0.5
            else rng.randrange(len(whole))
        )
        damaged[place] ^= 1 << rng.randrange(8)
        path.write_bytes(damaged)
        try:
            async with open_store() as store:
                assert (await store.range(EVERYTHING)).kvs == expected
        except CorruptLogError:
            refused += 1
    assert refused >= 20


async def test_other_files_are_not_taken_for_a_store(open_store, tmp_path):
    (tmp_path / "store").mkdir()
    (tmp_path / "store" / "00000001.log").write_bytes(b"hello" * 1000)
    with pytest.raises(CorruptLogError, match=r"00000001\.log is not a file of a store's log"):
        async with open_store():
            pass


class FailingLog(FileLog):
    """A log on a disk that fails at the n-th commit from now."""

    commits_left = -1

    begun = -1

    def begin(self, batch):
        return False

    def commit(self, batch):
        self.commits_left -= 1
        if self.commits_left == -1:
            raise OSError(5, "Input/output error")
        return super().commit(batch)


async def test_a_failed_commit_fails_everything_behind_it_until_reopened(open_store, tmp_path):
    log = FailingLog(tmp_path / "store")
    store = EmbeddedEngine(log, SystemClock())
    async with StandaloneHost("store") as host:
        await store.start(host)
        await store.put(PutRequest(b"a", b"1"))
        watch = await store.watch(WatchRequest(b"a"))
        log.commits_left = 0
        first = asyncio.ensure_future(store.put(PutRequest(b"a", b"2")))
        await SystemClock().sleep(0)
        await SystemClock().sleep(0)
        later = [asyncio.ensure_future(store.put(PutRequest(b"a", b"%d" % number))) for number in range(3)]
        for task in (first, *later):
            with pytest.raises(LogFailedError, match=r"Input/output error.*must be reopened"):
                await task
        with pytest.raises(LogFailedError):
            await store.range(RangeRequest(b"a"))
        with pytest.raises(LogFailedError):
            await store.put(PutRequest(b"b"))
        with pytest.raises(WatchClosedError):
            await watch.next()
        assert host.statuses["store"][0] is Status.DEGRADED
        await store.stop()
    async with open_store() as store:
        assert (await store.range(EVERYTHING)).kvs[0].value == b"1"
        assert (await store.put(PutRequest(b"a"))).revision == 3


class CopyingLog(FailingLog):
    """A log on a file system that copies on write: where it is full, nothing can be written over either."""

    is_full = False

    def open(self):
        if self.is_full:
            raise OSError(errno.ENOSPC, "No space left on device")
        super().open()


async def test_a_disk_too_full_to_open_the_log_again_is_waited_for(tmp_path):
    log = CopyingLog(tmp_path / "store")
    store = EmbeddedEngine(log, SystemClock(), EngineOptions(reopen_seconds=0.01))
    async with StandaloneHost("store") as host:
        await store.start(host)
        await store.put(PutRequest(b"a", b"1"))
        log.commits_left, log.is_full = 0, True
        with pytest.raises(LogFailedError):
            await store.put(PutRequest(b"a", b"2"))
        await SystemClock().sleep(0.2)
        assert host.statuses["store"][0] is Status.DEGRADED
        log.is_full = False
        async with asyncio.timeout(10):
            while host.statuses["store"][0] is not Status.READY:
                await SystemClock().sleep(0.01)
        assert (await store.range(EVERYTHING)).kvs[0].value == b"1"
        log.commits_left, log.is_full = 0, True
        with pytest.raises(LogFailedError):
            await store.put(PutRequest(b"a", b"2"))
        await SystemClock().sleep(0.1)
        await store.stop()


FULL_DISK = textwrap.dedent(
    """
    import asyncio, resource, signal, sys
    from pathlib import Path
    from sextant._shared.foundation.clock import SystemClock
    from sextant._shared.foundation.lifecycle import StandaloneHost
    from sextant.store.engine import PutRequest, StoreError
    from sextant._systems.etcd.local import local_engine

    async def main():
        store = local_engine(Path(sys.argv[1]), SystemClock())
        async with StandaloneHost("store") as host:
            await store.start(host)
            signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
            resource.setrlimit(resource.RLIMIT_FSIZE, (400_000, 400_000))
            acked = 0
            try:
                while True:
                    await store.put(PutRequest(b"k%d" % acked, b"x" * 5000))
                    acked += 1
            except StoreError as exc:
                print(acked, type(exc).__name__)
            await store.stop()

    asyncio.run(main())
    """
)


@pytest.mark.slow
async def test_a_file_that_cannot_grow_keeps_what_was_acknowledged(open_store, tmp_path):
    run = await asyncio.to_thread(
        subprocess.run,
        [sys.executable, "-c", FULL_DISK, str(tmp_path / "store")],
        capture_output=True,
        text=True,
        timeout=50,
    )
    acked, error = run.stdout.split()
    assert error == "LogFailedError", run.stderr
    assert int(acked) > 3
    async with open_store() as store:
        assert (await store.range(EVERYTHING)).count >= int(acked)


def test_one_batch_is_one_transaction(tmp_path):
    """A batch with a row that cannot be written leaves nothing behind."""
    log = FileLog(tmp_path)
    log.open()
    rows = [Row(2 << 12, b"a", b"", 2, 1, 0, 0), Row(3 << 12, b"a", b"", 1 << 63, 1, 0, 0)]
    with pytest.raises(struct.error):
        log.commit(LogBatch(rows, granted=[(1, 10)]))
    assert log.leases() == []
    log.commit(LogBatch(granted=[(1, 10)]))
    assert log.leases() == [(1, 10)]
    log.close()
    log.close()
    log.open()
    assert (log.leases(), list(log.rows())) == ([(1, 10)], [])
    log.close()


@pytest.mark.slow
async def test_boot_of_many_keys(open_store):
    async with open_store() as store:
        for start in range(0, 5000, 100):
            await store.txn(
                TxnRequest(success=tuple(PutRequest(b"k%d" % n, b"x" * 500) for n in range(start, start + 100)))
            )
    async with open_store() as store:
        assert (await store.range(RangeRequest(b"k", b"l", count_only=True))).count == 5000
        assert (await store.status()).size_bytes < 3 << 20


@pytest.mark.parametrize("restarts_first", [False, True])
@pytest.mark.parametrize("existed", [False, True])
@pytest.mark.parametrize("later_writes", [0, 1])
async def test_a_key_put_and_deleted_in_one_revision_stays_deleted(open_store, restarts_first, existed, later_writes):
    """Like etcd, the store accepts this from two nested transactions."""
    nested = (TxnRequest(success=(PutRequest(b"k", b"new"),)), TxnRequest(success=(DeleteRangeRequest(b"k"),)))
    async with open_store() as store:
        await store.txn(TxnRequest(success=(PutRequest(b"other"), *([PutRequest(b"k")] if existed else []))))
        revision = (await store.txn(TxnRequest(success=nested))).revision
        for _ in range(later_writes):
            revision = (await store.put(PutRequest(b"later"))).revision
        before = (await store.range(EVERYTHING)).kvs
        if not restarts_first:
            await store.compact(revision, physical=True)
            await store.defragment()
    if restarts_first:
        async with open_store() as store:
            await store.compact(revision, physical=True)
            await store.defragment()
    async with open_store() as store:
        assert (await store.range(EVERYTHING)).kvs == before
