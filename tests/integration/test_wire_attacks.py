"""Attackers on real sockets: each is ended with the code that names what it did, and its neighbour is served on."""

import asyncio
import contextlib
import resource

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.h2 import frames
from sextant._shared.wire.http.messages import Response, SharedChunk, StreamingResponse
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._shared.wire.limits import H2Limits, Limits, raise_open_files
from tests.support.effort import scaled
from tests.support.h2_text import Reader, frame_of
from tests.support.stalls import ignoring_stalls

GET = ":method=GET :scheme=http :path=/ :authority=a"
BIG = b"x" * 2_000_000
CLOCK = SystemClock()


class Application:
    def __init__(self):
        self.running = 0
        self.most_running = 0
        self.streams = []

    async def __call__(self, request):
        match request.path:
            case "/big":
                return Response(200, [], BIG)
            case "/watch":
                return StreamingResponse(self.streams.append)
            case "/slow":
                self.running += 1
                self.most_running = max(self.most_running, self.running)
                try:
                    await CLOCK.sleep(30)
                finally:
                    self.running -= 1
            case "/body":
                return Response(200, [], b"%d" % len(await request.body(1 << 30)))
        return Response(200, [], b"ok")


@contextlib.asynccontextmanager
async def serving(limits=None):
    application = Application()
    async with StandaloneHost("http") as host:
        server = HttpServer(application, [TCPListener()], limits, guard=None)
        server.application = application
        await server.start(host)
        try:
            yield server
        finally:
            await server.stop()


class Attacker:
    """A raw connection that reads frames as lines."""

    def __init__(self, reader, writer):
        self.reader = reader
        self.writer = writer
        self.text = Reader()
        self.lines = []

    @classmethod
    async def dial(cls, server, *lines, limit=2**20):
        attacker = cls(*await asyncio.open_connection(*server.addresses[0], limit=limit))
        attacker.send("preface", "SETTINGS", *lines)
        return attacker

    async def __aenter__(self):
        return self

    async def __aexit__(self, *exc):
        self.writer.transport.abort()

    def send(self, *lines):
        self.write(b"".join(frame_of(line) for line in lines))

    def write(self, data):
        with contextlib.suppress(ConnectionError):
            self.writer.write(data)

    async def write_slowly(self, pieces):
        """Write in batches: the attacker shares a loop with its victims here."""
        for start in range(0, len(pieces), 100):
            self.write(b"".join(pieces[start : start + 100]))
            await CLOCK.sleep(0)

    async def frame(self):
        head = await self.reader.readexactly(9)
        word, flags, number = frames.HEAD.unpack(head)
        payload = await self.reader.readexactly(word >> 8)
        line = self.text.line(word & 0xFF, flags, number, payload)
        self.lines.append(line)
        return line

    async def until(self, start, seconds=10.0):
        """Read until a frame's line begins with ``start``."""
        async with asyncio.timeout(seconds):
            while not (line := await self.frame()).startswith(start):
                pass
        return line

    async def the_end(self, seconds=10.0):
        """Read to the end of the connection; return the lines."""
        async with asyncio.timeout(seconds):
            with contextlib.suppress(asyncio.IncompleteReadError, ConnectionError):
                while True:
                    await self.frame()
        return self.lines


@contextlib.asynccontextmanager
async def neighbour(server):
    """A well-behaved client meanwhile: everything it asks is answered. How fast, ``python -m bench attacks`` tells."""
    host, port = server.addresses[0]
    client = HttpClient(f"http://{host}:{port}", http2=True)
    done = asyncio.Event()

    async def ask():
        while not done.is_set():
            assert (await client.request("GET", "/", timeout_seconds=10)).status == 200

    async with asyncio.TaskGroup() as group:
        group.create_task(ask())
        try:
            yield
        finally:
            done.set()
    await client.close()


async def test_rapid_reset():
    slow = frame_of(f"HEADERS 1 end_headers end_stream | {GET.replace(':path=/', ':path=/slow')}")[9:]
    attack = [
        frames.headers(number, slow, end=True) + frames.rst_stream(number, frames.ErrorCode.CANCEL)
        for number in range(1, 20_001, 2)
    ]
    async with serving() as server, neighbour(server):
        async with await Attacker.dial(server) as attacker:
            await attacker.write_slowly(attack)
            assert "ENHANCE_YOUR_CALM" in (await attacker.the_end())[-1]
        assert server.stats.abuses == {"rapid_reset": 1}
        assert server.application.running == 0
        assert server.application.most_running <= 250


async def test_resets_that_the_server_is_made_to_send():
    block = frame_of(f"HEADERS 1 end_headers | {GET}")[9:]
    attack = [
        frames.headers(number, block, end=False) + frames.window_update(number, 0) for number in range(1, 2001, 2)
    ]
    async with serving() as server, neighbour(server), await Attacker.dial(server) as attacker:
        await attacker.write_slowly(attack)
        assert "ENHANCE_YOUR_CALM" in (await attacker.the_end())[-1]
        assert server.stats.abuses == {"rapid_reset": 1}


