"""gRPC end to end over real sockets: every shape, errors, metadata, deadlines, cancellation, compression, sizes."""

import asyncio
import contextlib

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.wire.grpc import GrpcChannel, GrpcError, GrpcServer, Services, Status, frame
from sextant._shared.wire.http.server import TCPListener, UnixListener
from tests.support.stalls import ignoring_stalls
from tests.support.waits import until


class Recorder:
    """Callbacks that note what happens."""

    def __init__(self, call):
        self.call = call
        self.events = []

    def on_message(self, message):
        self.events.append(message)
        self.call.send(message.upper())

    def on_half_close(self):
        self.events.append("half-close")
        self.call.finish()

    def on_end(self, error):
        self.events.append("end" if error is None else error.code.name)

    def on_writable(self):
        self.events.append("writable")


class Application:
    def __init__(self):
        self.recorders = []
        self.cancelled = []
        self.unanswered = []

    def services(self, **options) -> Services:
        services = Services(**options)
        services.unary("/t.T/Echo", lambda request, call: request)
        services.unary("/t.T/Slow", self.slow)
        services.unary("/t.T/Fail", self.fail)
        services.unary("/t.T/Break", lambda request, call: 1 / 0)
        services.unary("/t.T/Meta", self.meta)
        services.unary("/t.T/Later", self.later)
        services.unary("/t.T/Pieces", lambda request, call: [request] * 100)
        services.unary_stream("/t.T/List", self.list)
        services.stream_unary("/t.T/Sum", self.sum)
        services.stream_stream("/t.T/Chat", self.chat)
        services.stream("/t.T/Calls", self.open)
        return services

    def open(self, call):
        recorder = Recorder(call)
        self.recorders.append(recorder)
        return recorder

    async def slow(self, request, call):
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            self.cancelled.append(call.method)
            raise

    def fail(self, request, call):
        raise GrpcError(
            Status.NOT_FOUND, "näh: 100%\n", details=b"\x01\x02", metadata=[("x-why-bin", b"\xff"), ("x-why", "so")]
        )

    def later(self, request, call):
        answer = GrpcError(Status.ABORTED, "late") if request == b"no" else request
        self.unanswered.append((call, answer))
        while self.unanswered and request != b"nobody waits":
            call, answer = self.unanswered.pop(0)
            asyncio.get_running_loop().call_later(0.01, call.answer, answer)

    async def meta(self, request, call):
        call.set_initial_metadata([("x-first", "1"), ("x-first-bin", b"\x00\x01")])
        call.set_trailing_metadata([("x-last", "2")])
        return repr([pair for pair in call.metadata if pair[0].startswith("x-")]).encode()

    async def list(self, request, call):
        for number in range(int(request)):
            yield b"%d" % number

    async def sum(self, call):
        return b"%d" % sum([int(message) async for message in call])

    async def chat(self, call):
        async for message in call:
            if message == b"bye":
                raise GrpcError(Status.ABORTED, "as asked")
            yield message * 2


@contextlib.asynccontextmanager
async def serving(application=None, listener=None, **options):
    application = application or Application()
    async with StandaloneHost("grpc") as host:
        server = GrpcServer(application.services(**options), [listener or TCPListener()])
        await server.start(host)
        try:
            yield server
        finally:
            await server.stop()


@contextlib.asynccontextmanager
async def dialling(server, **options):
    address = server.addresses[0]
    target = f"unix://{address}" if isinstance(address, str) else f"{address[0]}:{address[1]}"
    channel = GrpcChannel(target, **options)
    try:
        yield channel
    finally:
        await channel.close()


@pytest.fixture
def application():
    return Application()


@pytest.fixture
async def server(application):
    async with serving(application) as server:
        yield server


@pytest.fixture
async def channel(server):
    async with dialling(server) as channel:
        yield channel


def connection_of(server):
    (connection,) = server._state.connections
    return connection


async def no_streams_left(server) -> None:
    await until(lambda: all(not connection.core.streams for connection in server._state.connections))


@pytest.mark.parametrize("size", [0, 1, 70_000, 3_000_000])
async def test_unary(channel, server, size):
    message = b"x" * size
    assert await channel.unary("/t.T/Echo", message) == message
    await no_streams_left(server)


@pytest.mark.slow
async def test_many_unary_calls_share_a_connection(channel, server):
    replies = await asyncio.gather(*(channel.unary("/t.T/Echo", b"%d" % n) for n in range(500)))
    assert replies == [b"%d" % n for n in range(500)]
    assert server.stats.accepted == 1
    await no_streams_left(server)


