import asyncio
import threading
from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sextant._systems.etcd.disk import appender, wal
from sextant._systems.etcd.embedded import EngineOptions
from sextant._systems.etcd.engine import (
    Alarm,
    CompactedError,
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRangeRequest,
    FutureRevisionError,
    KeyValue,
    PutRequest,
    RangeRequest,
    SortOrder,
    SortTarget,
    StoreError,
    TxnRequest,
    prefix_end,
)
from sextant._systems.etcd.errors import Code, Reason, RefusedError, code_of
from sextant._systems.etcd.mvcc import HistoryLimits
from sextant._systems.etcd.ranges import KeyRanges, is_in_range
from sextant._systems.etcd.validation import RequestLimits

ALL = {"key": b"\0", "range_end": b"\0"}


async def fill(store, *names):
    for name in names:
        await store.put(PutRequest(name.encode(), b"v" + name.encode()))


def keys(response):
    return [kv.key.decode() for kv in response.kvs]


async def test_revisions_versions_and_previous_values(store):
    assert (await store.range(RangeRequest(b"a"))).revision == 1
    assert (await store.put(PutRequest(b"a", b"1", prev_kv=True))).prev_kv is None
    assert (await store.put(PutRequest(b"a", b"2", prev_kv=True))).prev_kv == KeyValue(b"a", b"1", 2, 2, 1)
    assert (await store.range(RangeRequest(b"a"))).kvs == [KeyValue(b"a", b"2", 2, 3, 2)]
    deleted = await store.delete_range(DeleteRangeRequest(b"a", prev_kv=True))
    assert (deleted.revision, deleted.deleted, deleted.prev_kvs) == (4, 1, [KeyValue(b"a", b"2", 2, 3, 2)])
    await store.put(PutRequest(b"a", b"3"))
    assert (await store.range(RangeRequest(b"a"))).kvs == [KeyValue(b"a", b"3", 5, 5, 1)]


async def test_a_delete_without_effect_moves_nothing(store):
    assert (await store.delete_range(DeleteRangeRequest(b"a", b"z"))).revision == 1
    assert (await store.txn(TxnRequest(success=(DeleteRangeRequest(b"a"),)))).revision == 1
    assert (await store.put(PutRequest(b"a"))).revision == 2


async def test_range_ends(store):
    await fill(store, "a", "b", "b/1", "b/2", "c")
    assert keys(await store.range(RangeRequest(b"b"))) == ["b"]
    assert keys(await store.range(RangeRequest(b"b", b"c"))) == ["b", "b/1", "b/2"]
    assert keys(await store.range(RangeRequest(b"b/", prefix_end(b"b/")))) == ["b/1", "b/2"]
    assert keys(await store.range(RangeRequest(b"b/2", b"\0"))) == ["b/2", "c"]
    assert keys(await store.range(RangeRequest(**ALL))) == ["a", "b", "b/1", "b/2", "c"]
    assert keys(await store.range(RangeRequest(b"c", b"a"))) == []
    assert keys(await store.range(RangeRequest(b"x"))) == []


def test_prefix_end_carries():
    assert prefix_end(b"a") == b"b"
    assert prefix_end(b"a\xff") == b"b"
    assert prefix_end(b"\xff\xff") == b"\0"


async def test_limit_count_and_keys_only(store):
    await fill(store, "a", "b", "c")
    limited = await store.range(RangeRequest(**ALL, limit=2))
    assert (keys(limited), limited.count, limited.more) == (["a", "b"], 3, True)
    exact = await store.range(RangeRequest(**ALL, limit=3))
    assert (keys(exact), exact.more) == (["a", "b", "c"], False)
    counted = await store.range(RangeRequest(**ALL, count_only=True, limit=1))
    assert (counted.kvs, counted.count, counted.more) == ([], 3, False)
    bare = await store.range(RangeRequest(b"a", keys_only=True))
    assert bare.kvs == [KeyValue(b"a", b"", 2, 2, 1)]


