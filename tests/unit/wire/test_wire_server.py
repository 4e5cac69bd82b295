"""The server over real sockets: requests one after another, slow and broken peers, disconnects, limits, stop."""

import asyncio
import contextlib
import logging
import socket
import stat
import struct
from pathlib import Path

import pytest

from sextant._shared.foundation.clock import SystemClock, VirtualClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.wire.http.abort import ReplyAbortedError
from sextant._shared.wire.http.h2.frames import PREFACE
from sextant._shared.wire.http.messages import Response, StreamingResponse
from sextant._shared.wire.http.server import HttpServer, TCPListener, UnixListener
from sextant._shared.wire.limits import HeadLimits, Limits
from tests.support.waits import until

GET = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n"


@contextlib.asynccontextmanager
async def serving(handler, limits=None, clock=None, listener=None):
    async with StandaloneHost("http") as host:
        server = HttpServer(handler, [listener or TCPListener()], limits, clock, guard=None)
        await server.start(host)
        try:
            yield server
        finally:
            await server.stop()


class Wire:
    """A peer that sends what it likes and reads what comes."""

    def __init__(self, reader, writer):
        self.reader = reader
        self.writer = writer

    async def __aenter__(self):
        return self

    async def __aexit__(self, *exc):
        self.writer.transport.abort()

    def send(self, data: bytes) -> None:
        self.writer.write(data)

    async def reply(self, *, has_body=True):
        """Read one reply: status, headers, body (by Content-Length)."""
        async with asyncio.timeout(5):
            head = (await self.reader.readuntil(b"\r\n\r\n")).decode().split("\r\n")
            headers = dict(line.split(": ", 1) for line in head[1:-2])
            body = await self.reader.readexactly(int(headers.get("content-length", 0))) if has_body else b""
            return int(head[0].split()[1]), headers, body

    async def rest(self) -> bytes:
        async with asyncio.timeout(5):
            with contextlib.suppress(ConnectionResetError):
                return await self.reader.read()
            return b"<reset>"


async def dial(server) -> Wire:
    address = server.addresses[0]
    if isinstance(address, str):
        return Wire(*await asyncio.open_unix_connection(address))
    return Wire(*await asyncio.open_connection(*address))


async def passes(clock: VirtualClock, seconds: float) -> None:
    """Let virtual time pass, with real I/O in between."""
    for _ in range(4):
        await SystemClock().sleep(0.01)
    await clock.advance(seconds)
    for _ in range(4):
        await SystemClock().sleep(0.01)


async def hello(request) -> Response:
    return Response(200, [], f"{request.method} {request.path}".encode())


async def read_all(request) -> Response:
    return Response(200, [], b"%d" % len(await request.body(10_000_000)))


async def test_keep_alive_and_pipelining_answer_in_order():
    async def handler(request):
        await SystemClock().sleep(0.02 if request.path == "/0" else 0)
        return await hello(request)

    async with serving(handler) as server, await dial(server) as wire:
        wire.send(b"".join(b"GET /%d HTTP/1.1\r\nHost: a\r\n\r\n" % n for n in range(20)))
        assert [(await wire.reply())[2] for _ in range(20)] == [b"GET /%d" % n for n in range(20)]
        assert server.stats.requests == 20
        assert server.stats.accepted == 1


async def test_pipelined_requests_beyond_the_read_ahead_stay_in_the_kernel():
    release = asyncio.Event()
    running = []

    async def handler(request):
        running.append(request.path)
        await release.wait()
        return Response()

    async with serving(handler, Limits(read_ahead_bytes=4096)) as server, await dial(server) as wire:
        flood = b"GET /x HTTP/1.1\r\nHost: a\r\n\r\n" * 400_000
        wire.send(flood)
        await until(lambda: running)
        await SystemClock().sleep(0.1)
        assert running == ["/x"]
        assert wire.writer.transport.get_write_buffer_size() > 1_000_000
        release.set()
        await wire.reply()
        await until(lambda: len(running) > 100)


