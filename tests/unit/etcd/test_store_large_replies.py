"""Large replies and the checks of large leases take many slices, and give the results of one."""

import asyncio
import base64
import itertools
import random
from dataclasses import replace

import orjson
import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.concurrency import timeslices
from sextant._shared.foundation.lifecycle import running
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.proto.jsonform import to_json
from sextant._systems.etcd.auth.access import AuthStore, Caller
from sextant._systems.etcd.auth.directory import UsersAndRoles
from sextant._systems.etcd.engine import (
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRangeRequest,
    DeleteRangeResponse,
    KeyValue,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
    SortOrder,
    SortTarget,
    TxnRequest,
    TxnResponse,
)
from sextant._systems.etcd.etcd_api.large_replies import as_json, as_protobuf
from sextant._systems.etcd.etcd_api.lease_access import KEYS_AT_ONCE, LeaseAccess
from sextant._systems.etcd.etcd_client import EtcdClient
from sextant._systems.etcd.etcd_proto import convert
from sextant._systems.etcd.etcd_proto.messages import SCHEMA
from sextant._systems.etcd.factory import StoreServerConfig, create_server
from sextant._systems.etcd.local import local_engine
from tests.support.etcd_servers import patience

KEYS, LEASE = 2100, 7


async def fill(store, value=b"v"):
    await store.lease_grant(600, LEASE)
    puts = tuple(PutRequest(b"k%04d" % number, value, LEASE) for number in range(KEYS))
    await asyncio.gather(*(store.txn(TxnRequest((), puts[at : at + 100])) for at in range(0, KEYS, 100)))


@pytest.fixture
async def engine(tmp_path):
    engine = local_engine(tmp_path / "store", SystemClock())
    async with running({"store": engine}):
        await fill(engine)
        yield engine


@pytest.fixture
def meanwhile(monkeypatch):
    """The steps that happen between slices, one in each pause."""
    steps = []

    async def pause(_):
        if steps:
            await steps.pop(0)

    monkeypatch.setattr(timeslices.TimeSlice, "next", pause)
    yield steps
    assert not steps


async def test_streamed_replies_equal_the_general_encoders():
    chance = random.Random(1)
    kvs = [KeyValue(b"[{}]%d" % n, chance.randbytes(chance.choice([0, 5, 9000])), 1, 2, n, n % 2) for n in range(200)]
    inner = TxnResponse(9, False, [RangeResponse(9, [], 0), DeleteRangeResponse(9, 200, kvs), TxnResponse(9, True, [])])
    response = TxnResponse(9, True, [RangeResponse(9, kvs, 300, True), inner, PutResponse(9, kvs[1])])
    message, fields = SCHEMA["TxnResponse"], convert.reply_fields(response, {})
    reply = await as_protobuf(response, b"\n\0")
    binary, text = list(reply.chunks), [chunk async for chunk in as_json(message, response, {})]
    assert b"".join(binary) == message.encode(fields)
    assert reply.size == sum(map(len, binary))
    assert b"".join(text) == orjson.dumps(to_json(message, fields))
    assert max(map(len, binary + text)) < 300_000


@pytest.mark.parametrize("options", [{}, {"keys_only": True, "sort_order": SortOrder.DESCEND, "limit": 9}])
async def test_a_long_range_shows_one_revision(engine, meanwhile, options):
    request = RangeRequest(b"k", b"\0", **options)
    before = await engine.range(request)
    meanwhile += [engine.delete_range(DeleteRangeRequest(b"k0490", b"k0510")), engine.put(PutRequest(b"z"))]
    meanwhile += [engine.put(PutRequest(b"k2099", b"new"))]
    assert await engine.range_in_slices(request) == before


async def test_a_long_range_starts_again_after_a_compaction(engine, meanwhile):
    meanwhile += [engine.put(PutRequest(b"k0000", b"new")), engine.compact(engine.revision + 1)]
    assert await engine.range_in_slices(RangeRequest(b"k", b"l")) == await engine.range(RangeRequest(b"k", b"l"))


async def test_keys_that_are_attached_during_the_check_of_a_lease_are_checked_too(engine, meanwhile):
    access, asked = AuthStore(SystemClock(), UsersAndRoles(is_enabled=True)), []
    check = LeaseAccess(engine, access, Caller(common_name="user"), lambda _, keys: asked.append(keys))
    meanwhile.append(engine.put(PutRequest(b"committed", lease=LEASE)))
    await check.check_ahead(LEASE)
    engine.begin_put(PutRequest(b"pending", lease=LEASE), lambda _: None)
    check.check_rest(LEASE)
    assert sorted(itertools.chain(*asked)) == engine.keys_of_lease(LEASE)
    assert max(map(len, asked)) == KEYS_AT_ONCE
    access.directory.revision += 1
    assert len(check.unchecked_keys(LEASE)) == KEYS + 2