async def test_the_other_shapes(channel, server):
    assert [message async for message in channel.server_stream("/t.T/List", b"5")] == [b"0", b"1", b"2", b"3", b"4"]
    assert await channel.client_stream("/t.T/Sum", [b"1", b"2", b"39"]) == b"42"
    async with channel.stream("/t.T/Chat") as call:
        for message in (b"a", b"b" * 100_000):
            await call.send(message)
            assert await call.receive() == message * 2
        await call.end()
        assert await call.receive() is None
    await no_streams_left(server)


async def test_an_error_after_messages(channel):
    async with channel.stream("/t.T/Chat") as call:
        await call.send(b"a")
        await call.send(b"bye")
        assert await call.receive() == b"aa"
        with pytest.raises(GrpcError) as failure:
            await call.receive()
    assert (failure.value.code, failure.value.message) == (Status.ABORTED, "as asked")


async def test_an_error_with_everything(channel):
    with pytest.raises(GrpcError) as failure:
        await channel.unary("/t.T/Fail", b"")
    error = failure.value
    assert (error.code, error.message, error.details) == (Status.NOT_FOUND, "näh: 100%\n", b"\x01\x02")
    assert ("x-why-bin", b"\xff") in error.metadata
    assert ("x-why", "so") in error.metadata


async def test_a_broken_handler_tells_nothing(channel, caplog):
    with pytest.raises(GrpcError) as failure:
        await channel.unary("/t.T/Break", b"")
    assert (failure.value.code, failure.value.message) == (Status.UNKNOWN, "the handler failed")
    assert "ZeroDivisionError" in caplog.text


@pytest.mark.parametrize("path", ["/t.T/None", "/x.X/Echo"])
async def test_unknown_methods(channel, path):
    with pytest.raises(GrpcError) as failure:
        await channel.unary(path, b"")
    assert failure.value.code is Status.UNIMPLEMENTED


async def test_metadata_both_ways(channel):
    reply = await channel.unary_reply("/t.T/Meta", b"", metadata=[("X-Text", "a, b"), ("x-raw-bin", b"\x00\xfe")])
    assert reply.message == b"[('x-text', 'a, b'), ('x-raw-bin', b'\\x00\\xfe')]"
    assert reply.initial_metadata == [("x-first", "1"), ("x-first-bin", b"\x00\x01")]
    assert ("x-last", "2") in reply.trailing_metadata


@ignoring_stalls
async def test_deadlines(channel, application, server):
    await channel.unary("/t.T/Echo", b"")  # the connection is there
    with pytest.raises(GrpcError) as failure:
        await channel.unary("/t.T/Slow", b"", timeout_seconds=0.05)
    assert failure.value.code is Status.DEADLINE_EXCEEDED
    await until(lambda: application.cancelled == ["/t.T/Slow"])
    async with channel.stream("/t.T/Calls", timeout_seconds=0.05) as call:
        with pytest.raises(GrpcError) as failure:
            await call.receive()
    assert failure.value.code is Status.DEADLINE_EXCEEDED
    await until(lambda: application.recorders[0].events in (["DEADLINE_EXCEEDED"], ["CANCELLED"]))
    await no_streams_left(server)


async def test_cancellation(channel, application, server):
    async with asyncio.TaskGroup() as group:
        task = group.create_task(channel.unary("/t.T/Slow", b""))
        await until(lambda: server.stats.requests == 1)
        task.cancel()
    await until(lambda: application.cancelled == ["/t.T/Slow"])
    async with channel.stream("/t.T/Calls") as call:
        await call.send(b"a")
        assert await call.receive() == b"A"
    await until(lambda: application.recorders[0].events == [b"a", "CANCELLED"])
    await no_streams_left(server)


async def test_callbacks(channel, application, server):
    async with channel.stream("/t.T/Calls") as call:
        await call.send(b"a")
        await call.send(b"b", end=True)
        assert [message async for message in call] == [b"A", b"B"]
    assert application.recorders[0].events == [b"a", b"b", "half-close", "end"]
    await no_streams_left(server)


async def test_a_message_framed_once_goes_to_many_calls(channel, application):
    async with contextlib.AsyncExitStack() as stack:
        calls = [await stack.enter_async_context(channel.stream("/t.T/Calls")) for _ in range(20)]
        await until(lambda: len(application.recorders) == 20)
        shared = frame(b"news")
        for recorder in application.recorders:
            recorder.call.send_framed(shared)
        assert [await call.receive() for call in calls] == [b"news"] * 20


