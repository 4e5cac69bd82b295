"""Our store's server and a real etcd, as processes, and how requests are thrown at them.

By h2load where it is installed: it costs the cores little. Else by our own client, which takes as much of them as a
server.
"""

import asyncio
import contextlib
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import AsyncIterator, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from bench._machine import CLOCK, cpu_of, scratch
from sextant._shared.wire.grpc import GrpcChannel, frame
from sextant._systems.etcd.etcd_proto.messages import SCHEMA
from sextant._tools.testkit.ports import free_port

START_SECONDS = 60.0
ETCD = os.environ.get("SEXTANT_ETCD") or shutil.which("etcd")
H2LOAD = shutil.which("h2load")
LOADED_BY = "h2load" if H2LOAD else "our Python client, which shares the cores,"
MAX_CONNECTIONS = 10
_RATE = re.compile(r"finished in .*?, ([\d.]+) req/s")
_DATA = re.compile(r"\((\d+)\) data")


@dataclass(frozen=True, slots=True)
class Server:
    """A running server of etcd's API."""

    pid: int
    address: str

    @property
    def cpu_seconds(self) -> float:
        return cpu_of(self.pid)

    @contextlib.asynccontextmanager
    async def channel(self) -> AsyncIterator[GrpcChannel]:
        channel = GrpcChannel(self.address, message_bytes=2**31 - 1)
        try:
            yield channel
        finally:
            await channel.close()

    async def revision(self) -> int:
        asked = SCHEMA["RangeRequest"].encode({"key": b"/", "count_only": True})
        async with self.channel() as channel:
            reply = SCHEMA["RangeResponse"].decode(await channel.unary("/etcdserverpb.KV/Range", asked))
        revision: int = reply["header"]["revision"]
        return revision


@contextlib.contextmanager
def both() -> Iterator[list[Server]]:
    """Run our server and, where there is one, a real etcd; both sync each batch of writes before they answer."""
    with scratch() as directory, contextlib.ExitStack() as stack:
        servers = [stack.enter_context(ours(directory / "ours"))]
        if ETCD is not None:
            servers.append(stack.enter_context(_etcd(ETCD, directory / "etcd")))
        yield servers


@contextlib.contextmanager
def ours(directory: Path) -> Iterator[Server]:
    address = _free_address()
    command = [sys.executable, "-m", "sextant", "run", "etcd", f"--data-dir={directory}"]
    command.append(f"--listen-client-urls=http://{address}")
    with _started(command, address) as server:
        yield server


@contextlib.contextmanager
def _etcd(program: str, directory: Path) -> Iterator[Server]:
    address, peer = _free_address(), f"http://{_free_address()}"
    command = [
        program,
        f"--data-dir={directory}",
        f"--listen-client-urls=http://{address}",
        f"--advertise-client-urls=http://{address}",
        f"--listen-peer-urls={peer}",
        f"--initial-advertise-peer-urls={peer}",
        f"--initial-cluster=default={peer}",
    ]
    with _started(command, address) as server:
        yield server


@contextlib.contextmanager
def _started(command: Sequence[str], address: str) -> Iterator[Server]:
    process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    server = Server(process.pid, address)
    try:
        asyncio.run(_wait_for(server, process))
        yield server
    finally:
        process.kill()
        process.wait()


async def _wait_for(server: Server, process: subprocess.Popen[bytes]) -> None:
    async with asyncio.timeout(START_SECONDS):
        while process.poll() is None:
            try:
                _, writer = await asyncio.open_connection(*server.address.split(":"))
            except OSError:
                await CLOCK.sleep(0.01)
                continue
            writer.close()
            await server.revision()
            return
    raise RuntimeError(f"{process.args!r} ended with code {process.returncode} before it served")


def _free_address() -> str:
    return f"127.0.0.1:{free_port()}"


@dataclass(frozen=True, slots=True)
class Load:
    """``count`` times the same request, ``at_once`` of them at any time, over at most ``MAX_CONNECTIONS``."""

    method: str
    message: bytes
    count: int
    at_once: int = 1

    def throw(self, server: Server) -> tuple[float, int]:
        """Return requests per second and the bytes of all replies."""
        return self._by_h2load(H2LOAD, server) if H2LOAD else asyncio.run(self._by_our_client(server))

    @property
    def _connections(self) -> int:
        return min(self.at_once, MAX_CONNECTIONS)

    def _by_h2load(self, program: str, server: Server) -> tuple[float, int]:
        with tempfile.NamedTemporaryFile() as body:
            body.write(frame(self.message))
            body.flush()
            command = [
                program,
                f"--clients={self._connections}",
                f"--max-concurrent-streams={self.at_once // self._connections}",
                f"--requests={self.count}",
                f"--data={body.name}",
                "--header=content-type: application/grpc",
                "--header=te: trailers",
                f"http://{server.address}{self.method}",
            ]
            output = subprocess.run(command, check=True, capture_output=True, text=True).stdout
        rate, data = _RATE.search(output), _DATA.search(output)
        if rate is None or data is None or f" {self.count} succeeded" not in output:
            raise RuntimeError(f"h2load did not send all requests: {output}")
        return float(rate[1]), int(data[1])

    async def _by_our_client(self, server: Server) -> tuple[float, int]:
        left, size = self.count, 0

        async def ask(channel: GrpcChannel) -> None:
            nonlocal left, size
            while left > 0:
                left -= 1
                size += len(await channel.unary(self.method, self.message))

        async with contextlib.AsyncExitStack() as stack:
            channels = [await stack.enter_async_context(server.channel()) for _ in range(self._connections)]
            start = CLOCK.monotonic()
            async with asyncio.TaskGroup() as group:
                for number in range(self.at_once):
                    group.create_task(ask(channels[number % len(channels)]))
            return self.count / (CLOCK.monotonic() - start), size