async def test_http10_closes_and_keeps_when_asked():
    async with serving(hello) as server:
        async with await dial(server) as wire:
            wire.send(b"GET / HTTP/1.0\r\n\r\n")
            status, headers, _ = await wire.reply()
            assert (status, headers["connection"], await wire.rest()) == (200, "close", b"")
        async with await dial(server) as wire:
            for _ in range(2):
                wire.send(b"GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n")
                assert (await wire.reply())[1]["connection"] == "keep-alive"


async def test_http10_gets_streams_without_chunks():
    def start(stream):
        stream.write(b"one,")
        stream.write(b"two")
        stream.close()

    async def handler(request):
        return StreamingResponse(start)

    async with serving(handler) as server, await dial(server) as wire:
        wire.send(b"GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n")
        assert (await wire.rest()).endswith(b"connection: close\r\n\r\none,two")


@pytest.mark.parametrize("told", [True, False])
async def test_connection_close_ends_the_connection(told):
    async def handler(request):
        return Response(200, [] if told else [("connection", "close")], b"bye")

    async with serving(handler) as server, await dial(server) as wire:
        wire.send(b"GET / HTTP/1.1\r\nHost: a\r\n" + (b"Connection: close\r\n\r\n" if told else b"\r\n"))
        _, headers, body = await wire.reply()
        assert (headers["connection"], body, await wire.rest()) == ("close", b"bye", b"")


async def test_continue_is_sent_when_the_handler_wants_the_body():
    async def handler(request):
        return await (read_all if request.path == "/read" else hello)(request)

    async with serving(handler) as server:
        async with await dial(server) as wire:
            wire.send(b"POST /read HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\nExpect: 100-continue\r\n\r\n")
            assert (await wire.reply())[0] == 100
            wire.send(b"ok")
            assert (await wire.reply())[::2] == (200, b"2")
            wire.send(GET)
            assert (await wire.reply())[0] == 200
        async with await dial(server) as wire:
            wire.send(b"POST /skip HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\nExpect: 100-continue\r\n\r\n")
            status, headers, _ = await wire.reply()
            assert (status, headers["connection"], await wire.rest()) == (200, "close", b"")


async def test_unread_bodies_are_discarded_within_bounds():
    async with serving(hello, Limits(discarded_body_bytes=10_000)) as server:
        async with await dial(server) as wire:
            wire.send(b"POST /1 HTTP/1.1\r\nHost: a\r\nContent-Length: 9000\r\n\r\n" + b"x" * 9000 + GET)
            assert [(await wire.reply())[2], (await wire.reply())[2]] == [b"POST /1", b"GET /"]
        async with await dial(server) as wire:
            wire.send(b"POST /2 HTTP/1.1\r\nHost: a\r\nContent-Length: 90000\r\n\r\n" + b"x" * 90000 + GET)
            _, headers, body = await wire.reply()
            assert (headers.get("connection"), body) == ("close", b"POST /2")  # or the next request would be lost
            assert await wire.rest() == b""


