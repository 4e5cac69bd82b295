import asyncio
import threading

import pytest

from sextant._shared.foundation.clock import SystemClock, VirtualClock
from sextant._systems.etcd import local
from sextant._systems.etcd.embedded import EngineOptions
from sextant._systems.etcd.engine import DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest, WatchRequest
from sextant._systems.etcd.errors import Reason, RefusedError
from sextant._systems.etcd.lease import Lessor
from sextant._systems.etcd.local import FileLog
from sextant._systems.etcd.mvcc import MAX_SUB
from tests.support.stalls import ignoring_stalls


async def settle(store, clock, seconds):
    """Advance the virtual clock and let the writer thread finish what that started."""
    await clock.advance(seconds)
    await store._enqueue()


async def until(condition):
    async with asyncio.timeout(10):
        while not await condition():
            await SystemClock().sleep(0.005)


async def test_grant_list_and_time_to_live(store):
    lease = await store.lease_grant(60, 7)
    assert (lease.id, lease.granted_ttl) == (7, 60)
    other = await store.lease_grant(60)
    assert other.id > 0
    assert await store.leases() == [7, other.id]
    await store.put(PutRequest(b"b", lease=7))
    await store.put(PutRequest(b"a", lease=7))
    status = await store.lease_time_to_live(7, keys=True)
    assert (status.granted_ttl, status.keys) == (60, [b"a", b"b"])
    assert 58 <= status.remaining <= 60
    assert (await store.lease_time_to_live(7)).keys == []
    assert (await store.lease_time_to_live(99)).remaining == -1


@pytest.mark.parametrize(
    ("ttl", "id_", "reason"), [(60, 7, Reason.LEASE_EXISTS), (9_000_000_001, 8, Reason.LEASE_TTL_TOO_LARGE)]
)
async def test_grants_that_are_refused(store, ttl, id_, reason):
    await store.lease_grant(60, 7)
    with pytest.raises(RefusedError) as info:
        await store.lease_grant(ttl, id_)
    assert info.value.reason is reason


async def test_leases_are_listed_by_when_they_run_out(store):
    for lease_id, ttl in {1: 900, 2: 300, 3: 600}.items():
        await store.lease_grant(ttl, lease_id)
    assert await store.leases() == [2, 3, 1]


async def test_short_grants_are_lengthened(store):
    assert (await store.lease_grant(0)).granted_ttl == 2


async def test_revoke_deletes_the_keys_in_one_revision(store):
    watch = await store.watch(WatchRequest(b"\0", b"\0", prev_kv=True))
    await store.lease_grant(60, 7)
    for key in (b"b", b"a", b"c"):
        await store.put(PutRequest(key, b"x", lease=7))
    await store.put(PutRequest(b"c", b"x"))  # without the lease: detached
    await store.lease_revoke(7)
    assert [kv.key for kv in (await store.range(RangeRequest(b"\0", b"\0"))).kvs] == [b"c"]
    batch = await watch.next()
    while batch.events[0].kv.mod_revision < 6:
        batch = await watch.next()
    assert [(event.kv.key, event.prev_kv.lease) for event in batch.events] == [(b"a", 7), (b"b", 7)]
    assert {event.kv.mod_revision for event in batch.events} == {6}
    assert await store.leases() == []
    for call in (store.lease_revoke(7), store.lease_keep_alive(7), store.put(PutRequest(b"z", lease=7))):
        with pytest.raises(RefusedError, match=r"^etcdserver: requested lease not found$"):
            await call


@pytest.mark.slow
async def test_thousands_of_keys_of_a_lease_go_in_one_revision(open_store):
    async with open_store() as store:
        await store.lease_grant(60, 7)
        for start in range(0, MAX_SUB + 100, 100):
            puts = tuple(PutRequest(b"%d" % number, lease=7) for number in range(start, start + 100))
            await store.txn(TxnRequest(success=puts))
        before = (await store.status()).revision
        await store.lease_revoke(7)
        assert (await store.status()).revision == before + 1
        await store.put(PutRequest(b"later"))
    async with open_store() as store:
        assert [kv.key for kv in (await store.range(RangeRequest(b"\0", b"\0"))).kvs] == [b"later"]
        assert await store.leases() == []


async def test_a_revoke_without_keys_moves_no_revision(store):
    await store.lease_grant(60, 7)
    await store.lease_revoke(7)
    assert (await store.status()).revision == 1


async def test_a_revoke_takes_writes_on_their_way_along(store):
    await store.lease_grant(60, 7)
    await store.put(PutRequest(b"gone", lease=7))
    writes = [
        asyncio.ensure_future(store.put(PutRequest(b"a", lease=7))),
        asyncio.ensure_future(store.put(PutRequest(b"gone"))),
        asyncio.ensure_future(store.lease_revoke(7)),
        asyncio.ensure_future(store.put(PutRequest(b"late", lease=7))),
    ]
    results = await asyncio.gather(*writes, return_exceptions=True)
    assert isinstance(results[3], RefusedError)
    assert [kv.key for kv in (await store.range(RangeRequest(b"\0", b"\0"))).kvs] == [b"gone"]


