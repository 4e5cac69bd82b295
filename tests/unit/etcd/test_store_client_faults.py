"""The client where things go wrong, with our store and with a real etcd: cuts, silence, old tokens, early closing."""

import asyncio
import random

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import running
from sextant._shared.wire.grpc import GrpcError, Status
from sextant._systems.etcd.engine import WatchRequest
from sextant._systems.etcd.errors import Code, Reason, code_of
from sextant._systems.etcd.etcd_client import (
    ClientClosedError,
    ClientTLS,
    CompactedError,
    Credentials,
    EtcdClient,
    EtcdOptions,
    LeaseLostError,
    RefusedError,
    StoreError,
    UnavailableError,
    UnknownOutcomeError,
    WatchClosedError,
    watches,
)
from sextant._systems.etcd.etcd_client.errors import store_error
from sextant._systems.etcd.factory import StoreServerConfig, create_server
from tests.support.etcd_servers import etcd_server, free_port, needs_etcd, patience, sextant_server
from tests.support.faulty_network import proxy_to
from tests.support.stalls import ignoring_stalls

pytestmark = pytest.mark.ci

CLOCK = SystemClock()
PATIENT = EtcdOptions(dial_seconds=2, attempt_seconds=2, total_seconds=10)


@pytest.fixture(params=["ours", pytest.param("etcd", marks=needs_etcd)])
async def target(request, tmp_path):
    """The address of a server; etcd's tokens live for a second."""
    if request.param == "etcd":
        with etcd_server(tmp_path, "--auth-token-ttl=1") as server:
            yield server.address
    else:
        server = create_server(StoreServerConfig(directory=tmp_path / "store", listen=("http://127.0.0.1:0",)), {})
        async with running({"store": server}):
            yield "{}:{}".format(*server.addresses[0])


@pytest.fixture
async def proxy(target):
    async with proxy_to(target) as proxy:
        yield proxy


@pytest.fixture
async def client(target):
    async with EtcdClient(target, patience()) as client:
        yield client


async def cut_again_and_again(proxy, seconds):
    places = random.Random(7)
    while True:
        proxy.left = places.randrange(1, 3000)
        await CLOCK.sleep(seconds)


@pytest.mark.long(but_every=2)
async def test_a_watch_that_is_cut_anywhere_has_no_gap_and_no_duplicate(proxy, client):
    async def write():
        cutting = asyncio.ensure_future(cut_again_and_again(proxy, 0.05))
        while len(written) < 300 or proxy.connections < 3:
            await client.put(b"a", b"%d" % len(written))
            written.append(len(written))
            await CLOCK.sleep(0.003)
        cutting.cancel()
        await asyncio.wait([cutting])
        await client.put(b"a", b"-1")

    written, seen = [], []
    async with EtcdClient(proxy.address, PATIENT) as cut, cut.watch(b"a") as watch:
        writing = asyncio.ensure_future(write())
        async with asyncio.timeout(60):
            while -1 not in seen:
                seen += [int(event.kv.value) for event in (await watch.next()).events]
        await writing
        assert seen == [*written, -1]


async def test_a_write_that_is_cut_anywhere_happens_once_or_is_said_to_be_unknown(proxy, client):
    acknowledged, unknown = set(), set()

    async def write(number):
        try:
            await cut.put(b"k%d" % number, b"")
            acknowledged.add(b"k%d" % number)
        except UnknownOutcomeError:
            unknown.add(b"k%d" % number)

    async with EtcdClient(proxy.address, PATIENT) as cut:
        cutting = asyncio.ensure_future(cut_again_and_again(proxy, 0.05))
        for first in range(0, 600, 10):
            await asyncio.gather(*(write(number) for number in range(first, first + 10)))
        cutting.cancel()
        await asyncio.wait([cutting])
    found = await client.get_prefix(b"k")
    assert {kv.version for kv in found} == {1}
    assert acknowledged <= {kv.key for kv in found} <= acknowledged | unknown
    assert unknown


@ignoring_stalls
async def test_closing_ends_whatever_is_under_way(proxy):
    before = asyncio.all_tasks()
    client = EtcdClient(proxy.address, PATIENT)
    lease = await client.lease_grant(30)
    watch = await client.watch(b"a")
    await client.lease_keep_alive(lease.id)
    proxy.swallow()
    waiting = {
        ClientClosedError: [
            client.get(b"a"),
            client.lease_keep_alive(lease.id),
            client.watch(b"b"),
            client.lock(b"l").__aenter__(),
        ],
        WatchClosedError: [watch.next()],
        UnknownOutcomeError: [client.put(b"a", b"")],
    }
    tasks = {kind: [asyncio.ensure_future(call) for call in calls] for kind, calls in waiting.items()}
    await CLOCK.sleep(0.2)
    async with asyncio.timeout(1):
        await client.close()
        for kind, calls in tasks.items():
            for call in calls:
                with pytest.raises(kind):
                    await call
        for call in (client.get(b"a"), client.lease_keep_alive(lease.id), client.watch(b"a", start_revision=1)):
            with pytest.raises(ClientClosedError):
                await call
        await client.close()
    proxy.pass_on()
    async with asyncio.timeout(5):
        while left := asyncio.all_tasks() - before:
            await asyncio.wait(left)


