"""The OTLP/gRPC exporter's pings."""

import asyncio

import pytest

from sextant.foundation.errors import SextantError
from sextant.foundation.lifecycle import running
from sextant.telemetry.component import Payload, Signal
from sextant.telemetry.confmap.decoding import decode
from sextant.telemetry.exporters.otlp.exporter import OTLPClient, OTLPExporterConfig
from sextant.testing.telemetry import settings_for
from sextant.wire.http.messages import Response
from sextant.wire.http.server import HttpServer, TCPListener
from tests.support.waits import until

EMPTY_SETTINGS = b"\0\0\0\x04\0\0\0\0\0"


async def test_a_server_that_answers_no_ping_is_left_after_the_keepalive_timeout() -> None:
    async def stay_silent(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(EMPTY_SETTINGS)
        try:
            await reader.read()
        finally:
            writer.close()

    async with await asyncio.start_server(stay_silent, "127.0.0.1", 0) as server:
        endpoint = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        raw = {"endpoint": endpoint, "timeout": "0s", "keepalive": {"time": "50ms", "timeout": "50ms"}}
        client = OTLPClient(decode(raw, OTLPExporterConfig), settings_for("otlp"))
        async with running({"client": client}):
            with pytest.raises(SextantError, match=r"(?i)unavailable"):
                await asyncio.wait_for(client.push(Payload(Signal.LOGS, b"")), 10)


async def test_with_permit_without_stream_an_idle_connection_is_pinged(monkeypatch) -> None:
    monkeypatch.setattr("sextant.telemetry.exporters.otlp.exporter._SHORTEST_IDLE_PING_SECONDS", 0.02)

    async def refuse(_request) -> Response:
        return Response(404)

    server = HttpServer(refuse, [TCPListener()])
    async with running({"server": server}):
        keepalive = {"time": "0s", "permit_without_stream": True}
        raw = {"endpoint": f"http://127.0.0.1:{server.addresses[0][1]}", "keepalive": keepalive}
        client = OTLPClient(decode(raw, OTLPExporterConfig), settings_for("otlp"))
        async with running({"client": client}):
            with pytest.raises(SextantError):
                await client.push(Payload(Signal.LOGS, b""))
            await until(lambda: server.stats.protocol_errors)  # it finds so many pings too many
