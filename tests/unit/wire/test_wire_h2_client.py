"""The HTTP/2 client against servers that refuse, leave, vanish or stall: what is sent again, and what is told."""

import asyncio
import contextlib

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.wire.grpc import GrpcChannel, GrpcError, Status
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.h2 import events, frames
from sextant._shared.wire.http.h2.connection import Connection
from sextant._shared.wire.http.hpack import encode_plain
from sextant._shared.wire.http.messages import Response, TransportError
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._shared.wire.limits import ClientLimits, H2Limits, Limits
from tests.support.stalls import ignoring_stalls
from tests.support.waits import until

CLOCK = SystemClock()
OK = encode_plain([(b":status", b"200")])


class Scripted:
    """A server that does one thing per request, in order; the last one for all that follow."""

    def __init__(self, *script, limits=None):
        self.script = list(script)
        self.limits = limits or H2Limits()
        self.requests = []
        self.connections = []
        self.tasks = []

    async def __aenter__(self):
        self.server = await asyncio.start_server(self.serve, "127.0.0.1", 0)
        self.port = self.server.sockets[0].getsockname()[1]
        self.url = f"http://127.0.0.1:{self.port}"
        return self

    async def __aexit__(self, *exc):
        self.server.close()
        for task in self.tasks:
            task.cancel()
        await asyncio.gather(*self.tasks, return_exceptions=True)

    async def serve(self, reader, writer):
        self.tasks.append(asyncio.current_task())
        core = Connection(self.limits, is_client=False)
        self.connections.append((core, writer))
        with contextlib.suppress(ConnectionError, asyncio.CancelledError):
            while data := await reader.read(65536):
                for event in core.receive(data, CLOCK.monotonic()):
                    if isinstance(event, events.RequestReceived):
                        self.requests.append(event.head.path.decode())
                        action = self.script.pop(0) if len(self.script) > 1 else self.script[0]
                        action(core, event.stream, writer)
                self.flush(core, writer)
                if core.is_finished:
                    break
        writer.close()

    @staticmethod
    def flush(core, writer):
        for piece in core.sender.take(1 << 20):
            writer.write(piece)


def answer(core, stream, writer):
    stream.send_headers(OK)
    stream.send_data(b"ok", end=True)
    stream.release()


def refuse(core, stream, writer):
    stream.reset(frames.ErrorCode.REFUSED_STREAM)
    stream.release()


def leave(core, stream, writer):
    """GOAWAY that excludes this stream."""
    core.sender.put(frames.goaway(stream.id - 2 if stream.id > 1 else 0, 0))


def leave_after(core, stream, writer):
    """GOAWAY that includes this stream, which is then answered."""
    core.sender.put(frames.goaway(stream.id, 0))
    answer(core, stream, writer)


def vanish(core, stream, writer):
    writer.transport.abort()


def ignore(core, stream, writer):
    """Say nothing."""


def break_off(core, stream, writer):
    stream.send_headers(OK)
    stream.send_data(b"half")
    stream.reset(frames.ErrorCode.INTERNAL_ERROR)


@contextlib.asynccontextmanager
async def client_of(server, **options):
    client = HttpClient(server.url, http2=True, **options)
    try:
        yield client
    finally:
        await client.close()


@pytest.mark.parametrize("script", [(refuse, refuse, answer), (leave, answer)])
async def test_what_was_not_processed_is_sent_again_whatever_its_method(script):
    async with Scripted(*script) as server, client_of(server) as client:
        reply = await client.request("POST", "/x", body=b"data")
        assert (reply.status, reply.body) == (200, b"ok")
        assert len(server.requests) == len(script)


async def test_a_server_that_always_refuses_is_believed_in_the_end():
    async with Scripted(refuse) as server, client_of(server) as client:
        with pytest.raises(TransportError) as failure:
            await client.request("GET", "/x")
        assert not failure.value.sent
        assert len(server.requests) == 4


async def test_what_may_have_happened_is_not_sent_again():
    async with Scripted(vanish, answer) as server, client_of(server) as client:
        with pytest.raises(TransportError) as failure:
            await client.request("GET", "/x")
        assert failure.value.sent
        assert (await client.request("GET", "/y")).body == b"ok"
        assert server.requests == ["/x", "/y"]


async def test_a_reply_that_breaks_off():
    async with Scripted(break_off) as server, client_of(server) as client:
        with pytest.raises(TransportError, match="INTERNAL_ERROR"):
            await client.request("GET", "/x")


async def test_a_connection_that_is_left_is_used_to_its_end_and_not_longer():
    async with Scripted(leave_after, answer) as server, client_of(server) as client:
        assert (await client.request("GET", "/1")).body == b"ok"
        assert (await client.request("GET", "/2")).body == b"ok"
        assert len(server.connections) == 2


