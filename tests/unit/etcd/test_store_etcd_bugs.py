"""Bugs that etcd had and that a store on one machine can have as well, by their numbers in etcd's tracker."""

import asyncio
import random
import threading
from contextlib import asynccontextmanager

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost, running
from sextant._systems.etcd.embedded import EngineOptions
from sextant._systems.etcd.engine import (
    CompactedError,
    DeleteRangeRequest,
    EventType,
    PutRequest,
    RangeRequest,
    TxnRequest,
    WatchRequest,
)
from sextant._systems.etcd.errors import RefusedError
from sextant._systems.etcd.etcd_client import Credentials, EtcdClient, EtcdOptions
from sextant._systems.etcd.etcd_proto.messages import SCHEMA
from sextant._systems.etcd.factory import StoreServerConfig, create_server
from sextant._systems.etcd.local import local_engine
from sextant._systems.etcd.mvcc import HistoryLimits
from sextant._systems.etcd.snapshot import restore
from sextant._tools.testkit.faulty_disk import FaultyDisk
from sextant._tools.testkit.power_loss import PowerLoss, Step, Survival
from tests.support.etcd_servers import etcd_server, needs_etcd

SMALL_HISTORY = EngineOptions(history=HistoryLimits(max_events=5))
CLOCK = SystemClock()


@asynccontextmanager
async def opened(directory):
    engine = local_engine(directory, CLOCK)
    async with StandaloneHost("store") as host:
        await engine.start(host)
        try:
            yield engine
        finally:
            await engine.stop()


@asynccontextmanager
async def connected(directory, *credentials):
    server = create_server(StoreServerConfig(directory=directory, listen=("http://127.0.0.1:0",)), {})
    login = Credentials(*credentials) if credentials else None
    options = EtcdOptions(attempt_seconds=40, total_seconds=50, credentials=login)
    async with running({"store": server}), EtcdClient(["{}:{}".format(*server.addresses[0])], options) as client:
        yield client


async def test_14370_nothing_is_acknowledged_before_it_is_on_the_disk(tmp_path):
    with FaultyDisk(tmp_path / "store") as disk:
        async with opened(tmp_path / "store") as store:
            for number in range(10):
                await store.put(PutRequest(b"a", b"acknowledged %d" % number))
                steps = [step for step in disk.trace if step.name.endswith(".log")]
                written = max(at for at, step in enumerate(steps) if b"acknowledged %d" % number in step.data)
                assert any(step.step is Step.SYNC for step in steps[written:])


async def load(store):
    for number in range(10):
        await store.put(PutRequest(b"a/%d" % (number % 3), b"%d" % number))


async def compact(store):
    # nothing is left of the newest revision but that it was
    await store.delete_range(DeleteRangeRequest(b"a/", b"a0"))
    await store.compact((await store.status()).revision, physical=True)


async def defragment(store):
    await compact(store)
    await store.defragment()


@pytest.mark.slow
@pytest.mark.parametrize(
    "work", [pytest.param(load, id="13766"), pytest.param(defragment, id="14685"), pytest.param(compact, id="17780")]
)
async def test_a_crash_moves_the_revision_neither_back_nor_on(tmp_path, work):
    """Power fails while the store takes writes, is defragmented, or compacts its newest revision."""
    with FaultyDisk(tmp_path / "store") as disk:
        async with opened(tmp_path / "store") as store:
            await load(store)
            before, first_step = (await store.status()).revision, len(disk.trace)
            await work(store)
            after, last_step = (await store.status()).revision, len(disk.trace)
    rng = random.Random(1)
    for cut in [*sorted(rng.sample(range(first_step, last_step), min(12, last_step - first_step))), last_step]:
        image = tmp_path / f"{cut}"
        image.mkdir()
        for name, content in PowerLoss(disk.trace[:cut], rng, Survival.ANY).image().items():
            (image / name).write_bytes(content)
        async with opened(image) as store:
            found = (await store.status()).revision
            assert (after if cut == last_step else before) <= found <= after
            assert (await store.range(RangeRequest(b"a/", b"a0", revision=found))).revision == found
            assert (await store.put(PutRequest(b"b"))).revision == found + 1


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["ours", pytest.param("etcd", marks=needs_etcd)])
@pytest.mark.long(but_every=2)
async def test_15220_progress_is_never_ahead_of_events(tmp_path, kind):
    """Requested with events in flight, on a stream with watches that are behind; a buggy etcd is ignored."""
    if kind == "ours":
        async with connected(tmp_path / "store") as client:
            await progress_covers_what_came(client)
    else:
        with etcd_server(tmp_path) as etcd:
            async with EtcdClient([etcd.address]) as client:
                await progress_covers_what_came(client)