async def test_sorts_and_filters(store):
    await fill(store, "a", "b", "c")
    await store.put(PutRequest(b"a", b"zz"))
    by_mod = RangeRequest(**ALL, sort_target=SortTarget.MOD)
    assert keys(await store.range(by_mod)) == ["b", "c", "a"]
    descending = RangeRequest(**ALL, sort_order=SortOrder.DESCEND, limit=1)
    assert keys(await store.range(descending)) == ["c"]
    by_value = RangeRequest(**ALL, sort_order=SortOrder.DESCEND, sort_target=SortTarget.VALUE)
    assert keys(await store.range(by_value)) == ["a", "c", "b"]
    by_version = RangeRequest(**ALL, sort_order=SortOrder.DESCEND, sort_target=SortTarget.VERSION, limit=1)
    assert keys(await store.range(by_version)) == ["a"]
    by_create = RangeRequest(**ALL, sort_order=SortOrder.DESCEND, sort_target=SortTarget.CREATE)
    assert keys(await store.range(by_create)) == ["c", "b", "a"]
    newest = await store.range(RangeRequest(**ALL, min_mod_revision=4))
    assert (keys(newest), newest.count) == (["a", "c"], 3)
    assert keys(await store.range(RangeRequest(**ALL, max_mod_revision=4))) == ["b", "c"]
    assert keys(await store.range(RangeRequest(**ALL, min_create_revision=3, max_create_revision=3))) == ["b"]


async def test_old_revisions_stay_readable_in_memory(store):
    await fill(store, "a", "b")
    await store.put(PutRequest(b"a", b"new"))
    await store.delete_range(DeleteRangeRequest(b"b"))
    await store.put(PutRequest(b"c", b"c"))
    at = {rev: (await store.range(RangeRequest(**ALL, revision=rev))).kvs for rev in range(1, 7)}
    assert [[(kv.key, kv.value) for kv in at[rev]] for rev in (1, 2, 3, 4, 5, 6)] == [
        [],
        [(b"a", b"va")],
        [(b"a", b"va"), (b"b", b"vb")],
        [(b"a", b"new"), (b"b", b"vb")],
        [(b"a", b"new")],
        [(b"a", b"new"), (b"c", b"c")],
    ]
    assert (await store.range(RangeRequest(b"b", revision=3))).kvs == [KeyValue(b"b", b"vb", 3, 3, 1)]
    assert (await store.range(RangeRequest(b"a", revision=2))).revision == 6


async def test_old_revisions_stay_readable_in_the_log(open_store):
    async with open_store(options=EngineOptions(history=HistoryLimits(max_events=3))) as store:
        for number in range(20):
            await store.put(PutRequest(b"k%d" % (number % 4), b"%d" % number))
        await store.delete_range(DeleteRangeRequest(b"k0"))
        at = await store.range(RangeRequest(**ALL, revision=6, limit=3))
        assert [(kv.key, kv.value, kv.version) for kv in at.kvs] == [
            (b"k0", b"4", 2),
            (b"k1", b"1", 1),
            (b"k2", b"2", 1),
        ]
        assert (at.count, at.more, at.revision) == (4, True, 22)
        assert (await store.range(RangeRequest(b"k3", revision=5))).kvs[0].value == b"3"
        assert (await store.range(RangeRequest(b"k3", revision=4))).kvs == []
        inside = await store.txn(TxnRequest(success=(RangeRequest(b"k1", revision=3), PutRequest(b"n"))))
        assert inside.responses[0].kvs[0].value == b"1"
        await store.compact(10, physical=True)
        with pytest.raises(CompactedError):
            await store.range(RangeRequest(**ALL, revision=9))
        assert [kv.value for kv in (await store.range(RangeRequest(**ALL, revision=10))).kvs] == [
            b"8",
            b"5",
            b"6",
            b"7",
        ]


async def test_future_and_compacted_revisions(store):
    await fill(store, "a", "b", "c")
    with pytest.raises(FutureRevisionError, match=r"^etcdserver: mvcc: required revision is a future revision$"):
        await store.range(RangeRequest(b"a", revision=5))
    await store.compact(3)
    assert keys(await store.range(RangeRequest(**ALL, revision=3))) == ["a", "b"]
    with pytest.raises(CompactedError, match=r"^etcdserver: mvcc: required revision has been compacted$") as info:
        await store.range(RangeRequest(b"a", revision=2))
    assert info.value.compact_revision == 3
    with pytest.raises(CompactedError):
        await store.compact(3)
    with pytest.raises(FutureRevisionError):
        await store.compact(5)
    with pytest.raises(CompactedError):
        await store.txn(TxnRequest(success=(PutRequest(b"x"), RangeRequest(b"a", revision=1))))
    assert (await store.range(RangeRequest(b"x"))).kvs == []


