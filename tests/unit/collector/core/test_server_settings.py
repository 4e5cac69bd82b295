"""The settings of components' servers: ``read_timeout``, gRPC's ``keepalive`` and ``auth``."""

import asyncio
import contextlib
from unittest.mock import AsyncMock

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.wire.http.hpack import encode_plain
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._systems.collector.confmap.decoding import decode
from sextant._systems.collector.net.config import GRPCServerConfig, HTTPServerConfig
from sextant._systems.collector.net.servers import GRPCEndpoint, HTTPEndpoint
from sextant._tools.testkit.telemetry import settings_for

HEADERS, SETTINGS, PING, GOAWAY = 1, 4, 6, 7


def frame(kind, payload=b"", flags=0, stream=0):
    return len(payload).to_bytes(3) + bytes([kind, flags]) + stream.to_bytes(4) + payload


PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(SETTINGS) + frame(SETTINGS, flags=1)
FIELDS = [(b":method", b"GET"), (b":scheme", b"http"), (b":path", b"/"), (b":authority", b"localhost")]
REQUEST = frame(HEADERS, encode_plain(FIELDS), flags=5, stream=1)


@contextlib.asynccontextmanager
async def connected(server):
    async with StandaloneHost("test") as host, asyncio.timeout(25):  # less than the default keepalive takes
        await server.start(host)
        address = server.addresses[0] if isinstance(server, HttpServer) else server.address
        reader, writer = await asyncio.open_connection(*address)
        try:
            yield reader, writer
        finally:
            writer.close()
            await server.stop()


async def test_read_timeout_ends_an_unfinished_body():
    config = decode({"endpoint": "127.0.0.1:0", "read_timeout": "100ms"}, HTTPServerConfig)
    handler = AsyncMock()
    async with connected(HTTPEndpoint(config, settings_for("otlp", clock=SystemClock()), handler)) as (reader, writer):
        writer.write(b"POST / HTTP/1.1\r\nhost: localhost\r\ncontent-length: 9\r\n\r\nhalf")
        assert (await reader.readuntil(b"read_timeout")).startswith(b"HTTP/1.1 400")
    handler.assert_not_called()


@pytest.mark.parametrize(
    ("parameters", "request_", "announcement"),
    [
        ({"max_connection_idle": "200ms"}, b"", GOAWAY),
        ({"time": "200ms", "timeout": "200ms"}, b"", PING),
        ({"max_connection_age": "500ms", "max_connection_age_grace": "200ms"}, REQUEST, GOAWAY),
    ],
    ids=["idle", "silent", "old"],
)
async def test_keepalive_closes_a_connection(parameters, request_, announcement):
    limits = decode({"keepalive": {"server_parameters": parameters}}, GRPCServerConfig).limits()
    async with connected(HttpServer(lambda _: asyncio.Event().wait(), [TCPListener()], limits)) as (reader, writer):
        writer.write(PREFACE + request_)
        kinds = []
        with contextlib.suppress(asyncio.IncompleteReadError, ConnectionResetError):
            while head := await reader.readexactly(9):
                kinds.append(head[3])
                await reader.readexactly(int.from_bytes(head[:3]))
    assert announcement in kinds


@pytest.mark.parametrize(
    ("policy", "seconds"),
    [({}, (5, 20)), ({"min_time": "1s"}, (1, 7200)), ({"min_time": "1s", "permit_without_stream": True}, (1, 1))],
)
def test_the_enforcement_policy_sets_the_intervals_of_pings(policy, seconds):
    h2 = decode({"keepalive": {"enforcement_policy": policy}}, GRPCServerConfig).limits().h2
    assert (h2.busy_ping_seconds, h2.idle_ping_seconds) == seconds


@pytest.mark.parametrize("auth", [{}, {"authenticator": ""}])
@pytest.mark.parametrize(("server", "kind"), [(HTTPEndpoint, HTTPServerConfig), (GRPCEndpoint, GRPCServerConfig)])
def test_auth_without_an_authenticator_is_refused(server, kind, auth):
    with pytest.raises(ValueError, match="names no authenticator"):
        server(decode({"endpoint": "127.0.0.1:0", "auth": auth}, kind), settings_for("otlp"), AsyncMock())


def test_a_server_pings_once_a_second_at_most():
    config = decode({"keepalive": {"server_parameters": {"time": "30ns"}}}, GRPCServerConfig)
    assert config.limits().h2.keepalive_seconds == 1
