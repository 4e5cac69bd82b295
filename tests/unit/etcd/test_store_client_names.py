"""The client's helpers, beside etcd's own messages: keys, mirrors, locks and leaderships that bring their lease."""

import asyncio

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import running
from sextant._systems.etcd.etcd_client import EtcdClient, EventType, LeaseLostError, PutRequest, TxnRequest, mirror
from sextant._systems.etcd.factory import StoreServerConfig, create_server
from tests.support.etcd_servers import etcd_server, needs_etcd, patience

CLOCK = SystemClock()


@pytest.fixture(params=["ours", pytest.param("etcd", marks=needs_etcd)])
async def target(request, tmp_path):
    if request.param == "etcd":
        with etcd_server(tmp_path) as server:
            yield server.address
    else:
        server = create_server(StoreServerConfig(directory=tmp_path / "store", listen=("http://127.0.0.1:0",)), {})
        async with running({"store": server}):
            yield "{}:{}".format(*server.addresses[0])


@pytest.fixture
async def client(target):
    async with EtcdClient(target, patience()) as client:
        yield client


@pytest.mark.slow
async def test_keys_by_name(client):
    assert await client.get(b"a") is None
    assert await client.create(b"a", b"1")
    assert not await client.create(b"a", b"2")
    old = await client.get(b"a")
    assert await client.replace(old, b"2")
    assert not await client.replace(old, b"3")
    assert (await client.get(b"a", revision=old.mod_revision, serializable=True)).value == b"1"
    for name in (b"a/1", b"a/2", b"b"):
        await client.put(name, name)
    assert [kv.key for kv in await client.get_prefix(b"a/")] == [b"a/1", b"a/2"]
    assert len(await client.get_prefix(b"")) == 4
    assert await client.delete(b"b")
    assert not await client.delete(b"b")
    gone = await client.get(b"a")
    assert await client.delete_prefix(b"") == 3
    assert not await client.replace(gone, b"4")


async def test_a_replaced_key_keeps_its_lease(client):
    async with client.lease(ttl=10) as lease:
        await client.put(b"a", b"1", lease=lease)
        assert await client.replace(await client.get(b"a"), b"2")
        assert (await client.get(b"a")).lease == lease.id
    assert await client.get(b"a") is None


async def test_text_where_bytes_are_wanted_is_named(client):
    with pytest.raises(TypeError, match="got key='a'"):
        await client.put("a", b"1")
    with pytest.raises(TypeError, match="got value='1'"):
        await client.put(b"a", "1")


@pytest.mark.slow
async def test_ten_tasks_count_to_fifty(client):
    async def add():
        while True:
            old = await client.get(b"n")
            if await (client.replace(old, b"%d" % (int(old.value) + 1)) if old else client.create(b"n", b"1")):
                return

    async def add_five():
        for _ in range(5):
            await add()

    await asyncio.gather(*(add_five() for _ in range(10)))
    assert (await client.get(b"n")).value == b"50"


async def test_a_mirror_follows_changes(client, monkeypatch):
    monkeypatch.setattr(mirror, "PAGE_KEYS", 2)
    for number in range(5):
        await client.put(b"c/%d" % number, b"0")
    async with client.mirror(b"c/") as config, asyncio.timeout(10):
        assert dict(config) == {b"c/%d" % number: b"0" for number in range(5)}
        await client.put(b"other", b"")
        await client.txn(TxnRequest(success=(PutRequest(b"c/0", b"1"), PutRequest(b"c/9", b"1"))))
        assert [(change.type, change.kv.key) for change in await anext(config)] == [
            (EventType.PUT, b"c/0"),
            (EventType.PUT, b"c/9"),
        ]
        assert (config[b"c/0"], config[b"c/9"], len(config)) == (b"1", b"1", 6)
        await client.delete(b"c/0")
        assert [change.type for change in await anext(config)] == [EventType.DELETE]
        assert b"c/0" not in config


