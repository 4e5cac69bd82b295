"""WebSocket frames on the wire: fragments, control frames, closing, broken peers."""

import asyncio
import contextlib
import struct
import tracemalloc

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.wire.http.messages import Headers, WebSocketResponse
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._shared.wire.http.ws import (
    Closed,
    HandshakeError,
    WebSocketCore,
    accept_token,
    check_reply,
    check_request,
    new_key,
)
from sextant._shared.wire.limits import Limits
from tests.support.waits import until

KEY = "dGhlIHNhbXBsZSBub25jZQ=="
TEXT, BINARY, CONTINUATION, CLOSE, PING, PONG = 1, 2, 0, 8, 9, 10


def frame(opcode: int, payload: bytes = b"", *, fin: bool = True, masked: bool = True) -> bytes:
    head = bytes([opcode | (0x80 if fin else 0)])
    bit = 0x80 if masked else 0
    if len(payload) < 126:
        head += bytes([bit | len(payload)])
    elif len(payload) < 1 << 16:
        head += bytes([bit | 126]) + struct.pack("!H", len(payload))
    else:
        head += bytes([bit | 127]) + struct.pack("!Q", len(payload))
    return head + (b"\0\0\0\0" if masked else b"") + payload


async def read_frame(reader) -> tuple[int, bytes]:
    first, second = await reader.readexactly(2)
    size = second & 0x7F
    if size == 126:
        (size,) = struct.unpack("!H", await reader.readexactly(2))
    elif size == 127:
        (size,) = struct.unpack("!Q", await reader.readexactly(8))
    return first & 0x0F, await reader.readexactly(size)


class Echo:
    def __init__(self):
        self.ended = []
        self.open = []

    async def __call__(self, request):
        return WebSocketResponse(self.serve)

    async def serve(self, socket):
        self.open.append(socket)
        while (message := await socket.receive()) is not None:
            if message == "fail":
                raise RuntimeError("as asked")
            await socket.send(message)
        self.ended.append(socket.close_code)


@contextlib.asynccontextmanager
async def opened(echo, limits=None, early=b""):
    async with StandaloneHost("ws") as host:
        server = HttpServer(echo, [TCPListener()], limits, guard=None)
        await server.start(host)
        reader, writer = await asyncio.open_connection(*server.addresses[0])
        head = (
            f"GET / HTTP/1.1\r\nHost: a\r\nConnection: keep-alive, Upgrade\r\nUpgrade: WebSocket\r\n"
            f"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: {KEY}\r\n\r\n"
        )
        writer.write(head.encode() + early)
        try:
            async with asyncio.timeout(5):
                answer = await reader.readuntil(b"\r\n\r\n")
                assert answer.startswith(b"HTTP/1.1 101 ")
                assert b"sec-websocket-accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n" in answer
                yield reader, writer, server
        finally:
            writer.transport.abort()
            await server.stop()


async def test_fragments_are_joined_and_control_frames_may_come_between():
    async with opened(Echo()) as (reader, writer, _):
        writer.write(frame(TEXT, "Grüß".encode()[:3], fin=False))
        writer.write(frame(PING, b"alive?"))
        writer.write(frame(CONTINUATION, "Grüß".encode()[3:], fin=False))
        writer.write(frame(CONTINUATION, b" Gott"))
        assert await read_frame(reader) == (PONG, b"alive?")
        assert await read_frame(reader) == (TEXT, "Grüß Gott".encode())


async def test_frames_that_came_with_the_handshake():
    async with opened(Echo(), early=frame(BINARY, b"early")) as (reader, _, _):
        assert await read_frame(reader) == (BINARY, b"early")


async def test_closing_by_the_client():
    echo = Echo()
    async with opened(echo) as (reader, writer, _):
        writer.write(frame(CLOSE, struct.pack("!H", 4001) + b"enough"))
        assert await read_frame(reader) == (CLOSE, struct.pack("!H", 4001))
        assert await reader.read() == b""
        await until(lambda: echo.ended == [4001])


async def test_a_lost_connection_is_1006():
    echo = Echo()
    async with opened(echo) as (_, writer, _):
        await until(lambda: echo.open)
        writer.transport.abort()
        await until(lambda: echo.ended == [1006])


async def test_a_failing_handler_closes_with_1011(caplog):
    async with opened(Echo()) as (reader, writer, _):
        writer.write(frame(TEXT, b"fail"))
        opcode, payload = await read_frame(reader)
        assert (opcode, payload[:2]) == (CLOSE, struct.pack("!H", 1011))
        assert b"as asked" not in payload
        assert "as asked" in caplog.text


async def test_stop_closes_with_1001():
    async with opened(Echo()) as (reader, writer, server):
        writer.write(frame(TEXT, b"x"))
        await read_frame(reader)
        await server.stop()
        opcode, payload = await read_frame(reader)
        assert (opcode, payload[:2]) == (CLOSE, struct.pack("!H", 1001))


