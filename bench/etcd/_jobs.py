"""Jobs of many requests that depend on each other, as programs give them to an etcd.

Each returns how much it has done.
"""

import asyncio
import os

from sextant._shared.wire.grpc import GrpcChannel
from sextant._shared.wire.proto.codec import Fields
from sextant._systems.etcd.etcd_proto.messages import SCHEMA, messages_of

KEYS = 50_000
KEYS_IN_TRANSACTION = 100
KEYS_IN_PAGE = 500
VALUE_BYTES = 256
LEASED_KEYS = 100
RENEWALS = 5000
CONTENDERS = 20
TURNS = 25


async def write_in_transactions(channel: GrpcChannel) -> int:
    value = os.urandom(VALUE_BYTES)
    for start in range(0, KEYS, KEYS_IN_TRANSACTION):
        puts = [{"request_put": {"key": _key(start + at), "value": value}} for at in range(KEYS_IN_TRANSACTION)]
        await channel.unary("/etcdserverpb.KV/Txn", SCHEMA["TxnRequest"].encode({"success": puts}))
    return KEYS


async def read_old_pages(channel: GrpcChannel) -> int:
    """Read what ``write_in_transactions`` wrote at the revision of the first page, while it is being changed."""
    revision = 0
    for start in range(0, KEYS, KEYS_IN_PAGE):
        asked = {"key": _key(start), "range_end": b"/bench0", "limit": KEYS_IN_PAGE, "revision": revision}
        page = await _call(channel, "etcdserverpb.KV/Range", asked)
        if (len(page["kvs"]), page["count"]) != (KEYS_IN_PAGE, KEYS - start):
            raise RuntimeError(f"the page at {start} has {len(page['kvs'])} of {page['count']} keys")
        revision = revision or page["header"]["revision"]
        await _call(channel, "etcdserverpb.KV/Put", {"key": _key(KEYS - 1 - start), "value": b"changed"})
    return KEYS


async def renew_lease(channel: GrpcChannel) -> int:
    lease = await _grant(channel)
    puts = [{"request_put": {"key": _key(number), "lease": lease}} for number in range(LEASED_KEYS)]
    await _call(channel, "etcdserverpb.KV/Txn", {"success": puts})
    request, response = messages_of("etcdserverpb.Lease/LeaseKeepAlive")
    async with channel.stream("/etcdserverpb.Lease/LeaseKeepAlive") as call:
        for _ in range(RENEWALS):
            await call.send(request.encode({"ID": lease}))
            if not response.decode(await call.receive() or b"").get("TTL"):
                raise RuntimeError("the lease was not renewed")
    return RENEWALS


async def contend_for_lock(channel: GrpcChannel) -> int:
    async def take_turns() -> None:
        lease = await _grant(channel)
        for _ in range(TURNS):
            held = await _call(channel, "v3lockpb.Lock/Lock", {"name": b"/lock", "lease": lease})
            await _call(channel, "v3lockpb.Lock/Unlock", {"key": held["key"]})

    await asyncio.gather(*(take_turns() for _ in range(CONTENDERS)))
    return CONTENDERS * TURNS


def _key(number: int) -> bytes:
    return b"/bench/%08d" % number


async def _grant(channel: GrpcChannel) -> int:
    return int((await _call(channel, "etcdserverpb.Lease/LeaseGrant", {"TTL": 600}))["ID"])


async def _call(channel: GrpcChannel, method: str, fields: Fields) -> Fields:
    request, response = messages_of(method)
    return response.decode(await channel.unary(f"/{method}", request.encode(fields)))