@ignoring_stalls
async def test_a_lease_is_lost_when_its_time_is_over_though_nobody_says_so(proxy):
    async def work():
        async with client.lock(b"l", ttl=2):
            proxy.swallow()
            await CLOCK.sleep(20)

    async with EtcdClient(proxy.address) as client:
        before = CLOCK.monotonic()
        with pytest.raises(LeaseLostError):
            await work()
        assert CLOCK.monotonic() - before < 4


@pytest.mark.slow
async def test_a_silent_member_costs_no_lease(proxy, target):
    async with EtcdClient([proxy.address, target], PATIENT) as client, client.lease(ttl=8) as lease:
        proxy.swallow()
        await CLOCK.sleep(9)
        lease.check()
        assert (await client.lease_time_to_live(lease.id)).remaining > 0


async def test_giving_up_while_joining_a_queue_leaves_it(proxy, client):
    async with EtcdClient(proxy.address, PATIENT) as slow, slow.lease(30) as lease:
        proxy.delay_seconds = 0.1
        joining = asyncio.ensure_future(slow.lock(b"l", lease).acquire())
        await CLOCK.sleep(0.15)
        joining.cancel()
        await asyncio.wait([joining])
        async with asyncio.timeout(5):
            while await client.get_prefix(b"l/"):
                await CLOCK.sleep(0.05)


async def test_tasks_that_are_cancelled_anywhere_leave_nothing_behind(client):
    chance = random.Random(3)

    async def lock():
        async with client.lock(b"l", ttl=30):
            await CLOCK.sleep(0.002)

    async def lead():
        async with client.leadership(b"e", b"me", ttl=30) as leader:
            await leader.proclaim(b"still me")

    async def watch():
        async with client.watch(b"l/", prefix=True) as changes:
            await changes.next()

    tasks = [asyncio.ensure_future(chance.choice((lock, lead, watch))()) for _ in range(200)]
    for task in tasks:
        asyncio.get_running_loop().call_later(chance.random(), task.cancel)
    results = await asyncio.gather(*tasks, return_exceptions=True)
    assert {type(result) for result in results} <= {type(None), asyncio.CancelledError}
    async with asyncio.timeout(10):
        while await client.leases():
            await CLOCK.sleep(0.05)
    assert await client.get_prefix(b"") == []


async def test_progress_skips_nothing_that_a_slow_reader_has_not_seen(client):
    async with client.watch(b"big/", prefix=True) as slow, client.watch(b"small") as quick:
        for number in range(12):
            await client.put(b"big/%d" % (number % 3), bytes([number]) * 900_000)
            await client.put(b"small", b"%d" % number)
            await quick.next()
        quick.request_progress()
        async with asyncio.timeout(20):
            assert (await quick.next()).events == []
            seen = []
            while len(seen) < 12:
                seen += [event.kv.value[0] for event in (await slow.next()).events]
        assert seen == list(range(12))


async def test_watches_of_all_keys_share_one_and_survive_its_end_a_slow_reader_and_a_cut(proxy, client, monkeypatch):
    monkeypatch.setattr(watches, "tells_progress_early", lambda _version: True)
    monkeypatch.setattr(watches, "MAX_QUEUED_BYTES", 2000)
    written = {name: [] for name in (b"a", b"b", b"c", b"d")}

    async def write_and_read(names):
        for name, revisions in written.items():
            revisions.append((await client.put(name, b"x" * 200)).revision)
        for name in names:
            seen = []
            while len(seen) < len(written[name]):
                seen += [event.kv.mod_revision for event in (await opened[name].next()).events]
            assert seen == written[name]
            written[name].clear()

    async def until_shared(names):
        while sum(opened[name].source is None for name in names) != 1:
            await write_and_read(names)

    async with EtcdClient(proxy.address, patience()) as cut, asyncio.timeout(40):
        opened = {name: await cut.watch(WatchRequest(name, progress_notify=True)) for name in written}
        await until_shared(written)
        ended = next(name for name, watch in opened.items() if watch.followers)
        opened.pop(ended).cancel()
        await until_shared(opened)
        for is_source in (False, True):
            slow = next(name for name, watch in opened.items() if (watch.source is None) is is_source)
            while not opened[slow].is_lagging:
                await write_and_read(opened.keys() - {slow})
            await write_and_read(opened)
            await until_shared(opened)
        proxy.left = 1
        await write_and_read(opened)
        await until_shared(opened)
        revision = (await cut.put(b"other", b"")).revision
        for watch in opened.values():
            watch.request_progress()
            while (batch := await watch.next()).revision < revision:
                assert not batch.events


