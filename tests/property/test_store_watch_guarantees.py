"""The nine watch guarantees under concurrent load, and that their checker sees each of them broken.

SEXTANT_EFFORT asks for more runs.
"""

import asyncio
import random
from contextlib import asynccontextmanager, suppress

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._systems.etcd import watchable_store as watch_module
from sextant._systems.etcd.embedded import EngineOptions
from sextant._systems.etcd.engine import (
    CompactedError,
    DeleteRangeRequest,
    Event,
    EventType,
    KeyValue,
    PutRequest,
    RangeRequest,
    TxnRequest,
    WatchBatch,
    WatchClosedError,
    WatchRequest,
)
from sextant._systems.etcd.local import local_engine
from sextant._systems.etcd.mvcc import HistoryLimits
from sextant._tools.testkit.store_model import Model
from sextant._tools.testkit.store_recording import RecordingEngine
from sextant._tools.testkit.watch_validation import GUARANTEES, Committed, GuaranteeError, Seen, validate, validate_all
from tests.support.effort import scaled

SEEDS = range(scaled(4))
KEYS = [b"k/%d" % number for number in range(6)]
WRITERS = 5
WRITES = 60


@asynccontextmanager
async def recorded(directory, options=None):
    engine = local_engine(directory, SystemClock(), options)
    async with StandaloneHost("store") as host:
        await engine.start(host)
        try:
            yield await RecordingEngine.over(engine)
        finally:
            await engine.stop()


class Workload:
    """Writers, compactions and readers of every kind on one engine, all from one seed."""

    def __init__(self, engine, seed):
        self.engine = engine
        self.rng = random.Random(seed)
        self.clock = SystemClock()
        self.is_writing = True
        self.heard = 0
        self.compacted = 0
        self.watches = []

    async def run(self):
        async with asyncio.timeout(30), asyncio.TaskGroup() as tasks:
            readers = [
                *(self.follow(self.request(), slow=number % 2) for number in range(8)),
                *(self.resume(self.request()) for _ in range(3)),
                *(self.come_late() for _ in range(6)),
                self.follow(WatchRequest(b"\0", b"\0", prev_kv=True), slow=0),
                self.follow(WatchRequest(b"k/", b"k0", start_revision=40, prev_kv=True), slow=0),
            ]
            for reader in readers:
                tasks.create_task(reader)
            tasks.create_task(self.compact())
            async with asyncio.TaskGroup() as writers:
                for name in range(WRITERS):
                    writers.create_task(self.write(name))
            self.is_writing = False
            await self.write_last()

    async def write_last(self):
        """Reach the watches that wait for a future revision, then wake every reader so that it sees the end."""
        for number in range(4):
            await self.engine.put(PutRequest(b"end", b"%d" % number))
        for watch in self.watches:
            watch.request_progress()

    async def open(self, request):
        watch = await self.engine.watch(request)
        self.watches.append(watch)
        return watch

    def request(self, start_revision=0):
        key, range_end = self.rng.choice([(b"k/", b"k0"), (b"k/1", b""), (b"k/2", b"k/5"), (b"\0", b"\0")])
        filters = self.rng.choice([{}, {}, {"no_put": True}, {"no_delete": True}])
        return WatchRequest(key, range_end, start_revision, prev_kv=self.rng.random() < 0.6, **filters)

    async def write(self, name):
        for number in range(WRITES):
            value = b"%d.%d" % (name, number)
            first, second, third = self.rng.sample(KEYS, 3)
            kind = self.rng.random()
            if kind < 0.5:
                await self.engine.put(PutRequest(first, value))
            elif kind < 0.65:
                await self.engine.delete_range(DeleteRangeRequest(first, self.rng.choice([b"", b"k/4"])))
            elif kind < 0.95:
                change = (PutRequest(first, value), DeleteRangeRequest(second), PutRequest(third, value))
                await self.engine.txn(TxnRequest(success=change))
            else:
                lease = await self.engine.lease_grant(100)
                await self.engine.put(PutRequest(first, value, lease.id))
                await self.engine.put(PutRequest(second, value, lease.id))
                await self.engine.lease_revoke(lease.id)
            await self.clock.sleep(self.rng.choice([0, 0, 0.001, 0.004]))

    async def compact(self):
        while self.is_writing:
            await self.clock.sleep(0.05)
            revision = (await self.engine.status()).revision - self.rng.choice([0, 5, 40])
            with suppress(CompactedError):
                if revision > 1:
                    await self.engine.compact(revision, physical=self.rng.random() < 0.5)
                    self.compacted += 1

    async def listen(self, watch, until, slow=0):
        """Read until a progress notification says that nothing more can come, or ``until`` batches were read."""
        batches = 0
        while batches < until:
            if not self.is_writing or self.rng.random() < 0.1:
                watch.request_progress()
            batch = await watch.next()
            batches += 1
            self.heard += len(batch.events)
            if not self.is_writing and batch.revision >= (await self.engine.status()).revision:
                return batch.revision
            await self.clock.sleep(0.02 if slow else 0)
        return batch.revision

    async def follow(self, request, slow):
        watch = await self.open(request)
        with suppress(CompactedError):
            await self.listen(watch, 10**6, slow)
        watch.cancel()

    async def resume(self, request):
        """Disconnect after every few batches and go on behind the last revision told."""
        next_revision = request.start_revision
        while self.is_writing:
            watch = await self.open(
                WatchRequest(
                    request.key, request.range_end, next_revision, request.prev_kv, request.no_put, request.no_delete
                )
            )
            try:
                next_revision = await self.listen(watch, self.rng.randint(1, 5)) + 1
            except CompactedError as exc:
                next_revision = exc.compact_revision
            watch.cancel()
            with pytest.raises(WatchClosedError):
                await watch.next()
            await self.clock.sleep(self.rng.random() * 0.02)

    async def come_late(self):
        """Start at an old revision, which a compaction may take away meanwhile."""
        await self.clock.sleep(self.rng.random() * 0.3)
        if not self.is_writing:
            return  # nothing would come any more
        status = await self.engine.status()
        start = self.rng.randint(max(1, status.compact_revision - 3), status.revision + 3)
        await self.follow(self.request(start), slow=self.rng.random() < 0.5)


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("history", [15, 100_000], ids=["log", "memory"])
@pytest.mark.long(but_every=5)
async def test_watches_keep_their_guarantees_under_load(tmp_path, monkeypatch, seed, history):
    monkeypatch.setattr(watch_module, "MAX_QUEUED_BATCHES", 4)
    monkeypatch.setattr(watch_module, "SLICE_REVISIONS", 7)
    monkeypatch.setattr(watch_module, "SLICE_ROWS", 9)
    async with recorded(tmp_path, EngineOptions(history=HistoryLimits(max_events=history))) as engine:
        workload = Workload(engine, seed)
        await workload.run()
        verdict = await engine.check()
        assert verdict is None or verdict.revisions > WRITES * WRITERS * 0.8
    assert workload.heard > 1000
    assert workload.compacted > 0


