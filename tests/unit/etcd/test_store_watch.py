import asyncio

import pytest

from sextant._shared.foundation.clock import SystemClock, VirtualClock
from sextant._systems.etcd import watchable_store as watch_module
from sextant._systems.etcd.embedded import EngineOptions
from sextant._systems.etcd.engine import (
    CompactedError,
    DeleteRangeRequest,
    EventType,
    KeyValue,
    PutRequest,
    RangeRequest,
    TxnRequest,
    WatchClosedError,
    WatchRequest,
)
from sextant._systems.etcd.mvcc import HistoryLimits

SMALL_HISTORY = EngineOptions(history=HistoryLimits(max_events=5))


async def read_until(watch, revision):
    """Every event up to ``revision``; checks what holds for any watch: ordered, unique, whole revisions."""
    events, batches = [], []
    while not batches or batches[-1].revision < revision:
        async with asyncio.timeout(10):
            batch = await watch.next()
        if batches:
            assert batch.revision >= batches[-1].revision
        for event in batch.events:
            assert event.kv.mod_revision <= batch.revision
            if events:
                assert event.kv.mod_revision >= events[-1].kv.mod_revision
        if events and batch.events:
            assert batch.events[0].kv.mod_revision > events[-1].kv.mod_revision, "a revision was split"
        batches.append(batch)
        events += batch.events
    identities = [(event.kv.mod_revision, event.kv.key) for event in events]
    assert len(set(identities)) == len(identities)
    return events


def brief(events):
    return [(event.type.name, event.kv.key.decode(), event.kv.mod_revision) for event in events]


async def test_events_from_now_on(store):
    await store.put(PutRequest(b"a", b"old"))
    watch = await store.watch(WatchRequest(b"a", b"b"))
    await store.put(PutRequest(b"a", b"1"))
    await store.put(PutRequest(b"other"))
    await store.delete_range(DeleteRangeRequest(b"a"))
    await store.delete_range(DeleteRangeRequest(b"a"))
    events = await read_until(watch, 5)
    assert brief(events) == [("PUT", "a", 3), ("DELETE", "a", 5)]
    assert events[1].kv == KeyValue(b"a", b"", 0, 5, 0, 0)
    assert all(event.prev_kv is None for event in events)


async def test_a_single_key(store):
    watch = await store.watch(WatchRequest(b"a"))
    for key in (b"a", b"a/1", b"b", b"a"):
        await store.put(PutRequest(key))
    assert brief(await read_until(watch, 5)) == [("PUT", "a", 2), ("PUT", "a", 5)]


async def test_one_transaction_is_one_batch(store):
    watch = await store.watch(WatchRequest(b"\0", b"\0"))
    await store.txn(TxnRequest(success=(PutRequest(b"a"), PutRequest(b"b"), PutRequest(b"c"))))
    assert brief((await watch.next()).events) == [("PUT", "a", 2), ("PUT", "b", 2), ("PUT", "c", 2)]


@pytest.mark.parametrize("options", [None, SMALL_HISTORY], ids=["memory", "log"])
async def test_a_start_revision_misses_nothing(open_store, options):
    async with open_store(options=options) as store:
        for number in range(30):
            await store.put(PutRequest(b"k%d" % (number % 3), b"%d" % number))
        watch = await store.watch(WatchRequest(b"k0", b"k2", start_revision=2, prev_kv=True))
        late = asyncio.ensure_future(read_until(watch, 33))
        await store.delete_range(DeleteRangeRequest(b"k0"))
        await store.put(PutRequest(b"k1", b"last"))
        events = await late
    expected = [rev for rev in range(2, 32) if (rev - 2) % 3 < 2] + [32, 33]
    assert [event.kv.mod_revision for event in events] == expected
    latest: dict[bytes, KeyValue] = {}
    for event in events:
        assert event.prev_kv == latest.get(event.kv.key)
        if event.type is EventType.PUT:
            latest[event.kv.key] = event.kv