@pytest.mark.slow
async def test_large_replies_arrive_whole(tmp_path):
    server = create_server(StoreServerConfig(directory=tmp_path / "store", listen=("http://127.0.0.1:0",)), {})
    async with running({"store": server}):
        address = "{}:{}".format(*server.addresses[0])
        async with EtcdClient([address], patience(None)) as client:
            await fill(client, bytes(600))
            http = HttpClient(f"http://{address}")
            reply = await http.request("POST", "/v3/kv/range", body=b'{"key": "AA==", "range_end": "AA=="}')
            lease = await http.request("POST", "/v3/lease/timetolive", body=b'{"ID": 7, "keys": true}')
            await http.close()
            keys = (await client.lease_time_to_live(LEASE, keys=True)).keys
            kvs = (await client.range(RangeRequest(b"k", b"l"))).kvs
            assert (await client.range(RangeRequest(b"k", b"l", limit=KEYS))).kvs == kvs
            assert (await client.txn(TxnRequest((), (RangeRequest(b"k", b"l"),)))).responses[0].kvs == kvs
            assert (await client.delete_range(DeleteRangeRequest(b"k", b"l", prev_kv=True))).prev_kvs == kvs
    assert reply.headers.get("transfer-encoding") == "chunked"
    assert len(orjson.loads(reply.body)["kvs"]) == len(kvs) == KEYS
    assert lease.headers.get("transfer-encoding") == "chunked"
    assert list(map(base64.b64decode, orjson.loads(lease.body)["keys"])) == keys == [kv.key for kv in kvs]


@pytest.fixture
def at_checkpoints(monkeypatch):
    """One step happens in each pause at a checkpoint. In the first pause, the work is yet to start again."""
    steps = []

    async def pause(_):
        if steps and (step := steps.pop(0)):
            await step()

    async def go_on(_):
        pass

    monkeypatch.setattr(timeslices.TimeSlice, "is_used_up", lambda _: bool(steps))
    monkeypatch.setattr(timeslices.TimeSlice, "wait", pause)
    monkeypatch.setattr(timeslices.TimeSlice, "next", go_on)
    yield steps
    assert not steps


ALL, LAST = RangeRequest(b"k", b"l"), RangeRequest(b"k2099")
UNCHANGED = Compare(key=b"k", range_end=b"l", target=CompareTarget.VERSION, result=CompareResult.EQUAL, operand=1)


@pytest.mark.slow
async def test_sorting_in_slices_gives_the_order_of_sorting_at_once(engine, at_checkpoints):
    await engine.put(PutRequest(b"k0007", b"w"))
    for target, order, limit in itertools.product(SortTarget, SortOrder, (0, 2050)):
        request = RangeRequest(b"k", b"l", limit, sort_order=order, sort_target=target, keys_only=True)
        request = replace(request, min_mod_revision=3) if order is SortOrder.ASCEND else request
        at_checkpoints += [None] * 3 if order is not SortOrder.NONE or not limit else []
        assert await engine.range_in_slices(request) == await engine.range(request)
        assert not at_checkpoints


async def test_the_keys_of_a_lease_are_those_of_one_moment(engine, at_checkpoints):
    before = engine.keys_of_lease(LEASE)
    at_checkpoints += [None, lambda: engine.lease_revoke(LEASE)]
    assert (await engine.lease_time_to_live(LEASE, keys=True)).keys == before


@pytest.mark.slow
@pytest.mark.parametrize("is_compacted", [False, True])
async def test_a_long_transaction_reads_one_revision_while_others_write(engine, at_checkpoints, is_compacted):
    expected = [await engine.range(ALL), await engine.range(LAST)]
    at_checkpoints += [None, lambda: engine.put(PutRequest(LAST.key, b"new"))]
    if is_compacted:
        at_checkpoints.append(lambda: engine.compact(engine.revision))
    response = await engine.txn(TxnRequest((UNCHANGED,), (ALL, LAST), (ALL, LAST)))
    if is_compacted:
        expected = [await engine.range(ALL), await engine.range(LAST)]
    assert response == TxnResponse(expected[0].revision, not is_compacted, expected)


async def test_a_long_transaction_that_writes_keeps_its_place_among_the_writes(engine, at_checkpoints):
    later = []

    async def read_and_write():
        assert not (await engine.range(RangeRequest(b"k-own"))).kvs
        later.append(asyncio.create_task(engine.put(PutRequest(LAST.key, b"later"))))
        await SystemClock().sleep(0)

    earlier = engine.begin_put(PutRequest(b"k-earlier"), lambda _: None)
    at_checkpoints += [None, read_and_write]
    response = await engine.txn(TxnRequest((UNCHANGED,), (PutRequest(b"k-own"), DeleteRangeRequest(b"k0000"), ALL)))
    assert (response.revision, (await later[0]).revision) == (earlier.revision + 1, earlier.revision + 2)
    kvs = response.responses[2].kvs
    assert [kv.key for kv in kvs[:3]] == [b"k-earlier", b"k-own", b"k0001"]
    assert kvs == (await engine.range(RangeRequest(b"k", b"l", revision=response.revision))).kvs


async def test_a_cancelled_long_transaction_writes_nothing_and_lets_others_write(engine, at_checkpoints):
    async def cancel():
        raise asyncio.CancelledError

    before = engine.revision
    at_checkpoints += [None, cancel]
    with pytest.raises(asyncio.CancelledError):
        await engine.txn(TxnRequest((), (PutRequest(b"own"), ALL)))
    assert (await engine.put(PutRequest(b"other"))).revision == before + 1