async def test_continuation_flood():
    attack = [frame_of("CONTINUATION 1 | a=b")] * 10_000
    async with serving() as server, neighbour(server), await Attacker.dial(server) as attacker:
        attacker.send(f"HEADERS 1 | {GET}")
        await attacker.write_slowly(attack)
        assert "ENHANCE_YOUR_CALM" in (await attacker.the_end())[-1]
        assert server.stats.abuses == {"continuation_flood": 1}


@pytest.mark.parametrize(
    ("line", "name"),
    [
        ("PING | 12345678", "ping_flood"),
        ("SETTINGS | INITIAL_WINDOW_SIZE=65535", "settings_flood"),
        ("PRIORITY 3 | hex 0000000000", "idle_frames"),
        ("0x55 | abc", "idle_frames"),
        ("WINDOW_UPDATE | 1", "idle_frames"),
        ("SETTINGS ack", "idle_frames"),
        ("PING ack | 12345678", "idle_frames"),
    ],
)
async def test_floods(line, name):
    async with serving() as server, neighbour(server), await Attacker.dial(server) as attacker:
        flood = frame_of(line) * 1000
        for _ in range(20):
            attacker.write(flood)
            await CLOCK.sleep(0)
        assert "ENHANCE_YOUR_CALM" in (await attacker.the_end())[-1]
        assert server.stats.abuses == {name: 1}


async def test_header_bomb():
    async with serving() as server, await Attacker.dial(server) as attacker:
        entry = bytes.fromhex("4001617f811e") + b"v" * 3968
        attacker.write(frames.frame(frames.HEADERS, 4, 1, entry + b"\xbe" * 10_000))
        assert "ENHANCE_YOUR_CALM" in (await attacker.the_end())[-1]
        assert server.stats.abuses == {"header_bomb": 1}


async def test_one_byte_window_drip_ends():
    drip = "SETTINGS | INITIAL_WINDOW_SIZE=1"
    async with serving() as server, neighbour(server), await Attacker.dial(server, drip) as attacker:
        attacker.send(f"HEADERS 1 end_headers end_stream | {GET.replace(':path=/', ':path=/big')}")
        await attacker.until("DATA 1")
        for _ in range(300):
            for _ in range(10):
                attacker.send("WINDOW_UPDATE 1 | 1")
            await CLOCK.sleep(0)
        assert "ENHANCE_YOUR_CALM" in (await attacker.the_end())[-1]


@ignoring_stalls
async def test_slow_drip_and_no_window_at_all_lose_their_stream():
    limits = Limits(stall_seconds=0.6, resolution_seconds=0.05)
    async with serving(limits) as server, await Attacker.dial(server) as attacker:
        attacker.send("SETTINGS | INITIAL_WINDOW_SIZE=10")
        for number in (1, 3):
            attacker.send(f"HEADERS {number} end_headers end_stream | {GET.replace(':path=/', ':path=/big')}")

        async def drip():
            while True:
                attacker.send("WINDOW_UPDATE 3 | 10")
                await CLOCK.sleep(0.05)

        task = asyncio.create_task(drip())
        found = {(await attacker.until("RST_STREAM")), (await attacker.until("RST_STREAM"))}
        task.cancel()
        assert found == {"RST_STREAM 1 | CANCEL", "RST_STREAM 3 | CANCEL"}
        assert server.stats.stalled == 2
        attacker.send(f"HEADERS 5 end_headers end_stream | {GET}")
        await attacker.until("DATA 5")


@ignoring_stalls
async def test_a_peer_that_reads_nothing_is_dropped_and_bounded():
    limits = Limits(stall_seconds=0.6, resolution_seconds=0.05)
    async with serving(limits) as server, neighbour(server):
        window = "SETTINGS | INITIAL_WINDOW_SIZE=2147483647"
        async with await Attacker.dial(server, window, "WINDOW_UPDATE | 2000000000", limit=1024) as attacker:
            for number in range(1, 101, 2):
                attacker.send(f"HEADERS {number} end_headers end_stream | {GET.replace(':path=/', ':path=/big')}")
            async with asyncio.timeout(10):
                while server.stats.stalled == 0:
                    await CLOCK.sleep(0.05)


@pytest.mark.parametrize(
    "data",
    [
        b"",
        frames.PREFACE[:10],
        frames.PREFACE,
        frames.PREFACE + frame_of("SETTINGS") + frame_of(f"HEADERS 1 | {GET}"),
    ],
    ids=["nothing", "half a preface", "no settings", "half a header block"],
)
@ignoring_stalls
async def test_slowloris(data):
    limits = Limits(header_seconds=0.4, resolution_seconds=0.05)
    async with serving(limits) as server, neighbour(server):
        attacker = Attacker(*await asyncio.open_connection(*server.addresses[0]))
        async with attacker:
            attacker.write(data)
            async with asyncio.timeout(5):
                await attacker.reader.read(10**6)
                with contextlib.suppress(ConnectionError):
                    while await attacker.reader.read(10**6):
                        pass
            assert server.stats.timeouts == 1
            assert server.stats.abuses == ({"slow_headers": 1} if data else {})


