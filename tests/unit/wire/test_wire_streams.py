"""Streams to many: shared chunks, joined writes, slow and stalled readers."""

import asyncio
import socket

import pytest

from sextant._shared.foundation.clock import SystemClock, VirtualClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import Response, SharedChunk, StreamingResponse
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._shared.wire.http.timers import TimerWheel
from sextant._shared.wire.limits import ClientLimits, Limits, raise_open_files
from tests.support.waits import until

GET = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n"


class Topic:
    """Streams every subscriber the same events."""

    def __init__(self):
        self.streams = []
        self.ended = []

    async def __call__(self, request):
        if request.path == "/ping":
            return Response(200, [], b"pong")
        return StreamingResponse(self.subscribe)

    def subscribe(self, stream):
        self.streams.append(stream)
        stream.on_closed(lambda: self.ended.append(stream))

    def publish(self, payload: bytes) -> None:
        chunk = SharedChunk.of(payload)
        for stream in self.streams:
            stream.write_shared(chunk)


class Serving:
    def __init__(self, topic, limits=None, clock=None):
        self.server = HttpServer(topic, [TCPListener()], limits, clock, guard=None)
        self.host = StandaloneHost("streams")

    async def __aenter__(self):
        await self.host.__aenter__()
        await self.server.start(self.host)
        return self.server

    async def __aexit__(self, *exc):
        await self.server.stop()
        await self.host.__aexit__(None, None, None)


def url(server) -> str:
    host, port = server.addresses[0]
    return f"http://{host}:{port}"


def stuck_reader(server) -> socket.socket:
    """A subscriber that never reads, with a small receive buffer."""
    sock = socket.socket()
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    sock.connect(server.addresses[0])
    sock.sendall(GET)
    return sock


async def read_until(stream, end: bytes) -> bytes:
    data = b""
    while not data.endswith(end):
        piece = await stream.read()
        assert piece
        data += piece
    return data


