"""The transport beside grpc.aio, aiohttp and a bare httptools protocol. Figures are per second of the server's CPU.

All servers but grpc.aio run on uvloop, as ours does in production. ``SEXTANT_BENCH_GRPC_GO`` may name a server of
grpc-go: a program that answers ``/b.B/Get`` with 2 KB, prints its port and ends with its standard input.
"""

import asyncio
import contextlib
import importlib.util
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from bench import Result, Scenario
from bench._peers import library
from sextant._shared.wire.grpc import GrpcChannel, frame
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.limits import ClientLimits, H2Limits, raise_open_files
from sextant._shared.wire.tls import ClientTLS

ROUNDS = 3
TICKS = os.sysconf("SC_CLK_TCK")
WATCHERS = 2000
IDLE_STREAMS = 10_000
GRPC_GO = os.environ.get("SEXTANT_BENCH_GRPC_GO", "")


@dataclass
class Served:
    """A server process."""

    process: subprocess.Popen[str]
    port: int
    used_before: float = 0.0

    def begin(self) -> None:
        """Measure from now on: what was done to prepare does not count."""
        self.used_before = self.cpu_seconds()

    def used(self) -> float:
        return self.cpu_seconds() - self.used_before

    def cpu_seconds(self) -> float:
        fields = Path(f"/proc/{self.process.pid}/stat").read_text().rsplit(")", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / TICKS

    def memory_kilobytes(self) -> int:
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(next(line.split()[1] for line in status.splitlines() if line.startswith("VmRSS")))


@contextlib.contextmanager
def serving(kind: str, *files: str) -> Iterator[Served]:
    own = [sys.executable, "-m", "bench.wire._servers", kind]
    command = [*([GRPC_GO] if kind == "grpc-go" else own), *files]
    # grpc.aio prints a traceback for each stream that its client leaves
    errors = subprocess.DEVNULL if kind == "grpc.aio" else None
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors, text=True) as process:
        assert process.stdin is not None
        assert process.stdout is not None
        try:
            yield Served(process, int(process.stdout.readline()))
        finally:
            process.stdin.close()
            try:
                process.wait(10)
            except subprocess.TimeoutExpired:
                process.kill()


Load = Callable[[Served, ClientTLS | None], Coroutine[Any, Any, float]]


def compare(
    ours: str, peer: str, needs: str, load: Load, *files: str, lives: int = ROUNDS, turns: int = 1
) -> tuple[float, float | None, float, float]:
    """Run ``load`` on both in turns; return the work per CPU second of all of them, and the CPU seconds used.

    Each server is started ``lives`` times and has ``turns`` each time. Processors change their speed from second to
    second, so many short turns compare better than a few long ones.
    """
    tls = ClientTLS(ca_file=files[0]) if files else None
    has_peer = not needs or importlib.util.find_spec(needs) is not None
    work, used = [0.0, 0.0], [0.0, 0.0]
    for _ in range(lives):
        with contextlib.ExitStack() as stack:
            servers = [stack.enter_context(serving(kind, *files)) for kind in ((ours, peer) if has_peer else (ours,))]
            for number, served in list(enumerate(servers)) * turns:
                served.begin()
                work[number] += asyncio.run(load(served, tls))
                used[number] += served.used()
    rates = [done / max(spent, 1 / TICKS) for done, spent in zip(work, used, strict=True)]
    return rates[0], rates[1] if has_peer else None, used[0], used[1]


def result(scenario: str, label: str, unit: str, how: str, figures: tuple[float, float | None, float, float]) -> Result:
    ours, peer, cpu_ours, cpu_peer = figures
    return Result(scenario, ours, unit, how, peer, cpu_ours, cpu_peer, label=label)


@contextlib.contextmanager
def certificate() -> Iterator[tuple[str, str]]:
    """A certificate of localhost, signed by itself."""
    with tempfile.TemporaryDirectory() as directory:
        cert, key = f"{directory}/cert.pem", f"{directory}/key.pem"
        subject = ["-subj", "/CN=localhost", "-addext", "subjectAltName=IP:127.0.0.1,DNS:localhost"]
        make = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"]
        subprocess.run([*make, "-days", "2", "-keyout", key, "-out", cert, *subject], check=True, capture_output=True)
        yield cert, key


