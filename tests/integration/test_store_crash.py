"""kill -9 of the store's server under load, again and again: nothing acknowledged is lost, nothing half done is seen.

SEXTANT_EFFORT asks for more rounds.
"""

import asyncio
import random
import sys

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._systems.etcd.engine import PutRequest, RangeRequest, StoreError, TxnRequest, WatchRequest
from sextant._systems.etcd.etcd_client import EtcdClient
from tests.support.effort import scaled
from tests.support.etcd_servers import patience, sextant_server
from tests.support.overflow_rows import DELETE_MANY, MANY_KEYS, READ_MANY, overflow_segments, put_many
from tests.support.waits import until

ROUNDS = scaled(4)
pytestmark = [pytest.mark.slow, pytest.mark.timeout(60 + 10 * ROUNDS)]
CLOCK = SystemClock()
WRITERS = 8


class Writer:
    """Writes a pair of keys in one transaction, with a number that grows."""

    def __init__(self, name):
        self.keys = [b"w/%d/left" % name, b"w/%d/right" % name]
        self.acknowledged = self.tried = 0
        self.acknowledgements = 0

    def operations(self):
        value = b"%d" % self.tried + b"." * 500
        return tuple(PutRequest(key, value) for key in self.keys)

    async def write(self, client):
        self.tried += 1
        try:
            await client.txn(TxnRequest(success=self.operations()))
        except StoreError:
            # the server is gone, or going: what was written last may be there or not
            return False
        self.acknowledged = self.tried
        self.acknowledgements += 1
        return True

    async def run(self, client):
        while await self.write(client):
            pass


class LargeWriter(Writer):
    """Sets thousands of keys before its pair, which so is in overflow rows. Every third transaction deletes them."""

    def operations(self):
        change = put_many(b"%d" % self.tried) if self.tried % 3 else DELETE_MANY
        return (change, *super().operations())

    async def verify_many(self, client, number, revision):
        expected = [(key, b"%d" % number, revision) for key in MANY_KEYS] if number % 3 else []
        assert [(kv.key, kv.value, kv.mod_revision) for kv in (await client.range(READ_MANY)).kvs] == expected


async def one_round(server, writers, rng):
    server.start()
    await asyncio.to_thread(server.wait_until_healthy)
    async with EtcdClient([server.address], patience()) as client:
        await verify(client, writers)
        *small, large = writers
        before = [writer.tried for writer in small]
        running = [asyncio.ensure_future(writer.run(client)) for writer in small]
        await until(lambda: all(one.acknowledged > tried + 1 for one, tried in zip(small, before, strict=True)))
        await CLOCK.sleep(rng.uniform(0.05, 0.6))
        began = CLOCK.monotonic()
        assert await large.write(client)
        # the kill is aimed at a second large transaction
        running.append(asyncio.ensure_future(large.write(client)))
        await CLOCK.sleep(rng.uniform(0, CLOCK.monotonic() - began))
        await asyncio.to_thread(server.kill)
    await asyncio.gather(*running)


async def verify(client, writers):
    for writer in writers:
        left, right = [(await client.range(RangeRequest(key))).kvs for key in writer.keys]
        if writer.acknowledged == 0 and not left:
            assert not right
            continue
        assert left[0].value == right[0].value
        assert left[0].mod_revision == right[0].mod_revision
        number = int(left[0].value.rstrip(b"."))
        assert writer.acknowledged <= number <= writer.tried
        if isinstance(writer, LargeWriter):
            await writer.verify_many(client, number, left[0].mod_revision)


@pytest.mark.long
async def test_nothing_acknowledged_is_lost(tmp_path):
    rng = random.Random(7)
    server = sextant_server(tmp_path / "store")
    large = LargeWriter(WRITERS)
    writers = [*(Writer(number) for number in range(WRITERS)), large]
    try:
        for _ in range(ROUNDS):
            await one_round(server, writers, rng)
        server.start()
        await asyncio.to_thread(server.wait_until_healthy)
        async with EtcdClient([server.address], patience()) as client:
            await verify(client, writers)
            await history_is_whole(client)
    finally:
        server.kill()
    acknowledged = sum(writer.acknowledgements for writer in writers)
    sys.stdout.write(f"{ROUNDS} kills, {acknowledged} acknowledged transactions, none lost\n")
    sys.stdout.write(f"{large.acknowledgements} of {large.tried} large transactions were acknowledged\n")
    assert overflow_segments(tmp_path / "store")
    assert acknowledged > 10 * ROUNDS


async def history_is_whole(client):
    """Every revision is there, each with its pair of keys."""
    now = (await client.status()).revision
    seen = []
    async with await client.watch(WatchRequest(b"w/", b"w0", start_revision=2)) as watch:
        while not seen or seen[-1] < now:
            seen += [event.kv.mod_revision for event in (await watch.next()).events]
    assert seen == [revision for revision in range(2, now + 1) for _ in range(2)]
