"""Pairs of metrics servers and of collectors, and the back end that they send to."""

import asyncio
import contextlib
import sys
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import urlencode

import orjson
from isal import isal_zlib

from bench._machine import CLOCK, scratch
from bench.collector._logs import PEER as OTELCOL
from bench.matrix._remote_write import VERSIONS
from bench.prometheus._servers import OURS, PROMETHEUS, Server, listening, server_arguments
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import Request, Response, TransportError
from sextant._tools.testkit.ports import free_port

Pair = Sequence[Server]
_COLLECTORS = ((sys.executable, "-m", "sextant", "run", "otelcol"), (OTELCOL or "otelcol",))
_FLAGS = (
    "--web.enable-otlp-receiver",
    "--enable-feature=exemplar-storage,promql-experimental-functions",
    "--enable-feature=promql-extended-range-selectors,promql-binop-fill-modifiers",
    "--scrape.discovery-reload-interval=100ms",
    *(f"--web.remote-write-receiver.accepted-protobuf-messages={message}" for message in VERSIONS.values()),
)
_START_SECONDS = 120
_GZIP = 31


def free_address() -> str:
    return f"127.0.0.1:{free_port()}"


async def ask(client: HttpClient, target: str, body: bytes = b"", headers: Mapping[str, str] | None = None) -> bytes:
    """Return the reply to a GET, or to a POST of ``body``. A refusal raises."""
    reply = await client.request("POST" if body else "GET", target, headers=list((headers or {}).items()), body=body)
    if reply.status >= 300:
        raise RuntimeError(f"{target[:60]} got {reply.status}: {reply.body[:300]!r}")
    return reply.body


def api(path: str, **parameters: object) -> str:
    return f"/api/v1/{path}?{urlencode(parameters)}"


@contextlib.asynccontextmanager
async def _pair(commands: Sequence[Sequence[str]], addresses: Sequence[str], root: Path) -> AsyncIterator[Pair]:
    """Start both at once and wait until they are ready. A collector has no ``/-/ready``, and tells in its log."""
    async with contextlib.AsyncExitStack() as stack:
        started = []
        for side, (command, address) in enumerate(zip(commands, addresses, strict=True)):
            log = root / f"{side}.log"
            with log.open("wb") as file:
                process = await asyncio.create_subprocess_exec(*command, stderr=file)
            url = f"http://{address or '127.0.0.1'}"
            server = Server(command, process.pid, url, HttpClient(url))
            stack.push_async_callback(_stop, process, server)
            started.append((server, process, log, address))
        async with asyncio.timeout(_START_SECONDS):
            for server, process, log, address in started:
                while not (await _is_ready(server) if address else "Everything is ready" in log.read_text()):
                    if process.returncode is not None:
                        raise RuntimeError(f"{Path(server.command[0]).name} has ended: {log.read_text()[-500:]}")
                    await CLOCK.sleep(0.05)
        yield [server for server, *_ in started]


async def _is_ready(server: Server) -> bool:
    try:
        return bool(await server.get("/-/ready"))
    except TransportError:
        return False


async def _stop(process: asyncio.subprocess.Process, server: Server) -> None:
    if process.returncode is None:
        process.kill()
    await server.client.close()
    await process.wait()


@contextlib.asynccontextmanager
async def metrics_servers(configs: Sequence[JSONObject] = ({}, {}), *flags: str) -> AsyncIterator[Pair]:
    with scratch() as root:
        commands, addresses = [], [free_address(), free_address()]
        for side, command in enumerate((OURS, PROMETHEUS)):
            file = root / f"{side}.yaml"
            file.write_bytes(orjson.dumps(configs[side]))
            arguments = server_arguments(command, root / str(side), file, addresses[side])
            commands.append([*command, *arguments, *_FLAGS, *flags])
        async with _pair(commands, addresses, root) as servers:
            yield servers


@contextlib.asynccontextmanager
async def collectors(configs: Sequence[JSONObject], *peer_flags: str) -> AsyncIterator[Pair]:
    """Run collectors that do not serve their own metrics."""
    with scratch() as root:
        commands = []
        for side, command in enumerate(_COLLECTORS):
            service = configs[side]["service"] | {"telemetry": {"metrics": {"level": "none"}}}
            file = root / f"{side}.yaml"
            file.write_bytes(orjson.dumps(configs[side] | {"service": service}))
            commands.append([*command, f"--config={file}", *(peer_flags if side else ())])
        async with _pair(commands, ("", ""), root) as servers:
            yield servers


@dataclass(slots=True)
class Sink:
    """An HTTP back end for OTLP and remote write. It keeps the bodies, without gzip."""

    url: str = ""
    bodies: list[bytes] = field(default_factory=list)

    async def __call__(self, request: Request) -> Response:
        body = await request.body(1 << 30)
        is_packed = request.headers.get("content-encoding") == "gzip"
        self.bodies.append(isal_zlib.decompress(body, _GZIP) if is_packed else body)
        return Response(200, [("x-prometheus-remote-write-samples-written", "1")])  # 2.0 takes no count for a failure


@contextlib.asynccontextmanager
async def sinks() -> AsyncIterator[Sequence[Sink]]:
    ours, theirs = Sink(), Sink()
    async with listening(ours) as first, listening(theirs) as second:
        ours.url, theirs.url = f"http://{first}", f"http://{second}"
        yield ours, theirs