async def test_catching_up_from_the_log_in_slices(open_store, monkeypatch):
    monkeypatch.setattr(watch_module, "SLICE_ROWS", 4)
    async with open_store(options=SMALL_HISTORY) as store:
        for number in range(20):
            await store.txn(TxnRequest(success=(PutRequest(b"a%d" % number), PutRequest(b"b", b"%d" % number))))
        watch = await store.watch(WatchRequest(b"a", b"c", start_revision=2, prev_kv=True))
        events = await read_until(watch, 21)
    assert len(events) == 40
    values = [event.prev_kv and event.prev_kv.value for event in events if event.kv.key == b"b"]
    assert values == [None] + [b"%d" % number for number in range(19)]


async def test_a_slice_of_the_log_is_bounded_in_bytes(open_store):
    async with open_store(options=SMALL_HISTORY) as store:
        for _ in range(34):
            await store.put(PutRequest(b"a", bytes(1 << 20)))
        for _ in range(20):
            await store.put(PutRequest(b"b"))
        watch = await store.watch(WatchRequest(b"a", start_revision=2))
        assert [event.kv.mod_revision for event in (await watch.next()).events] == list(range(2, 34))
        assert [event.kv.mod_revision for event in await read_until(watch, 35)] == [34, 35]


async def test_filters_and_previous_values(store):
    puts = await store.watch(WatchRequest(b"a", no_delete=True))
    deletes = await store.watch(WatchRequest(b"a", no_put=True, prev_kv=True))
    await store.put(PutRequest(b"a", b"1"))
    await store.delete_range(DeleteRangeRequest(b"a"))
    await store.put(PutRequest(b"a", b"2"))
    assert brief(await read_until(puts, 4)) == [("PUT", "a", 2), ("PUT", "a", 4)]
    (event,) = (await deletes.next()).events
    assert event.prev_kv == KeyValue(b"a", b"1", 2, 2, 1)


async def test_a_slow_reader_falls_behind_and_catches_up(open_store, monkeypatch):
    monkeypatch.setattr(watch_module, "MAX_QUEUED_BATCHES", 3)
    async with open_store() as store:
        slow = await store.watch(WatchRequest(b"a", b"b"))
        fast = await store.watch(WatchRequest(b"a", b"b"))
        reading = asyncio.ensure_future(read_until(fast, 51))
        for number in range(50):
            await store.put(PutRequest(b"a%d" % number))
        assert not slow.is_synced
        assert brief(await read_until(slow, 51)) == brief(await reading)
        assert slow.is_synced
        await store.put(PutRequest(b"a"))
        assert (await slow.next()).revision == 52


async def test_a_watch_can_be_resumed_after_any_batch(store):
    first = await store.watch(WatchRequest(b"a", b"b"))
    for number in range(10):
        await store.put(PutRequest(b"a%d" % number))
    seen = []
    for _ in range(4):
        batch = await first.next()
        seen += batch.events
    first.cancel()
    second = await store.watch(WatchRequest(b"a", b"b", start_revision=batch.revision + 1))
    seen += await read_until(second, 11)
    assert [event.kv.mod_revision for event in seen] == list(range(2, 12))


async def test_a_future_start_is_silent_until_then(store):
    watch = await store.watch(WatchRequest(b"a", b"b", start_revision=5))
    watch.request_progress()
    for number in range(5):
        await store.put(PutRequest(b"a%d" % number))
    assert brief((await watch.next()).events) == [("PUT", "a3", 5)]


async def test_progress_comes_after_what_it_covers(store):
    watch = await store.watch(WatchRequest(b"a"))
    await store.put(PutRequest(b"a"))
    await store.put(PutRequest(b"b"))
    watch.request_progress()
    first, second = await watch.next(), await watch.next()
    assert (first.revision, len(first.events)) == (2, 1)
    assert (second.revision, second.events) == (3, [])


async def test_progress_asked_while_behind_comes_when_synced(store):
    for number in range(5):
        await store.put(PutRequest(b"a%d" % number))
    watch = await store.watch(WatchRequest(b"a", b"b", start_revision=2))
    watch.request_progress()
    first, second = await watch.next(), await watch.next()
    assert len(first.events) == 5
    assert (second.revision, second.events) == (6, [])