@pytest.mark.slow
@pytest.mark.long(but_every=2)
async def test_a_thousand_readers_get_every_shared_chunk_in_order():
    count = min(1000, (raise_open_files(4096) - 200) // 2)
    topic = Topic()
    async with Serving(topic, Limits(connections=2000)) as server:
        client = HttpClient(url(server), limits=ClientLimits(connections=2000))
        readers = [await client.stream("GET", "/") for _ in range(count)]
        tasks_before = len(asyncio.all_tasks())
        expected = b""
        for number in range(20):
            topic.publish(payload := b'{"event":%d}\n' % number)
            expected += payload
            await SystemClock().sleep(0)
        topic.publish(b"END")
        assert len(asyncio.all_tasks()) == tasks_before
        received = [await read_until(reader, b"END") for reader in readers]
        assert set(received) == {expected + b"END"}
        for stream in topic.streams:
            stream.close()
        assert {await reader.read() for reader in readers} == {b""}
        await until(lambda: len(topic.ended) == count)
        await client.close()


async def test_writes_of_one_turn_leave_in_one_segment():
    topic = Topic()
    async with Serving(topic) as server:
        reader, writer = await asyncio.open_connection(*server.addresses[0])
        writer.write(GET)
        await reader.readuntil(b"\r\n\r\n")
        await until(lambda: topic.streams)
        for number in range(50):
            topic.streams[0].write(b"%d," % number)
        assert topic.streams[0].pending > 0
        data = await reader.read(100_000)
        assert data.endswith(b"3\r\n49,\r\n")
        await until(lambda: topic.streams[0].pending == 0)
        writer.transport.abort()


@pytest.mark.slow
async def test_a_reader_that_stops_is_aborted_and_others_are_not_disturbed():
    topic = Topic()
    async with Serving(topic, Limits(stream_pending_bytes=1_000_000)) as server:
        client = HttpClient(url(server))
        stuck = [stuck_reader(server) for _ in range(3)]
        await until(lambda: len(topic.streams) == 3)
        good = await client.stream("GET", "/")
        slow = set(topic.streams[:3])
        payload = b"x" * 50_000
        most_pending = 0
        for number in range(400):
            topic.publish(b"%06d" % number + payload)
            assert len(await read_until(good, payload)) == len(payload) + 6
            most_pending = max(most_pending, *(stream.pending for stream in slow))
        assert set(topic.ended) == slow
        assert most_pending < 2_000_000
        assert server.stats.overrun_streams == 3
        assert (await client.request("GET", "/ping")).body == b"pong"
        await good.close()
        await client.close()
        for sock in stuck:
            sock.close()


async def test_one_burst_of_any_size_is_delivered():
    topic = Topic()
    async with Serving(topic, Limits(stream_pending_bytes=1000)) as server:
        client = HttpClient(url(server))
        reader = await client.stream("GET", "/")
        topic.streams[0].write(b"x" * 8_000_000 + b"END")
        topic.streams[0].close()
        assert len(await read_until(reader, b"END")) == 8_000_003
        assert await reader.read() == b""
        await client.close()


async def test_drain_lets_a_writer_keep_pace():
    topic = Topic()
    async with Serving(topic, Limits(stream_pending_bytes=500_000)) as server:
        client = HttpClient(url(server))
        reader = await client.stream("GET", "/")

        async def write():
            for _ in range(200):
                topic.streams[0].write(b"y" * 100_000)
                await topic.streams[0].drain()
            topic.streams[0].close()

        async with asyncio.TaskGroup() as group:
            group.create_task(write())
            size = 0
            while piece := await reader.read():
                size += len(piece)
        assert size == 20_000_000
        await client.close()


async def test_drain_ends_when_the_reader_goes():
    topic = Topic()
    async with Serving(topic) as server:
        sock = stuck_reader(server)
        await until(lambda: topic.streams)
        topic.streams[0].write(b"z" * 8_000_000)
        draining = asyncio.get_running_loop().create_task(topic.streams[0].drain())
        await SystemClock().sleep(0.05)
        assert not draining.done()
        sock.close()
        await draining
        assert topic.streams[0].is_closed
        assert topic.streams[0].pending == 0


async def test_a_peer_without_progress_is_aborted():
    clock = VirtualClock()
    topic = Topic()
    async with Serving(topic, Limits(stall_seconds=30), clock) as server:
        sock = stuck_reader(server)
        await until(lambda: topic.streams)
        topic.streams[0].write(b"z" * 8_000_000)
        await SystemClock().sleep(0.1)
        for _ in range(20):
            await clock.advance(1)
        assert not topic.ended
        for _ in range(52):  # a late TCP window update counts as progress
            await clock.advance(1)
        await until(lambda: topic.ended)
        assert server.stats.stalled == 1
        sock.close()


@pytest.mark.slow
@pytest.mark.long(but_every=2)
async def test_a_quiet_stream_is_not_a_stalled_one():
    clock = VirtualClock()
    topic = Topic()
    async with Serving(topic, Limits(stall_seconds=30, idle_seconds=60), clock) as server:
        client = HttpClient(url(server))
        reader = await client.stream("GET", "/")
        for _ in range(50):
            await clock.advance(100)
        topic.publish(b"still here")
        assert await reader.read() == b"still here"
        await client.close()


async def test_a_failing_callback_concerns_nobody_else(caplog):
    topic = Topic()
    async with Serving(topic) as server:
        client = HttpClient(url(server))
        reader = await client.stream("GET", "/")
        topic.streams[0].on_closed(lambda: 1 / 0)
        topic.streams[0].on_closed(lambda: topic.ended.append("after"))
        await reader.close()
        await until(lambda: "after" in topic.ended)
        assert "ZeroDivisionError" in caplog.text
        assert (await client.request("GET", "/ping")).status == 200
        await client.close()


async def test_the_connection_serves_on_after_a_stream():
    topic = Topic()
    async with Serving(topic) as server:
        client = HttpClient(url(server))
        for number in range(3):
            reader = await client.stream("GET", "/")
            topic.streams[number].write(b"once")
            topic.streams[number].close()
            assert (await reader.read(), await reader.read()) == (b"once", b"")
        assert server.stats.accepted == 1
        await client.close()


class Entry:
    def __init__(self, wheel, due):
        self.slot = None
        self.due = due
        self.checked = []
        wheel.schedule(self, due)

    def check(self, now):
        self.checked.append(now)
        return self.due if self.due > now else float("inf")


def test_the_wheel_looks_at_each_entry_when_its_time_has_come():
    wheel = TimerWheel(0.5)
    entries = [Entry(wheel, due) for due in (0.2, 1.0, 1.1, 7.0, 300.0)]
    for tick in range(1, 700):
        wheel.advance(tick * 0.5)
    for entry in entries:
        assert len(entry.checked) == 1
        assert entry.due <= entry.checked[0] <= entry.due + 0.5


def test_the_wheel_follows_deadlines_that_move():
    wheel = TimerWheel(1.0)
    later, earlier, gone = Entry(wheel, 5.0), Entry(wheel, 50.0), Entry(wheel, 5.0)
    later.due = 20.0
    earlier.due = 3.0
    wheel.schedule(later, 20.0)
    wheel.schedule(earlier, 3.0)
    wheel.forget(gone)
    for tick in range(1, 100):
        wheel.advance(float(tick))
    assert later.checked[-1] == 20.0
    assert earlier.checked == [3.0]
    assert gone.checked == []
    wheel.schedule(gone, 1.0)
    wheel.advance(100.0)
    assert gone.checked == [100.0]


def test_the_wheel_lets_others_have_their_turn():
    wheel = TimerWheel(1.0)
    entries = [Entry(wheel, 3.0) for _ in range(120)]
    assert [wheel.advance(5.0, 50) for _ in range(4)] == [True, True, False, False]
    assert all(entry.checked == [5.0] for entry in entries)
