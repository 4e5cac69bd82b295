"""What a peer cannot make us keep: bounds that hold on every stream, however the input is cut or packed."""

import asyncio
import gzip
import socket
import sys
import tracemalloc

import pytest
import zstandard

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.wire.grpc import GrpcChannel, GrpcServer, Reflection, Services, frame
from sextant._shared.wire.grpc.compression import DecompressionError, codec
from sextant._shared.wire.grpc.deadlines import RESOLUTION, Deadlines
from sextant._shared.wire.http.accept import _counted_address
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.h2 import frames
from sextant._shared.wire.http.h2.fields import request_head
from sextant._shared.wire.http.messages import Response
from sextant._shared.wire.http.outbound import STALL_BYTES, WriteBuffer
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._shared.wire.limits import H2Limits, Limits
from tests.support.h2_text import Reader, frame_of
from tests.support.protobuf_fields import field
from tests.support.waits import until

PLAIN = b"abc" * 10_000


@pytest.mark.parametrize("encoding", [b"gzip", b"zstd"])
def test_packed_messages_must_be_whole_and_alone(encoding):
    coding = codec(encoding)
    packed = coding.compress(PLAIN)
    assert coding.decompress(packed, len(PLAIN)) == PLAIN
    for broken in (packed[:-1], packed[: len(packed) // 2], packed + b"x", packed + packed, b"x" * 50, b""):
        with pytest.raises(DecompressionError):
            coding.decompress(broken, 10**6)
    with pytest.raises(OverflowError):
        coding.decompress(packed, len(PLAIN) - 1)


@pytest.mark.slow
def test_bombs_are_not_inflated():
    """A bomb that says its size, one that does not, and one that lies."""
    zeros = b"\0" * 50_000_000
    silent = zstandard.ZstdCompressor(write_content_size=False).compress(zeros)
    for encoding, bomb in ((b"zstd", zstandard.compress(zeros)), (b"zstd", silent), (b"gzip", gzip.compress(zeros))):
        with pytest.raises(OverflowError):
            codec(encoding).decompress(bomb, 1000)
    liar = bytearray(zstandard.compress(b"a" * 300))
    liar[5:7] = b"\0\0"  # the content size of the frame
    with pytest.raises((DecompressionError, OverflowError)):
        codec(b"zstd").decompress(bytes(liar), 290)


def test_a_host_has_one_count_whatever_address_it_takes():
    assert _counted_address("") == _counted_address(("127.0.0.2", 1)) == _counted_address(("::1", 1, 0, 0)) == ""
    assert _counted_address(("::ffff:127.0.0.1", 1, 0, 0)) == ""
    assert _counted_address(("::ffff:10.0.0.1", 1, 0, 0)) == _counted_address(("10.0.0.1", 2)) == "10.0.0.1"
    assert _counted_address(("2001:db8::1", 1, 0, 0)) == _counted_address(("2001:db8::ffff:2", 1, 0, 0))
    assert _counted_address(("2001:db8::1", 1, 0, 0)) != _counted_address(("2001:db8:0:1::1", 1, 0, 0))
    assert _counted_address(("fe80::1%eth0", 1, 0, 2)) == "fe80::"


@pytest.mark.slow
async def test_deadlines_far_away_leave_nothing_behind():
    clock = SystemClock()
    deadlines = Deadlines(asyncio.get_running_loop(), clock)
    fired = []
    deadlines.add(clock.monotonic() + 0.02, lambda: fired.append("near"))
    for number in range(50_000):
        when = clock.monotonic() + 1e6 + number * RESOLUTION
        deadlines.remove(deadlines.add(when, fired.clear), fired.clear)
    assert len(deadlines._slots) < 5000
    assert len(deadlines._order) < 10_000
    await until(lambda: fired == ["near"])


@pytest.mark.slow
def test_nothing_large_is_remembered_of_a_request():
    fields = [(b":method", b"GET"), (b":scheme", b"http"), (b":path", b""), (b"x", b"y" * 20_000)]
    tracemalloc.start()
    for number in range(1000):
        fields[2] = (b":path", b"/%d" % number + b"x" * 20_000)
        request_head(fields)
    kept, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert kept < 1_000_000


async def test_a_reader_of_a_few_bytes_is_a_stalled_one():
    here, there = socket.socketpair()
    transport, _ = await asyncio.get_running_loop().create_connection(asyncio.Protocol, sock=here)
    outbound = WriteBuffer(transport, asyncio.get_running_loop())
    outbound.note_time(0.0)
    outbound.write(b"x" * 10_000_000)
    outbound.flush()
    assert not outbound.is_stalled(1.0, 30.0)
    for second in range(2, 31):
        there.recv(STALL_BYTES // 64)
        assert not outbound.is_stalled(second, 30.0)
    assert outbound.is_stalled(31.0, 30.0)
    transport.abort()
    there.close()


@pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")
async def test_a_reader_that_only_drains_the_kernels_buffer_is_not_stalled():
    with socket.create_server(("127.0.0.1", 0)) as listener, socket.socket() as there:
        there.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        there.connect(listener.getsockname())
        here, _ = listener.accept()
        here.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 200_000)
        transport, _ = await asyncio.get_running_loop().create_connection(asyncio.Protocol, sock=here)
        outbound = WriteBuffer(transport, asyncio.get_running_loop())
        outbound.write(b"x" * 2_000_000)
        outbound.flush()
        await until(lambda: not outbound.queued)
        there.settimeout(30)
        try:
            # The event loop does not run from here on, so the transport writes no more.
            with there.makefile("rb") as reader:
                for second in (0, 30, 60):
                    reader.read(32_768)
                    assert not outbound.is_stalled(second, 30.0)
            assert any(outbound.is_stalled(second, 30.0) for second in range(90, 900, 30))
        finally:
            transport.abort()


class GrpcAttacker:
    """Raw frames to a gRPC server."""

    def __init__(self, reader, writer):
        self.reader, self.writer = reader, writer
        self.text = Reader()

    @classmethod
    async def dial(cls, server):
        attacker = cls(*await asyncio.open_connection(*server.addresses[0]))
        attacker.writer.write(frame_of("preface") + frame_of("SETTINGS"))
        return attacker

    def call(self, number, path):
        fields = f":method=POST :scheme=http :authority=a :path={path} content-type=application/grpc"
        self.writer.write(frame_of(f"HEADERS {number} end_headers | {fields}"))

    def data(self, number, payload, *, end=False):
        self.writer.write(frames.frame(frames.DATA, frames.END_STREAM if end else 0, number, payload))

    async def until(self, start):
        async with asyncio.timeout(10):
            while True:
                head = await self.reader.readexactly(9)
                size = int.from_bytes(head[:3], "big")
                payload = await self.reader.readexactly(size)
                line = self.text.line(head[3], head[4], int.from_bytes(head[5:], "big"), payload)
                if line.startswith(start):
                    return line


@pytest.mark.slow
async def test_empty_messages_that_nobody_reads_hold_their_sender_back():
    calls = []

    async def deaf(call):
        calls.append(call)
        await asyncio.Event().wait()
        yield b""

    services = Services()
    services.stream_stream("/t.T/Deaf", deaf)
    async with StandaloneHost("grpc") as host:
        server = GrpcServer(services, [TCPListener()])
        await server.start(host)
        attacker = await GrpcAttacker.dial(server)
        attacker.call(1, "/t.T/Deaf")
        for _ in range(60):
            attacker.data(1, frame(b"") * 3200)
        await until(lambda: calls and calls[0]._stream.received == 60 * 16_000)
        assert calls[0]._stream.held_bytes > 55 * 16_000, "the peer gets no room back for what waits"
        attacker.writer.transport.abort()
        await server.stop()


async def test_incomplete_messages_of_all_streams_are_bounded():
    services = Services()
    services.unary("/t.T/Echo", lambda request, call: request[:3])
    limits = Limits(h2=H2Limits(incomplete_message_bytes=100_000))
    message = frame(b"x" * 50_000)
    async with StandaloneHost("grpc") as host:
        server = GrpcServer(services, [TCPListener()], limits)
        await server.start(host)
        attacker = await GrpcAttacker.dial(server)
        for number in range(1, 15, 2):
            attacker.call(number, "/t.T/Echo")
            attacker.data(number, message[:16_000])
        assert "grpc-status=8" in await attacker.until("HEADERS 13 end_stream")
        (connection,) = server._state.connections
        for number in range(3, 13, 2):
            attacker.writer.write(frame_of(f"RST_STREAM {number} | CANCEL"))
        await until(lambda: connection.incomplete_bytes == 16_000)
        for start in range(16_000, 50_005, 16_000):
            attacker.data(1, message[start : start + 16_000], end=start == 48_000)
        assert await attacker.until("HEADERS 1 end_stream") == "HEADERS 1 end_stream end_headers | grpc-status=0"
        assert connection.incomplete_bytes == 0
        attacker.writer.transport.abort()
        await server.stop()


async def test_proxies_of_the_environment_are_not_used(monkeypatch):
    async def handler(request):
        return Response(200, [], b"direct")

    for name in ("http_proxy", "HTTP_PROXY", "https_proxy", "ALL_PROXY", "grpc_proxy"):
        monkeypatch.setenv(name, "http://127.0.0.1:1")
    services = Services()
    services.unary("/t.T/Echo", lambda request, call: request)
    async with StandaloneHost("http") as host:
        server = HttpServer(handler, [TCPListener()], streams=services, guard=None)
        await server.start(host)
        address = "{}:{}".format(*server.addresses[0])
        for http2 in (False, True):
            client = HttpClient(f"http://{address}", http2=http2)
            assert (await client.request("GET", "/")).body == b"direct"
            await client.close()
        channel = GrpcChannel(address)
        assert await channel.unary("/t.T/Echo", b"direct") == b"direct"
        await channel.close()
        await server.stop()


async def test_who_reads_no_replies_gets_no_more_of_them():
    """Small questions, large answers: the reflection service is one."""
    services = Services()
    Reflection(services, [field(1, "big.proto") + field(2, "p" * 100_000)]).register()
    limits = Limits(h2=H2Limits(unsent_bytes=1_000_000))
    async with StandaloneHost("grpc") as host:
        server = GrpcServer(services, [TCPListener()], limits)
        await server.start(host)
        attacker = await GrpcAttacker.dial(server)
        attacker.call(1, "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo")
        question = frame(field(3, "big.proto"))
        await until(lambda: server.stats.h2_connections)
        waiting = []
        for _ in range(100):
            attacker.data(1, question)
            await SystemClock().sleep(0)
            waiting += [connection.core.sender.waiting for connection in server._state.connections]
        assert max(waiting) < 1_200_000
        (connection,) = server._state.connections
        await until(lambda: connection.core.streams[1].is_ending)
        attacker.writer.transport.abort()
        await server.stop()


async def test_a_body_behind_a_head_that_is_too_large_harms_nobody(caplog):
    async def handler(request):
        return Response(200, [], b"ok")

    async with StandaloneHost("http") as host:
        server = HttpServer(handler, [TCPListener()], guard=None)
        await server.start(host)
        attacker = await GrpcAttacker.dial(server)
        fields = ":method=POST :scheme=http :path=/ :authority=a"
        much = " ".join(f"a{number}=b" for number in range(300))
        attacker.writer.write(frame_of(f"HEADERS 1 end_headers | {fields} {much}") + frame_of("DATA 1 | abc"))
        assert ":status=431" in await attacker.until("HEADERS 1")
        attacker.writer.write(frame_of(f"HEADERS 3 end_headers end_stream | {fields}"))
        assert ":status=200" in await attacker.until("HEADERS 3")
        attacker.writer.transport.abort()
        await server.stop()
    assert not caplog.records