async def test_a_revoke_tells_the_revision_that_it_made(store):
    """Not that of writes which became visible together with it."""
    await store.lease_grant(60, 7)
    await store.put(PutRequest(b"a", lease=7))
    told = await asyncio.gather(store.lease_revoke(7), *(store.put(PutRequest(b"%d" % number)) for number in range(5)))
    assert [told[0], *(response.revision for response in told[1:])] == [3, 4, 5, 6, 7, 8]


async def test_expiry_deletes_and_keep_alive_prevents_it(open_store):
    clock = VirtualClock()
    async with open_store(clock) as store:
        await store.lease_grant(10, 1)
        await store.lease_grant(10, 2)
        await store.put(PutRequest(b"a", lease=1))
        await store.put(PutRequest(b"b", lease=2))
        await settle(store, clock, 8)
        assert (await store.lease_keep_alive(2)).remaining == 10
        assert (await store.lease_time_to_live(1)).remaining == 2
        await settle(store, clock, 3)
        assert await store.leases() == [2]
        assert [kv.key for kv in (await store.range(RangeRequest(b"\0", b"\0"))).kvs] == [b"b"]
        await settle(store, clock, 8)
        assert await store.leases() == []
        assert (await store.range(RangeRequest(b"\0", b"\0"))).count == 0


async def test_a_restart_gives_the_full_time_again_and_keeps_the_keys(open_store):
    clock = VirtualClock()
    async with open_store(clock) as store:
        await store.lease_grant(10, 1)
        await store.lease_grant(10, 2)
        await store.put(PutRequest(b"a", lease=1))
        await store.lease_revoke(2)
        await settle(store, clock, 8)
    async with open_store(clock) as store:
        assert await store.leases() == [1]
        assert (await store.lease_time_to_live(1, keys=True)).keys == [b"a"]
        await settle(store, clock, 8)
        assert await store.leases() == [1]
        await settle(store, clock, 3)
        assert (await store.range(RangeRequest(b"a"))).kvs == []


async def test_deleting_a_key_detaches_it(store):
    await store.lease_grant(60, 1)
    await store.put(PutRequest(b"a", lease=1))
    await store.delete_range(DeleteRangeRequest(b"a"))
    assert (await store.lease_time_to_live(1, keys=True)).keys == []


async def test_many_leases_expire_together(open_store):
    clock = VirtualClock()
    async with open_store(clock) as store:
        await asyncio.gather(*(store.lease_grant(5, number + 1) for number in range(600)))
        await clock.advance(5.6)

        async def none_left():
            await clock.advance(0.5)
            return await store.leases() == []

        await until(none_left)


class JumpingClock(SystemClock):
    """A clock whose monotonic time leaps, as after the sleep of a laptop."""

    leap = 0.0

    def monotonic(self):
        return super().monotonic() + self.leap


@pytest.mark.parametrize(("leap", "ttl"), [(3600, 10), (3, 2)])
@ignoring_stalls
async def test_a_pause_of_the_process_expires_nobody(open_store, leap, ttl):
    clock = JumpingClock()
    async with open_store(clock) as store:
        await store.lease_grant(ttl, 1)
        await clock.sleep(0.05)
        clock.leap = leap
        await clock.sleep(1.2)
        assert await store.leases() == [1]


async def test_a_pause_while_a_lease_ends_expires_no_other(open_store, monkeypatch):
    """The end of a lease waits for the disk; time that passes meanwhile is time in which nobody could renew."""
    clock, is_revoking, may_revoke = JumpingClock(), threading.Event(), threading.Event()

    class SlowLog(FileLog):
        def commit(self, batch):
            if batch.revoked:
                is_revoking.set()
                may_revoke.wait(10)
            return super().commit(batch)

    monkeypatch.setattr(local, "FileLog", SlowLog)
    async with open_store(clock, EngineOptions(min_lease_ttl=0)) as store:
        await store.lease_grant(0, 1)
        await store.lease_grant(60, 2)
        assert await asyncio.to_thread(is_revoking.wait, 10)
        clock.leap = 3600
        await clock.sleep(0.7)
        may_revoke.set()
        await clock.sleep(1.2)
        assert await store.leases() == [2]


def test_renewed_leases_come_up_again_only_when_due():
    lessor = Lessor()
    for id_ in (1, 2):
        lessor.grant(id_, 10, 0.0)
        lessor.settle(id_, 0.0)
    lessor.renew(1, 5.0)
    assert lessor.expired(9.9, 10) == []
    assert lessor.expired(10.0, 10) == [2]
    assert lessor.expired(14.9, 10) == []
    assert lessor.expired(15.0, 10) == [1]
    assert lessor.expired(100.0, 10) == []