@pytest.mark.parametrize(
    ("data", "code"),
    [
        (frame(TEXT, b"\xff\xfe"), 1007),
        (frame(CONTINUATION, b"x"), 1002),
        (frame(TEXT, b"x", masked=False), 1002),
        (frame(3, b"x"), 1002),
        (frame(TEXT | 0x40, b"x"), 1002),
        (frame(PING, b"x" * 126), 1002),
        (frame(PING, b"x", fin=False), 1002),
        (frame(TEXT, b"a", fin=False) + frame(TEXT, b"b"), 1002),
        (frame(BINARY, b"x" * 5001), 1009),
        (frame(BINARY, b"x" * 3000, fin=False) + frame(CONTINUATION, b"x" * 3000), 1009),
        (frame(CLOSE, b"\x03"), 1002),
    ],
)
async def test_broken_frames(data, code):
    echo = Echo()
    async with opened(echo, Limits(websocket_message_bytes=5000)) as (reader, writer, _):
        writer.write(data)
        opcode, payload = await read_frame(reader)
        assert (opcode, struct.unpack("!H", payload[:2])[0]) == (CLOSE, code)
        await until(lambda: echo.ended)


@pytest.mark.parametrize(
    ("changed", "status"),
    [
        ({"Sec-WebSocket-Version": "8"}, 426),
        ({"Sec-WebSocket-Key": "short"}, 400),
        ({"Sec-WebSocket-Key": "!" * 24}, 400),
        ({"Sec-WebSocket-Key": ""}, 400),
    ],
)
def test_bad_handshakes(changed, status):
    fields = {"Sec-WebSocket-Version": "13", "Sec-WebSocket-Key": KEY, **changed}
    with pytest.raises(HandshakeError) as caught:
        check_request("GET", Headers(fields))
    assert caught.value.status == status


def test_handshake_of_the_specification():
    fields = {"Sec-WebSocket-Version": "13", "Sec-WebSocket-Key": KEY}
    assert check_request("GET", Headers(fields)) == accept_token(KEY) == "s3pPLMBiTxaQ9kYGzzhZRbK+xOo="
    with pytest.raises(HandshakeError):
        check_request("POST", Headers(fields))


@pytest.mark.slow
@given(st.lists(st.one_of(st.binary(max_size=300), st.text(max_size=300)), max_size=6), st.integers(1, 50))
def test_messages_survive_any_cut(messages, size):
    client = WebSocketCore(is_client=True, message_limit=10_000)
    server = WebSocketCore(is_client=False, message_limit=10_000)
    data = b"".join(client.send(message) for message in messages) + client.close(1000, "done")
    received = []
    for start in range(0, len(data), size):
        events, replies = server.receive(data[start : start + size])
        received += events
        client.receive(replies)
    assert received == [*messages, Closed(1000, "done")]
    assert client.is_closed
    assert server.is_closed


@pytest.mark.slow
@given(st.binary(max_size=100))
def test_garbage_is_a_close_at_worst(data):
    server = WebSocketCore(is_client=False, message_limit=1000)
    for _ in range(3):
        server.receive(data)


@pytest.mark.parametrize(
    ("changed", "message"),
    [
        ({}, ""),
        ({"sec-websocket-accept": "x"}, "wrong Sec-WebSocket-Accept"),
        ({"sec-websocket-extensions": "permessage-deflate"}, "an extension that was not offered"),
        ({"sec-websocket-protocol": "c"}, "'c' that was not offered"),
    ],
)
def test_replies_to_the_handshake(changed, message):
    key = new_key()
    headers = Headers({"sec-websocket-accept": accept_token(key), "sec-websocket-protocol": "b"} | changed)
    if not message:
        assert check_reply(key, ["a", "b"], headers) == "b"
        return
    with pytest.raises(HandshakeError, match=message):
        check_reply(key, ["a", "b"], headers)


def test_a_core_after_its_end():
    here, there = WebSocketCore(is_client=True, message_limit=10), WebSocketCore(is_client=False, message_limit=10)
    assert there.receive(here.ping(b"x") + here.pong(b"y")) == ([], b"\x8a\x01x")
    assert there.receive(here.close(1000, "\u00e9" * 100)) == ([Closed(1000, "\u00e9" * 61)], b"\x88\x02\x03\xe8")
    assert there.is_closed
    assert not there.may_send
    assert (there.ping(), there.pong(), there.close(1000, ""), there.receive(b"x")) == (b"", b"", b"", ([], b""))


@pytest.mark.slow
@pytest.mark.parametrize(("opcode", "expected"), [(TEXT, "ab" * 10_000), (BINARY, b"ab" * 10_000)])
@pytest.mark.long(but_every=2)
def test_a_message_in_very_many_fragments(opcode, expected):
    core = WebSocketCore(is_client=False, message_limit=20_000)
    pieces = [frame(opcode, fin=False), *[frame(CONTINUATION, b"ab", fin=False)] * 10_000, frame(CONTINUATION)]
    tracemalloc.start()
    assert core.receive(b"".join(pieces[:-1])) == ([], b"")
    kept, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert kept < 300_000
    assert core.receive(pieces[-1]) == ([expected], b"")