async def test_more_requests_than_streams_wait_or_take_another_connection():
    limits = H2Limits(concurrent_streams=3)
    release = asyncio.Event()
    running = most = 0

    async def handler(request):
        nonlocal running, most
        running += 1
        most = max(most, running)
        await release.wait()
        running -= 1
        return Response()

    async with StandaloneHost("http") as host:
        server = HttpServer(handler, [TCPListener()], Limits(h2=limits))
        await server.start(host)
        url = f"http://127.0.0.1:{server.addresses[0][1]}"
        client = HttpClient(url, http2=True, limits=ClientLimits(h2_connections=2))
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(client.request("GET", "/")) for _ in range(20)]
            async with asyncio.timeout(5):
                while running < 6:
                    await CLOCK.sleep(0.005)
            await CLOCK.sleep(0.05)
            assert (running, server.stats.accepted) == (6, 2)
            release.set()
        assert all(task.result().status == 200 for task in tasks)
        assert most == 6
        await client.close()
        await server.stop()


@ignoring_stalls
async def test_a_cancelled_request_ends_its_stream_only():
    async with Scripted(answer, ignore, answer) as server, client_of(server) as client:
        await client.request("GET", "/0")  # the connection is there
        with pytest.raises(TimeoutError):
            await client.request("GET", "/1", timeout_seconds=0.1)
        assert (await client.request("GET", "/2")).body == b"ok"
        assert len(server.connections) == 1
        assert not [stream for stream in server.connections[0][0].streams.values() if not stream.is_closed]


@ignoring_stalls
async def test_silence_with_open_requests_ends_the_connection():
    limits = ClientLimits(h2=H2Limits(keepalive_seconds=0.2, keepalive_timeout_seconds=0.2))
    async with Scripted(ignore) as server, client_of(server, limits=limits) as client:
        task = asyncio.ensure_future(client.request("GET", "/x"))
        async with asyncio.timeout(5):
            while not server.requests:
                await CLOCK.sleep(0.005)
        assert not task.done()
        server.connections[0][1].transport.pause_reading()  # from now on nobody is there
        with pytest.raises(TransportError):
            async with asyncio.timeout(5):
                await task


@ignoring_stalls
async def test_a_server_that_minds_pings_is_asked_less():
    limits = ClientLimits(h2=H2Limits(keepalive_seconds=0.1))
    stern = H2Limits(ping_strikes=1, busy_ping_seconds=9)
    async with Scripted(ignore, answer, limits=stern) as server, client_of(server, limits=limits) as client:
        with pytest.raises(TransportError):
            async with asyncio.timeout(10):
                await client.request("GET", "/x")
        assert (await client.request("GET", "/y")).body == b"ok"
        assert client._h2._pool._h2_limits.keepalive_seconds == pytest.approx(0.2)


@ignoring_stalls
async def test_idle_connections_send_no_pings():
    limits = ClientLimits(h2=H2Limits(keepalive_seconds=0.05))
    async with Scripted(answer, limits=H2Limits(ping_strikes=0)) as server, client_of(server, limits=limits) as client:
        await client.request("GET", "/x")
        await CLOCK.sleep(0.4)
        assert server.connections[0][0].failure is None


