"""Senders that are broken or mean harm get the right status, cost bounded memory, and keep nobody else out.

``SEXTANT_EFFORT`` asks for more connections than the usual.
"""

import asyncio
import re
import socket
from collections.abc import AsyncIterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import pytest

from sextant._shared.wire.grpc.client import GrpcChannel
from sextant._shared.wire.grpc.framing import GrpcError, Status
from sextant._shared.wire.http.hpack import encode_plain
from sextant._shared.wire.limits import raise_open_files
from sextant._systems.collector.component import Signal
from sextant._systems.collector.exporters.otlp.exporter import METHODS
from sextant._systems.collector.net.compression import ENCODINGS, compress
from sextant._tools.testkit.ports import free_port
from sextant._tools.testkit.telemetry_data import payload
from tests.support.collectors import OURS, PROTOBUF, collector_process, post
from tests.support.effort import scaled

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

CONNECTIONS = scaled(500)
MIB = 1 << 20
GOOD = payload(Signal.LOGS, [{"body": "x" * 100_000}]).data
CONFIG = """
receivers: {otlp: {protocols: {grpc: {endpoint: "127.0.0.1:%d"}, http: {endpoint: "127.0.0.1:%d"}}}}
processors:
  attributes: {actions: [{pattern: "0$", action: hash}, {pattern: "1$", action: delete}]}
  redaction: {allow_all_keys: true, blocked_key_patterns: ["2$"]}
  groupbyattrs: {keys: [key3]}
  transform:
    error_mode: propagate
    log_statements:
      - merge_maps(log.attributes, log.body, "upsert") where IsMap(log.body)
      - flatten(log.attributes)
      - replace_all_patterns(log.attributes, "key", "^key", "k")
      - limit(log.attributes, 10, [])
exporters: {nop: }
service:
  telemetry: {metrics: {level: none}}
  pipelines: {logs: {receivers: [otlp], processors: [attributes, redaction, groupbyattrs, transform], exporters: [nop]}}
"""


@dataclass
class Target:
    pid: int
    grpc: int
    http: int

    async def call(self, body: bytes, compression: bytes = b"") -> Status:
        channel = GrpcChannel(f"127.0.0.1:{self.grpc}", compression=compression, message_bytes=1 << 30)
        try:
            await channel.unary(METHODS[Signal.LOGS], body)
        except GrpcError as error:
            return error.code
        finally:
            await channel.close()
        return Status.OK

    async def is_unharmed(self, most_mib: int) -> None:
        assert (await post(self.http, "logs", GOOD), await self.call(GOOD)) == (200, Status.OK)
        peak = re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{self.pid}/status").read_text())
        assert int(peak[0]) // 1024 < most_mib


@pytest.fixture
async def target(tmp_path: Path) -> AsyncIterator[Target]:
    ports = free_port(), free_port()
    async with collector_process(OURS, CONFIG % ports, tmp_path / "collector.yaml") as pid:
        yield Target(pid, *ports)
    assert "Traceback" not in (tmp_path / "collector.log").read_text()


async def test_malformed_oversized_and_bombs(target: Target) -> None:
    zeros = bytes(200 * MIB)
    for encoding in filter(None, ENCODINGS):
        for body in (compress(encoding, zeros), compress(encoding, GOOD)[:-9], b"junk"):
            assert await post(target.http, "logs", body, PROTOBUF, ("content-encoding", encoding)) == 400, encoding
    for text in (b"[" * 100_000, b'{"resourceLogs": 5}', b'{"resourceLogs": [5, null]}', b"\xff"):
        assert await post(target.http, "logs", text, ("content-type", "application/json")) == 400, text[:40]
    assert await post(target.http, "logs", zeros[: 20 * MIB + 1]) == 400
    assert await target.call(GOOD[:-1]) == Status.INTERNAL
    assert await target.call(zeros[: 5 * MIB]) == Status.RESOURCE_EXHAUSTED
    for compression in (b"gzip", b"zstd", b"snappy"):
        assert await target.call(zeros, compression) == Status.RESOURCE_EXHAUSTED
    await target.is_unharmed(200)


@pytest.mark.long
async def test_explosions(target: Target) -> None:
    """Work that grew with the square of the attributes would take this test beyond its time."""
    many = {f"key{number}": number for number in range(60_000)}
    assert await post(target.http, "logs", payload(Signal.LOGS, [{"attributes": many, "body": many}]).data) == 200
    ten_million_records = payload(Signal.LOGS, [{}] * 1000).data * 10_000
    assert await post(target.http, "logs", ten_million_records) == 400
    await target.is_unharmed(300)


async def test_many_connections(target: Target) -> None:
    if raise_open_files() < CONNECTIONS + 500:
        pytest.skip("too few files may be open")
    with ExitStack() as stack:
        for _ in range(CONNECTIONS // 2):
            for port, begun in ((target.http, begun_post(100)), (target.grpc, begun_call(100))):
                stack.enter_context(socket.create_connection(("127.0.0.1", port))).sendall(begun)
        await target.is_unharmed(100 + CONNECTIONS // 40)


@pytest.mark.parametrize("protocol", ["http", "grpc"])
@pytest.mark.long(but_every=2)
async def test_slow_senders_give_way(target: Target, protocol: str) -> None:
    begun = (begun_post if protocol == "http" else begun_call)(1_000_000)
    with ExitStack() as stack:
        address = ("127.0.0.1", getattr(target, protocol))
        senders = []
        for _ in range(400):
            senders.append(stack.enter_context(socket.create_connection(address, 120)))
            await asyncio.to_thread(senders[-1].sendall, begun)
        await target.is_unharmed(320)
        senders[0].sendall(b"\0")
        answer = b""
        while b"oldest" not in answer and (piece := senders[0].recv(4096)):
            answer += piece
        assert (b"HTTP/1.1 503" if protocol == "http" else b"grpc-status\x0214") in answer


def begun_post(size: int) -> bytes:
    """Return a request that lacks its last byte."""
    return b"POST /v1/logs HTTP/1.1\r\nhost: localhost\r\ncontent-length: %d\r\n\r\n" % (size + 1) + bytes(size)


def begun_call(size: int) -> bytes:
    """Return the same for gRPC."""

    def frame(kind: int, flags: int, stream: int, data: bytes) -> bytes:
        return len(data).to_bytes(3) + bytes([kind, flags]) + stream.to_bytes(4) + data

    head = {
        ":method": "POST",
        ":scheme": "http",
        ":path": METHODS[Signal.LOGS],
        ":authority": "x",
        "content-type": "application/grpc",
    }
    message = (size + 1).to_bytes(5) + bytes(size)
    frames = [frame(4, 0, 0, b""), frame(4, 1, 0, b"")]
    frames.append(frame(1, 4, 1, encode_plain([(name.encode(), value.encode()) for name, value in head.items()])))
    frames += [frame(0, 0, 1, message[start : start + 16384]) for start in range(0, len(message), 16384)]
    return b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + b"".join(frames)
