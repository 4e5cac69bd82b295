"""Large replies and the checks of large leases take many slices, and give the results of one."""

import asyncio
import itertools
import random

import orjson
import pytest

from sextant.foundation import _timeslices
from sextant.foundation.clock import SystemClock
from sextant.foundation.lifecycle import running
from sextant.store.auth.access import AuthStore, Caller
from sextant.store.auth.directory import UsersAndRoles
from sextant.store.engine import (
    DeleteRangeRequest,
    DeleteRangeResponse,
    KeyValue,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
    SortOrder,
    TxnRequest,
    TxnResponse,
)
from sextant.store.etcd_api._large_replies import as_json, as_protobuf
from sextant.store.etcd_api._lease_access import KEYS_AT_ONCE, LeaseAccess
from sextant.store.etcd_client import EtcdClient
from sextant.store.etcd_proto import convert
from sextant.store.etcd_proto.messages import SCHEMA
from sextant.store.factory import StoreServerConfig, create_server
from sextant.store.local import local_engine
from sextant.wire.http.client import HttpClient
from sextant.wire.proto.jsonform import to_json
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

    monkeypatch.setattr(_timeslices.TimeSlice, "next", pause)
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


async def test_large_replies_arrive_whole(tmp_path):
    server = create_server(StoreServerConfig(directory=tmp_path / "store", listen=("http://127.0.0.1:0",)), {})
    async with running({"store": server}):
        address = "{}:{}".format(*server.addresses[0])
        async with EtcdClient([address], patience(None)) as client:
            await fill(client, bytes(600))
            http = HttpClient(f"http://{address}")
            reply = await http.request("POST", "/v3/kv/range", body=b'{"key": "AA==", "range_end": "AA=="}')
            await http.close()
            kvs = (await client.range(RangeRequest(b"k", b"l"))).kvs
            assert (await client.range(RangeRequest(b"k", b"l", limit=KEYS))).kvs == kvs
            assert (await client.txn(TxnRequest((), (RangeRequest(b"k", b"l"),)))).responses[0].kvs == kvs
            assert (await client.delete_range(DeleteRangeRequest(b"k", b"l", prev_kv=True))).prev_kvs == kvs
    assert reply.headers.get("transfer-encoding") == "chunked"
    assert len(orjson.loads(reply.body)["kvs"]) == len(kvs) == KEYS