# the checker sees what it is there for


def put(key, value, revision, created=0, version=1, replaced=None):
    return Event(EventType.PUT, KeyValue(key, value, created or revision, revision, version, 0), replaced)


def delete(key, revision, replaced):
    return Event(EventType.DELETE, KeyValue(key, b"", 0, revision, 0, 0), replaced)


def committed():
    model, revisions = Model(), Committed()
    for request in (
        PutRequest(b"a", b"1"),
        PutRequest(b"b", b"1"),
        TxnRequest(success=(PutRequest(b"a", b"2"), PutRequest(b"c", b"1"))),
        DeleteRangeRequest(b"a"),
        PutRequest(b"a", b"3"),
    ):
        outcome = model.apply(request)
        revisions.revisions[model.revision] = outcome.events
    return revisions


def told(*batches, **request):
    """One watch over everything that was told ``batches``; a number is progress."""
    everything = {"key": b"\0", "range_end": b"\0", "start_revision": 2, "prev_kv": True}
    seen = Seen(WatchRequest(**everything | request))
    for batch in batches:
        is_progress = isinstance(batch, int)
        revision = batch if is_progress else max(event.kv.mod_revision for event in batch)
        seen.batches.append(WatchBatch(revision, [] if is_progress else batch))
        seen.compacted.append(0)
    return seen


def whole():
    return [list(events) for events in committed().revisions.values()]


def names(seen):
    return {violation.guarantee for violation in validate(committed(), seen)}