async def test_an_answer_to_an_older_question_is_not_taken_for_progress(client):
    """Many ask on one stream, while others write."""

    async def write(name):
        while True:
            await client.put(name, b"")

    async def ask(watch):
        for _ in range(10):
            revision = (await client.put(b"b", b"")).revision
            watch.request_progress()
            while (await watch.next()).revision < revision:
                pass

    opened = [await client.watch(b"a%d" % number) for number in range(20)]
    writing = [asyncio.ensure_future(write(b"b%d" % number)) for number in range(5)]
    async with asyncio.timeout(20):
        await asyncio.gather(*(ask(watch) for watch in opened))
    for task in writing:
        task.cancel()
    await asyncio.wait(writing)


async def test_the_end_of_the_last_watch_is_not_the_members_fault(target):
    async with EtcdClient([target, "127.0.0.1:1"], PATIENT) as client:
        async with client.watch(b"a") as watch:
            await client.put(b"a", b"")
            await watch.next()
        await CLOCK.sleep(0.1)
        assert client.endpoints[0] == target


async def test_many_watches_of_one_client(client):
    opened = await asyncio.gather(*(client.watch(b"k%d" % number) for number in range(500)))
    for number in range(0, 500, 50):
        await client.put(b"k%d" % number, b"")
    async with asyncio.timeout(20):
        for number in range(0, 500, 50):
            assert (await opened[number].next()).events[0].kv.key == b"k%d" % number


async def test_asking_for_the_members_disturbs_no_request(client, target):
    async def write():
        for _ in range(50):
            await client.put(b"a", b"")

    writing = [asyncio.ensure_future(write()) for _ in range(5)]
    await CLOCK.sleep(0.02)
    await client.sync()
    await asyncio.gather(*writing)
    assert client.endpoints == [target]


@pytest.mark.parametrize("size", [1_600_000, 3_000_000])
async def test_a_request_over_the_limit_is_refused(client, size):
    with pytest.raises(StoreError, match="larg"):
        await client.put(b"a", b"x" * size)
    assert await client.get(b"a") is None


async def enable_auth(client):
    await client.call("etcdserverpb.Auth/UserAdd", {"name": "root", "password": "secret"})
    await client.call("etcdserverpb.Auth/UserGrantRole", {"user": "root", "role": "root"})
    await client.call("etcdserverpb.Auth/UserAdd", {"name": "reader", "password": "r"})
    await client.call("etcdserverpb.Auth/RoleAdd", {"name": "readers"})
    permission = {"permType": 0, "key": b"a", "range_end": b"b"}
    await client.call("etcdserverpb.Auth/RoleGrantPermission", {"name": "readers", "perm": permission})
    await client.call("etcdserverpb.Auth/UserGrantRole", {"user": "reader", "role": "readers"})
    await client.call("etcdserverpb.Auth/AuthEnable", {})


def as_user(target, name, password):
    return EtcdClient(target, patience(Credentials(name, password)))


async def test_credentials_are_no_matter_until_the_cluster_asks(client, target):
    async with as_user(target, "root", "secret") as root:
        await root.put(b"a", b"1")
        await enable_auth(client)
        await root.put(b"a", b"2")


async def test_who_may_read_a_range_may_watch_it(client, target):
    await enable_auth(client)
    async with as_user(target, "reader", "r") as reader, as_user(target, "root", "secret") as root:
        async with reader.watch(b"a") as watch:
            await root.put(b"a", b"1")
            async with asyncio.timeout(5):
                assert len((await watch.next()).events) == 1
        (await reader.watch(b"b", start_revision=1)).cancel()
        async with reader.watch(b"a", start_revision=1) as watch, asyncio.timeout(5):
            assert len((await watch.next()).events) == 1
        with pytest.raises(RefusedError, match="permission denied"):
            await (await reader.watch(b"b", start_revision=1)).next()


@pytest.mark.slow
async def test_a_token_that_has_run_out_ends_neither_watches_nor_leases(client, target):
    await client.put(b"a", b"0")
    await enable_auth(client)
    async with (
        as_user(target, "reader", "r") as reader,
        as_user(target, "root", "secret") as root,
        reader.watch(b"a") as old,
        root.lease(ttl=5) as lease,
        asyncio.timeout(40),
    ):
        await CLOCK.sleep(6)
        async with reader.watch(b"a", start_revision=2) as new:
            assert len((await new.next()).events) == 1
        await root.put(b"a", b"1", lease=lease)
        assert (await old.next()).events[0].kv.value == b"1"
        lease.check()