async def test_progress_is_told_periodically_where_nothing_happens(open_store):
    clock = VirtualClock()
    async with open_store(clock, EngineOptions(progress_seconds=60)) as store:
        asked = await store.watch(WatchRequest(b"a", progress_notify=True))
        await store.put(PutRequest(b"b"))
        waiting = asyncio.ensure_future(asked.next())
        await clock.advance(130)
        batch = await asyncio.wait_for(waiting, 5)
        assert (batch.revision, batch.events) == (2, [])


async def test_compaction_ends_a_watch_that_has_not_seen_it(store):
    for number in range(10):
        await store.put(PutRequest(b"a", b"%d" % number))
    await store.compact(6)
    late = await store.watch(WatchRequest(b"a", start_revision=5))
    with pytest.raises(CompactedError) as info:
        await late.next()
    assert info.value.compact_revision == 6
    with pytest.raises(WatchClosedError):
        await late.next()


@pytest.mark.parametrize("reopen", [False, True])
async def test_the_compacted_revision_itself_stays_watchable_deletions_too(open_store, reopen):
    async with open_store() as store:
        await store.put(PutRequest(b"a", b"1"))
        await store.put(PutRequest(b"b", b"1"))
        await store.txn(TxnRequest(success=(DeleteRangeRequest(b"a"), PutRequest(b"b", b"2"))))
        await store.put(PutRequest(b"c"))
        await store.compact(4, physical=True)
        if not reopen:
            await check_compacted_boundary(store)
    if reopen:
        async with open_store() as store:
            await check_compacted_boundary(store)


async def check_compacted_boundary(store):
    watch = await store.watch(WatchRequest(b"a", b"d", start_revision=4, prev_kv=True))
    events = await read_until(watch, 5)
    assert brief(events) == [("DELETE", "a", 4), ("PUT", "b", 4), ("PUT", "c", 5)]
    assert all(event.prev_kv is None for event in events)
    assert (await store.range(RangeRequest(b"a", b"d", revision=4))).count == 1


async def test_a_compaction_does_not_touch_a_synced_watch(store):
    watch = await store.watch(WatchRequest(b"a"))
    for number in range(5):
        await store.put(PutRequest(b"a", b"%d" % number))
    await store.compact(5)
    assert len(await read_until(watch, 6)) == 5


async def test_cancel_wakes_the_reader(store):
    watch = await store.watch(WatchRequest(b"a"))
    waiting = asyncio.ensure_future(watch.next())
    await SystemClock().sleep(0)
    watch.cancel()
    with pytest.raises(WatchClosedError):
        await waiting
    assert len(store.hub) == 0


async def test_a_cancelled_read_loses_nothing(store):
    watch = await store.watch(WatchRequest(b"a"))
    waiting = asyncio.ensure_future(watch.next())
    await SystemClock().sleep(0)
    waiting.cancel()
    await store.put(PutRequest(b"a"))
    assert (await watch.next()).revision == 2


async def test_a_stop_ends_watches_after_what_they_hold(open_store):
    async with open_store() as store:
        watch = await store.watch(WatchRequest(b"a"))
        await store.put(PutRequest(b"a"))
    assert (await watch.next()).revision == 2
    with pytest.raises(WatchClosedError, match="server stopped"):
        await watch.next()


async def test_many_writers_and_watchers_agree(open_store):
    async with open_store(options=EngineOptions(history=HistoryLimits(max_events=50))) as store:

        async def write(name):
            for number in range(40):
                await store.put(PutRequest(b"k/%d" % (number % 5), b"%d.%d" % (name, number)))

        early = await store.watch(WatchRequest(b"k/", b"k0"))
        reading = asyncio.ensure_future(read_until(early, 401))
        await asyncio.gather(*(write(name) for name in range(10)))
        late = await store.watch(WatchRequest(b"k/", b"k0", start_revision=2))
        events = await reading
        assert events == await read_until(late, 401)
        assert [event.kv.mod_revision for event in events] == list(range(2, 402))
