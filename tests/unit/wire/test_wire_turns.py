"""One peer's input waits for the others: requests, resets and lost connections take several turns of the loop."""

import asyncio
import contextlib
import random
from collections import Counter

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.wire.http.dispatch import send_pieces
from sextant._shared.wire.http.h2 import frames
from sextant._shared.wire.http.messages import Response
from sextant._shared.wire.http.server import HttpServer, TCPListener
from tests.support.h2_text import Player, describe, frame_of

CLOCK = SystemClock()
GET = ":method=GET :scheme=http :path=/ :authority=a"
POST = ":method=POST :scheme=http :path=/ :authority=a"
MOST = 16
"""Requests begun, or ended from outside, in one turn."""
STREAMS = range(1, 201, 2)
START = frames.PREFACE + frame_of("SETTINGS")
REQUESTS = b"".join(frame_of(f"HEADERS {number} end_headers end_stream | {GET}") for number in STREAMS)
RESETS = b"".join(frame_of(f"RST_STREAM {number} | CANCEL") for number in STREAMS)


def player() -> Player:
    made = Player()
    made.receive(START)
    return made


def test_requests_are_read_in_shares():
    peer = player()
    found = []
    data = REQUESTS
    while data or peer.core.is_behind:
        share = peer.receive(data)
        assert 0 < len(share) <= MOST
        found += share
        data = b""
    assert [describe(event) for event in found] == [f"request {number} end GET /" for number in STREAMS]
    assert peer.receive(b"") == []


@pytest.mark.parametrize("seed", range(20))
def test_input_that_arrives_meanwhile_keeps_its_place(seed):
    rng = random.Random(seed)
    uploads = [
        frame_of(f"HEADERS {number} end_headers | {POST}")
        + frame_of(f"DATA {number} | {number}") * 5
        + frame_of(f"DATA {number} end_stream | 9000 bytes")
        for number in STREAMS
    ]
    data = b"".join(uploads)
    apart, together = player(), player()
    expected = [describe(event) for upload in uploads for event in apart.receive(upload)]
    found = []
    while data or together.core.is_behind:
        cut = rng.choice([0, 1, 100, 20_000, 300_000])
        found += together.receive(data[:cut])
        data = data[cut:]
    assert [describe(event) for event in found] == expected


def test_a_broken_connection_has_nothing_left_to_read():
    peer = player()
    assert describe(peer.receive(frame_of("DATA 0 | x") + REQUESTS)[-1]).startswith("failed")
    assert not peer.core.is_behind
    peer = player()
    peer.receive(REQUESTS)
    assert peer.core.is_behind
    peer.core.fail(frames.ErrorCode.ENHANCE_YOUR_CALM, "enough")
    assert not peer.core.is_behind
    assert peer.receive(REQUESTS) == []


class Turns:
    """A handler that notes in which turn of the loop each request began and was cancelled."""

    def __init__(self) -> None:
        self.now = 0
        self.begun: list[int] = []
        self.cancelled: list[int] = []
        self.is_over = False
        self._tick()

    def _tick(self) -> None:
        self.now += 1
        if not self.is_over:
            asyncio.get_running_loop().call_soon(self._tick)

    async def __call__(self, request):
        self.begun.append(self.now)
        if request.path == "/":
            try:
                await asyncio.Event().wait()
            except asyncio.CancelledError:
                self.cancelled.append(self.now)
                raise
        return Response(200, [], b"ok")


@contextlib.asynccontextmanager
async def serving():
    turns = Turns()
    async with StandaloneHost("http") as host:
        server = HttpServer(turns, [TCPListener()], guard=None)
        await server.start(host)
        try:
            yield server, turns
        finally:
            await server.stop()
            turns.is_over = True


async def all_of(turns: list[int]) -> None:
    async with asyncio.timeout(10):
        while len(turns) < len(STREAMS):
            await CLOCK.sleep(0.001)


@pytest.mark.parametrize("end", ["reset", "dropped", "broken"])
async def test_many_handlers_begin_and_end_over_several_turns(end):
    async with serving() as (server, turns):
        _, writer = await asyncio.open_connection(*server.addresses[0])
        writer.write(START + REQUESTS)
        await all_of(turns.begun)
        assert max(Counter(turns.begun).values()) <= MOST
        match end:
            case "reset":
                writer.write(RESETS)
            case "dropped":
                writer.transport.abort()
            case "broken":
                writer.write(frame_of("DATA 0 | x"))
        await all_of(turns.cancelled)
        assert max(Counter(turns.cancelled).values()) <= MOST
        writer.transport.abort()


@pytest.mark.slow
async def test_a_server_stops_when_all_lost_streams_are_told():
    async with serving() as (server, turns):
        _, writer = await asyncio.open_connection(*server.addresses[0])
        writer.write(START + REQUESTS)
        await all_of(turns.begun)
        writer.transport.abort()
        while not turns.cancelled:
            await CLOCK.sleep(0)
        await server.stop()
        assert len(turns.cancelled) == len(STREAMS)


@pytest.mark.slow
async def test_reading_goes_on_after_a_large_read():
    async with serving() as (server, turns):
        reader, writer = await asyncio.open_connection(*server.addresses[0])
        quick = GET.replace(":path=/", ":path=/quick")
        for start in range(1, 4000, 400):
            writer.write(START if start == 1 else b"")
            block = frame_of(f"HEADERS 1 end_headers end_stream | {quick}")[9:]
            writer.write(b"".join(frames.headers(number, block, end=True) for number in range(start, start + 400, 2)))
            async with asyncio.timeout(10):
                while len(turns.begun) < (start + 399) // 2:
                    await reader.read(1 << 16)
        writer.transport.abort()


async def test_a_body_that_never_waits_ends_when_its_connection_is_lost():
    async def body():
        for _ in range(1000):
            yield bytes(1 << 16)

    async def write_to_a_broken_socket(piece):
        written.append(len(piece))
        asyncio.get_running_loop().call_soon(sending.cancel)

    written = []
    sending = asyncio.create_task(send_pieces(body(), None, write_to_a_broken_socket))
    with pytest.raises(asyncio.CancelledError):
        await sending
    assert sum(written) == 1 << 20
