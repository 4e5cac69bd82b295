"""A metrics server as a process, ours or a peer, and targets for it to scrape."""

import asyncio
import contextlib
import os
import shutil
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlencode

import numpy as np
import orjson
from numpy.typing import NDArray

from bench import Result
from bench._machine import CLOCK
from bench._peers import program
from sextant._shared.foundation.concurrency.stall_log import STALL_LOG_VARIABLE
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.wire.http.accept import TCPListener
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import Request, Response, TransportError
from sextant._shared.wire.http.server import HttpServer
from sextant._tools.testkit.ports import free_port

_CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
PEERS = Path(os.environ.get("SEXTANT_PEERS") or _CACHE / "sextant" / "peers")


def find_program(name: str) -> str | None:
    """Return the path of a program that ``make peers`` has installed, or that is on ``PATH``."""
    return shutil.which(name, path=PEERS / "bin") or shutil.which(name)


PEER = os.environ.get("SEXTANT_PROMETHEUS") or find_program("prometheus")
SECOND_PEER = os.environ.get("SEXTANT_VICTORIA_METRICS", find_program("victoria-metrics"))
OURS = (sys.executable, "-m", "sextant", "run", "prometheus")
PROMETHEUS = (PEER or "",)
VICTORIA_METRICS = (SECOND_PEER or "",)
COMMANDS = [OURS, *([PROMETHEUS] if PEER else [])]
ALL_COMMANDS = [*COMMANDS, *([VICTORIA_METRICS] if PEER and SECOND_PEER else [])]
BESIDE = (program("Prometheus", PEER),)
ALSO_BESIDE = program("VictoriaMetrics", SECOND_PEER)
SCALE = float(os.environ.get("SEXTANT_BENCH_SCALE", "1"))
_IDLE_CORES = 0.2 if os.environ.get(STALL_LOG_VARIABLE) else 0.02
"""A server that takes less has no work left. The stall log wakes an idle one some hundred times a second."""
_SETTLING_SECONDS = 300


def scaled(count: int) -> int:
    return max(1, round(count * SCALE))


def result(name: str, figures: Sequence[float], unit: str, how: str, label: str = "") -> Result:
    """Return the result for figures in the order of ``ALL_COMMANDS``."""
    ours, peer, second_peer = [*figures, None, None][:3]
    return Result(name, ours or 0.0, unit, how, peer, second_peer=second_peer, label=label)


def _cpu_clock(pid: int) -> float:
    """Read the clock that clock_getcpuclockid(3) names, which is finer than the ticks in /proc."""
    return time.clock_gettime(~pid << 3 | 2)


def _descendants(pid: int) -> list[int]:
    """Return a process and all processes below it."""
    children: dict[int, list[int]] = {}
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # it has just ended
            children.setdefault(int(stat.read_text().rpartition(")")[2].split()[1]), []).append(int(stat.parent.name))
    found = [pid]
    for parent in found:
        found += children.get(parent, ())
    return found


@dataclass(frozen=True, slots=True)
class Processes:
    """Several processes without children, measured as one ``Server`` is."""

    pids: Sequence[int]

    @property
    def cpu(self) -> float:
        return sum(map(_cpu_clock, self.pids))

    own_cpu = cpu

    @property
    def peak_mib(self) -> float:
        statuses = [Path(f"/proc/{pid}/status").read_text() for pid in self.pids]
        return sum(int(status.partition("VmHWM:")[2].split()[0]) for status in statuses) / 1024

    def reset_peak(self) -> None:
        for pid in self.pids:
            Path(f"/proc/{pid}/clear_refs").write_text("5")


@dataclass(frozen=True, slots=True)
class Server:
    """A running server. Its CPU time and memory include those of its worker processes."""

    command: Sequence[str]
    pid: int
    url: str
    client: HttpClient

    @property
    def cpu(self) -> float:
        return self.own_cpu + sum(map(_cpu_clock, _descendants(self.pid)[1:]))

    @property
    def own_cpu(self) -> float:
        """The CPU seconds of the main process and of the workers that have ended, which are quick to read."""
        ended = Path(f"/proc/{self.pid}/stat").read_text().rpartition(")")[2].split()[13:15]
        return _cpu_clock(self.pid) + sum(map(int, ended)) / os.sysconf("SC_CLK_TCK")

    @property
    def resident_mib(self) -> float:
        return self.memory_mib("VmRSS")

    @property
    def peak_mib(self) -> float:
        return self.memory_mib("VmHWM")

    def reset_peak(self) -> None:
        """Set the main process's peak memory (``VmHWM``) to its current resident memory."""
        Path(f"/proc/{self.pid}/clear_refs").write_text("5")

    def memory_mib(self, field: str) -> float:
        """Return a field of ``/proc/PID/status``."""
        lines = (line for pid in _descendants(self.pid) for line in Path(f"/proc/{pid}/status").read_text().split("\n"))
        return sum(int(line.split()[1]) for line in lines if line.startswith(f"{field}:")) / 1024

    async def get(self, path: str, **parameters: object) -> bytes:
        reply = await self.client.request("GET", f"{path}?{urlencode(parameters)}", timeout_seconds=300)
        return reply.body if reply.status == 200 else b""

    async def write(self, body: bytes) -> None:
        """Send a compressed remote write 1.0 request."""
        headers = [("content-type", "application/x-protobuf"), ("content-encoding", "snappy")]
        reply = await self.client.request("POST", "/api/v1/write", headers=headers, body=body, timeout_seconds=300)
        assert reply.status == 204, reply.body

    async def flush(self) -> None:
        """Make all received samples visible to queries."""
        if self.command == VICTORIA_METRICS:
            await self.get("/internal/force_flush")
            await CLOCK.sleep(2)

    async def settle(self) -> None:
        """Wait until all received samples can be queried and background work has ended. Nothing may be scraped."""
        await self.flush()
        for _ in range(_SETTLING_SECONDS):
            before = self.cpu
            await CLOCK.sleep(1)
            if self.cpu - before <= _IDLE_CORES:
                return
        raise TimeoutError(f"{' '.join(self.command)} is still busy after {_SETTLING_SECONDS} s")

    async def until(self, query: str, pause: float = 0.5) -> None:
        """Return when a query finds something."""
        async with asyncio.timeout(900):
            while True:
                with contextlib.suppress(TransportError):
                    if b'"value"' in await self.get("/api/v1/query", query=query):
                        return
                await CLOCK.sleep(pause)


