"""Two ways to write one file, by the system alone and by a thread: mixed, beside readers, on full or failing disks."""

import asyncio
import errno
import os
import random
import select
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.component import Status
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.foundation.linux import aio
from sextant._shared.foundation.linux.aio import PAGE_BYTES, DurableWriter
from sextant._systems.etcd.disk.appender import ROOM_BYTES, Appender
from sextant._systems.etcd.disk.segment import OpenFile
from sextant._systems.etcd.disk.wal import MAX_ASYNC_FRAME_BYTES
from sextant._systems.etcd.embedded import EmbeddedEngine, EngineOptions
from sextant._systems.etcd.engine import CompactedError, DeleteRangeRequest, PutRequest, RangeRequest
from sextant._systems.etcd.errors import LogFailedError
from sextant._systems.etcd.local import FileLog
from sextant._systems.etcd.log import LogBatch, Row
from sextant._systems.etcd.mvcc import HistoryLimits
from sextant._tools.testkit.faulty_disk import Fault, FaultKind, FaultyDisk

pytestmark = pytest.mark.slow

EVERYTHING = RangeRequest(b"\0", b"\0")


@pytest.fixture
def writer(tmp_path):
    log = FileLog(tmp_path / "probe")
    log.open()
    is_aside = log.begun >= 0
    log.close()
    if not is_aside:
        pytest.skip(f"the system does not write by itself under {tmp_path}")
    writer = DurableWriter(MAX_ASYNC_FRAME_BYTES)
    yield writer
    writer.close()


@asynccontextmanager
async def opened(log, options=None):
    engine = EmbeddedEngine(log, SystemClock(), options)
    async with StandaloneHost("store") as host:
        await engine.start(host)
        try:
            yield engine, host
        finally:
            await engine.stop()


async def ready(host):
    async with asyncio.timeout(10):
        while host.statuses["store"][0] is not Status.READY:
            await SystemClock().sleep(0.01)


def put(revision, size):
    return LogBatch([Row(revision << 12, b"%d" % revision, os.urandom(size), revision, 1, 0, 0)])


@pytest.mark.parametrize("seed", range(4))
def test_the_file_holds_the_frames_and_zeros_whatever_way_they_came(tmp_path, writer, seed):
    """The last page is written again with each frame, from memory: after every path it must be what the file has."""
    rng = random.Random(seed)
    path = tmp_path / "file"
    file = OpenFile(path, os.O_RDWR | os.O_CREAT)
    appender = Appender(path, file, 0, 0)
    content = bytearray()
    begun = 0
    for _ in range(150):
        frame = bytearray(rng.randbytes(rng.choice([1, 100, PAGE_BYTES - 1, PAGE_BYTES, 5000, 60_000])))
        if rng.random() < 0.5 and appender.begin(writer, frame):
            begun += 1
            if rng.random() < 0.3:
                appender.prepare(1 << 30)
            assert select.select([writer.descriptor], [], [], 20)[0]
            writer.finish()
            appender.wrote(frame)
        else:
            appender.write(frame, durably=rng.random() < 0.8)
        content += frame
        held = path.read_bytes()
        assert held == content.ljust(len(held), b"\0")
        if rng.random() < 0.1:
            # as after a start; an earlier file may end anywhere
            room = rng.randint(len(content), len(held))
            os.ftruncate(file.descriptor, room)
            appender = Appender(path, file, len(content), room)
    assert 20 < begun < 130


@pytest.mark.parametrize("fault_at", range(1, 4))
def test_a_disk_that_was_full_for_a_moment_takes_nothing_back(tmp_path, fault_at):
    """The zeros did not fit, the frame did. When there is space again, the zeros must not go where the frame is."""
    log = FileLog(tmp_path / "log")
    log.open()
    assert list(log.rows()) == []
    log.commit(put(2, 1000))
    written = [2]
    with FaultyDisk(tmp_path / "log", Fault(fault_at, FaultKind.ENOSPC)), suppress(OSError):
        log.commit(put(3, ROOM_BYTES + 50_000))
        written.append(3)
    assert fault_at > 1 or written == [2, 3]
    if written == [2]:
        log.close()
        log.open()
        written = [row.revision for row in log.rows()]
    log.commit(put(4, 1000))
    log.close()
    log.open()
    assert [row.revision for row in log.rows()] == [*written, 4]
    log.close()