async def test_a_large_upload_that_is_refused_can_read_why():
    async def handler(request):
        return Response(200, [], await request.body(1000))

    async with serving(handler) as server, await dial(server) as wire:
        wire.send(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 20000000\r\n\r\n" + b"x" * 20_000_000)
        status, headers, _ = await wire.reply()
        assert (status, headers["connection"]) == (413, "close")
        assert await wire.rest() == b""


@pytest.mark.slow
async def test_a_reader_that_stops_in_the_body_stops_the_upload():
    release = asyncio.Event()

    async def handler(request):
        async for _ in request.body_stream:
            await release.wait()
        return Response()

    async with serving(handler) as server, await dial(server) as wire:
        wire.send(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 30000000\r\n\r\n" + b"x" * 30_000_000)
        await SystemClock().sleep(0.2)
        assert wire.writer.transport.get_write_buffer_size() > 5_000_000
        release.set()
        assert (await wire.reply())[0] == 200


BROKEN = {
    "TLS to a plain port": b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + bytes(500),
    "garbage": b"\x00\xff\x00\xffGARBAGE\r\n\r\n",
    "SSH": b"SSH-2.0-OpenSSH_9.9\r\n",
    "smuggling": (
        b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 4\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\nGET /admin "
        b"HTTP/1.1\r\nHost: a\r\n\r\n"
    ),
    "two lengths": b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\nContent-Length: 44\r\n\r\n" + GET,
    "no host": b"GET / HTTP/1.1\r\n\r\n" + GET,
}


@pytest.mark.parametrize("name", BROKEN)
async def test_broken_input_is_answered_400_once_and_nothing_behind_it_runs(name):
    async with serving(hello) as server, await dial(server) as good, await dial(server) as bad:
        bad.send(BROKEN[name])
        data = await bad.rest()
        assert data.startswith(b"HTTP/1.1 400 ")
        assert b"\r\nconnection: close\r\n" in data
        assert data.count(b"HTTP/1.1") == 1
        assert (server.stats.requests, server.stats.protocol_errors) == (0, 1)
        good.send(GET)
        assert (await good.reply())[0] == 200


async def test_broken_body_is_400_and_close():
    async with serving(read_all) as server, await dial(server) as wire:
        wire.send(b"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\nZ\r\n" + GET)
        status, headers, body = await wire.reply()
        assert (status, headers["connection"], body) == (400, "close", b"invalid chunk size\n")
        assert await wire.rest() == b""


async def test_head_limits():
    async with serving(hello, Limits(head=HeadLimits(target_bytes=50, head_bytes=500, fields=5))) as server:
        for data, status in [
            (b"GET /" + b"a" * 60 + b" HTTP/1.1\r\nHost: a\r\n\r\n", 414),
            (b"GET / HTTP/1.1\r\nHost: a\r\n" + b"A: b\r\n" * 5 + b"\r\n", 431),
            (b"GET / HTTP/1.1\r\nHost: a\r\nA: " + b"b" * 500, 431),
        ]:
            async with await dial(server) as wire:
                wire.send(data)
                assert (await wire.reply())[0] == status
                assert await wire.rest() == b""


async def test_slow_head_is_408_and_disturbs_nobody():
    clock = VirtualClock()
    async with serving(hello, Limits(header_seconds=10), clock) as server, await dial(server) as good:
        async with await dial(server) as slow, await dial(server) as mute:
            slow.send(b"GET / HTTP/1.1\r\n")
            for _ in range(9):
                await passes(clock, 1)
                slow.send(b"X: a\r\n")
                good.send(GET)
                assert (await good.reply())[0] == 200
            await passes(clock, 2)
            assert (await slow.reply())[0] == 408
            assert await slow.rest() == b""
            assert await mute.rest() == b""
        good.send(GET)
        assert (await good.reply())[0] == 200
        assert server.stats.timeouts >= 2


@pytest.mark.slow
async def test_idle_connections_end():
    clock = VirtualClock()
    async with serving(hello, Limits(idle_seconds=100), clock) as server, await dial(server) as wire:
        for _ in range(3):
            wire.send(GET)
            assert (await wire.reply())[0] == 200
            await passes(clock, 60)
        await passes(clock, 41)
        assert await wire.rest() == b""


async def test_slow_body_is_408():
    clock = VirtualClock()
    async with serving(read_all, Limits(body_seconds=10), clock) as server, await dial(server) as wire:
        wire.send(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 1000\r\n\r\n")
        for _ in range(9):
            await passes(clock, 1)
            wire.send(b"x")
        await passes(clock, 2)
        assert (await wire.reply())[0] == 408
        assert await wire.rest() == b""


async def test_a_body_at_a_fair_rate_has_all_the_time_it_needs():
    clock = VirtualClock()
    async with serving(read_all, Limits(body_seconds=3), clock) as server, await dial(server) as wire:
        wire.send(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 40960\r\n\r\n")
        for _ in range(10):
            await passes(clock, 2)
            wire.send(b"x" * 4096)
        assert (await wire.reply())[::2] == (200, b"40960")


@pytest.mark.slow
async def test_a_handler_that_is_slow_to_read_does_not_time_its_peer_out():
    clock = VirtualClock()
    release = asyncio.Event()

    async def handler(request):
        await release.wait()
        return await read_all(request)

    async with serving(handler, Limits(body_seconds=3, header_seconds=3), clock) as server, await dial(server) as wire:
        wire.send(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 3\r\n\r\nabc")
        await passes(clock, 1000)
        release.set()
        assert (await wire.reply())[::2] == (200, b"3")


@pytest.mark.parametrize("how", ["fin", "reset"])
async def test_disconnect_cancels_the_handler(how):
    started, cancelled = asyncio.Event(), asyncio.Event()

    async def handler(request):
        started.set()
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            cancelled.set()
            raise
        return Response()

    async with serving(handler) as server, await dial(server) as wire:
        wire.send(GET)
        await started.wait()
        if how == "reset":
            sock = wire.writer.get_extra_info("socket")
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        wire.writer.transport.abort()
        async with asyncio.timeout(5):
            await cancelled.wait()


async def test_disconnect_in_the_body_cancels_the_handler():
    cancelled = asyncio.Event()

    async def handler(request):
        try:
            await request.body(1000)
        except asyncio.CancelledError:
            cancelled.set()
            raise
        return Response()

    async with serving(handler) as server, await dial(server) as wire:
        wire.send(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 100\r\n\r\nabc")
        await until(lambda: server.stats.requests)
        wire.writer.transport.abort()
        async with asyncio.timeout(5):
            await cancelled.wait()


async def test_disconnect_in_the_reply_closes_its_iterator():
    closed = asyncio.Event()

    async def body():
        try:
            while True:
                yield b"x" * 100_000
        finally:
            closed.set()

    async def handler(request):
        return Response(200, [], body())

    async with serving(handler) as server, await dial(server) as wire:
        wire.send(GET)
        await wire.reader.readexactly(1000)
        wire.writer.transport.abort()
        async with asyncio.timeout(5):
            await closed.wait()


class SpoiledError(Exception):
    """Raised by handlers here."""


@pytest.mark.parametrize(
    "reply",
    [
        Response(200, [("x", "a\r\nb: c")], b""),
        Response(42, [], b""),
        Response(101, [], b""),
        StreamingResponse(lambda stream: stream.write(b"x") or (_ for _ in ()).throw(SpoiledError)),
    ],
)
async def test_replies_that_cannot_be_sent_drop_their_connection_only(reply, caplog):
    async def handler(request):
        return reply if request.path == "/bad" else Response()

    async with serving(handler) as server, await dial(server) as good, await dial(server) as wire:
        wire.send(b"GET /bad HTTP/1.1\r\nHost: a\r\n\r\n")
        assert b"Traceback" not in await wire.rest()
        assert "could not be sent" in caplog.text
        good.send(GET)
        assert (await good.reply())[0] == 200


async def test_an_aborted_reply_is_broken_off_with_one_log_line(caplog):
    async def pieces():
        yield b"first"
        raise ReplyAbortedError("too late")

    async def handler(request):
        return Response(200, [], pieces())

    async with serving(handler) as server, await dial(server) as wire:
        wire.send(b"GET /list HTTP/1.1\r\nHost: a\r\n\r\n")
        assert not (await wire.rest()).endswith(b"\r\n0\r\n\r\n")
    errors = [(record.getMessage(), record.exc_info) for record in caplog.records if record.levelname == "ERROR"]
    assert errors == [("timeout or abort while handling GET /list: too late", None)]


async def test_cancellation_that_a_handler_lets_out_is_500(caplog):
    async def handler(request):
        raise asyncio.CancelledError

    async with serving(handler) as server, await dial(server) as wire:
        wire.send(GET)
        assert (await wire.reply())[0] == 500
        assert server.stats.handler_errors == 1


async def test_iterated_body_keeps_to_its_content_length(caplog):
    async def body(size):
        yield b"x" * size

    async def handler(request):
        return Response(200, [("content-length", "4")], body(int(request.path[1:])))

    async with serving(handler) as server:
        async with await dial(server) as wire:
            wire.send(b"GET /4 HTTP/1.1\r\nHost: a\r\n\r\n")
            _, headers, data = await wire.reply()
            assert ("transfer-encoding" in headers, data) == (False, b"xxxx")
        for size in (3, 5):
            async with await dial(server) as wire:
                wire.send(b"GET /%d HTTP/1.1\r\nHost: a\r\n\r\n" % size)
                assert (await wire.rest()).partition(b"\r\n\r\n")[2] in {b"xxx", b"", b"<reset>"}


async def test_connections_over_the_limit_are_refused_and_counted():
    async with serving(hello, Limits(connections=3)) as server:
        async with await dial(server) as first, await dial(server) as second, await dial(server) as third:
            for wire in (first, second, third):
                wire.send(GET)
                assert (await wire.reply())[0] == 200
            async with await dial(server) as fourth:
                assert await fourth.rest() in {b"", b"<reset>"}
            assert server.stats.refused == 1
        async with await dial(server) as fifth:
            await until(lambda: len(server._state.connections) <= 1)
            async with await dial(server) as sixth:
                sixth.send(GET)
                assert (await sixth.reply())[0] == 200
            fifth.send(b"")


async def test_stop_lets_requests_finish_and_refuses_new_ones():
    started, release = asyncio.Event(), asyncio.Event()

    async def handler(request):
        started.set()
        await release.wait()
        return Response(200, [], b"done")

    async with serving(handler) as server, await dial(server) as busy, await dial(server) as idle:
        busy.send(GET)
        await started.wait()
        stopping = asyncio.get_running_loop().create_task(server.stop())
        assert await idle.rest() == b""
        with pytest.raises(OSError):
            await dial(server)
        assert not stopping.done()
        release.set()
        _, headers, body = await busy.reply()
        assert (headers["connection"], body) == ("close", b"done")
        await stopping


async def test_stop_is_bounded_and_cancels_what_remains():
    cancelled = asyncio.Event()

    async def handler(request):
        try:
            await asyncio.Event().wait()
        finally:
            cancelled.set()
        return Response()

    async with serving(handler, Limits(drain_seconds=0.05)) as server, await dial(server) as wire:
        wire.send(GET)
        await until(lambda: server.stats.requests)
        await server.stop()
        assert cancelled.is_set()
        assert await wire.rest() in {b"", b"<reset>"}
        await server.stop()


async def test_stop_ends_streams_in_order():
    streams = []

    async def handler(request):
        return StreamingResponse(streams.append)

    async with serving(handler) as server, await dial(server) as wire:
        wire.send(GET)
        await until(lambda: streams)
        streams[0].write(b"last words")
        await server.stop()
        assert (await wire.rest()).endswith(b"a\r\nlast words\r\n0\r\n\r\n")
        assert streams[0].is_closed


# who is accepted in the very turn of the stop is dropped by uvloop: closed, but with this warning
@pytest.mark.filterwarnings("ignore:unclosed <socket:ResourceWarning")
@pytest.mark.parametrize("turns", range(6))
async def test_stop_is_not_held_up_by_whoever_has_just_connected(turns):
    async with serving(hello) as server:
        with contextlib.ExitStack() as peers:
            for _ in range(5):
                peer = peers.enter_context(socket.create_connection(server.addresses[0]))
                peer.sendall(PREFACE)
            for _ in range(turns):
                await SystemClock().sleep(0)
            async with asyncio.timeout(3):
                await server.stop()


async def test_stop_before_start_and_start_failure_leave_nothing():
    server = HttpServer(hello, [TCPListener()])
    await server.stop()
    async with serving(hello) as first, StandaloneHost("second") as host:
        taken = first.addresses[0]
        second = HttpServer(hello, [TCPListener(), TCPListener(*taken)])
        with pytest.raises(OSError, match="cannot listen on"):
            await second.start(host)
        with pytest.raises(OSError):
            await asyncio.open_connection(*second.addresses[0])


async def test_unix_listener(tmp_path: Path):
    path = str(tmp_path / "s.sock")
    async with serving(hello, listener=UnixListener(path, 0o660)) as server:
        assert stat.S_IMODE(Path(path).stat().st_mode) == 0o660
        async with await dial(server) as wire:
            wire.send(GET)
            assert (await wire.reply())[0] == 200
        with pytest.raises(FileExistsError, match="another server"):
            async with serving(hello, listener=UnixListener(path)):
                pass
        async with await dial(server) as wire:
            wire.send(GET)
            assert (await wire.reply())[0] == 200
    assert not Path(path).exists()


async def test_stale_unix_socket_is_replaced_other_files_are_not(tmp_path: Path):
    path = tmp_path / "s.sock"
    with socket.socket(socket.AF_UNIX) as dead:
        dead.bind(str(path))
    async with serving(hello, listener=UnixListener(str(path))) as server, await dial(server) as wire:
        wire.send(GET)
        assert (await wire.reply())[0] == 200
    path.write_text("precious")
    with pytest.raises(FileExistsError, match="not a socket"):
        async with serving(hello, listener=UnixListener(str(path))):
            pass
    assert path.read_text() == "precious"


async def test_a_reply_given_just_before_the_end_arrives():
    """Replies leave at the end of the loop's turn: what closes their connection before that must send them first."""

    async def handler(request):
        asyncio.get_running_loop().call_soon(server._state.begin_draining)
        return await hello(request)

    async with serving(handler) as server, await dial(server) as wire:
        wire.send(GET)
        assert (await wire.rest()).endswith(b"\r\n\r\nGET /")


async def test_date_is_sent_unless_given():
    async def handler(request):
        return Response(200, [("Date", "mine")] if request.path == "/mine" else [])

    async with serving(handler, clock=VirtualClock(1_700_000_000)) as server, await dial(server) as wire:
        wire.send(GET + b"GET /mine HTTP/1.1\r\nHost: a\r\n\r\n")
        assert (await wire.reply())[1]["date"] == "Tue, 14 Nov 2023 22:13:20 GMT"
        assert (await wire.reply())[1]["Date"] == "mine"


async def test_refused_requests_are_logged_for_debugging_only(caplog):
    caplog.set_level(logging.DEBUG, "sextant.wire.http")
    async with serving(hello) as server, await dial(server) as wire:
        wire.send(b"garbage\r\n\r\n")
        await wire.rest()
    assert [record.levelno for record in caplog.records if record.name == "sextant.wire.http"] == [logging.DEBUG]


async def test_the_end_of_a_stream_does_not_cancel_who_has_its_task_now():
    """A handler's task goes on with other requests: nobody may keep hold of it."""
    streams, gate, survived = [], asyncio.Event(), []

    async def handler(request):
        await SystemClock().sleep(0)
        if request.path == "/stream":
            return StreamingResponse(streams.append)
        await gate.wait()
        survived.append(request.path)
        return Response()

    async with serving(handler) as server, await dial(server) as other:
        async with await dial(server) as watcher:
            watcher.send(b"GET /stream HTTP/1.1\r\nHost: a\r\n\r\n")
            await until(lambda: streams)
            other.send(GET)
            await until(lambda: server.stats.requests == 2)
        await until(lambda: streams[0].is_closed)
        gate.set()
        assert (await other.reply())[0] == 200
        assert survived == ["/"]