@pytest.mark.slow
async def test_compaction_frees_the_rows_nobody_can_read(open_store, tmp_path, monkeypatch):
    monkeypatch.setattr(wal, "SEGMENT_BYTES", 10_000)

    def size():
        return sum(path.stat().st_size for path in (tmp_path / "store").glob("*.log"))

    async with open_store() as store:
        for number in range(1200):
            await store.put(PutRequest(b"k%d" % (number % 3), b"x" * 100))
        await store.delete_range(DeleteRangeRequest(b"k0"))
        before, empty = await store.status(), appender.ROOM_BYTES
        await store.compact(1202, physical=True)
        # k1, k2 and the deletion at the compacted revision itself
        in_use = 2 * (41 + 2 + 100) + 41 + 2 + wal.HEADER_BYTES
        after = await store.status()
        assert after.size_in_use_bytes == in_use
        # the newest file stays as it is
        assert after.size_bytes < 15_000 < before.size_bytes / 10
        assert size() < empty + 5000
        await store.put(PutRequest(b"new"))
        await store.compact(1203, physical=True)
        assert (await store.status()).size_in_use_bytes == in_use + len(b"new") - len(b"k0")
    async with open_store() as store:
        assert keys(await store.range(RangeRequest(**ALL))) == ["k1", "k2", "new"]
        assert (await store.status()).compact_revision == 1203
        assert (await store.put(PutRequest(b"k1", prev_kv=True))).prev_kv.version == 400


@pytest.mark.parametrize(
    ("request_", "reason"),
    [
        (PutRequest(b""), Reason.EMPTY_KEY),
        (RangeRequest(b""), Reason.EMPTY_KEY),
        (DeleteRangeRequest(b""), Reason.EMPTY_KEY),
        (TxnRequest(compare=(Compare(b"", CompareTarget.MOD, CompareResult.EQUAL, 0),)), Reason.EMPTY_KEY),
        (PutRequest(b"a", b"x", ignore_value=True), Reason.VALUE_PROVIDED),
        (PutRequest(b"a", lease=1, ignore_lease=True), Reason.LEASE_PROVIDED),
        (PutRequest(b"a", ignore_value=True), Reason.KEY_NOT_FOUND),
        (PutRequest(b"a", ignore_lease=True), Reason.KEY_NOT_FOUND),
        (PutRequest(b"a", lease=7), Reason.LEASE_NOT_FOUND),
        (PutRequest(b"a", b"x" * (1536 * 1024 + 1)), Reason.REQUEST_TOO_LARGE),
        (TxnRequest(success=tuple(PutRequest(b"%d" % n) for n in range(129))), Reason.TOO_MANY_OPS),
        (
            TxnRequest(success=(TxnRequest(failure=tuple(PutRequest(b"%d" % n) for n in range(128))),)),
            Reason.TOO_MANY_OPS,
        ),
        (
            TxnRequest(success=(TxnRequest(success=(RangeRequest(b"a"),) * 63),) * 65),
            Reason.TOO_MANY_OPS,
        ),
        (TxnRequest(success=(PutRequest(b"a"), PutRequest(b"a"))), Reason.DUPLICATE_KEY),
        (TxnRequest(success=(PutRequest(b"b"), DeleteRangeRequest(b"a", b"c"))), Reason.DUPLICATE_KEY),
        (TxnRequest(failure=(PutRequest(b"a"), TxnRequest(success=(PutRequest(b"a"),)))), Reason.DUPLICATE_KEY),
        (TxnRequest(success=(PutRequest(b"a"), TxnRequest(failure=(DeleteRangeRequest(b"a"),)))), Reason.DUPLICATE_KEY),
    ],
)
async def test_refusals_have_the_texts_of_etcd_and_change_nothing(store, request_, reason):
    call = {
        PutRequest: store.put,
        RangeRequest: store.range,
        DeleteRangeRequest: store.delete_range,
        TxnRequest: store.txn,
    }
    with pytest.raises(RefusedError) as info:
        await call[type(request_)](request_)
    assert info.value.reason is reason
    assert str(info.value) == reason.text
    assert (await store.status()).revision == 1


edges = st.sampled_from([b"a", b"b", b"c", b"d", b"e"])
spans = st.tuples(edges, edges | st.sampled_from([b"", b"\0"]))


