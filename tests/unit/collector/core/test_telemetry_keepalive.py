"""The OTLP/gRPC exporter's pings."""

import asyncio

import pytest

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.lifecycle import running
from sextant._shared.wire.http.messages import Response
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._systems.collector.component import Payload, Signal
from sextant._systems.collector.confmap.decoding import decode
from sextant._systems.collector.exporters.otlp.exporter import OTLPClient, OTLPExporterConfig
from sextant._tools.testkit.telemetry import settings_for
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
    monkeypatch.setattr("sextant._systems.collector.exporters.otlp.exporter._SHORTEST_IDLE_PING_SECONDS", 0.02)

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
