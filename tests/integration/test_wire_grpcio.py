"""The gRPC library as peer: their client against our server, our client against their server, all four shapes."""

import asyncio
import contextlib
import gc
from concurrent import futures

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.wire.grpc import GrpcChannel, GrpcError, GrpcServer, Services, Status
from sextant._shared.wire.http.server import TCPListener
from tests.support.certificates import Authority
from tests.support.waits import until

grpc = pytest.importorskip("grpc", reason="grpcio is not installed")

BIG = 16 * 1024 * 1024
MESSAGE_BYTES = BIG + 1024
OPTIONS = [("grpc.max_receive_message_length", MESSAGE_BYTES), ("grpc.max_send_message_length", MESSAGE_BYTES)]


class Ours:
    """The service by our server."""

    def __init__(self):
        self.begun = self.cancelled = 0
        self.services = Services(message_bytes=MESSAGE_BYTES)
        self.services.unary("/t.T/Echo", lambda request, call: request)
        self.services.unary("/t.T/Slow", self.slow)
        self.services.unary("/t.T/Fail", self.fail)
        self.services.unary("/t.T/Meta", self.meta)
        self.services.unary_stream("/t.T/List", self.list)
        self.services.stream_unary("/t.T/Sum", self.sum)
        self.services.stream_stream("/t.T/Chat", self.chat)

    async def slow(self, request, call):
        self.begun += 1
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            self.cancelled += 1
            raise

    def fail(self, request, call):
        raise GrpcError(Status.FAILED_PRECONDITION, "näh: 100%", metadata=[("x-why-bin", b"\xff\x00")])

    def meta(self, request, call):
        call.set_initial_metadata([("x-first-bin", b"\x00\x01")])
        call.set_trailing_metadata([("x-last", "2")])
        return repr(sorted(pair for pair in call.metadata if pair[0].startswith("x-"))).encode()

    async def list(self, request, call):
        for number in range(int(request)):
            yield b"%d" % number

    async def sum(self, call):
        return b"%d" % sum([int(message) async for message in call])

    async def chat(self, call):
        async for message in call:
            yield message * 2


@contextlib.asynccontextmanager
async def our_server(tls=None):
    ours = Ours()
    async with StandaloneHost("grpc") as host:
        server = GrpcServer(ours.services, [TCPListener(tls=tls)])
        await server.start(host)
        try:
            yield ours, server.addresses[0][1]
        finally:
            await server.stop()


@pytest.fixture
async def theirs():
    """A channel of theirs to our server, and the application behind."""
    async with our_server() as (ours, port):
        async with grpc.aio.insecure_channel(f"127.0.0.1:{port}", options=OPTIONS) as channel:
            yield ours, channel
        gc.collect()