@pytest.mark.slow
@given(st.lists(spans, max_size=5), spans)
def test_a_union_of_ranges_holds_what_any_of_them_holds(ranges, asked):
    keys = [key + rest for key in (b"a", b"b", b"c", b"d", b"e", b"f") for rest in (b"", b"\0", b"x")]
    union = KeyRanges(ranges)
    held = {key for key in keys if any(is_in_range(key, *one) for one in ranges)}
    assert {key for key in keys if union.contains(key)} == held
    assert {key for key in keys if any(is_in_range(key, *one) for one in union)} == held
    wanted = {key for key in keys if is_in_range(key, *asked)}
    if wanted:
        assert union.contains(*asked) == (wanted <= held and (asked[1] != b"\0" or b"fx" in held))


async def test_alternatives_of_one_txn_may_put_the_same_key(store):
    nested = TxnRequest(success=(PutRequest(b"a", b"1"),), failure=(PutRequest(b"a", b"2"),))
    await store.txn(TxnRequest(success=(nested,), failure=(PutRequest(b"a"),)))
    assert (await store.range(RangeRequest(b"a"))).kvs[0].value == b"1"


async def test_ignore_value_and_lease_keep_what_was_there(store):
    lease = await store.lease_grant(60)
    await store.put(PutRequest(b"a", b"1", lease=lease.id))
    await store.put(PutRequest(b"a", ignore_value=True))
    assert (await store.range(RangeRequest(b"a"))).kvs == [KeyValue(b"a", b"1", 2, 3, 2, 0)]
    await store.put(PutRequest(b"a", b"2", lease=lease.id))
    await store.put(PutRequest(b"a", b"3", ignore_lease=True))
    assert (await store.range(RangeRequest(b"a"))).kvs == [KeyValue(b"a", b"3", 2, 5, 4, lease.id)]


def equal(key, target, operand, result=CompareResult.EQUAL, range_end=b""):
    return Compare(key, target, result, operand, range_end)


@pytest.mark.parametrize(
    ("compare", "holds"),
    [
        (equal(b"a", CompareTarget.MOD, 3), True),
        (equal(b"a", CompareTarget.CREATE, 2), True),
        (equal(b"a", CompareTarget.VERSION, 2), True),
        (equal(b"a", CompareTarget.VALUE, b"y"), True),
        (equal(b"a", CompareTarget.VALUE, b"x", CompareResult.GREATER), True),
        (equal(b"a", CompareTarget.VALUE, b"z", CompareResult.LESS), True),
        (equal(b"a", CompareTarget.VALUE, b"z", CompareResult.NOT_EQUAL), True),
        (equal(b"a", CompareTarget.LEASE, 0), True),
        (equal(b"a", CompareTarget.MOD, 3, CompareResult.GREATER), False),
        (equal(b"a", CompareTarget.MOD, 4, CompareResult.LESS), True),
        (equal(b"none", CompareTarget.VERSION, 0), True),
        (equal(b"none", CompareTarget.MOD, 0), True),
        (equal(b"none", CompareTarget.CREATE, 0, CompareResult.GREATER), False),
        (equal(b"none", CompareTarget.VALUE, b""), False),
        (equal(b"none", CompareTarget.VALUE, b"x", CompareResult.NOT_EQUAL), False),
        (equal(b"a", CompareTarget.VERSION, 0, CompareResult.GREATER, b"z"), True),
        (equal(b"a", CompareTarget.VERSION, 2, range_end=b"z"), False),
        (equal(b"x", CompareTarget.CREATE, 0, range_end=b"z"), True),
    ],
)
async def test_compares(store, compare, holds):
    await store.put(PutRequest(b"a", b"x"))
    await store.put(PutRequest(b"a", b"y"))
    await store.put(PutRequest(b"b", b"y"))
    response = await store.txn(TxnRequest((compare,), (PutRequest(b"yes"),), (PutRequest(b"no"),)))
    assert response.succeeded is holds
    assert (await store.range(RangeRequest(b"yes" if holds else b"no"))).count == 1