@contextlib.asynccontextmanager
async def channels(served: Served, tls: ClientTLS | None, count: int) -> AsyncIterator[list[GrpcChannel]]:
    scheme = "http" if tls is None else "https"
    limits = ClientLimits(h2=H2Limits(concurrent_streams=20_000))
    made = [GrpcChannel(f"{scheme}://127.0.0.1:{served.port}", tls, limits=limits) for _ in range(count)]
    try:
        yield made
    finally:
        for channel in made:
            await channel.close()


def unary_load(connections: int, concurrency: int, total: int) -> Load:
    """Make unary calls: by h2load where it is installed, since a client in Python leaves a lean server idle."""

    async def load(served: Served, tls: ClientTLS | None) -> float:
        request = b"r" * 100
        if shutil.which("h2load") is not None:
            async with channels(served, tls, 1) as made:
                assert await made[0].unary("/b.B/Get", request, timeout_seconds=60) == b"m" * 2048
            return await h2load_calls(served, tls, connections, concurrency // connections, total, request)

        async def work(channel: GrpcChannel, count: int) -> None:
            for _ in range(count):
                await channel.unary("/b.B/Get", request, timeout_seconds=60)

        async with channels(served, tls, connections) as made:
            await asyncio.gather(
                *(work(made[index % connections], total // concurrency) for index in range(concurrency))
            )
        return total

    return load


async def h2load_calls(
    served: Served, tls: ClientTLS | None, connections: int, streams: int, total: int, request: bytes
) -> float:
    """Keep ``streams`` calls under way on each connection."""
    target = f"{'http' if tls is None else 'https'}://127.0.0.1:{served.port}/b.B/Get"
    fields = ("content-type: application/grpc", "te: trailers", "grpc-timeout: 60S")
    with tempfile.NamedTemporaryFile() as body:
        body.write(frame(request))
        body.flush()
        served.begin()
        headers = [part for field in fields for part in ("-H", field)]
        return await h2load(total, f"-c{connections}", f"-m{streams}", f"-d{body.name}", *headers, target)


async def push_load(served: Served, tls: ClientTLS | None) -> float:
    streams, pushes = 100, 300
    async with channels(served, tls, 10) as made, contextlib.AsyncExitStack() as stack:
        calls = [
            await stack.enter_async_context(made[index % 10].stream("/b.B/Watch", timeout_seconds=120))
            for index in range(streams)
        ]
        for call in calls:
            await call.send(b"0")
        await asyncio.sleep(0.5)  # noqa: TID251 - real time for real servers
        await calls[0].send(b"%d" % pushes)

        async def read(call: Any) -> None:
            for _ in range(pushes):
                await call.receive()

        await asyncio.gather(*(read(call) for call in calls))
    return streams * pushes


class Getter(asyncio.Protocol):
    """Asks again as soon as it has an answer."""

    def __init__(self, count: int, size: int) -> None:
        self.left = count
        self.size = size
        self.seen = 0
        self.expected = 0
        self.done = asyncio.get_running_loop().create_future()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport: Any = transport
        self.ask()

    def ask(self) -> None:
        if not self.left:
            self.transport.close()
            self.done.set_result(None)
            return
        self.left -= 1
        self.seen = self.expected = 0
        self.transport.write(b"GET / HTTP/1.1\r\nHost: localhost\r\nUser-Agent: bench\r\nAccept: */*\r\n\r\n")

    def data_received(self, data: bytes) -> None:
        if not self.expected:
            self.expected = data.index(b"\r\n\r\n") + 4 + self.size
        self.seen += len(data)
        if self.seen >= self.expected:
            self.ask()


async def get_load(served: Served, tls: ClientTLS | None) -> float:
    """Keep fifty connections busy: by h2load if installed, since a generator in Python leaves a lean server idle."""
    connections, each = 50, 400
    if shutil.which("h2load") is not None:
        return await h2load_gets(served, tls, connections, connections * each)
    context = None if tls is None else tls.context()
    loop = asyncio.get_running_loop()
    getters = []
    for _ in range(connections):
        options: dict[str, Any] = {"ssl": context, "server_hostname": "localhost"} if context else {}
        _, getter = await loop.create_connection(lambda: Getter(each, 1700), "127.0.0.1", served.port, **options)
        getters.append(getter)
    await asyncio.gather(*(getter.done for getter in getters))
    return connections * each


async def h2load_gets(served: Served, tls: ClientTLS | None, connections: int, total: int) -> float:
    """GET over HTTP/1.1, with many queries: what a server remembers of a whole request must not count."""
    origin = f"{'http' if tls is None else 'https'}://127.0.0.1:{served.port}"
    with tempfile.NamedTemporaryFile("w") as targets:
        targets.writelines(f"{origin}/?limit={number}\n" for number in range(500))
        targets.flush()
        return await h2load(total, "--h1", f"-c{connections}", "-i", targets.name)


async def h2load(total: int, *options: str) -> float:
    process = await asyncio.create_subprocess_exec("h2load", f"-n{total}", *options, stdout=subprocess.PIPE)
    told, _ = await process.communicate()
    if f"{total} succeeded".encode() not in told:
        raise RuntimeError(f"requests failed: {told.decode()}")
    return total


class Sink(asyncio.Protocol):
    """A watcher that counts bytes."""

    total = 0
    transport: Any

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = transport
        self.transport.write(b"GET /watch HTTP/1.1\r\nHost: localhost\r\n\r\n")

    def data_received(self, data: bytes) -> None:
        Sink.total += len(data)


async def watch_load(served: Served, tls: ClientTLS | None) -> float:
    loop = asyncio.get_running_loop()
    watchers = WATCHERS
    options: dict[str, Any] = {}
    if tls is not None:
        watchers, options = WATCHERS // 5, {"ssl": tls.context(), "server_hostname": "localhost"}
    sinks = [(await loop.create_connection(Sink, "127.0.0.1", served.port, **options))[1] for _ in range(watchers)]
    events = 50 * WATCHERS // watchers
    client = HttpClient(f"{'http' if tls is None else 'https'}://127.0.0.1:{served.port}", tls)
    await asyncio.sleep(0.3)  # noqa: TID251 - real time for real servers
    served.begin()
    before = Sink.total
    reply = await client.request("POST", f"/push?n={events}", timeout_seconds=120)
    assert int(reply.body) == watchers, reply
    while Sink.total - before < watchers * events * 300:  # noqa: ASYNC110 - two thousand connections, one look
        await asyncio.sleep(0.01)  # noqa: TID251 - real time for real servers
    await client.close()
    for sink in sinks:
        sink.transport.abort()
    return watchers * events


def grpc_unary() -> Iterable[Result]:
    how = "2 KB reply, deadlines on, {} connections, {} calls at once"
    for connections, concurrency in ((1, 50), (10, 200), (50, 50)):
        load = unary_load(connections, concurrency, 20_000)
        figures = compare("grpc", "grpc.aio", "grpc", load)
        label = f"gRPC calls, {concurrency} at once on {connections} connection{'s' * (connections > 1)}"
        yield result(f"grpc_unary_{connections}", label, "req/CPU s", how.format(connections, concurrency), figures)
        if GRPC_GO:
            figures = compare("grpc", "grpc-go", "", load)
            yield result(f"grpc_unary_{connections}_go", "", "req/CPU s", "the same, peer: grpc-go", figures)


def grpc_unary_tls() -> Iterable[Result]:
    with certificate() as files:
        figures = compare("grpc", "grpc.aio", "grpc", unary_load(10, 50, 20_000), *files)
    yield result("grpc_unary_tls", "gRPC calls over TLS", "req/CPU s", "as grpc_unary, TLS, 10 connections", figures)


def grpc_push() -> Iterable[Result]:
    yield result(
        "grpc_push",
        "A gRPC message to 100 streams",
        "msg/CPU s",
        "300 B, 10 connections",
        compare("grpc", "grpc.aio", "grpc", push_load),
    )


def get_small() -> Iterable[Result]:
    how = "GET of 1.7 KB over HTTP/1.1, 50 connections"
    yield result(
        "get_vs_bare",
        "Small GETs, beside a bare httptools protocol",
        "req/CPU s",
        how + ", peer: bare httptools",
        compare("http", "bare", "", get_load, lives=1, turns=15),
    )
    yield result(
        "get_vs_aiohttp",
        "Small GETs, beside aiohttp",
        "req/CPU s",
        how + ", peer: aiohttp",
        compare("http", "aiohttp", "aiohttp", get_load),
    )
    with certificate() as files:
        figures = compare("http", "aiohttp", "aiohttp", get_load, *files)
    yield result(
        "get_tls_vs_aiohttp", "Small GETs over TLS, beside aiohttp", "req/CPU s", how + ", TLS, peer: aiohttp", figures
    )


def watch_fanout() -> Iterable[Result]:
    how = f"320 B events to {WATCHERS} connections"
    figures = compare("http", "aiohttp", "aiohttp", watch_load)
    label = f"An event to {WATCHERS:,} connections, beside"
    yield result("watch_vs_aiohttp", f"{label} aiohttp", "event/CPU s", how + ", peer: aiohttp", figures)
    figures = compare("http", "bare", "", watch_load)
    yield result(
        "watch_vs_bare",
        f"{label} a bare httptools protocol",
        "event/CPU s",
        how + ", peer: bare protocol, no shared flush",
        figures,
    )
    with certificate() as files:
        figures = compare("http", "aiohttp", "aiohttp", watch_load, *files)
    label = f"An event to {WATCHERS // 5} connections over TLS, beside aiohttp"
    yield result("watch_tls_vs_aiohttp", label, "event/CPU s", "to a fifth of them over TLS, peer: aiohttp", figures)


def idle_streams() -> Iterable[Result]:
    async def load(served: Served, connections: int, streams: int) -> None:
        async with channels(served, None, connections) as made, contextlib.AsyncExitStack() as stack:
            before = served.memory_kilobytes()
            for index in range(streams):
                call = await stack.enter_async_context(made[index % connections].stream("/b.B/Watch"))
                if index % 50 == 0:
                    await call.send(b"0")
            await asyncio.sleep(1.0)  # noqa: TID251 - real time for real servers
            figures.append((served.memory_kilobytes() - before) / streams)

    for connections, streams, name in ((10, IDLE_STREAMS, "shared"), (IDLE_STREAMS // 4, IDLE_STREAMS // 4, "own")):
        figures: list[float] = []
        kinds = ("grpc", "grpc.aio") if importlib.util.find_spec("grpc") else ("grpc",)
        for kind in kinds:
            with serving(kind) as served:
                asyncio.run(load(served, connections, streams))
        how = f"resident memory per idle stream, {streams} streams on {connections} connections; less is better"
        label = f"Memory of an idle gRPC stream on {'a shared' if name == 'shared' else 'its own'} connection"
        yield Result(
            f"idle_stream_{name}", figures[0], "KB", how, figures[1] if len(figures) > 1 else None, label=label
        )


def big_reply() -> Iterable[Result]:
    async def load(served: Served, http2: bool) -> float:
        client = HttpClient(f"http://127.0.0.1:{served.port}", http2=http2)
        await client.request("GET", "/lag")
        for _ in range(10):
            reply = await client.request("GET", "/big")
            assert len(reply.body) == 20 * 1024 * 1024
        lag = float((await client.request("GET", "/lag")).body)
        await client.close()
        return lag

    for http2 in (False, True):
        with serving("http with lag") as served:
            before = served.cpu_seconds()
            started = time.perf_counter()
            lag = asyncio.run(load(served, http2))
            elapsed = time.perf_counter() - started
            cpu = served.cpu_seconds() - before
        name = "h2" if http2 else "h1"
        yield Result(
            f"big_reply_lag_{name}",
            lag * 1000,
            "ms",
            "CPU time that held the loop up while 20 MB left ten times",
            None,
            cpu,
            label=f"Longest hold of the event loop by replies of 20 MB, {'HTTP/2' if http2 else 'HTTP/1.1'}",
        )
        yield Result(f"big_reply_rate_{name}", 200 / elapsed, "MB/s", "20 MB replies, one after another", None, cpu)


def scenarios() -> list[Scenario]:
    raise_open_files()
    grpc, http = (library("grpcio"),), (library("aiohttp"), library("httptools"))
    return [
        Scenario("grpc_unary", "unary calls, beside grpc.aio", grpc_unary, grpc),
        Scenario("grpc_unary_tls", "unary calls over TLS, beside grpc.aio", grpc_unary_tls, grpc),
        Scenario("grpc_push", "one message to many streams, beside grpc.aio", grpc_push, grpc),
        Scenario("get_small", "small GETs, beside a bare protocol and aiohttp", get_small, http),
        Scenario("watch_fanout", "one event to many watchers, beside aiohttp", watch_fanout, http),
        Scenario("idle_streams", "memory of idle gRPC streams", idle_streams, grpc),
        Scenario("big_reply", "20 MB replies: rate and loop lag", big_reply),
    ]