async def progress_covers_what_came(client):
    empty = await client.watch(WatchRequest(b"b", start_revision=1))
    empty.request_progress()
    assert (await asyncio.wait_for(empty.next(), 5)).revision == 1
    for number in range(5):
        # the watch starts in the past, so for a moment it is behind
        revision = (await client.put(PutRequest(b"b/%d" % number))).revision
        watch = await client.watch(WatchRequest(b"b/%d" % number, start_revision=revision))
        watch.request_progress()
        assert [event.kv.mod_revision for event in (await asyncio.wait_for(watch.next(), 5)).events] == [revision]
    for number in range(300):
        await client.put(PutRequest(b"a/%d" % number, b"x" * 100))
    watches = [await client.watch(WatchRequest(b"a/", b"a0", start_revision=7 + 20 * n)) for n in range(10)]
    writing = asyncio.gather(*(client.put(PutRequest(b"a/%d" % number)) for number in range(200)))
    for watch in watches:
        seen = watch.request.start_revision - 1
        async with asyncio.timeout(20):
            while seen < 506:
                watch.request_progress()
                batch = await watch.next()
                for event in batch.events:
                    assert event.kv.mod_revision == seen + 1
                    seen += 1
                assert batch.revision == seen
    await writing


async def test_17247_one_transaction_is_one_set_of_events(open_store):
    """The same request, sent again and again, on the same object: each time its events come once."""
    async with open_store() as store:
        watch = await store.watch(WatchRequest(b"a", b"c"))
        request = TxnRequest(success=(PutRequest(b"a", b"x"), PutRequest(b"b", b"x")))
        await asyncio.gather(*(store.txn(request) for _ in range(20)))
        events = []
        while not events or events[-1][0] < 21:
            events += [(event.kv.mod_revision, event.kv.key) for event in (await watch.next()).events]
        assert events == [(revision, key) for revision in range(2, 22) for key in (b"a", b"b")]


@pytest.mark.long
async def test_17529_many_watches_on_one_stream_starve_nobody(tmp_path):
    """Watches from old revisions, with previous values, by the hundred; a new one among them hears everything too."""
    async with connected(tmp_path / "store") as client:
        for number in range(100):
            await client.put(PutRequest(b"a/%d" % (number % 7), b"x" * 2000))
        many = [await client.watch(WatchRequest(b"a/", b"a0", 2, prev_kv=True)) for _ in range(90)]
        new = await client.watch(WatchRequest(b"a/", b"a0"))
        for number in range(100):
            await client.put(PutRequest(b"a/%d" % (number % 7)))
        for watch, first in ((new, 102), *((watch, 2) for watch in many)):
            revisions = []
            async with asyncio.timeout(20):
                while not revisions or revisions[-1] < 201:
                    revisions += [event.kv.mod_revision for event in (await watch.next()).events]
            assert revisions == list(range(first, 202))


@pytest.mark.parametrize("reopened", [False, True])
@pytest.mark.parametrize(("back", "issue"), [pytest.param(0, 18089, id="18089"), pytest.param(1, 19179, id="19179")])
async def test_a_deletion_at_the_compacted_revision_is_told(open_store, back, issue, reopened):
    """The watch starts at the compacted revision, which is the deletion's, or the one before it."""
    del issue
    async with open_store() as store:
        await store.put(PutRequest(b"a"))
        await store.put(PutRequest(b"b"))
        deleted = (await store.delete_range(DeleteRangeRequest(b"a"))).revision
        await store.put(PutRequest(b"c"))
        await store.compact(deleted - back, physical=True)
        if not reopened:
            await hears_the_deletion(store, deleted - back, deleted)
    if reopened:
        async with open_store() as store:
            await hears_the_deletion(store, deleted - back, deleted)


async def hears_the_deletion(store, start, deleted):
    watch = await store.watch(WatchRequest(b"a", start_revision=start))
    (event,) = (await asyncio.wait_for(watch.next(), 5)).events
    assert (event.type, event.kv.mod_revision) == (EventType.DELETE, deleted)


async def test_18667_a_compaction_during_a_transaction_refuses_it_whole(open_store):
    """The transaction reads a revision that only the log has, and that is compacted while it is read."""
    async with open_store(options=SMALL_HISTORY) as store:
        for number in range(30):
            await store.put(PutRequest(b"a", b"%d" % number))
        request = TxnRequest(success=(PutRequest(b"b"), RangeRequest(b"a", revision=5)))
        may_read = threading.Event()
        store._reader._executor.submit(may_read.wait)
        waiting = asyncio.ensure_future(store.txn(request))
        await store.compact(20)
        may_read.set()
        with pytest.raises(CompactedError):
            await waiting
        with pytest.raises(CompactedError):
            await store.txn(request)
        assert (await store.range(RangeRequest(b"b"))).count == 0
        assert (await store.status()).revision == 31