async def test_operations_of_a_txn_see_each_other_and_share_the_revision(store):
    await fill(store, "a", "b")
    response = await store.txn(
        TxnRequest(
            success=(
                RangeRequest(b"a", b"z"),
                PutRequest(b"c", b"1"),
                RangeRequest(b"a", b"z", keys_only=True),
                DeleteRangeRequest(b"a", b"c"),
                RangeRequest(b"a", b"z", count_only=True),
                RangeRequest(b"a", revision=3),
                TxnRequest((equal(b"c", CompareTarget.VERSION, 0),), (PutRequest(b"d"),), (PutRequest(b"e"),)),
            )
        )
    )
    before, put, middle, deleted, after, old, nested = response.responses
    assert (keys(before), before.revision) == (["a", "b"], 3)
    assert put.revision == 4
    assert (keys(middle), middle.revision) == (["a", "b", "c"], 4)
    assert deleted.deleted == 2
    assert after.count == 1
    assert keys(old) == ["a"]
    assert nested.succeeded  # compares see the state before the whole transaction
    assert response.revision == 4
    assert {kv.mod_revision for kv in (await store.range(RangeRequest(**ALL))).kvs} == {4}


async def test_a_txn_cannot_multiply_the_store(store):
    """A hundred times the whole store, all at once, would end the process."""
    for number in range(3):
        await store.put(PutRequest(b"a/%d" % number, b"x" * 1_000_000))
    everything = RangeRequest(**ALL)
    assert len((await store.txn(TxnRequest(success=(everything,) * 80))).responses) == 80
    with pytest.raises(StoreError, match="may read at most 268435456 bytes"):
        await store.txn(TxnRequest(success=(PutRequest(b"b"), *(everything,) * 100)))
    assert (await store.range(everything)).count == 3


async def test_a_refused_txn_leaves_no_trace(store):
    with pytest.raises(RefusedError):
        await store.txn(TxnRequest(success=(PutRequest(b"a"), PutRequest(b"b", lease=99))))
    assert (await store.put(PutRequest(b"b"))).revision == 2
    assert keys(await store.range(RangeRequest(**ALL))) == ["b"]


async def test_of_several_faults_in_a_txn_the_first_is_told(store):
    faults = {PutRequest(b"a", lease=7): RefusedError, RangeRequest(b"a", revision=99): FutureRevisionError}
    for operations in (tuple(faults), tuple(faults)[::-1]):
        with pytest.raises(faults[operations[0]]):
            await store.txn(TxnRequest(success=operations))


async def test_writes_in_one_tick_build_on_each_other(store):
    async def create(value):
        absent = equal(b"a", CompareTarget.VERSION, 0)
        return await store.txn(TxnRequest((absent,), (PutRequest(b"a", value),), (RangeRequest(b"a"),)))

    responses = await asyncio.gather(*(create(b"%d" % number) for number in range(20)))
    assert [response.succeeded for response in responses] == [True] + [False] * 19
    assert all(response.responses[0].kvs[0].value == b"0" for response in responses[1:])
    assert {response.revision for response in responses} == {2}


async def test_nothing_is_readable_before_it_is_durable(store):
    pending = asyncio.ensure_future(store.put(PutRequest(b"a", b"1")))
    await store._clock.sleep(0)
    assert (await store.range(RangeRequest(b"a"))).kvs == []
    assert (await store.txn(TxnRequest(success=(RangeRequest(b"a"),)))).responses[0].kvs == []
    assert (await pending).revision == 2
    assert (await store.range(RangeRequest(b"a"))).count == 1


async def test_a_waiter_that_goes_away_takes_nothing_with_it(store):
    waiting = asyncio.ensure_future(store.put(PutRequest(b"a", b"1")))
    await store._clock.sleep(0)
    waiting.cancel()
    await store.put(PutRequest(b"b"))
    assert keys(await store.range(RangeRequest(**ALL))) == ["a", "b"]


async def test_quota_lets_only_reads_and_deletes_through(open_store):
    async with open_store(options=EngineOptions(quota_bytes=1)) as store:
        with pytest.raises(RefusedError, match="database space exceeded"):
            await store.put(PutRequest(b"a"))
        with pytest.raises(RefusedError, match="database space exceeded"):
            await store.lease_grant(5)
        await store.delete_range(DeleteRangeRequest(b"a"))
        await store.txn(TxnRequest(success=(DeleteRangeRequest(b"a"),)))
        await store.range(RangeRequest(b"a"))


async def test_large_values_cannot_run_away_from_the_quota(open_store):
    async with open_store(options=EngineOptions(quota_bytes=10 << 20)) as store:
        while not (await store.status()).alarms:
            with suppress(RefusedError):
                await store.put(PutRequest(b"a", b"x" * 1_000_000))
        assert (await store.status()).size_in_use_bytes < 12 << 20


