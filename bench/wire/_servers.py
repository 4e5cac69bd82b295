"""The servers that the wire's scenarios measure, one process each: ``python -m bench.wire._servers KIND [CERT KEY]``.

Prints its port, then serves until its standard input ends. ``POST /push?n=N`` sends N events to every watcher.
"""

import asyncio
import sys
import time
from collections.abc import Callable, Coroutine
from functools import partial
from importlib import import_module
from typing import Any
from urllib.parse import parse_qs, urlsplit

import httptools
import uvloop

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.wire.grpc import GrpcServer, Services, StreamCall, frame
from sextant._shared.wire.http.messages import BodyStream, Reply, Request, Response, SharedChunk, StreamingResponse
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._shared.wire.limits import H2Limits, Limits, raise_open_files
from sextant._shared.wire.tls import ServerTLS

SMALL = b"x" * 1700
MESSAGE = b"m" * 2048
EVENT = b'{"type":"MODIFIED","object":{"metadata":{"name":"pod","resourceVersion":"1"}}}\n' * 4
BIG = b"0123456789abcdef" * (20 * 1024 * 1024 // 16)
OPEN_LIMITS = Limits(h2=H2Limits(concurrent_streams=20_000, keepalive_seconds=None), idle_seconds=1e9)


async def until_stdin_ends() -> None:
    loop = asyncio.get_running_loop()
    await loop.run_in_executor(None, sys.stdin.read)


class Lag:
    """How long others had to wait for the loop, at worst, since it was asked: in CPU time."""

    def __init__(self) -> None:
        self.worst = 0.0

    async def watch(self) -> None:
        while True:
            before = time.thread_time()
            await SystemClock().sleep(0.001)
            self.worst = max(self.worst, time.thread_time() - before)


class Watched:
    """A handler with a small reply, a big one, and watchers."""

    def __init__(self, lag: Lag) -> None:
        self.streams: set[BodyStream] = set()
        self.lag = lag

    async def __call__(self, request: Request) -> Reply:
        match request.path:
            case "/watch":
                return StreamingResponse(self.start)
            case "/push":
                return await self.push(int(request.query()["n"][0]))
            case "/big":
                return Response(200, [], BIG)
            case "/lag":
                worst, self.lag.worst = self.lag.worst, 0.0
                return Response(200, [], str(worst).encode())
        return Response(200, [("content-type", "application/json")], SMALL)

    def start(self, stream: BodyStream) -> None:
        self.streams.add(stream)
        stream.on_closed(lambda: self.streams.discard(stream))

    async def push(self, count: int) -> Reply:
        for _ in range(count):
            chunk = SharedChunk.of(EVENT)
            for stream in self.streams:
                stream.write_shared(chunk)
            await SystemClock().sleep(0)
        return Response(200, [], str(len(self.streams)).encode())


async def serve_http(tls: ServerTLS | None, *, watches_lag: bool = False) -> None:
    lag = Lag()
    async with StandaloneHost("bench") as host:
        if watches_lag:
            host.spawn(lag.watch(), name="lag")
        server = HttpServer(Watched(lag), [TCPListener(tls=tls)], OPEN_LIMITS)
        await server.start(host)
        print(server.addresses[0][1], flush=True)
        await until_stdin_ends()
        await server.stop()


class Push:
    """A call that waits for news, and asks for it by a message."""

    everybody: set[Push] = set()  # noqa: RUF012 - one server per process

    def __init__(self, call: StreamCall) -> None:
        self.call = call
        self.everybody.add(self)

    def on_message(self, message: bytes) -> None:
        shared = frame(b"e" * 300)
        for _ in range(int(message)):
            for other in self.everybody:
                other.call.send_framed(shared)

    def on_half_close(self) -> None:
        self.call.finish()

    def on_end(self, error: Exception | None) -> None:
        del error
        self.everybody.discard(self)

    def on_writable(self) -> None:
        """Nothing waits for it."""


async def serve_grpc(tls: ServerTLS | None) -> None:
    services = Services()
    services.unary("/b.B/Get", lambda request, call: MESSAGE)  # noqa: ARG005
    services.stream("/b.B/Watch", Push)
    async with StandaloneHost("bench") as host:
        server = GrpcServer(services, [TCPListener(tls=tls)], OPEN_LIMITS)
        await server.start(host)
        print(server.addresses[0][1], flush=True)
        await until_stdin_ends()
        await server.stop()


async def serve_grpc_aio(tls: ServerTLS | None) -> None:
    grpc: Any = import_module("grpc")

    watchers: dict[int, asyncio.Queue[bytes]] = {}

    async def get(request: bytes, context: Any) -> bytes:  # noqa: ARG001
        return MESSAGE

    async def watch(requests: Any, context: Any) -> None:
        queue: asyncio.Queue[bytes] = asyncio.Queue()
        watchers[id(context)] = queue

        async def read() -> None:
            async for message in requests:
                for _ in range(int(message)):
                    for other in watchers.values():
                        other.put_nowait(b"e" * 300)

        async with asyncio.TaskGroup() as group:
            group.create_task(read())
            while True:
                await context.write(await queue.get())

    handlers = {
        "Get": grpc.unary_unary_rpc_method_handler(get),
        "Watch": grpc.stream_stream_rpc_method_handler(watch),
    }
    server = grpc.aio.server(options=[("grpc.max_concurrent_streams", 20_000)])
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("b.B", handlers),))
    if tls is None:
        port = server.add_insecure_port("127.0.0.1:0")
    else:
        with open(tls.cert_file, "rb") as cert, open(tls.key_file, "rb") as key:  # noqa: ASYNC230, PTH123
            port = server.add_secure_port("127.0.0.1:0", grpc.ssl_server_credentials([(key.read(), cert.read())]))
    await server.start()
    print(port, flush=True)
    await until_stdin_ends()
    await server.stop(0)


