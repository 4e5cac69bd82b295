"""A metrics server as a process, ours or Prometheus, and targets for it to scrape."""

import asyncio
import contextlib
import os
import shutil
import sys
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlencode

import numpy as np
import orjson

from bench._machine import CLOCK, cpu_of
from sextant.foundation.jsonio import JSONObject
from sextant.foundation.lifecycle import StandaloneHost
from sextant.testing.ports import free_port
from sextant.wire.http.accept import TCPListener
from sextant.wire.http.client import HttpClient
from sextant.wire.http.messages import Request, Response, TransportError
from sextant.wire.http.server import HttpServer

PEER = os.environ.get("SEXTANT_PROMETHEUS") or shutil.which("prometheus")
OURS = (sys.executable, "-m", "sextant", "run", "prometheus")
COMMANDS = [OURS, *([(PEER,)] if PEER else [])]


@dataclass(frozen=True, slots=True)
class Server:
    """A running server."""

    pid: int
    client: HttpClient

    @property
    def cpu(self) -> float:
        return cpu_of(self.pid)

    @property
    def resident_mib(self) -> float:
        return int(Path(f"/proc/{self.pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGESIZE") / 2**20

    async def get(self, path: str, **parameters: object) -> bytes:
        reply = await self.client.request("GET", f"{path}?{urlencode(parameters)}", timeout_seconds=300)
        return reply.body if reply.status == 200 else b""

    async def until(self, query: str, pause: float = 0.5) -> None:
        """Return when a query finds something."""
        async with asyncio.timeout(900):
            while True:
                with contextlib.suppress(TransportError):
                    if b'"value"' in await self.get("/api/v1/query", query=query):
                        return
                await CLOCK.sleep(pause)


@contextlib.asynccontextmanager
async def serving(command: Sequence[str], data: Path, config: JSONObject, *flags: str) -> AsyncIterator[Server]:
    """Run a server until the block ends, then kill it."""
    address, file = f"127.0.0.1:{free_port()}", data.with_suffix(".yml")
    file.write_bytes(orjson.dumps(config))
    words = (f"--config.file={file}", f"--storage.tsdb.path={data}", f"--web.listen-address={address}", *flags)
    process = await asyncio.create_subprocess_exec(*command, *words, "--log.level=error")
    server = Server(process.pid, HttpClient(f"http://{address}"))
    try:
        await server.until("vector(1)")
        yield server
    finally:
        await server.client.close()
        process.kill()
        await process.wait()


class Targets:
    """Any number of targets behind one port. Three of five values change from one scrape to the next."""

    def __init__(self, count: int, series: int) -> None:
        self.scrapes = 0
        self._count = count
        self._port = free_port()
        heads = [
            (
                f'service_{n // 25 % 40}_requests_total{{code="{200 + n % 25}",handler="/api/v1/things/{n // 1000}",'
                f'method="GET"}} '
            )
            for n in range(series)
        ]
        values = np.random.default_rng(1).poisson(500, (17, series)).cumsum(axis=0) * (np.arange(series) % 5 < 3)
        self._bodies = ["".join(map("{}{}\n".format, heads, row)).encode() for row in values.tolist()]

    async def __call__(self, _request: Request) -> Response:
        self.scrapes += 1
        body = self._bodies[self.scrapes // self._count % len(self._bodies)]
        return Response(200, [("content-type", "text/plain; version=0.0.4")], body)

    @contextlib.asynccontextmanager
    async def scraped_every(self, interval: str) -> AsyncIterator[JSONObject]:
        """Serve, and give the configuration of a server that scrapes all."""
        groups = [{"targets": [f"127.0.0.1:{self._port}"], "labels": {"instance": str(n)}} for n in range(self._count)]
        job = {"job_name": "bench", "scrape_interval": interval, "scrape_timeout": interval, "static_configs": groups}
        async with StandaloneHost("targets") as host:
            server = HttpServer(self, [TCPListener("127.0.0.1", self._port)])
            await server.start(host)
            try:
                yield {"scrape_configs": [job]}
            finally:
                await server.stop()

    async def rounds(self, count: int) -> None:
        goal = self.scrapes + count * self._count
        while self.scrapes < goal:
            await CLOCK.sleep(0.05)
