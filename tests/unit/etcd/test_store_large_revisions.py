"""Revisions with more changes than one turn of the event loop, or version 1 of the log, can take."""

import asyncio
import os
import shutil

import pytest

from sextant._shared.foundation.clock import SystemClock, VirtualClock
from sextant._shared.foundation.lifecycle import running
from sextant._systems.etcd.disk.segment import open_segment
from sextant._systems.etcd.disk.wal import SegmentLog
from sextant._systems.etcd.embedded import EngineOptions
from sextant._systems.etcd.engine import (
    DeleteRangeRequest,
    FutureRevisionError,
    PutRequest,
    RangeRequest,
    TxnRequest,
    WatchRequest,
)
from sextant._systems.etcd.errors import LogFailedError
from sextant._systems.etcd.etcd_client import EtcdEngine
from sextant._systems.etcd.factory import SERVER, StoreServerConfig
from sextant._systems.etcd.log_reader import read_rows
from sextant._systems.etcd.mvcc import revision_of, row_id, stored_id, sub_of
from sextant._systems.etcd.snapshot import restore
from sextant._systems.etcd.validation import RequestLimits
from tests.support.etcd_servers import patience

pytestmark = pytest.mark.slow

KEYS = [b"j/%04d" % number for number in range(4200)]
JOBS = (b"j/", b"j0")
DELETE = DeleteRangeRequest(*JOBS)


async def fill(store, lease=0):
    """Put all keys, and return the revision."""
    puts = tuple(PutRequest(key, b"v", lease) for key in KEYS)
    requests = [TxnRequest(success=puts[at : at + 100]) for at in range(0, len(puts), 100)]
    return max(response.revision for response in await asyncio.gather(*map(store.txn, requests)))


async def count(store, revision=0):
    return (await store.range(RangeRequest(*JOBS, revision=revision, count_only=True))).count


def versions(directory):
    return {open_segment(path).version for path in directory.glob("*.log")}


@pytest.mark.parametrize("revision", [2, 1 << 31, (1 << 51) - 1])
@pytest.mark.parametrize("sub", [0, 4095, 4096, (1 << 32) - 1])
def test_row_ids(revision, sub):
    row = row_id(revision, sub)
    assert (revision_of(row), sub_of(row), stored_id(row)) == (revision, sub, revision << 12 | min(sub, 4095))


async def test_readers_see_all_keys_or_none_and_writers_follow(store):
    before = await fill(store)
    watch = await store.watch(WatchRequest(*JOBS, prev_kv=True))
    one = await store.watch(WatchRequest(KEYS[3000]))
    deleting = asyncio.create_task(store.delete_range(DELETE))
    putting = asyncio.create_task(store.put(PutRequest(KEYS[0], prev_kv=True)))
    seen = set()
    while not putting.done():
        await SystemClock().sleep(0.001)
        found = await store.range(RangeRequest(*JOBS, count_only=True))
        seen.add((found.revision - before, found.count))
    assert seen - {(1, 0)} == {(0, len(KEYS)), (2, 1)}
    assert (deleting.result().deleted, putting.result().prev_kv) == (len(KEYS), None)
    events = (await watch.next()).events
    assert [(event.prev_kv.key, event.kv.mod_revision) for event in events] == [(key, before + 1) for key in KEYS]
    assert [event.kv.key for event in (await one.next()).events] == [KEYS[3000]]
    late = await store.watch(WatchRequest(*JOBS, start_revision=before + 1, prev_kv=True))
    assert (await late.next()).events == events
    assert await count(store, before) == len(KEYS)


async def test_a_transaction_sees_its_own_changes(store):
    before = await fill(store)
    with pytest.raises(FutureRevisionError):
        await store.txn(TxnRequest(success=(DELETE, RangeRequest(b"a", revision=before + 1))))
    operations = (
        PutRequest(b"a"),
        TxnRequest(success=(DeleteRangeRequest(*JOBS, prev_kv=True),)),
        DELETE,
        PutRequest(b"z"),
        RangeRequest(b"\0", b"\0"),
        RangeRequest(*JOBS, revision=before, count_only=True),
    )
    _, nested, again, _, now, earlier = (await store.txn(TxnRequest(success=operations))).responses
    assert [kv.key for kv in nested.responses[0].prev_kvs] == KEYS
    assert [(kv.key, kv.mod_revision) for kv in now.kvs] == [(b"a", before + 1), (b"z", before + 1)]
    assert (again.deleted, earlier.count) == (0, len(KEYS))


