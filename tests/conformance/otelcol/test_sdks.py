"""OpenTelemetry's own SDKs as clients, compressed, over each of their protocols. telemetrygen brings the one for Go."""

import asyncio
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from sextant._systems.collector.component import Signal
from sextant._tools.testkit.collector import RunningCollector, collector
from sextant._tools.testkit.telemetry_data import items
from tests.support.peers import PEERS, find_peer

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]

SDKS = PEERS / "otel-sdks"
TELEMETRYGEN = find_peer("telemetrygen")
SOURCES = Path(__file__).parent / "sdks"
CLIENTS = {
    "python": [sys.executable, "-S", SOURCES / "client.py"],
    "node": ["node", SOURCES / "client.cjs"],
    "java": ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{SDKS}/java/lib/*", SOURCES / "Client.java"],
}
PROTOCOLS = ("grpc", "http/protobuf")
CONFIG = """
receivers: {otlp: {protocols: {grpc: {endpoint: "127.0.0.1:0"}, http: {endpoint: "127.0.0.1:0", include_metadata: true}}}}
exporters: {sink: }
service: {pipelines: {traces: &all {receivers: [otlp], exporters: [sink]}, metrics: *all, logs: *all}}
"""  # noqa: E501


def address(running: RunningCollector, protocol: str) -> str:
    return "{}:{}".format(*running.address("otlp", protocol.partition("/")[0]))


async def run(command: list[Any], running: RunningCollector, protocol: str) -> None:
    environment = {
        "PATH": os.environ["PATH"],
        "PYTHONPATH": f"{SDKS}/python",
        "NODE_PATH": f"{SDKS}/node/node_modules",
        "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://{address(running, protocol)}",
        "OTEL_EXPORTER_OTLP_PROTOCOL": protocol,
        "OTEL_EXPORTER_OTLP_COMPRESSION": "gzip",
    }
    await asyncio.to_thread(subprocess.run, command, env=environment, check=True)
    if protocol != "grpc":
        assert {one.client.metadata["content-encoding"] for one in running.sinks["sink"].payloads} == {("gzip",)}


def arrived(running: RunningCollector, signal: Signal) -> list[dict[str, Any]]:
    return [item for one in running.sinks["sink"].payloads if one.signal is signal for item in items(one)]


@pytest.mark.skipif(not SDKS.is_dir(), reason=f"the OpenTelemetry SDKs are not installed: sdks/install.sh {SDKS}")
@pytest.mark.parametrize(("sdk", "protocol"), [*((s, p) for s in CLIENTS for p in PROTOCOLS), ("node", "http/json")])
async def test_an_sdk(sdk: str, protocol: str, capfd: pytest.CaptureFixture[str]) -> None:
    async with collector(CONFIG) as running:
        await run(CLIENTS[sdk], running, protocol)
    (span,), (record,) = arrived(running, Signal.TRACES), arrived(running, Signal.LOGS)
    assert (span["name"], record["body"], record["trace_id"]) == ("checkout", "paid 5 €", span["trace_id"])
    (point,) = next(one for one in arrived(running, Signal.METRICS) if one["name"] == "orders")["sum"]["data_points"]
    assert point.get("as_int", point.get("as_double")) == 3
    assert capfd.readouterr().err == ""


@pytest.mark.skipif(not TELEMETRYGEN, reason="telemetrygen is not installed")
@pytest.mark.parametrize("protocol", PROTOCOLS)
async def test_telemetrygen(protocol: str) -> None:
    async with collector(CONFIG) as running:
        flags = [
            "--otlp-insecure",
            f"--otlp-endpoint={address(running, protocol)}",
            f"--otlp-http={protocol != 'grpc'}",
        ]
        for signal in Signal:
            await run([TELEMETRYGEN, signal, f"--{signal}=200", "--rate=0", *flags], running, protocol)
    assert {signal: len(arrived(running, signal)) for signal in Signal} == {"traces": 400, "metrics": 200, "logs": 200}