async def serve_aiohttp(tls: ServerTLS | None) -> None:
    web: Any = import_module("aiohttp.web")

    watchers: set[Any] = set()

    async def small(request: Any) -> Any:  # noqa: ARG001
        return web.Response(body=SMALL, content_type="application/json")

    async def watch(request: Any) -> Any:
        response = web.StreamResponse()
        response.enable_chunked_encoding()
        await response.prepare(request)
        watchers.add(response)
        try:
            await asyncio.Event().wait()
        finally:
            watchers.discard(response)
        return response

    async def push(request: Any) -> Any:
        for _ in range(int(request.query["n"])):
            for response in watchers:
                await response.write(EVENT)
            await SystemClock().sleep(0)
        return web.Response(body=str(len(watchers)).encode())

    async def big(request: Any) -> Any:  # noqa: ARG001
        return web.Response(body=BIG)

    app = web.Application()
    app.add_routes([web.get("/", small), web.get("/watch", watch), web.post("/push", push), web.get("/big", big)])
    runner = web.AppRunner(app, access_log=None)
    await runner.setup()
    context = None if tls is None else tls.context()
    site = web.TCPSite(runner, "127.0.0.1", 0, ssl_context=context)
    await site.start()
    print(runner.addresses[0][1], flush=True)
    await until_stdin_ends()
    await runner.cleanup()


class Bare(asyncio.Protocol):
    """The least that answers HTTP/1.1 with httptools: no limits, no tasks, no timeouts."""

    watchers: set[asyncio.Transport] = set()  # noqa: RUF012 - one server per process
    head = b"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: %d\r\n\r\n"

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport: Any = transport
        self.parser = httptools.HttpRequestParser(self)
        self.url = b""
        self.fields: list[tuple[bytes, bytes]] = []

    def data_received(self, data: bytes) -> None:
        self.parser.feed_data(data)

    def on_url(self, url: bytes) -> None:
        self.url = url

    def on_header(self, name: bytes, value: bytes) -> None:
        self.fields.append((name, value))

    def on_message_complete(self) -> None:
        self.fields.clear()
        parts = urlsplit(self.url.decode())
        if parts.path == "/watch":
            self.watchers.add(self.transport)
            self.transport.write(b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n")
            return
        body = SMALL
        if parts.path == "/push":
            for _ in range(int(parse_qs(parts.query)["n"][0])):
                chunk = b"%x\r\n%b\r\n" % (len(EVENT), EVENT)
                for transport in self.watchers:
                    transport.write(chunk)
            body = b"%d" % len(self.watchers)
        self.transport.write(self.head % len(body) + body)

    def connection_lost(self, exc: Exception | None) -> None:
        del exc
        self.watchers.discard(self.transport)


async def serve_bare(tls: ServerTLS | None) -> None:
    context = None if tls is None else tls.context()
    server = await asyncio.get_running_loop().create_server(Bare, "127.0.0.1", 0, ssl=context)
    print(server.sockets[0].getsockname()[1], flush=True)
    await until_stdin_ends()
    server.close()


KINDS: dict[str, Callable[[ServerTLS | None], Coroutine[Any, Any, None]]] = {
    "http": serve_http,
    "http with lag": partial(serve_http, watches_lag=True),  # a thousand wake-ups a second: only where they are read
    "grpc": serve_grpc,
    "grpc.aio": serve_grpc_aio,
    "aiohttp": serve_aiohttp,
    "bare": serve_bare,
}


if __name__ == "__main__":
    raise_open_files()
    files = sys.argv[2:4]
    work = KINDS[sys.argv[1]](ServerTLS(*files) if files else None)
    if sys.argv[1] == "grpc.aio":
        asyncio.run(work)  # it has a loop of its own below
    else:
        uvloop.run(work)