def test_a_file_may_begin_on_a_full_disk(tmp_path):
    """Its head fits, the zeros after it do not; later ones must not take the head's place."""
    log = FileLog(tmp_path / "log")
    log.open()
    assert list(log.rows()) == []
    # more than a page
    leases = [(number << 40, 10) for number in range(1, 1000)]
    log.commit(LogBatch(granted=leases))
    # the new file is made, then grows
    with FaultyDisk(tmp_path / "log", Fault(2, FaultKind.ENOSPC)) as disk:
        log.defragment()
        assert disk.faults_hit == 1
    log.commit(put(2, 1000))
    log.commit(put(3, 1000))
    log.close()
    log.open()
    assert [row.revision for row in log.rows()] == [2, 3]
    assert log.leases() == leases
    log.close()


@pytest.mark.parametrize("can_reserve", [True, False])
def test_space_is_reserved_for_large_frames_and_given_back_at_the_next_start(tmp_path, monkeypatch, can_reserve):
    def refuse(*_):
        raise OSError(errno.EOPNOTSUPP, os.strerror(errno.EOPNOTSUPP))

    if not can_reserve:
        monkeypatch.setattr(os, "posix_fallocate", refuse)
    log = FileLog(tmp_path)
    log.open()
    assert list(log.rows()) == []
    for revision in range(2, 12):
        log.commit(put(revision, 500_000))
        log.prepare()
    [path] = tmp_path.glob("*.log")
    assert path.stat().st_size > 12_000_000
    log.close()
    log.open()
    assert [row.revision for row in log.rows()] == list(range(2, 12))
    assert 5_000_000 < path.stat().st_size < 5_100_000 + ROOM_BYTES
    log.close()


async def test_a_write_in_flight_fails_with_all_that_wait_behind_it(tmp_path):
    """Then the log is read again: what was acknowledged is there, and what comes later stays."""
    directory = tmp_path / "store"
    with FaultyDisk(directory) as disk:
        async with opened(FileLog(directory), EngineOptions(reopen_seconds=0.01)) as (engine, host):
            for number in range(5):
                await engine.put(PutRequest(b"before/%d" % number, b"x" * 700))
            for life in range(3):
                # a write and its sync
                disk.fault = Fault(disk.operations + 1 + life % 2, FaultKind.EIO)
                first = [asyncio.ensure_future(engine.put(PutRequest(b"lost/%d" % number))) for number in range(200)]
                await SystemClock().sleep(0)
                rest = [asyncio.ensure_future(engine.put(PutRequest(b"queued/%d" % number))) for number in range(50)]
                answers = await asyncio.gather(*first, *rest, return_exceptions=True)
                assert all(isinstance(answer, LogFailedError) for answer in answers)
                disk.fault = None
                await ready(host)
                await engine.put(PutRequest(b"after/%d" % life))
            held = (await engine.range(EVERYTHING)).kvs
    assert {kv.key for kv in held} >= {b"before/4", b"after/0", b"after/1", b"after/2"}
    assert not [kv for kv in held if kv.key.startswith(b"queued/")]
    async with opened(FileLog(directory)) as (engine, _):
        assert (await engine.range(EVERYTHING)).kvs == held


async def test_a_stop_waits_for_what_is_in_flight(tmp_path):
    for life in range(10):
        async with opened(FileLog(tmp_path / "store")) as (engine, _):
            waiting = [asyncio.ensure_future(engine.put(PutRequest(b"%d" % n, b"x" * 20_000))) for n in range(100)]
            for _ in range(life + 1):
                await SystemClock().sleep(0)
            await engine.stop()
            assert {(await task).revision for task in waiting} == set(range(2 + 100 * life, 102 + 100 * life))


