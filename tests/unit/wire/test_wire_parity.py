"""The same exchanges over TCP, TLS, a unix socket and in-process must look the same to the client."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.inprocess import InProcessTransport
from sextant._shared.wire.http.messages import (
    BodyStream,
    RawStream,
    Reply,
    Request,
    Response,
    SharedChunk,
    StreamingResponse,
    Transport,
    TransportError,
    UpgradeRefusedError,
    UpgradeResponse,
    WebSocket,
    WebSocketResponse,
)
from sextant._shared.wire.http.server import HttpServer, TCPListener, UnixListener
from tests.support.stalls import ignoring_stalls


class Application:
    """A handler that uses every kind of reply."""

    def __init__(self) -> None:
        self.streams: list[BodyStream] = []
        self.ended: list[str] = []
        self.cancelled = asyncio.Event()

    async def __call__(self, request: Request) -> Reply:
        return await getattr(self, request.path.strip("/").replace("/", "_") or "root")(request)

    async def root(self, request: Request) -> Reply:
        return Response(200, [("x-method", request.method)], request.raw_query.encode())

    async def echo(self, request: Request) -> Reply:
        return Response(201, [("content-type", "text/plain")], await request.body(1 << 20))

    async def small(self, request: Request) -> Reply:
        return Response(200, [], await request.body(4))

    async def empty(self, request: Request) -> Reply:
        return Response(204)

    async def broken(self, request: Request) -> Reply:
        raise RuntimeError("a secret")

    async def pieces(self, request: Request) -> Reply:
        async def body() -> AsyncIterator[bytes]:
            try:
                for number in range(5):
                    yield f"piece {number};".encode()
                    yield b""
            finally:
                self.ended.append("pieces")

        return Response(200, [], body())

    async def torn(self, request: Request) -> Reply:
        async def body() -> AsyncIterator[bytes]:
            yield b"first"
            raise RuntimeError("in the middle")

        return Response(200, [], body())

    async def big(self, request: Request) -> Reply:
        return Response(200, [], b"0123456789abcdef" * (1 << 18))

    async def stream(self, request: Request) -> Reply:
        def start(stream: BodyStream) -> None:
            self.streams.append(stream)
            stream.on_closed(lambda: self.ended.append("stream"))
            stream.write(b"hello;")

        return StreamingResponse(start, 200, [("content-type", "text/event-stream")])

    async def hang(self, request: Request) -> Reply:
        try:
            await asyncio.Event().wait()
        finally:
            self.cancelled.set()
        raise AssertionError

    async def socket(self, request: Request) -> Reply:
        async def serve(socket: WebSocket) -> None:
            while (message := await socket.receive()) is not None:
                if message == "bye":
                    await socket.close(1000, "as asked")
                    return
                await socket.send(message)
            self.ended.append("socket")

        offered = request.websocket_protocols
        return WebSocketResponse(serve, offered[-1] if offered else "")

    async def raw(self, request: Request) -> Reply:
        async def serve(stream: RawStream) -> None:
            while data := await stream.read():
                await stream.write(data.upper())
            self.ended.append("raw")

        return UpgradeResponse(serve, [("upgrade", "shout"), ("x-extra", "1")])


KINDS = ["tcp", "tls", "unix", "in-process", "h2", "h2-tls", "h2-unix"]
H2 = {"h2": True, "h2-unix": True, "h2-tls": "auto"}


@pytest.fixture
def application() -> Application:
    return Application()


@pytest.fixture(params=KINDS)
async def transport(
    request: pytest.FixtureRequest, application: Application, tmp_path: Path, authority
) -> AsyncIterator[Transport]:
    kind = request.param
    if kind == "in-process":
        memory = InProcessTransport(application)
        yield memory
        await memory.close()
        return
    listener: TCPListener | UnixListener
    match kind:
        case "tcp" | "h2":
            listener = TCPListener()
        case "tls" | "h2-tls":
            listener = TCPListener(tls=authority.server_tls())
        case _:
            listener = UnixListener(str(tmp_path / "http.sock"))
    async with StandaloneHost("http") as host:
        server = HttpServer(application, [listener])
        await server.start(host)
        address = server.addresses[0]
        scheme = "https" if "tls" in kind else "http"
        url = f"unix://{address}" if isinstance(address, str) else f"{scheme}://{address[0]}:{address[1]}"
        client = HttpClient(url, authority.client_tls() if "tls" in kind else None, http2=H2.get(kind, False))
        yield client
        await client.close()
        await server.stop()


async def wait_for(condition) -> None:
    async with asyncio.timeout(5):
        while not condition():
            await SystemClock().sleep(0.005)


async def test_plain_request(transport: Transport) -> None:
    reply = await transport.request("GET", "/?a=1&b=%20")
    assert (reply.status, reply.body, reply.headers.get("x-method")) == (200, b"a=1&b=%20", "GET")


@pytest.mark.parametrize("body", [b"", b"x", b"y" * 700_000])
async def test_body_both_ways(transport: Transport, body: bytes) -> None:
    reply = await transport.request("POST", "/echo", body=body, headers=[("content-type", "text/plain")])
    assert (reply.status, reply.body) == (201, body)
    assert reply.headers.get("content-length") == str(len(body))


async def test_body_over_the_handlers_limit_is_413(transport: Transport) -> None:
    reply = await transport.request("POST", "/small", body=b"12345")
    assert (reply.status, reply.body) == (413, b"request body is larger than the limit of 4 bytes\n")


async def test_head_and_no_content(transport: Transport) -> None:
    reply = await transport.request("HEAD", "/big")
    assert (reply.status, reply.body, reply.headers.get("content-length")) == (200, b"", str(16 << 18))
    reply = await transport.request("HEAD", "/stream")
    assert (reply.status, reply.body) == (200, b"")
    reply = await transport.request("DELETE", "/empty")
    assert (reply.status, reply.body, reply.headers.get("content-length")) == (204, b"", "")


async def test_handler_failure_is_500_without_details(transport: Transport, caplog: pytest.LogCaptureFixture) -> None:
    reply = await transport.request("GET", "/broken")
    assert (reply.status, reply.body) == (500, b"internal error\n")
    assert "a secret" in caplog.text


async def test_iterated_body(transport: Transport, application: Application) -> None:
    reply = await transport.request("GET", "/pieces")
    assert reply.body == b"piece 0;piece 1;piece 2;piece 3;piece 4;"
    stream = await transport.stream("GET", "/pieces")
    assert (await stream.read()).startswith(b"piece 0;")
    await stream.close()
    await wait_for(lambda: application.ended == ["pieces", "pieces"])
    assert await stream.read() == b""


async def test_failure_in_the_middle_of_a_body(transport: Transport, caplog: pytest.LogCaptureFixture) -> None:
    stream = await transport.stream("GET", "/torn")
    assert await stream.read() == b"first"
    with pytest.raises(TransportError) as caught:
        await stream.read()
    assert caught.value.sent
    await stream.close()


async def test_big_reply(transport: Transport) -> None:
    reply = await transport.request("GET", "/big")
    assert len(reply.body) == 16 << 18
    assert reply.body[-16:] == b"0123456789abcdef"


async def test_streaming_reply(transport: Transport, application: Application) -> None:
    stream = await transport.stream("GET", "/stream")
    assert (stream.status, stream.headers.get("content-type")) == (200, "text/event-stream")
    assert await stream.read() == b"hello;"
    body = application.streams[0]
    body.write_shared(SharedChunk.of(b"shared;"))
    assert await stream.read() == b"shared;"
    body.write(b"")
    body.write_shared(SharedChunk.of(b""))
    body.write(b"last;")
    body.close()
    body.write(b"too late")
    assert body.is_closed
    assert await stream.read() == b"last;"
    assert await stream.read() == b""
    await stream.close()
    await wait_for(lambda: application.ended == ["stream"])


async def test_reader_that_times_out_can_come_back(transport: Transport, application: Application) -> None:
    stream = await transport.stream("GET", "/stream")
    assert await stream.read() == b"hello;"
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0.02):
            await stream.read()
    application.streams[0].write(b"now;")
    assert await stream.read() == b"now;"
    await stream.close()


async def test_streaming_reply_is_told_when_its_reader_leaves(transport: Transport, application: Application) -> None:
    stream = await transport.stream("GET", "/stream")
    await stream.close()
    await stream.close()
    await wait_for(lambda: application.ended == ["stream"])
    assert application.streams[0].is_closed
    application.streams[0].write(b"into the void")
    application.streams[0].on_closed(lambda: application.ended.append("late"))
    assert application.ended == ["stream", "late"]


async def test_aborted_stream_is_an_error_for_the_reader(transport: Transport, application: Application) -> None:
    stream = await transport.stream("GET", "/stream")
    await stream.read()
    application.streams[0].abort()
    with pytest.raises(TransportError):
        await stream.read()
    await stream.close()
    await wait_for(lambda: application.ended == ["stream"])


@ignoring_stalls
async def test_timeout_cancels_the_handler(transport: Transport, application: Application) -> None:
    await transport.request("GET", "/")  # the connection is there
    with pytest.raises(TimeoutError):
        await transport.request("GET", "/hang", timeout_seconds=0.05)
    async with asyncio.timeout(5):
        await application.cancelled.wait()


async def test_websocket(transport: Transport, application: Application) -> None:
    socket = await transport.websocket("/socket", subprotocols=["v4.channel.k8s.io", "v5.channel.k8s.io"])
    assert socket.subprotocol == "v5.channel.k8s.io"
    for message in ["text", b"\x00bytes", "", b"", "é" * 70_000, bytes(300_000)]:
        await socket.send(message)
        assert await socket.receive() == message
    await socket.close()
    await wait_for(lambda: application.ended == ["socket"])
    assert await socket.receive() is None
    with pytest.raises(ConnectionResetError):
        await socket.send("after the end")


async def test_websocket_closed_by_the_server(transport: Transport) -> None:
    socket = await transport.websocket("/socket")
    assert socket.subprotocol == ""
    await socket.send("bye")
    assert await socket.receive() is None
    assert await socket.receive() is None
    await socket.close()


@pytest.mark.slow
@pytest.mark.parametrize("path", ["/", "/broken"])
async def test_refused_upgrades(transport: Transport, path: str, caplog: pytest.LogCaptureFixture) -> None:
    with pytest.raises(UpgradeRefusedError) as caught:
        await transport.websocket(path)
    assert caught.value.response.status == (500 if path == "/broken" else 200)
    with pytest.raises(UpgradeRefusedError):
        await transport.upgrade("POST", path, headers=[("upgrade", "shout")])


@pytest.mark.parametrize("path", ["/raw", "/socket"])
async def test_upgrade_that_was_not_asked_for_is_400(transport: Transport, path: str) -> None:
    reply = await transport.request("GET", path)
    assert (reply.status, reply.body.split()[0] in {b"upgrade", b"want"}) == (400, True) or reply.status == 426


async def test_raw_upgrade(transport: Transport, application: Application) -> None:
    headers, stream = await transport.upgrade("POST", "/raw", headers=[("upgrade", "shout"), ("connection", "Upgrade")])
    assert (headers.get("upgrade"), headers.get("x-extra")) == ("shout", "1")
    await stream.write(b"quiet")
    assert await stream.read() == b"QUIET"
    async with asyncio.TaskGroup() as group:
        group.create_task(stream.write(b"x" * 1_000_000))
        received = 0
        while received < 1_000_000:
            data = await stream.read()
            assert data.strip(b"X") == b""
            received += len(data)
    await stream.close()
    await wait_for(lambda: application.ended == ["raw"])


async def test_closed_transport_refuses(transport: Transport) -> None:
    await transport.close()
    with pytest.raises(TransportError) as caught:
        await transport.request("GET", "/")
    assert not caught.value.sent


@pytest.mark.parametrize(
    ("method", "target", "headers"),
    [
        ("GET", "/with blank", []),
        ("GET", "/ok", [("x", "a\r\nb: c")]),
        ("GET", "/ok", [("x y", "a")]),
        ("GE T", "/ok", []),
    ],
)
async def test_requests_that_cannot_be_sent(transport: Transport, method, target, headers) -> None:
    with pytest.raises(ValueError, match=r"invalid|control"):
        await transport.request(method, target, headers=headers)