async def test_20221_a_watch_for_the_future_hears_nothing_of_the_past(tmp_path):
    """Neither events nor progress, though others on its stream are told."""
    async with connected(tmp_path / "store") as client:
        await client.put(PutRequest(b"a", b"old"))
        future = await client.watch(WatchRequest(b"a", start_revision=10, progress_notify=True))
        present = await client.watch(WatchRequest(b"a"))
        for number in range(3, 12):
            present.request_progress()
            future.request_progress()
            await client.put(PutRequest(b"a", b"%d" % number))
            while not (batch := await present.next()).events:
                pass
            assert batch.revision == number
        while not (batch := await asyncio.wait_for(future.next(), 5)).events:
            # all before its start has been told: true once its start is next
            assert batch.revision >= 9
        assert batch.events[0].kv.mod_revision == 10


@pytest.mark.long
async def test_20655_watches_opened_in_haste_miss_nothing(tmp_path):
    """Hundreds of watches on one stream are opened and cancelled while keys are written."""
    create = SCHEMA["WatchRequest"].encode
    async with connected(tmp_path / "store") as client:
        first = (await client.put(PutRequest(b"a"))).revision
        writing = asyncio.gather(*(client.put(PutRequest(b"a", b"%d" % number)) for number in range(300)))
        seen: dict[int, list[int]] = {}
        async with asyncio.timeout(20), client._calls.stream("/etcdserverpb.Watch/Watch") as call:
            for number in range(1, 301):
                asked = {"key": b"a", "watch_id": number, "start_revision": first + number % 50}
                await call.send(create({"create_request": asked}))
            while len(seen) < 300 or any(revisions[-1] < first + 300 for revisions in seen.values()):
                reply = SCHEMA["WatchResponse"].decode(await call.receive())
                told = [event["kv"]["mod_revision"] for event in reply.get("events", ())]
                if told:
                    seen.setdefault(reply["watch_id"], []).extend(told)
        await writing
        for number, revisions in seen.items():
            assert revisions == list(range(first + number % 50, first + 301))


async def test_what_a_watch_missed_comes_with_the_stores_revision(tmp_path):
    """No bug of etcd's, but its answer: clients see by it how far behind a watch is."""
    async with connected(tmp_path / "store") as client:
        for _ in range(5):
            await client.put(PutRequest(b"a", b"x" * 1_000_000))
        asked, told = {"key": b"a", "start_revision": 2}, []
        async with asyncio.timeout(20), client._calls.stream("/etcdserverpb.Watch/Watch") as call:
            await call.send(SCHEMA["WatchRequest"].encode({"create_request": asked}))
            while sum(len(reply.get("events", ())) for reply in told) < 5:
                told.append(SCHEMA["WatchResponse"].decode(await call.receive()))
    assert len(told) > 2
    assert {reply["header"]["revision"] for reply in told} == {6}


@pytest.mark.slow
async def test_14571_a_restored_store_knows_its_users(tmp_path):
    permission = {"permType": 0, "key": b"a"}
    async with connected(tmp_path / "store") as client:
        await client.put(PutRequest(b"a", b"1"))
        for method, fields in (
            ("UserAdd", {"name": "root", "password": "r"}),
            ("UserGrantRole", {"user": "root", "role": "root"}),
            ("UserAdd", {"name": "reader", "password": "x"}),
            ("RoleAdd", {"name": "readers"}),
            ("RoleGrantPermission", {"name": "readers", "perm": permission}),
            ("UserGrantRole", {"user": "reader", "role": "readers"}),
        ):
            await client.call(f"etcdserverpb.Auth/{method}", fields)
        await client.call("etcdserverpb.Auth/AuthEnable", {})
        async with EtcdClient(client.endpoints, EtcdOptions(credentials=Credentials("root", "r"))) as root:
            (tmp_path / "snapshot").write_bytes(b"".join([chunk async for chunk in root.snapshot()]))
    await asyncio.to_thread(restore, tmp_path / "snapshot", tmp_path / "restored")
    async with connected(tmp_path / "restored", "reader", "x") as reader:
        assert (await reader.range(RangeRequest(b"a"))).kvs[0].value == b"1"
        with pytest.raises(RefusedError, match="permission denied"):
            await reader.put(PutRequest(b"a"))
        async with EtcdClient(reader.endpoints, EtcdOptions(credentials=Credentials("root", "r"))) as root:
            await root.call("etcdserverpb.Auth/RoleRevokePermission", {"role": "readers", "key": b"a"})
        with pytest.raises(RefusedError, match="permission denied"):
            await reader.range(RangeRequest(b"a"))