async def test_a_mirror_that_was_passed_by_compaction_reads_anew(client):
    await client.put(b"c/old", b"0")
    await client.put(b"c/same", b"0")
    async with client.mirror(b"c/") as config, asyncio.timeout(10):
        start = config.revision
        config._watch.cancel()
        await client.delete(b"c/old")
        await client.put(b"c/new", b"1")
        await client.compact((await client.put(b"c/new", b"2")).revision)
        config._watch = await client.watch(b"c/", prefix=True, start_revision=start + 1)
        changes = await anext(config)
        assert {(change.type, change.kv.key) for change in changes} == {
            (EventType.DELETE, b"c/old"),
            (EventType.PUT, b"c/new"),
        }
        assert dict(config) == {b"c/same": b"0", b"c/new": b"2"}
        await client.put(b"c/same", b"1")
        assert [change.kv.value for change in await anext(config)] == [b"1"]


@pytest.mark.slow
async def test_a_lock_brings_its_lease_and_tasks_exclude_each_other_under_one(client):
    inside = 0

    async def work(lease):
        nonlocal inside
        async with client.lock(b"l", lease) as lock:
            inside += 1
            assert inside == 1
            await CLOCK.sleep(0.005)
            inside -= 1
            return lock.fencing_token

    async with client.lease(ttl=10) as shared:
        tokens = await asyncio.gather(*(work(lease) for lease in (None, shared, None, shared, shared)))
    assert len(set(tokens)) == 5
    assert await client.get_prefix(b"l/") == []
    assert await client.leases() == []


@pytest.mark.slow
async def test_a_leadership_that_is_lost_cancels_its_block(client):
    ended = []

    async def lead(name):
        async with client.leadership(b"e", name, ttl=6) as leader:
            assert (await client.leader(b"e")).value == name
            await client.lease_revoke((await client.get(leader.key)).lease)
            try:
                await asyncio.Event().wait()
            finally:
                ended.append(name)

    assert await client.leader(b"e") is None
    async with asyncio.timeout(40):
        results = await asyncio.gather(lead(b"one"), lead(b"two"), return_exceptions=True)
    assert [type(result) for result in results] == [LeaseLostError, LeaseLostError]
    assert sorted(ended) == [b"one", b"two"]


@pytest.mark.parametrize("is_election", [False, True])
async def test_a_waiter_whose_lease_was_lost_does_not_enter_though_its_key_is_left(client, is_election):
    """A store that restarts gives every lease its full time again, also those that their clients have given up."""

    async def enter(lease):
        async with client.leadership(b"q", b"two", lease=lease) if is_election else client.lock(b"q", lease):
            pass

    async with client.lease(ttl=30) as lease, asyncio.timeout(20):
        async with client.lock(b"q"):
            waiting = asyncio.ensure_future(enter(lease))
            while len(await client.get_prefix(b"q/")) < 2:
                await CLOCK.sleep(0.01)
            lease.lost.set()
        with pytest.raises(LeaseLostError):
            await waiting


async def test_a_cancelled_block_stays_cancelled(client):
    async def hold():
        async with client.lock(b"l"):
            held.set()
            await CLOCK.sleep(20)

    held = asyncio.Event()
    holding = asyncio.ensure_future(hold())
    await held.wait()
    holding.cancel()
    with pytest.raises(asyncio.CancelledError):
        await holding
    assert await client.get_prefix(b"l/") == []


async def test_a_lock_that_is_not_held_has_no_token(client):
    with pytest.raises(RuntimeError, match="b'l' is not held"):
        _ = client.lock(b"l").fencing_token


@pytest.mark.parametrize(
    ("endpoints", "urls"),
    [
        ("localhost", ["http://localhost:2379"]),
        ("a:1, http://b,https://c:3", ["http://a:1", "http://b:2379", "https://c:3"]),
        (["[::1]", "[::1]:5", "unix:///run/s"], ["http://[::1]:2379", "http://[::1]:5", "unix:///run/s"]),
    ],
)
def test_endpoints(endpoints, urls):
    assert [member.url for member in EtcdClient(endpoints)._calls.endpoints.members] == urls