async def test_a_server_that_speaks_no_http2():
    async def serve(reader, writer):
        await reader.read(10)
        writer.write(b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
        writer.close()

    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    client = HttpClient(f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}", http2=True)
    with pytest.raises(TransportError, match="HTTP/2") as failure:
        await client.request("GET", "/")
    assert not failure.value.sent
    await client.close()
    server.close()


@pytest.mark.slow
async def test_alpn_decides_where_it_may(authority):
    async def handler(request):
        return Response(200, [], b"hello")

    for http2 in (True, False):
        async with StandaloneHost("http") as host:
            server = HttpServer(handler, [TCPListener(tls=authority.server_tls())], Limits(http2=http2))
            await server.start(host)
            url = f"https://localhost:{server.addresses[0][1]}"
            client = HttpClient(url, authority.client_tls(), http2="auto")
            replies = await asyncio.gather(*(client.request("GET", "/") for _ in range(10)))
            assert {reply.body for reply in replies} == {b"hello"}
            assert (server.stats.h2_connections > 0) == http2
            await client.close()
            await server.stop()


async def test_a_server_that_chose_http1_gets_no_preface(authority):
    heard = []

    async def serve(reader, writer):
        (line,) = await asyncio.gather(reader.readline(), return_exceptions=True)
        if line and isinstance(line, bytes):
            heard.append(line)
            writer.write(b"HTTP/1.1 204 No Content\r\n\r\n")
        writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1", ssl=authority.server_tls().context()) as server:
        url = f"https://localhost:{server.sockets[0].getsockname()[1]}"
        client = HttpClient(url, authority.client_tls(), http2="auto")
        assert (await client.request("GET", "/")).status == 204
        await client.close()
    assert heard == [b"GET / HTTP/1.1\r\n"]


async def test_grpc_tries_again_what_was_refused_and_nothing_else():
    def good(core, stream, writer):
        stream.respond(
            encode_plain([(b":status", b"200"), (b"content-type", b"application/grpc")]),
            b"\0\0\0\0\2ok",
            encode_plain([(b"grpc-status", b"0")]),
        )
        stream.release()

    async with Scripted(refuse, leave, good) as server:
        channel = GrpcChannel(f"127.0.0.1:{server.port}")
        assert await channel.unary("/a/b", b"") == b"ok"
        await channel.close()
    async with Scripted(vanish, good) as server:
        channel = GrpcChannel(f"127.0.0.1:{server.port}")
        with pytest.raises(GrpcError) as failure:
            await channel.unary("/a/b", b"")
        assert (failure.value.code, failure.value.is_unprocessed) == (Status.UNAVAILABLE, False)
        assert await channel.unary("/a/b", b"") == b"ok"
        await channel.close()


STRANGE = {
    "HTML": ([(b":status", b"200"), (b"content-type", b"text/html")], Status.UNKNOWN),
    "502": ([(b":status", b"502")], Status.UNAVAILABLE),
    "401": ([(b":status", b"401")], Status.UNAUTHENTICATED),
    "404": ([(b":status", b"404"), (b"content-type", b"text/plain")], Status.UNIMPLEMENTED),
    "no status": ([(b":status", b"200"), (b"content-type", b"application/grpc")], Status.INTERNAL),
    "unknown encoding": (
        [(b":status", b"200"), (b"content-type", b"application/grpc"), (b"grpc-encoding", b"lz4")],
        Status.INTERNAL,
    ),
    "OK without a message": (
        [(b":status", b"200"), (b"content-type", b"application/grpc"), (b"grpc-status", b"0")],
        Status.INTERNAL,
    ),
    "a code nobody knows": (
        [(b":status", b"200"), (b"content-type", b"application/grpc"), (b"grpc-status", b"99")],
        Status.UNKNOWN,
    ),
}


@pytest.mark.parametrize(("fields", "code"), STRANGE.values(), ids=STRANGE.keys())
async def test_grpc_and_strange_replies(fields, code):
    def strange(core, stream, writer):
        stream.send_headers(encode_plain(fields), end=True)
        stream.release()

    async with Scripted(strange) as server:
        channel = GrpcChannel(f"127.0.0.1:{server.port}")
        with pytest.raises(GrpcError) as failure:
            await channel.unary("/a/b", b"")
        assert failure.value.code is code
        await channel.close()


RESETS = {
    "CANCEL": Status.CANCELLED,
    "ENHANCE_YOUR_CALM": Status.RESOURCE_EXHAUSTED,
    "INTERNAL_ERROR": Status.INTERNAL,
    "INADEQUATE_SECURITY": Status.PERMISSION_DENIED,
}


@pytest.mark.parametrize(("name", "code"), RESETS.items())
async def test_grpc_and_resets(name, code):
    def reset(core, stream, writer):
        stream.reset(frames.ErrorCode[name])
        stream.release()

    async with Scripted(reset) as server:
        channel = GrpcChannel(f"127.0.0.1:{server.port}")
        with pytest.raises(GrpcError) as failure:
            await channel.unary("/a/b", b"")
        assert failure.value.code is code
        await channel.close()


@ignoring_stalls
async def test_who_waits_for_a_connection_shares_its_failure():
    """A server that accepts and says nothing costs a hundred requests one time limit, not a hundred."""
    accepted = []
    server = await asyncio.start_server(lambda reader, writer: accepted.append(writer), "127.0.0.1")
    url = "http://{}:{}".format(*server.sockets[0].getsockname())
    client = HttpClient(url, http2=True, limits=ClientLimits(connect_seconds=0.2))
    for attempt in (1, 2):
        replies = await asyncio.gather(*(client.request("GET", "/") for _ in range(100)), return_exceptions=True)
        assert all(isinstance(reply, TransportError) and not reply.sent for reply in replies)
        assert len(accepted) == attempt
    await client.close()
    for writer in accepted:
        writer.transport.abort()
    server.close()


async def test_a_dead_connection_is_given_up_though_its_requests_were_cancelled():
    def die(core, stream, writer):
        writer.write = lambda _: None

    limits = ClientLimits(h2=H2Limits(keepalive_seconds=0.15, keepalive_timeout_seconds=0.05))
    async with Scripted(die) as server, asyncio.timeout(10):
        client = HttpClient(server.url, http2=True, limits=limits)
        request = asyncio.create_task(client.request("GET", "/"))
        await until(lambda: server.requests)
        request.cancel()
        await asyncio.gather(request, return_exceptions=True)
        await asyncio.shield(server.tasks[0])  # ends with the connection
        await client.close()
