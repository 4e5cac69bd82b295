"""Collectors as processes, ours or the real one, and a back end that keeps what they export."""

import asyncio
import sys
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import running
from sextant._shared.wire.http.accept import TCPListener
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import Request, Response
from sextant._shared.wire.http.server import HttpServer
from sextant._shared.wire.limits import Limits
from tests.support.peers import find_peer, needs_peer

OURS = (sys.executable, "-m", "sextant", "run", "otelcol")
ORIGINAL = (find_peer("otelcol"),)
PROTOBUF = ("content-type", "application/x-protobuf")
needs_otelcol = needs_peer("otelcol")


async def eventually(condition: Callable[[], object], seconds: float = 120) -> None:
    async with asyncio.timeout(seconds):
        while not condition():
            await SystemClock().sleep(0.05)


@asynccontextmanager
async def collector_process(command: Sequence[str], config: str, file: Path) -> AsyncIterator[int]:
    """Run a collector from when it is ready, and yield its process id. Its log lies beside ``file``."""
    file.write_text(config)
    log = file.with_suffix(".log")
    with log.open("wb") as output:
        process = await asyncio.create_subprocess_exec(*command, "--config", file, stderr=output)
    try:
        await eventually(lambda: process.returncode is not None or b"Everything is ready" in log.read_bytes())
        assert process.returncode is None, log.read_text()[-5000:]
        yield process.pid
    finally:
        if process.returncode is None:
            process.terminate()
        await process.wait()


@dataclass
class Backend:
    """The bodies of OTLP requests over HTTP, by their paths."""

    url: str = ""
    bodies: defaultdict[str, list[bytes]] = field(default_factory=lambda: defaultdict(list))

    async def handle(self, request: Request) -> Response:
        self.bodies[request.path].append(await request.body(64 << 20))
        return Response(200, [PROTOBUF])


@asynccontextmanager
async def backend() -> AsyncIterator[Backend]:
    kept = Backend()
    patience = Limits(header_seconds=300, body_seconds=300)  # a collector may be short of CPU after it has connected
    server = HttpServer(kept.handle, [TCPListener("127.0.0.1", 0)], patience)
    async with running({"backend": server}):
        kept.url = f"http://127.0.0.1:{server.addresses[0][1]}"
        yield kept


async def post(port: int, signal: str, body: bytes, *headers: tuple[str, str]) -> int:
    """Send one OTLP request and return the status."""
    client = HttpClient(f"http://127.0.0.1:{port}")
    try:
        return (await client.request("POST", f"/v1/{signal}", headers=headers or [PROTOBUF], body=body)).status
    finally:
        await client.close()