async def test_their_client_unary_small_and_big(theirs):
    _, channel = theirs
    echo = channel.unary_unary("/t.T/Echo")
    assert await echo(b"hello") == b"hello"
    assert await echo(b"") == b""
    big = b"0123456789abcdef" * (BIG // 16)
    assert await echo(big) == big


async def test_their_client_the_other_shapes(theirs):
    _, channel = theirs
    assert [m async for m in channel.unary_stream("/t.T/List")(b"100")] == [b"%d" % n for n in range(100)]

    async def numbers():
        for number in range(50):
            yield b"%d" % number

    assert await channel.stream_unary("/t.T/Sum")(numbers()) == b"1225"
    call = channel.stream_stream("/t.T/Chat")()
    for message in (b"a", b"b" * 300_000):
        await call.write(message)
        assert await call.read() == message * 2
    await call.done_writing()
    assert await call.read() == grpc.aio.EOF


async def test_their_client_sees_errors_and_metadata(theirs):
    _, channel = theirs
    with pytest.raises(grpc.aio.AioRpcError) as failure:
        await channel.unary_unary("/t.T/Fail")(b"")
    assert failure.value.code() is grpc.StatusCode.FAILED_PRECONDITION
    assert failure.value.details() == "näh: 100%"
    assert dict(failure.value.trailing_metadata()) == {"x-why-bin": b"\xff\x00"}
    with pytest.raises(grpc.aio.AioRpcError) as failure:
        await channel.unary_unary("/t.T/None")(b"")
    assert failure.value.code() is grpc.StatusCode.UNIMPLEMENTED
    call = channel.unary_unary("/t.T/Meta")(b"", metadata=[("x-a", "1"), ("x-b-bin", b"\xfe\x00")])
    assert await call == b"[('x-a', '1'), ('x-b-bin', b'\\xfe\\x00')]"
    assert ("x-first-bin", b"\x00\x01") in list(await call.initial_metadata())
    assert ("x-last", "2") in list(await call.trailing_metadata())


async def test_their_client_deadline_and_cancellation(theirs):
    ours, channel = theirs
    await channel.channel_ready()
    with pytest.raises(grpc.aio.AioRpcError) as failure:
        await channel.unary_unary("/t.T/Slow")(b"", timeout=1)
    assert failure.value.code() is grpc.StatusCode.DEADLINE_EXCEEDED
    await until(lambda: ours.cancelled == 1)
    call = channel.unary_unary("/t.T/Slow")(b"")
    await until(lambda: ours.begun == 2)
    call.cancel()
    await until(lambda: ours.cancelled == 2)


@pytest.mark.parametrize("compression", [grpc.Compression.Gzip])
async def test_their_client_compresses(theirs, compression):
    _, channel = theirs
    assert await channel.unary_unary("/t.T/Echo")(b"abc" * 10_000, compression=compression) == b"abc" * 10_000


async def test_their_client_over_tls_with_a_certificate(tmp_path):
    authority = Authority(tmp_path)
    pair = authority.issue("jane")
    credentials = grpc.ssl_channel_credentials(authority.cert, pair.key, pair.cert)
    async with our_server(authority.server_tls()) as (_, port):
        async with grpc.aio.secure_channel(f"localhost:{port}", credentials) as channel:
            assert await channel.unary_unary("/t.T/Echo")(b"hello") == b"hello"
        gc.collect()


def _theirs():
    """Return their handlers of the same service."""

    def fail(request, context):
        context.set_trailing_metadata([("x-why-bin", b"\xff\x00")])
        context.abort(grpc.StatusCode.FAILED_PRECONDITION, "näh: 100%")

    def slow(request, context):
        while context.is_active():
            SystemClock().now()
            futures.wait([], timeout=0)
        return b""

    def meta(request, context):
        context.send_initial_metadata([("x-first-bin", b"\x00\x01")])
        context.set_trailing_metadata([("x-last", "2")])
        return repr(sorted(tuple(pair) for pair in context.invocation_metadata() if pair[0].startswith("x-"))).encode()

    def chat(requests, context):
        for message in requests:
            yield message * 2

    handlers = {
        "Echo": grpc.unary_unary_rpc_method_handler(lambda request, context: request),
        "Fail": grpc.unary_unary_rpc_method_handler(fail),
        "Slow": grpc.unary_unary_rpc_method_handler(slow),
        "Meta": grpc.unary_unary_rpc_method_handler(meta),
        "List": grpc.unary_stream_rpc_method_handler(lambda r, c: (b"%d" % n for n in range(int(r)))),
        "Sum": grpc.stream_unary_rpc_method_handler(lambda requests, c: b"%d" % sum(int(r) for r in requests)),
        "Chat": grpc.stream_stream_rpc_method_handler(chat),
    }
    return grpc.method_handlers_generic_handler("t.T", handlers)


@pytest.fixture
async def our_channel():
    """A channel of ours to their server."""
    server = grpc.server(futures.ThreadPoolExecutor(8), options=OPTIONS)
    server.add_generic_rpc_handlers((_theirs(),))
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    channel = GrpcChannel(f"127.0.0.1:{port}", message_bytes=MESSAGE_BYTES)
    yield channel
    await channel.close()
    await asyncio.to_thread(server.stop(0).wait)


async def test_our_client_unary_small_and_big(our_channel):
    assert await our_channel.unary("/t.T/Echo", b"hello") == b"hello"
    big = b"0123456789abcdef" * (BIG // 16)
    assert await our_channel.unary("/t.T/Echo", big) == big
    assert await asyncio.gather(*(our_channel.unary("/t.T/Echo", b"%d" % n) for n in range(200))) == [
        b"%d" % n for n in range(200)
    ]


async def test_our_client_the_other_shapes(our_channel):
    assert [m async for m in our_channel.server_stream("/t.T/List", b"100")] == [b"%d" % n for n in range(100)]
    assert await our_channel.client_stream("/t.T/Sum", [b"%d" % n for n in range(50)]) == b"1225"
    async with our_channel.stream("/t.T/Chat") as call:
        for message in (b"a", b"b" * 300_000):
            await call.send(message)
            assert await call.receive() == message * 2
        await call.end()
        assert await call.receive() is None


async def test_our_client_sees_errors_and_metadata(our_channel):
    with pytest.raises(GrpcError) as failure:
        await our_channel.unary("/t.T/Fail", b"")
    assert (failure.value.code, failure.value.message) == (Status.FAILED_PRECONDITION, "näh: 100%")
    assert ("x-why-bin", b"\xff\x00") in failure.value.metadata
    with pytest.raises(GrpcError) as failure:
        await our_channel.unary("/t.T/None", b"")
    assert failure.value.code is Status.UNIMPLEMENTED
    reply = await our_channel.unary_reply("/t.T/Meta", b"", metadata=[("x-a", "1"), ("x-b-bin", b"\xfe\x00")])
    assert reply.message == b"[('x-a', '1'), ('x-b-bin', b'\\xfe\\x00')]"
    assert ("x-first-bin", b"\x00\x01") in reply.initial_metadata
    assert ("x-last", "2") in reply.trailing_metadata


async def test_our_client_deadline_and_cancellation(our_channel):
    with pytest.raises(GrpcError) as failure:
        await our_channel.unary("/t.T/Slow", b"", timeout_seconds=0.1)
    assert failure.value.code is Status.DEADLINE_EXCEEDED
    async with asyncio.TaskGroup() as group:
        task = group.create_task(our_channel.unary("/t.T/Slow", b""))
        await SystemClock().sleep(0.1)
        task.cancel()
    assert await our_channel.unary("/t.T/Echo", b"alive") == b"alive"


async def test_our_client_compresses(our_channel):
    port = our_channel._pools[0].origin.port
    channel = GrpcChannel(f"127.0.0.1:{port}", compression=b"gzip")
    assert await channel.unary("/t.T/Echo", b"abc" * 10_000) == b"abc" * 10_000
    await channel.close()
