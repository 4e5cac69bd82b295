"""A store's files are rewritten at random: every revision that compaction has left reads as it was, always.

SEXTANT_EFFORT asks for more rounds.
"""

import random
import sys

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._systems.etcd.disk import wal
from sextant._systems.etcd.disk.wal import Durability, FileOptions
from sextant._systems.etcd.embedded import EngineOptions
from sextant._systems.etcd.engine import DeleteRangeRequest, PutRequest, RangeRequest
from sextant._systems.etcd.local import local_engine
from sextant._systems.etcd.mvcc import HistoryLimits
from tests.support.effort import scaled

ROUNDS = scaled(3)
LIVES = 5

pytestmark = [pytest.mark.slow, pytest.mark.timeout(60 + 10 * ROUNDS)]


async def change(engine, rng, kvs):
    """Most keys are written once, and some deleted much later: an old file has the value, a new one the tombstone."""
    key = rng.choice(kvs).key if kvs else b"first"
    kind = rng.random()
    if kind < 0.35:
        await engine.delete_range(DeleteRangeRequest(key))
    elif kind < 0.4:
        await engine.delete_range(DeleteRangeRequest(key, key + b"5"))
    elif kind < 0.5:
        await engine.put(PutRequest(key, b"changed" * rng.choice([1, 10, 60])))
    else:
        await engine.put(PutRequest(b"%d" % rng.randrange(10**6), b"x" * rng.choice([1, 100])))


async def tidy(engine, rng):
    status = await engine.status()
    kind = rng.random()
    if kind < 0.05 and status.compact_revision < status.revision:
        revision = rng.randint(status.compact_revision + 1, status.revision)
        await engine.compact(revision, physical=rng.random() < 0.3)
    elif kind < 0.15:
        await engine.checkpoint()
    elif kind < 0.16:
        await engine.defragment()


async def live(engine, rng, told):
    """Go on from what was told, and check what of it can still be read."""
    for _ in range(rng.randrange(250)):
        newest = await engine.range(RangeRequest(b"\0", b"\0"))
        assert told.setdefault(newest.revision, newest.kvs) == newest.kvs
        oldest = max(2, (await engine.status()).compact_revision)
        if newest.revision >= oldest:
            revision = rng.randint(oldest, newest.revision)
            assert (await engine.range(RangeRequest(b"\0", b"\0", revision=revision))).kvs == told[revision]
        await change(engine, rng, newest.kvs)
        await tidy(engine, rng)
    newest = await engine.range(RangeRequest(b"\0", b"\0"))
    told[newest.revision] = newest.kvs


async def test_every_revision_reads_as_it_was(tmp_path, monkeypatch):
    rng = random.Random(12)
    revisions = 0
    for number in range(ROUNDS):
        monkeypatch.setattr(wal, "SEGMENT_BYTES", rng.choice([600, 1500, 5000, 20_000]))
        told = {1: []}
        for _ in range(LIVES):
            options = EngineOptions(history=HistoryLimits(max_events=rng.choice([3, 50])))
            files = FileOptions(rng.choice(list(Durability)))
            engine = local_engine(tmp_path / f"{number}", SystemClock(), options, files)
            async with StandaloneHost("store") as host:
                await engine.start(host)
                try:
                    assert (await engine.status()).revision == max(told)
                    await live(engine, rng, told)
                finally:
                    await engine.stop()
        revisions += max(told)
    sys.stdout.write(f"{ROUNDS} rounds, {revisions} revisions\n")
    assert revisions > 100 * ROUNDS