@pytest.mark.parametrize("restarts", [False, True])
async def test_compaction_frees_exactly_the_obsolete_rows(open_store, tmp_path, restarts):
    async def compacted_after_put(store, key):
        await store.compact((await store.put(PutRequest(key))).revision, physical=True)
        await store.defragment()
        return [row.key for row in read_rows(tmp_path / "store")], versions(tmp_path / "store")

    async with open_store() as store:
        await fill(store)
        await store.txn(TxnRequest(success=(DELETE, PutRequest(b"y"), PutRequest(b"z"))))
        if not restarts:
            assert await compacted_after_put(store, b"y") == ([b"z", b"y"], {1, 2})
    async with open_store() as store:
        assert await compacted_after_put(store, b"y") == ([b"z", b"y"], {1, 2})
        assert await compacted_after_put(store, b"z") == ([b"y", b"z"], {1})


async def test_thousands_of_puts_survive_a_snapshot(open_store, tmp_path):
    async with open_store(options=EngineOptions(limits=RequestLimits(max_txn_ops=5000))) as store:
        await store.txn(TxnRequest(success=tuple(map(PutRequest, KEYS))))
        hashed = await store.hash_kv()
        snapshot = await store.snapshot()
        (tmp_path / "db").write_bytes(b"".join(snapshot.chunks()))
        snapshot.close()
    restore(tmp_path / "db", tmp_path / "restored")
    async with open_store(directory=tmp_path / "restored") as store:
        assert (await count(store), await store.hash_kv()) == (len(KEYS), hashed)


async def test_a_crash_inside_the_frame_keeps_the_lease_and_all_its_keys(open_store, tmp_path):
    async with open_store() as store:
        await store.lease_grant(600, 7)
        await fill(store, 7)
        mark = (tmp_path / "store/mark").read_bytes()
        await store.lease_revoke(7)
    newest = open_segment(max((tmp_path / "store").glob("*.log")))
    *_, frame = newest.frames(newest.size)
    for end in (frame.start + 10, frame.end - 2000, frame.end):
        copy = shutil.copytree(tmp_path / "store", tmp_path / str(end))
        (copy / "mark").write_bytes(mark)
        os.truncate(copy / newest.path.name, end)
        async with open_store(directory=copy) as store:
            assert (await count(store), await store.leases()) == ((0, []) if end == frame.end else (len(KEYS), [7]))


async def test_a_failed_write_fails_those_who_wait_and_deletes_nothing(open_store, monkeypatch):
    def fail(*_):
        raise OSError("broken")

    async with open_store() as store:
        await fill(store)
        with monkeypatch.context() as patch:
            patch.setattr(SegmentLog, "_append", fail)
            found = await asyncio.gather(
                store.delete_range(DELETE), store.put(PutRequest(b"a")), return_exceptions=True
            )
        assert [type(error) for error in found] == [LogFailedError] * 2
    async with open_store() as store:
        assert await count(store) == len(KEYS)


async def test_it_goes_on_when_its_client_has_left(store):
    await fill(store)
    deleting = asyncio.create_task(store.delete_range(DELETE))
    await SystemClock().sleep(0)
    deleting.cancel()
    await store.put(PutRequest(b"a"))
    assert await count(store) == 0


async def test_a_lease_that_expires_with_a_large_one_is_not_forgotten(open_store):
    clock = VirtualClock()
    async with open_store(clock) as store:
        await store.lease_grant(5, 7)
        await store.lease_grant(5, 8)
        await store.put(PutRequest(b"j/2000-kept"))
        await fill(store, 7)
        for left in ([8], []):
            await asyncio.gather(*store.expire_leases(clock.monotonic() + 6, 10))
            assert (await count(store), await store.leases()) == (1, left)


async def test_no_event_overtakes_it_over_grpc(tmp_path):
    server = SERVER.create(StoreServerConfig(directory=tmp_path, listen=("http://127.0.0.1:0",)), {})
    async with running({"server": server}):
        client = EtcdEngine(["{}:{}".format(*server.addresses[0])], options=patience())
        async with running({"client": client}):
            before = await fill(client)
            early = await client.watch(WatchRequest(*JOBS))
            await client.delete_range(DELETE)
            await client.put(PutRequest(b"j/next"))
            for watch in (early, await client.watch(WatchRequest(*JOBS, start_revision=before + 1))):
                keys = []
                while b"j/next" not in keys:
                    keys += [event.kv.key for event in (await watch.next()).events]
                assert keys == [*KEYS, b"j/next"]
