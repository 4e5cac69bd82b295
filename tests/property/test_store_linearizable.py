"""Concurrent clients on a server that is killed and restarted: no order of requests contradicts the answers.

Also that the checker refuses what is wrong. SEXTANT_EFFORT asks for a longer run.
"""

import asyncio
import random
import signal
import sys
from contextlib import suppress
from dataclasses import replace

import orjson
import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.wire.http.client import HttpClient
from sextant._systems.etcd.engine import (
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRangeRequest,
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
from sextant._tools.testkit.gateway_client import GatewayClient, RequestRefusedError, UnknownOutcomeError
from sextant._tools.testkit.linearizability import Call, NotLinearizableError, check_history
from sextant._tools.testkit.store_model import Model
from tests.support.effort import scaled
from tests.support.overflow_rows import DELETE_MANY, READ_AT_OVERFLOW, overflow_segments, put_many
from tests.support.waits import until

SECONDS = scaled(6)
CLIENTS = 8
LIFE_SECONDS = 1.0
KEYS = [b"r/%d" % number for number in range(5)]
EVERYTHING = RangeRequest(b"\0", b"\0")


class Server:
    """``sextant run etcd`` on one directory, killed and started again at will; always on a port of its own choice."""

    def __init__(self, directory):
        self.directory = directory
        self.process = None
        self.client = None
        self.kills = 0

    async def start(self):
        arguments = ["run", "etcd", "--listen-client-urls=http://127.0.0.1:0", f"--data-dir={self.directory}"]
        # with files so small that they begin and are replaced all the time
        code = "from sextant._systems.etcd.disk import wal, appender\n"
        code += "wal.SEGMENT_BYTES = 20_000; appender.ROOM_BYTES = 5000\n"
        code += "import sys; from sextant._tools.cli.main import main; sys.exit(main())"
        self.process = await asyncio.create_subprocess_exec(
            sys.executable, "-c", code, *arguments, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT
        )
        seen = []
        async with asyncio.timeout(30):
            while line := await self.process.stdout.readline():
                seen.append(line)
                with suppress(orjson.JSONDecodeError):
                    addresses = orjson.loads(line).get("addresses")
                    if addresses:
                        self.transport = HttpClient(addresses[0])
                        self.client = GatewayClient(self.transport, 5)
                        return
        raise AssertionError(f"the server did not start: {seen}")

    async def kill(self):
        self.process.send_signal(signal.SIGKILL)
        await self.process.communicate()
        await self.transport.close()
        self.kills += 1


def with_nested_revisions(response):
    """Give a nested transaction its last operation's revision, as the model does. etcd's protocol leaves it out."""
    if not isinstance(response, TxnResponse):
        return response
    inner = [with_nested_revisions(one) for one in response.responses]
    return replace(response, revision=response.revision or inner[-1].revision, responses=inner)


class Clients:
    """Clients that note what they called and what they were told, on one counter."""

    def __init__(self, server, seed):
        self.server = server
        self.rng = random.Random(seed)
        self.clock = SystemClock()
        self.calls = []
        self.ticks = 0
        self.large_revisions = 0
        self.is_running = True

    def tick(self):
        self.ticks += 1
        return self.ticks

    async def send(self, request):
        call = Call(request, self.tick())
        self.calls.append(call)
        try:
            call.response = with_nested_revisions(await self.server.client.send(request))
        except UnknownOutcomeError:
            await self.clock.sleep(0.05)
            return None
        except RequestRefusedError:
            call.returned = self.tick()
            await self.clock.sleep(0.05)
            return None
        call.returned = self.tick()
        return call.response

    def answered(self):
        return sum(call.response is not None for call in self.calls)

    def note_death(self):
        """What the server that is now dead has not done by now it will never do."""
        death = self.tick()
        for call in self.calls:
            if call.is_unknown and call.impossible_after is None:
                call.impossible_after = death

    async def run(self, name):
        number = 0
        while self.is_running:
            number += 1
            await self.step(b"%d.%d" % (name, number))

    async def run_large(self):
        """Set and delete thousands of keys at once, now and then, and count the acknowledged revisions."""
        while self.is_running:
            if await self.send(put_many(b"%d" % self.ticks)):
                self.large_revisions += 1
            await self.send(READ_AT_OVERFLOW)
            deletion = await self.send(DELETE_MANY)
            if deletion and deletion.deleted:
                self.large_revisions += 1
            await self.clock.sleep(LIFE_SECONDS * self.rng.random())

    async def step(self, value):
        key, other = self.rng.sample(KEYS, 2)
        kind = self.rng.random()
        if kind < 0.3:
            await self.send(PutRequest(key, value, prev_kv=self.rng.random() < 0.5))
        elif kind < 0.35:
            await self.send(READ_AT_OVERFLOW)
        elif kind < 0.5:
            await self.send(RangeRequest(key, serializable=self.rng.random() < 0.2))
        elif kind < 0.6:
            await self.send(RangeRequest(b"r/", b"r0", 3, sort_order=SortOrder.DESCEND, sort_target=SortTarget.MOD))
        elif kind < 0.7:
            await self.send(DeleteRangeRequest(key, prev_kv=True))
        elif kind < 0.95:
            await self.swap(key, value)
        else:
            await self.send(TxnRequest(success=(PutRequest(key, value), DeleteRangeRequest(other), RangeRequest(key))))

    async def swap(self, key, value):
        """Compare and swap, as every controller of Kubernetes does: read, then write if unchanged."""
        found = await self.send(RangeRequest(key))
        if found is not None:
            revision = found.kvs[0].mod_revision if found.kvs else 0
            unchanged = Compare(key, CompareTarget.MOD, CompareResult.EQUAL, revision)
            await self.send(TxnRequest((unchanged,), (PutRequest(key, value),), (RangeRequest(key),)))


@pytest.mark.timeout(120 + 3 * SECONDS)
@pytest.mark.ci
async def test_killed_and_restarted_servers_stay_linearizable(tmp_path):
    server = Server(tmp_path / "store")
    await server.start()
    clients = Clients(server, 3)
    clock = SystemClock()
    deadline = clock.monotonic() + SECONDS
    try:
        async with asyncio.TaskGroup() as tasks:
            for name in range(CLIENTS):
                tasks.create_task(clients.run(name))
            tasks.create_task(clients.run_large())
            await until(lambda: clients.large_revisions >= 2)
            while clock.monotonic() < deadline or server.kills < 3 or clients.answered() <= 5 * SECONDS:
                await clock.sleep(LIFE_SECONDS * clients.rng.uniform(0.3, 1.3))
                await server.kill()
                clients.note_death()
                await server.start()
            clients.is_running = False
        assert await clients.send(EVERYTHING) is not None
    finally:
        await server.kill()
    verdict = check_history(clients.calls)
    sys.stdout.write(f"{server.kills} kills, {clients.large_revisions} large revisions acknowledged, {verdict}\n")
    assert overflow_segments(server.directory)
    assert verdict.answered > 5 * SECONDS
    assert server.kills >= 3
    assert verdict.unknown_that_happened + verdict.unknown_that_did_not >= server.kills


# the checker refuses what is wrong


class History:
    """Sequential requests to a model, answered rightly unless the test changes an answer."""

    def __init__(self):
        self.states = {}
        self.model = Model(past=self.states.__getitem__)
        self.calls = []
        self.time = 0

    def do(self, request):
        response = self.model.apply(request).response
        self.states[self.model.revision] = dict(self.model.state)
        self.calls.append(Call(request, self.time, self.time + 1, response))
        self.time += 2
        return self.calls[-1]

    def lose(self, request, *, happens):
        """A request whose answer got lost."""
        if happens:
            self.model.apply(request)
        self.calls.append(Call(request, self.time))
        self.time += 2

    @property
    def verdict(self):
        return check_history(self.calls)

    @property
    def is_refused(self):
        with pytest.raises(NotLinearizableError):
            check_history(self.calls)
        return True


def test_a_sequential_history_is_accepted():
    history = History()
    for number in range(5):
        history.do(PutRequest(b"a", b"%d" % number, prev_kv=True))
        history.do(EVERYTHING)
        history.do(RangeRequest(b"a", revision=2))
    history.do(DeleteRangeRequest(b"b"))
    history.do(DeleteRangeRequest(b"a"))
    assert history.verdict == (17, 6, 0, 0)


def test_lost_answers_are_searched_for():
    history = History()
    history.do(PutRequest(b"a", b"1"))
    for number in range(8):
        history.lose(PutRequest(b"a", b"lost %d" % number), happens=number in (2, 5, 6))
    history.do(PutRequest(b"b", b"2"))
    history.do(EVERYTHING)
    assert history.verdict == (3, 5, 3, 5)


def test_the_order_of_lost_answers_is_found():
    """Two increments were lost; only one order of them explains what was read in the end."""
    history = History()
    first, second = PutRequest(b"a", b"x"), DeleteRangeRequest(b"a")
    history.lose(second, happens=False)
    history.lose(first, happens=True)
    history.model.apply(second)
    history.do(EVERYTHING)
    assert history.verdict == (1, 2, 2, 0)


def test_a_lost_acknowledged_write_is_refused():
    history = History()
    history.do(PutRequest(b"a", b"1"))
    last = history.do(PutRequest(b"a", b"2"))
    read = history.do(EVERYTHING)
    read.response = RangeResponse(2, [KeyValue(b"a", b"1", 2, 2, 1)], 1)
    assert history.is_refused
    history.calls.remove(last)
    assert history.verdict.revisions == 1


def test_a_stale_read_is_refused_unless_asked_for():
    history = History()
    history.do(PutRequest(b"a", b"1"))
    history.do(PutRequest(b"a", b"2"))
    read = history.do(RangeRequest(b"a"))
    read.response = RangeResponse(2, [KeyValue(b"a", b"1", 2, 2, 1)], 1)
    assert history.is_refused
    read.request = RangeRequest(b"a", serializable=True)
    assert history.verdict.answered == 3


def test_a_read_from_the_future_is_refused():
    history = History()
    read = history.do(RangeRequest(b"a"))
    put = history.do(PutRequest(b"a", b"1"))
    read.response = RangeResponse(2, [KeyValue(b"a", b"1", 2, 2, 1)], 1)
    assert history.is_refused
    read.returned = put.returned + 1  # concurrent with the write, it may see it
    assert history.verdict.revisions == 1


@pytest.mark.parametrize(
    "wrong",
    [
        {"value": b"2"},
        {"version": 2},
        {"create_revision": 1},
        {"lease": 5},
    ],
)
def test_a_wrong_field_is_refused(wrong):
    history = History()
    history.do(PutRequest(b"a", b"1"))
    read = history.do(RangeRequest(b"a"))
    read.response = replace(read.response, kvs=[read.response.kvs[0]._replace(**wrong)])
    assert history.is_refused


def test_a_revision_given_twice_is_refused():
    history = History()
    history.do(PutRequest(b"a", b"1"))
    history.calls.append(Call(PutRequest(b"b", b"1"), 0, 9, PutResponse(2)))
    assert history.is_refused


def test_a_lost_answer_cannot_have_come_before_its_request():
    history = History()
    history.do(PutRequest(b"a", b"1"))
    history.model.apply(PutRequest(b"ghost"))
    history.do(PutRequest(b"a", b"2"))
    history.lose(PutRequest(b"ghost"), happens=False)
    assert history.is_refused
    history.calls[-1].called = 0
    assert history.verdict.unknown_that_happened == 1


def test_what_a_dead_server_had_not_done_cannot_come_back():
    history = History()
    history.do(PutRequest(b"a", b"1"))
    history.lose(PutRequest(b"ghost"), happens=False)
    death = history.time
    history.time += 1
    history.do(PutRequest(b"a", b"2"))
    history.model.apply(PutRequest(b"ghost"))
    history.do(EVERYTHING)
    assert history.verdict.unknown_that_happened == 1
    history.calls[1].impossible_after = death
    assert history.is_refused


@pytest.mark.parametrize("is_right", [True, False])
@pytest.mark.long
def test_many_lives_with_lost_answers_are_judged_quickly(is_right):
    """Fifteen times eight requests are lost, half of which happened in an order that nobody was told."""
    history = History()
    for life in range(15):
        lost = [PutRequest(b"%d" % number, b"%d" % life) for number in range(8)]
        for number in (0, 3, 1, 6):
            history.model.apply(lost[number])
        history.calls += [Call(request, history.time, impossible_after=history.time + 1) for request in lost]
        history.time += 2
        for key in (b"0", b"1", b"3", b"6"):
            history.do(PutRequest(key, b"after"))
        read = history.do(EVERYTHING)
    if is_right:
        assert history.verdict == (75, 120, 60, 60)
    else:
        read.response = replace(read.response, kvs=read.response.kvs[1:])
        assert history.is_refused


def test_a_swap_that_both_won_is_refused():
    history = History()
    history.do(PutRequest(b"a", b"1"))
    unchanged = (Compare(b"a", CompareTarget.MOD, CompareResult.EQUAL, 2),)
    won = history.do(TxnRequest(unchanged, (PutRequest(b"a", b"2"),), (RangeRequest(b"a"),)))
    second = history.do(TxnRequest(unchanged, (PutRequest(b"a", b"3"),), (RangeRequest(b"a"),)))
    assert history.verdict.revisions == 2
    second.response = replace(won.response, revision=4, responses=[PutResponse(4)])
    assert history.is_refused