class ForgetfulLog(FileLog):
    """One that has no memory left now and then."""

    begins = 0

    def begin(self, batch):
        self.begins += 1
        if self.begins % 2:
            raise MemoryError
        return super().begin(batch)


async def test_what_cannot_begin_for_any_reason_is_left_to_the_thread(tmp_path):
    log = ForgetfulLog(tmp_path / "store")
    async with opened(log) as (engine, _), asyncio.timeout(10):
        for number in range(10):
            await engine.put(PutRequest(b"%d" % number))
    assert log.begins == 10


@pytest.mark.parametrize("refusal", ["system", "file system"])
async def test_a_thread_writes_where_the_system_does_not(tmp_path, monkeypatch, refusal):
    directory = tmp_path / "store"
    if refusal == "system":
        monkeypatch.setattr(aio, "_CALLS", {})
    elif os.access("/dev/shm", os.W_OK):
        directory = Path(f"/dev/shm/sextant-{os.getpid()}")
    else:
        pytest.skip("there is no /dev/shm")
    try:
        log = FileLog(directory)
        async with opened(log) as (engine, _):
            assert log.begun == -1
            await asyncio.gather(*(engine.put(PutRequest(b"%d" % number, b"x" * 9000)) for number in range(300)))
            held = (await engine.range(EVERYTHING)).kvs
        async with opened(FileLog(directory)) as (engine, _):
            assert (await engine.range(EVERYTHING)).kvs == held
    finally:
        if refusal != "system":
            for path in directory.iterdir():
                path.unlink()
            directory.rmdir()


async def write_both_ways(engine, told, rng, name):
    """Small writes go by the system, leases and compaction's deletions by the thread, into the same pages."""
    for number in range(150):
        key, value = b"%d" % rng.randrange(20), rng.randbytes(rng.choice([10, 300, 5000]))
        told[(await engine.put(PutRequest(key, value))).revision] = key, value
        if number % 7 == name:
            await engine.lease_grant(1000)
        if number % 50 == 49:
            await engine.delete_range(DeleteRangeRequest(b"gone/%d" % name))
            with suppress(CompactedError):
                await engine.compact((await engine.status()).revision - 100)


async def read_old(engine, told, rng, writing):
    reads = 0
    while not writing.done():
        if told:
            revision = rng.choice(list(told)[-200:])
            key, value = told[revision]
            with suppress(CompactedError):
                [found] = (await engine.range(RangeRequest(key, revision=revision))).kvs
                assert (found.mod_revision, found.value) == (revision, value)
                reads += 1
        await SystemClock().sleep(0)
    return reads


async def test_readers_see_every_write_of_either_way_at_once(tmp_path):
    """What the system writes passes its cache by, through which the log is read."""
    rng = random.Random(3)
    told = {}
    log = FileLog(tmp_path / "store")
    async with opened(log, EngineOptions(history=HistoryLimits(max_events=5))) as (engine, _):
        writing = asyncio.gather(*(write_both_ways(engine, told, rng, name) for name in range(7)))
        reading = [asyncio.ensure_future(read_old(engine, told, rng, writing)) for _ in range(3)]
        while not writing.done():
            await engine.hash_kv()
            snapshot = await engine.snapshot()
            assert sum(map(len, snapshot.chunks())) > 0
            snapshot.close()
        await writing
        assert sum([await task for task in reading]) > 100
        hashed = await engine.hash_kv()
        held = (await engine.range(EVERYTHING)).kvs
    assert len(told) == 7 * 150
    async with opened(FileLog(tmp_path / "store")) as (engine, _):
        assert (await engine.range(EVERYTHING)).kvs == held
        assert await engine.hash_kv() == hashed
