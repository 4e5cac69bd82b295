"""Reads of old revisions by the key index, and HashKV on frames, give the same as a scan of the log's rows."""

import random

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import running
from sextant._systems.etcd.embedded import EngineOptions
from sextant._systems.etcd.engine import CompactedError, DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest
from sextant._systems.etcd.hashing import hash_keys
from sextant._systems.etcd.local import local_engine
from sextant._systems.etcd.log import TOMBSTONE
from sextant._systems.etcd.mvcc import MAX_SUB, HistoryLimits
from sextant._systems.etcd.ranges import finish, is_in_range
from tests.support.effort import scaled

pytestmark = pytest.mark.slow

KEYS = [bytes([letter]) for letter in b"abcdefgh"]


def forgetful_engine(directory):
    return local_engine(directory, SystemClock(), EngineOptions(history=HistoryLimits(max_events=1)))


def scanned(engine, request):
    rows = (row for row in engine._log.scan() if row.revision <= request.revision)
    newest = {row.key: row for row in rows if is_in_range(row.key, request.key, request.range_end)}
    kvs = sorted(row.kv for row in newest.values() if row.kind != TOMBSTONE)
    return finish(request, kvs, len(kvs), engine.revision)


async def change(engine, rng, lease):
    one, other = rng.sample(KEYS, 2)
    put = PutRequest(one, rng.randbytes(rng.choice([0, 3, 200])), rng.choice([0, lease]))
    match rng.randrange(4):
        case 0:
            await engine.delete_range(DeleteRangeRequest(one, rng.choice([b"", other])))
        case 1:
            await engine.txn(TxnRequest(success=(put, DeleteRangeRequest(other))))
        case _:
            await engine.put(put)


async def assert_as_scanned(engine, rng, compacted):
    revision = rng.randint(max(compacted, 1), engine.revision)
    key, range_end = rng.choice(KEYS), rng.choice([b"", b"\0", *KEYS])
    request = RangeRequest(key, range_end, limit=rng.randrange(4), revision=revision, count_only=rng.random() < 0.2)
    assert await engine.range_in_slices(request) == await engine.range(request) == scanned(engine, request)
    assert (await engine.hash_kv(revision)).hash == hash_keys(engine._log.scan, compacted, revision)


@pytest.mark.parametrize("seed", range(scaled(3)))
async def test_any_history_with_compactions_and_rewrites(tmp_path, seed):
    engine, rng, compacted = forgetful_engine(tmp_path), random.Random(seed), 0
    async with running({"store": engine}):
        lease = (await engine.lease_grant(3600, -5)).id
        for _ in range(120):
            await change(engine, rng, lease)
            if rng.random() < 0.08 and compacted < engine.revision:
                await engine.compact(compacted := rng.randint(compacted + 1, engine.revision), physical=True)
                await engine.defragment()
            await assert_as_scanned(engine, rng, compacted)
        await engine.compact((await engine.put(PutRequest(b"a", b"last"))).revision)
        with pytest.raises(CompactedError):
            await engine.range(RangeRequest(b"a", b"z", limit=1, revision=engine.revision - 1))


async def test_a_revision_with_overflow_rows(tmp_path):
    engine, rng = forgetful_engine(tmp_path), random.Random(0)
    async with running({"store": engine}):
        for first in range(0, MAX_SUB + 200, 100):
            await engine.txn(
                TxnRequest(success=tuple(PutRequest(b"a%05d" % n, b"v") for n in range(first, first + 100)))
            )
        await engine.put(PutRequest(b"h", b"stays"))
        deleted = (await engine.delete_range(DeleteRangeRequest(b"a", b"b"))).revision
        for _ in range(3):
            await change(engine, rng, 0)
        for revision in (deleted - 1, deleted):
            request = RangeRequest(b"a", b"\0", revision=revision)
            assert await engine.range(request) == scanned(engine, request)
            assert (await engine.hash_kv(revision)).hash == hash_keys(engine._log.scan, 0, revision)