def test_a_faultless_trace_is_accepted():
    assert validate(committed(), told(*whole(), 6)) == []
    assert validate(committed(), told(3, *whole()[2:], start_revision=4)) == []
    bare = [[event._replace(prev_kv=None) for event in batch] for batch in whole()]
    assert validate(committed(), told(*bare, prev_kv=False)) == []
    validate_all(committed(), [told(*whole())])


def broken_traces():
    two, three, four, five, six = whole()
    a2 = four[0]
    yield "Bookmarkable", told(two, three, 4, four, five, six)
    yield "Bookmarkable", told(two, three, four, 4, 3)
    yield "Ordered", told(two, four, three, five, six)
    yield "Unique", told(two, three, three, four, five, six)
    yield "Atomic", told(two, three, four[:1], four[1:], five, six)
    yield "Reliable", told(two, four, five, six)
    yield "Reliable", told(two, three, four[:1], five, six)
    yield "Reliable", told(two, three, four, five, 6)
    yield "Reliable", told(two, three, [*four, put(b"d", b"invented", 4)], five, six)
    yield "Reliable", told(two, three, [a2._replace(kv=a2.kv._replace(value=b"torn")), four[1]])
    yield "Resumable", told(three, four, five, six)
    yield "Resumable", told(two, three, start_revision=3)
    yield "Resumable", told(6)
    yield "PrevKV", told(two, three, [a2._replace(prev_kv=None), four[1]])
    yield "PrevKV", told(two, three, [a2._replace(prev_kv=a2.prev_kv._replace(value=b"9")), four[1]])
    yield "PrevKV", told(two, three, four, prev_kv=False)
    yield "IsCreate", told(two, three, [a2._replace(kv=a2.kv._replace(create_revision=4)), four[1]])
    yield "IsCreate", told(two, three, four, five, [put(b"a", b"3", 6, created=2, version=3)])
    yield "Filter", told(*whole(), no_delete=True)
    yield "Filter", told(two, three, four, key=b"a", range_end=b"")


@pytest.mark.parametrize(("guarantee", "seen"), list(broken_traces()))
def test_each_broken_guarantee_is_named(guarantee, seen):
    assert guarantee in names(seen)
    with pytest.raises(GuaranteeError, match=guarantee):
        validate_all(committed(), [seen])


def test_every_guarantee_has_a_broken_trace():
    assert {guarantee for guarantee, _ in broken_traces()} == set(GUARANTEES)
    assert len(GUARANTEES) == 9


class Instead:
    """Stands before another object: what it does not have itself is the other's."""

    def __init__(self, inner):
        self.inner = inner

    def __getattr__(self, name):
        return getattr(self.inner, name)


class Forgetful(Instead):
    """An engine whose watches lose a batch now and then, as etcd's once did under starvation."""

    async def watch(self, request):
        return ForgetfulWatch(await self.inner.watch(request))


class ForgetfulWatch(Instead):
    count = 0

    async def next(self):
        batch = await self.inner.next()
        self.count += 1
        return await self.inner.next() if self.count == 6 else batch


async def test_an_engine_that_loses_events_is_found_out(tmp_path):
    engine = Forgetful(local_engine(tmp_path, SystemClock()))
    async with StandaloneHost("store") as host:
        await engine.start(host)
        recording = await RecordingEngine.over(engine)
        watch = await recording.watch(WatchRequest(b"\0", b"\0"))
        for number in range(9):
            await recording.put(PutRequest(b"a", b"%d" % number))
            await watch.next() if number != 5 else None
        with pytest.raises(GuaranteeError, match="Reliable: revision 7 was told as"):
            await recording.check()
        await engine.stop()


async def test_what_leases_and_others_did_is_asked_of_the_engine(tmp_path):
    async with recorded(tmp_path) as engine:
        await engine.lease_grant(100, 7)
        await engine.put(PutRequest(b"a", b"1", 7))
        watch = await engine.watch(WatchRequest(b"a", start_revision=2, prev_kv=True))
        await engine.lease_revoke(7)
        await engine._engine.put(PutRequest(b"a", b"unseen"))
        await engine.put(PutRequest(b"a", b"2"))
        assert [len((await watch.next()).events) for _ in range(1)] == [4]
        verdict = await engine.check()
        assert (verdict.answered, verdict.revisions) == (2, 4)
        assert (await engine.range(RangeRequest(b"a"))).kvs[0].version == 2