async def test_a_lost_connection_ends_its_calls(application):
    async with serving(application) as server, dialling(server) as channel, channel.stream("/t.T/Calls") as call:
        await until(lambda: application.recorders)
        connection_of(server).abort()
        with pytest.raises(GrpcError) as failure:
            await call.receive()
        assert failure.value.code is Status.UNAVAILABLE
        await until(lambda: len(application.recorders[0].events) == 1)
        assert await channel.unary("/t.T/Echo", b"again") == b"again"


@ignoring_stalls
async def test_stopping_ends_streams_and_waits_for_unary_calls(application):
    async with StandaloneHost("grpc") as host:
        services = application.services()
        release = asyncio.Event()

        async def wait(request, call):
            await release.wait()
            return b"done"

        services.unary("/t.T/Wait", wait)
        server = GrpcServer(services, [TCPListener()])
        await server.start(host)
        async with dialling(server) as channel, channel.stream("/t.T/Calls") as call, asyncio.TaskGroup() as group:
            waiting = group.create_task(channel.unary("/t.T/Wait", b""))
            await until(lambda: server.stats.requests == 2)
            stopping = group.create_task(server.stop())
            with pytest.raises(GrpcError) as failure:
                await call.receive()
            assert failure.value.code is Status.UNAVAILABLE
            release.set()
            assert await waiting == b"done"
            async with asyncio.timeout(2):
                await stopping


async def test_a_handler_may_answer_later_without_a_task(channel):
    assert await channel.unary("/t.T/Later", b"yes") == b"yes"
    with pytest.raises(GrpcError, match="late") as failure:
        await channel.unary("/t.T/Later", b"no")
    assert failure.value.code is Status.ABORTED
    with pytest.raises(GrpcError):
        await channel.unary("/t.T/Later", b"nobody waits", timeout_seconds=0.001)
    # its answer comes while this one waits
    assert await channel.unary("/t.T/Later", b"next") == b"next"


@pytest.mark.parametrize("encoding", [b"", b"gzip"])
async def test_a_reply_in_pieces_is_one_message(encoding, application):
    piece = b"abcdefgh" * 3000
    async with serving(application, compression=encoding) as server, dialling(server, compression=encoding) as channel:
        assert await channel.unary("/t.T/Pieces", piece) == piece * 100
        assert await channel.unary("/t.T/Pieces", b"") == b""


@pytest.mark.parametrize("encoding", [b"gzip", b"zstd"])
async def test_compression_both_ways(encoding, application):
    message = b"abc" * 50_000
    async with serving(application, compression=encoding) as server, dialling(server, compression=encoding) as channel:
        assert await channel.unary("/t.T/Echo", message) == message
        assert [m async for m in channel.server_stream("/t.T/List", b"2")] == [b"0", b"1"]


async def test_sizes_are_limited_even_compressed(application):
    async with serving(application, message_bytes=1000) as server:
        for compression in (b"", b"gzip", b"zstd"):
            async with dialling(server, compression=compression) as channel:
                with pytest.raises(GrpcError) as failure:
                    await channel.unary("/t.T/Echo", b"x" * 1001)
                assert failure.value.code is Status.RESOURCE_EXHAUSTED
                assert await channel.unary("/t.T/Echo", b"x" * 1000) == b"x" * 1000
    async with serving(application) as server, dialling(server, message_bytes=1000) as channel:
        with pytest.raises(GrpcError) as failure:
            await channel.unary("/t.T/Echo", b"x" * 1001)
        assert failure.value.code is Status.RESOURCE_EXHAUSTED


async def test_unix_sockets_and_failover(application, tmp_path):
    path = str(tmp_path / "g.sock")
    async with serving(application, UnixListener(path)):
        channel = GrpcChannel([f"unix://{tmp_path}/absent.sock", "127.0.0.1:1", f"unix://{path}"])
        assert await channel.unary("/t.T/Echo", b"hello") == b"hello"
        await channel.close()
    channel = GrpcChannel([f"unix://{tmp_path}/absent.sock", "127.0.0.1:1"])
    with pytest.raises(GrpcError) as failure:
        await channel.unary("/t.T/Echo", b"hello")
    assert (failure.value.code, failure.value.is_unprocessed) == (Status.UNAVAILABLE, True)
    with pytest.raises(GrpcError) as failure:
        await channel.unary("/t.T/Echo", b"hello", wait_for_ready=True, timeout_seconds=0.1)
    assert failure.value.code is Status.DEADLINE_EXCEEDED
    await channel.close()


