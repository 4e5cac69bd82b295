"""A real three-member etcd under the client, under writes, while members are killed, cut off and brought back.

What must hold: no acknowledged write is lost, a watch has neither gaps nor duplicates, and writes resume while the
fault lasts.
"""

import asyncio
import contextlib
import signal
import sys
from dataclasses import dataclass, field

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._systems.etcd.engine import PutRequest, RangeRequest, StoreError, WatchRequest
from sextant._systems.etcd.etcd_client import EtcdClient, EtcdOptions, UnknownOutcomeError
from tests.support.cables import cables, needs_namespaces
from tests.support.etcd_servers import etcd_cluster, needs_etcd
from tests.support.stalls import ignoring_stalls, with_long_turns

pytestmark = [needs_etcd, pytest.mark.long, pytest.mark.timeout(400)]
CLOCK = SystemClock()
OPTIONS = EtcdOptions(dial_seconds=0.5, attempt_seconds=2.0, total_seconds=20.0)
WRITES_A_SECOND = 200
PREFIX = (b"load/", b"load0")


@dataclass
class Load:
    """Writes at a steady rate: what was acknowledged, what may have happened, and how long it took."""

    client: EtcdClient
    acknowledged: dict = field(default_factory=dict)
    unknown: set = field(default_factory=set)
    slowest: float = 0.0
    last_answer: float = 0.0
    longest_gap: float = 0.0

    async def run(self, seconds):
        start = self.last_answer = CLOCK.monotonic()
        async with asyncio.TaskGroup() as group:
            for number in range(seconds * WRITES_A_SECOND):
                await CLOCK.sleep(max(start + number / WRITES_A_SECOND - CLOCK.monotonic(), 0))
                group.create_task(self.write(number))

    async def outlast(self, seconds):
        """Let a fault last for ``seconds``, and then until a new write is acknowledged despite it."""
        await CLOCK.sleep(seconds)
        async with asyncio.timeout(60):
            while True:
                with contextlib.suppress(UnknownOutcomeError):
                    return await self.client.put(PutRequest(b"probe"))

    async def write(self, number):
        key = b"load/%06d" % number
        try:
            reply = await self.client.put(PutRequest(key, b"%d" % number))
        except UnknownOutcomeError:
            self.unknown.add(key)
            return
        now = CLOCK.monotonic()
        self.longest_gap = max(self.longest_gap, now - self.last_answer)
        self.last_answer = now
        self.acknowledged[key] = reply.revision


async def listen(client, events):
    async with await client.watch(WatchRequest(*PREFIX, start_revision=1)) as watch:
        async for batch in watch:
            events += [(event.kv.mod_revision, event.kv.key) for event in batch.events]


async def leader_of(servers):
    for server in servers:
        with contextlib.suppress(StoreError):
            async with EtcdClient([server.address], EtcdOptions(total_seconds=5.0)) as client:
                status = await client.call("etcdserverpb.Maintenance/Status", {})
                if status["leader"] == status["header"]["member_id"]:
                    return server
    raise AssertionError("no leader")


async def verify(client, load, events):
    found = {}
    start = PREFIX[0]
    while True:
        page = await client.range(RangeRequest(start, PREFIX[1], limit=1000))
        found |= {kv.key: kv.mod_revision for kv in page.kvs}
        if not page.more:
            break
        start = page.kvs[-1].key + b"\0"
    lost = {key for key, revision in load.acknowledged.items() if found.get(key) != revision}
    assert not lost
    assert set(found) <= set(load.acknowledged) | load.unknown
    expected = sorted((revision, key) for key, revision in found.items())
    async with asyncio.timeout(20):
        while len(events) < len(expected):
            await CLOCK.sleep(0.05)
    assert events == expected


@contextlib.asynccontextmanager
async def under_load(servers, seconds):
    async with EtcdClient([server.address for server in servers], OPTIONS) as client:
        load, events = Load(client), []
        listening = asyncio.ensure_future(listen(client, events))
        running = asyncio.ensure_future(load.run(seconds))
        await CLOCK.sleep(1)
        yield load
        await running
        await verify(client, load, events)
        listening.cancel()
        await asyncio.wait([listening])
    sys.stdout.write(
        f"{len(load.acknowledged)} writes acknowledged, {len(load.unknown)} unknown, {len(events)} events, "
        f"longest time without an answer {load.longest_gap:.2f} s\n"
    )
    assert len(load.acknowledged) > WRITES_A_SECOND * seconds / 4


@ignoring_stalls
@with_long_turns
async def test_the_leader_and_then_a_follower_are_killed(tmp_path):
    with etcd_cluster(tmp_path, 3) as servers:
        async with under_load(servers, 14) as load:
            leader = await leader_of(servers)
            await asyncio.to_thread(leader.kill)
            await load.outlast(4)
            leader.start()
            await asyncio.to_thread(leader.wait_until_healthy)
            second = await leader_of(servers)
            follower = next(server for server in servers if server not in (leader, second))
            await asyncio.to_thread(follower.kill)
            await load.outlast(2)
            follower.start()
            await asyncio.to_thread(follower.wait_until_healthy)


@ignoring_stalls
@with_long_turns
async def test_a_member_that_stands_still(tmp_path):
    """A member that answers nothing, and whose connections stay open: a network partition."""
    with etcd_cluster(tmp_path, 3) as servers:
        async with under_load(servers, 12) as load:
            leader = await leader_of(servers)
            leader.signal(signal.SIGSTOP)
            await load.outlast(6)
            leader.signal(signal.SIGCONT)


@needs_namespaces
@pytest.mark.root
@ignoring_stalls
@with_long_turns
async def test_a_member_whose_cable_is_pulled(tmp_path):
    """The leader is cut off from everybody, and comes back with what it did not hear of."""
    with cables(3) as links, etcd_cluster(tmp_path, 3, places=[link.place for link in links]) as servers:
        async with under_load(servers, 13) as load:
            leader = await leader_of(servers)
            link = links[servers.index(leader)]
            await asyncio.to_thread(link.pull)
            await load.outlast(6)
            await asyncio.to_thread(link.plug)


@ignoring_stalls
@with_long_turns
async def test_two_clients_see_each_others_writes(tmp_path):
    with etcd_cluster(tmp_path, 3) as servers:
        async with (
            EtcdClient([servers[0].address], OPTIONS) as one,
            EtcdClient([servers[1].address], OPTIONS) as two,
        ):
            await two.sync()
            assert len(two.endpoints) == 3
            watch = await two.watch(WatchRequest(b"a"))
            for number in range(20):
                await one.put(PutRequest(b"a", b"%d" % number))
                assert (await two.range(RangeRequest(b"a"))).kvs[0].value == b"%d" % number
            seen = []
            while len(seen) < 20:
                seen += [event.kv.value for event in (await watch.next()).events]
            assert seen == [b"%d" % number for number in range(20)]