@ignoring_stalls
async def test_slow_bodies_are_408():
    limits = Limits(body_seconds=0.4, resolution_seconds=0.05)
    async with serving(limits) as server, await Attacker.dial(server) as attacker:
        body = GET.replace(":path=/", ":path=/body").replace("GET", "POST")
        attacker.send(f"HEADERS 1 end_headers | {body}", "DATA 1 | abc")
        assert ":status=408" in await attacker.until("HEADERS 1")
        attacker.send(f"HEADERS 3 end_headers end_stream | {GET}")
        assert ":status=200" in await attacker.until("HEADERS 3")


@ignoring_stalls
async def test_a_dead_peer_is_noticed():
    limits = Limits(
        h2=H2Limits(keepalive_seconds=0.3, keepalive_timeout_seconds=0.3), resolution_seconds=0.05, stall_seconds=0.3
    )
    async with serving(limits) as server, await Attacker.dial(server) as attacker:
        await attacker.until("PING")
        attacker.send("PING ack | sextant?")
        await attacker.until("PING")
        lines = await attacker.the_end()
        assert not any(line.startswith("GOAWAY") for line in lines)


@ignoring_stalls
async def test_idle_connections_are_closed_in_order():
    async with (
        serving(Limits(idle_seconds=0.4, resolution_seconds=0.05)) as server,
        await Attacker.dial(server) as attacker,
    ):
        assert (await attacker.the_end())[-1] == "GOAWAY | 0 NO_ERROR"


@ignoring_stalls
async def test_old_connections_are_ended_in_order():
    limits = Limits(h2=H2Limits(max_age_seconds=0.4), resolution_seconds=0.05)
    async with serving(limits) as server, await Attacker.dial(server) as attacker:
        attacker.send(f"HEADERS 1 end_headers end_stream | {GET.replace(':path=/', ':path=/watch')}")
        await attacker.until("GOAWAY | 2147483647 NO_ERROR")
        attacker.send("PING ack | draining")
        assert "GOAWAY | 1 NO_ERROR" in await attacker.the_end()


@ignoring_stalls
async def test_slow_watchers_cost_only_themselves():
    limits = Limits(stream_pending_bytes=200_000)
    async with serving(limits) as server:
        host, port = server.addresses[0]
        client = HttpClient(f"http://{host}:{port}", http2=True)
        watches = [await client.stream("GET", "/watch") for _ in range(100)]
        async with await Attacker.dial(server) as attacker:
            for number in range(1, 21, 2):
                attacker.send(f"HEADERS {number} end_headers end_stream | {GET.replace(':path=/', ':path=/watch')}")
            async with asyncio.timeout(5):
                while len(server.application.streams) < 110:
                    await CLOCK.sleep(0.01)
            chunk = SharedChunk.of(b"e" * 10_000)
            counts = [0] * len(watches)

            async def read(index):
                while counts[index] < 60 * 10_000:
                    counts[index] += len(await watches[index].read())

            async def write():
                for _ in range(60):
                    for stream in server.application.streams:
                        stream.write_shared(chunk)
                    await CLOCK.sleep(0.005)

            async with asyncio.timeout(20):
                await asyncio.gather(write(), *(read(index) for index in range(len(watches))))
            assert set(counts) == {600_000}
            assert server.stats.overrun_streams == 10
            assert sum(not stream.is_closed for stream in server.application.streams) == 100
        await client.close()


@pytest.mark.slow
async def test_many_idle_connections_leave_the_others_alone():
    """Both ends are in this process. ``SEXTANT_EFFORT`` asks for more, as far as open files allow."""
    files = raise_open_files(25_000)
    count = min(scaled(1000), (files - 500) // 2)
    limits = Limits(connections=20_000)
    async with serving(limits) as server:
        host, port = server.addresses[0]
        opening = frame_of("preface") + frame_of("SETTINGS")
        transports = []
        before = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
        loop = asyncio.get_running_loop()
        for batch in _batches(count):
            made = await asyncio.gather(*(loop.create_connection(asyncio.Protocol, host, port) for _ in batch))
            for transport, _ in made:
                transport.write(opening)
                transports.append(transport)
        client = HttpClient(f"http://{host}:{port}", http2=True)
        async with asyncio.timeout(20):
            while server.stats.h2_connections < count:
                await CLOCK.sleep(0.05)
        for _ in range(100):
            assert (await client.request("GET", "/", timeout_seconds=10)).status == 200
        assert server.stats.refused == 0
        assert server.stats.accepted == count + 1
        grown = (resource.getrusage(resource.RUSAGE_SELF).ru_maxrss - before) / count
        assert grown < 24, f"{grown:.1f} KiB per connection, both ends"
        await client.close()
        for transport in transports:
            transport.abort()


def _batches(count):
    for start in range(0, count, 200):
        yield range(start, min(start + 200, count))