@ignoring_stalls
async def test_waiting_for_a_server(application, tmp_path):
    path = str(tmp_path / "g.sock")
    channel = GrpcChannel(f"unix://{path}")
    async with asyncio.TaskGroup() as group:
        task = group.create_task(channel.unary("/t.T/Echo", b"x", wait_for_ready=True, timeout_seconds=5))
        await SystemClock().sleep(0.05)
        async with serving(application, UnixListener(path)):
            assert await task == b"x"
            await channel.close()


@pytest.mark.slow
async def test_a_slow_reader_holds_the_writer_back(application, server, channel):
    sent = []

    async def flood(call):
        for _ in range(1000):
            sent.append(1)
            yield b"x" * 65536

    services = application.services()
    services.stream_stream("/t.T/Flood", flood)
    async with StandaloneHost("grpc") as host:
        server = GrpcServer(services, [TCPListener()])
        await server.start(host)
        async with dialling(server) as channel, channel.stream("/t.T/Flood") as call:
            await call.end()
            await until(lambda: len(sent) > 10)
            await SystemClock().sleep(0.1)
            assert len(sent) < 60
            assert len([message async for message in call]) == 1000
        await server.stop()


async def test_a_slow_handler_holds_the_client_back(application):
    release = asyncio.Event()

    async def count(call):
        await release.wait()
        return b"%d" % len([message async for message in call])

    services = application.services()
    services.stream_unary("/t.T/Count", count)
    async with StandaloneHost("grpc") as host:
        server = GrpcServer(services, [TCPListener()])
        await server.start(host)
        async with dialling(server) as channel, channel.stream("/t.T/Count") as call:
            sent = 0
            with contextlib.suppress(TimeoutError):
                while sent < 300:
                    async with asyncio.timeout(0.3 if sent > 20 else 40):
                        await call.send(b"x" * 10_000)
                        sent += 1
            assert 20 < sent < 300
            release.set()
            await call.end()
            assert int(await call.receive()) in (sent, sent + 1)
        await server.stop()


async def test_tls(application, authority):
    async with serving(application, TCPListener(tls=authority.server_tls())) as server:
        pair = authority.issue("jane")
        channel = GrpcChannel(f"https://127.0.0.1:{server.addresses[0][1]}", authority.client_tls(pair))
        assert await channel.unary("/t.T/Echo", b"hello") == b"hello"
        assert connection_of(server).peer.identity.common_name == "jane"
        await channel.close()


async def test_many_calls_at_once_find_the_server_that_lives(application, tmp_path):
    """Also after the one in use has gone."""
    listeners = [UnixListener(str(tmp_path / name)) for name in ("a", "b")]
    channel = GrpcChannel([f"unix://{tmp_path}/absent", *(f"unix://{listener.path}" for listener in listeners)])
    async with serving(application, listeners[1]) as second, serving(application, listeners[0]) as first:
        for expected in (first, second):
            replies = await asyncio.gather(*(channel.unary("/t.T/Echo", b"%d" % n) for n in range(50)))
            assert replies == [b"%d" % n for n in range(50)]
            assert expected.stats.requests == 50
            await first.stop()
    await channel.close()


async def test_calls_that_cannot_begin_concern_nobody_else(application, caplog):
    def refuse(call):
        raise GrpcError(Status.UNAUTHENTICATED, "who are you")

    class Broken(Recorder):
        def on_writable(self):
            raise RuntimeError("as asked")

    services = application.services()
    services.stream("/t.T/Refuse", refuse)
    services.stream("/t.T/Break2", lambda call: 1 / 0)
    services.stream("/t.T/Writable", Broken)
    async with StandaloneHost("grpc") as host:
        server = GrpcServer(services, [TCPListener()])
        await server.start(host)
        async with dialling(server) as channel, channel.stream("/t.T/Chat") as neighbour:
            for path, code in (("Refuse", Status.UNAUTHENTICATED), ("Break2", Status.UNKNOWN)):
                with pytest.raises(GrpcError) as failure:
                    await channel.unary(f"/t.T/{path}", b"")
                assert failure.value.code is code
            async with channel.stream("/t.T/Writable") as call:
                await call.send(b"x")
                assert await call.receive() == b"X"
                (stream,) = [stream for stream in connection_of(server).core.streams.values() if stream.id == 7]
                stream.sink.watch_writable()
                with pytest.raises(GrpcError) as failure:
                    await call.receive()
                assert failure.value.code is Status.UNKNOWN
            await neighbour.send(b"a")
            assert await neighbour.receive() == b"aa"
        assert server.stats.accepted == 1
        await server.stop()