async def test_what_would_go_beyond_the_quota_is_refused(open_store):
    large = PutRequest(b"b", b"x" * 1_000_000)
    async with open_store(options=EngineOptions(quota_bytes=1_800_000)) as store:
        await store.put(PutRequest(b"a", b"x" * 1_000_000))
        with pytest.raises(RefusedError, match="database space exceeded"):
            await store.put(large)
        assert (await store.status()).alarms
        await store.set_alarm(Alarm.NOSPACE, is_on=False)
        with pytest.raises(RefusedError, match="database space exceeded"):
            await store.txn(TxnRequest(success=(large,)))
        await store.set_alarm(Alarm.NOSPACE, is_on=False)
        await store.put(PutRequest(b"b", b"x"))


async def test_a_stopped_store_says_so(open_store):
    async with open_store(options=EngineOptions(limits=RequestLimits(max_txn_ops=4))) as store:
        pass
    await store.stop()
    for call in (store.put(PutRequest(b"a")), store.range(RangeRequest(b"a")), store.status(), store.leases()):
        with pytest.raises(StoreError, match="server stopped"):
            await call


def test_every_error_has_its_grpc_code():
    assert code_of(RefusedError(Reason.LEASE_NOT_FOUND)) is Code.NOT_FOUND
    assert code_of(CompactedError(1)) is Code.OUT_OF_RANGE
    assert code_of(FutureRevisionError()) is Code.OUT_OF_RANGE
    assert code_of(StoreError("x")) is Code.INTERNAL
    assert len({reason.text for reason in Reason}) == len(Reason)
    assert all(reason.text.startswith(("etcdserver: ", "mvcc: ")) for reason in Reason)


async def test_a_batch_that_becomes_durable_leaves_later_ones_on_their_way(open_store):
    """Three writes of one key, each evaluated while the one before it is still in another batch."""
    async with open_store() as store:
        gate = threading.Event()
        commit = store._log.commit

        def wait_and_commit(batch):
            gate.wait(5)
            gate.clear()
            return commit(batch)

        store._log.begin = lambda _: False
        store._log.commit = wait_and_commit
        first = asyncio.ensure_future(store.put(PutRequest(b"a", b"1")))
        for _ in range(3):
            await store._clock.sleep(0)
        second = asyncio.ensure_future(store.put(PutRequest(b"a", b"2")))
        await store._clock.sleep(0)
        gate.set()
        await first
        third = asyncio.ensure_future(store.put(PutRequest(b"a", b"3", prev_kv=True)))
        await store._clock.sleep(0)
        assert (await store.range(RangeRequest(b"a"))).kvs[0].value == b"1"
        store._log.commit = commit
        gate.set()
        await second
        assert (await third).prev_kv == KeyValue(b"a", b"2", 2, 3, 2)


@pytest.mark.parametrize(
    ("first", "refused"),
    [
        (lambda s: s.delete_range(DeleteRangeRequest(b"a")), lambda s: s.put(PutRequest(b"a", ignore_value=True))),
        (
            lambda s: s.delete_range(DeleteRangeRequest(b"a")),
            lambda s: s.txn(TxnRequest(success=(PutRequest(b"a", ignore_lease=True),))),
        ),
        (lambda s: s.lease_revoke(7), lambda s: s.put(PutRequest(b"b", lease=7))),
        (lambda s: s.lease_revoke(7), lambda s: s.lease_keep_alive(7)),
        (lambda s: s.lease_revoke(7), lambda s: s.lease_revoke(7)),
        (lambda s: s.lease_grant(60, 8), lambda s: s.lease_grant(60, 8)),
    ],
)
async def test_a_refusal_tells_nothing_that_a_crash_could_undo(store, first, refused):
    """It rests on a change that is on its way to the disk, and is answered only after that has arrived."""
    await store.lease_grant(60, 7)
    await store.put(PutRequest(b"a"))
    gate, commit = threading.Event(), store._log.commit
    store._log.begin = lambda _: False
    store._log.commit = lambda batch: gate.wait(5) and commit(batch)
    changing, refusing = asyncio.ensure_future(first(store)), asyncio.ensure_future(refused(store))
    await asyncio.wait([refusing], timeout=0.05)
    assert not refusing.done()
    gate.set()
    await changing
    with pytest.raises(RefusedError):
        await refusing