# our server alone: nothing here depends on whose it is


async def restarted(server, seconds=0.0):
    await asyncio.to_thread(server.kill)
    await CLOCK.sleep(seconds)
    server.start()
    await asyncio.to_thread(server.wait_until_healthy)


@pytest.fixture
def server(tmp_path):
    server = sextant_server(tmp_path / "store").start().wait_until_healthy()
    yield server
    server.kill()


@ignoring_stalls
async def test_a_watch_that_is_opened_while_nobody_is_there_waits(server):
    options = EtcdOptions(dial_seconds=0.2, attempt_seconds=0.2, total_seconds=0.3)
    async with EtcdClient(server.address, patience()) as patient:
        await patient.put(b"a", b"1")
    async with EtcdClient(server.address, options) as client:
        await client.get(b"a")
        server.kill()
        async with client.watch(b"a", start_revision=1) as watch, asyncio.timeout(20):
            await CLOCK.sleep(1)
            server.start()
            assert len((await watch.next()).events) == 1


async def test_a_silent_watch_outlives_compaction(server, monkeypatch):
    monkeypatch.setattr(watches, "PROGRESS_SECONDS", 0.1)
    async with EtcdClient(server.address, PATIENT) as client, client.watch(b"a") as watch, asyncio.timeout(20):
        for _ in range(10):
            revision = (await client.put(b"b", b"")).revision
        while watch.next_revision <= revision:
            await CLOCK.sleep(0.05)
        await client.compact(revision)
        await restarted(server)
        await client.put(b"a", b"1")
        assert [event.kv.value for event in (await watch.next()).events] == [b"1"]


async def test_a_watch_that_was_away_during_a_compaction_says_so(proxy, client):
    async with EtcdClient(proxy.address, PATIENT) as away, away.watch(b"a") as watch:
        await client.put(b"a", b"0")
        await watch.next()
        proxy.is_refusing = True
        proxy.cut()
        for number in range(5):
            revision = (await client.put(b"a", b"%d" % number)).revision
        await client.compact(revision)
        proxy.is_refusing = False
        with pytest.raises(CompactedError) as caught:
            async with asyncio.timeout(20):
                await watch.next()
        assert caught.value.compact_revision == revision


async def test_a_missing_certificate_is_named(tmp_path):
    with pytest.raises(FileNotFoundError, match=r"none\.crt"):
        EtcdClient("localhost", EtcdOptions(tls=ClientTLS(ca_file=str(tmp_path / "none.crt"))))


@ignoring_stalls
async def test_of_many_members_the_first_that_answers_is_used(server):
    options = EtcdOptions(attempt_seconds=0.5, total_seconds=10)
    async with proxy_to(server.address) as one, proxy_to(server.address) as two, proxy_to(server.address) as three:
        proxies = (one, two, three)
        client = EtcdClient([*(proxy.address for proxy in proxies), server.address], options)
        async with EtcdClient(server.address, patience()) as patient:
            await patient.put(b"a", b"1")
        await client.get(b"a")
        for proxy in proxies:
            proxy.swallow()
        before = CLOCK.monotonic()
        assert (await client.get(b"a")).value == b"1"
        assert CLOCK.monotonic() - before < 1
        assert client.endpoints[0] == server.address
        await client.close()


@ignoring_stalls
async def test_who_was_never_reached_is_given_up_soon():
    async with EtcdClient(f"127.0.0.1:{free_port()}", EtcdOptions(connect_seconds=0.3)) as client:
        async with asyncio.timeout(2):
            with pytest.raises(UnavailableError, match="Connect call failed"):
                await client.put(b"a", b"")


@pytest.mark.parametrize("status", [Status.UNAVAILABLE, Status.RESOURCE_EXHAUSTED, Status.PERMISSION_DENIED])
def test_an_error_keeps_the_servers_code(status):
    assert code_of(store_error(GrpcError(status, "anything"))) is Code(status)


async def test_a_user_who_may_not_ask_for_the_status_can_watch(client, monkeypatch):
    call = client._calls.call

    async def refusing_status(method, *args, **kwargs):
        if method.endswith("/Status"):
            raise RefusedError(Reason.PERMISSION_DENIED)
        return await call(method, *args, **kwargs)

    monkeypatch.setattr(client._calls, "call", refusing_status)
    async with client.watch(b"a") as watch:
        await client.put(b"a", b"1")
        assert (await watch.next()).events[0].kv.value == b"1"
        watch.request_progress()
        assert not (await watch.next()).events
        assert watch.hears_all