def server_arguments(command: Sequence[str], data: Path, config: Path, address: str) -> list[str]:
    if command == VICTORIA_METRICS:
        # Without its cache of results, a repeated query is evaluated again, as in the other two.
        flags = ["-search.disableCache", "-search.latencyOffset=1ms", "-loggerLevel=ERROR"]
        return [f"-promscrape.config={config}", f"-storageDataPath={data}", f"-httpListenAddr={address}", *flags]
    flags = ["--web.enable-remote-write-receiver", "--log.level=error"]
    return [f"--config.file={config}", f"--storage.tsdb.path={data}", f"--web.listen-address={address}", *flags]


@contextlib.asynccontextmanager
async def serving(
    command: Sequence[str], data: Path, config: JSONObject, *flags: str, port: int = 0
) -> AsyncIterator[Server]:
    """Run a server until the block ends, then kill it."""
    address, file = f"127.0.0.1:{port or free_port()}", data.with_suffix(".yml")
    file.write_bytes(orjson.dumps(config))
    process = await asyncio.create_subprocess_exec(*command, *server_arguments(command, data, file, address), *flags)
    server = Server(command, process.pid, f"http://{address}", HttpClient(f"http://{address}"))
    try:
        await server.until("vector(1)")
        yield server
    finally:
        await server.client.close()
        with contextlib.suppress(ProcessLookupError):  # the block has stopped it
            process.kill()
        await process.wait()


@contextlib.asynccontextmanager
async def listening(handler: Callable[[Request], Awaitable[Response]]) -> AsyncIterator[str]:
    """Serve HTTP on loopback, and give the address."""
    port = free_port()
    async with StandaloneHost("targets") as host:
        server = HttpServer(handler, [TCPListener("127.0.0.1", port)])
        await server.start(host)
        try:
            yield f"127.0.0.1:{port}"
        finally:
            await server.stop()


def scrape_job(address: str, count: int, interval: str) -> JSONObject:
    """Return a job with ``count`` targets behind one address. Each asks with its number as the parameter ``target``."""
    groups = [
        {"targets": [address], "labels": {"instance": str(number), "__param_target": str(number)}}
        for number in range(count)
    ]
    return {"job_name": "bench", "scrape_interval": interval, "scrape_timeout": interval, "static_configs": groups}


def difference(ours: bytes, theirs: bytes, tolerance: float = 1e-9) -> str:
    """Compare two responses of the query API, and describe the first difference. Equal results give ""."""
    if not ours or not theirs:
        return "Prometheus refuses the query" if ours else "Sextant refuses the query"
    left, right = _points(ours), _points(theirs)
    if left.keys() != right.keys():
        return f"{len(left)} and {len(right)} series; only one has {min(left.keys() ^ right.keys())}"
    for labels, points in left.items():
        other = right[labels]
        is_aligned = points.shape == other.shape and (points[:, 0] == other[:, 0]).all()
        if not is_aligned or not np.allclose(points[:, 1], other[:, 1], rtol=tolerance, atol=1e-12, equal_nan=True):
            return f"{labels} has {points.tolist()[-3:]} and {other.tolist()[-3:]} last, of {len(points)}, {len(other)}"
    return ""


def _points(response: bytes) -> dict[str, NDArray[np.float64]]:
    return {
        str(sorted(series["metric"].items())): np.array(series.get("values") or [series["value"]], np.float64)
        for series in orjson.loads(response)["data"]["result"]
    }


class Targets:
    """Any number of targets behind one port. Three of five values change from one scrape to the next."""

    def __init__(self, count: int, series: int) -> None:
        self.scrapes = 0
        self._count = count
        heads = [
            (
                f'service_{n // 25 % 40}_requests_total{{code="{200 + n % 25}",handler="/api/v1/things/{n // 1000}",'
                f'method="GET"}} '
            )
            for n in range(series)
        ]
        values = np.random.default_rng(1).poisson(500, (17, series)).cumsum(axis=0) * (np.arange(series) % 5 < 3)
        self._bodies = ["".join(map("{}{}\n".format, heads, row, strict=False)).encode() for row in values.tolist()]

    async def __call__(self, _request: Request) -> Response:
        self.scrapes += 1
        body = self._bodies[self.scrapes // self._count % len(self._bodies)]
        return Response(200, [("content-type", "text/plain; version=0.0.4")], body)

    @contextlib.asynccontextmanager
    async def scraped_every(self, interval: str) -> AsyncIterator[JSONObject]:
        """Serve, and give the configuration of a server that scrapes all."""
        async with listening(self) as address:
            yield {"scrape_configs": [scrape_job(address, self._count, interval)]}

    async def rounds(self, count: int) -> None:
        goal = self.scrapes + count * self._count
        while self.scrapes < goal:
            await CLOCK.sleep(0.05)
