"""A collector with its queue on disk is killed again and again: whatever it has acknowledged arrives.

Three times here; ``SEXTANT_EFFORT`` asks for more.
"""

import asyncio
import random
import signal
import sys
from pathlib import Path

import grpc
import pytest
from opentelemetry.proto.collector.trace.v1 import trace_service_pb2, trace_service_pb2_grpc

from sextant._shared.foundation.clock import SystemClock
from sextant._tools.testkit.collector import RunningCollector, collector
from sextant._tools.testkit.ports import free_port
from tests.support.effort import scaled

KILLS = scaled(3)
BEHIND = """
receivers: {otlp: {protocols: {grpc: {endpoint: "127.0.0.1:0"}}}}
exporters: {sink: }
service: {pipelines: {traces: {receivers: [otlp], exporters: [sink]}}}
"""
CONFIG = """
extensions: {file_storage: {directory: DIRECTORY}}
receivers: {otlp: {protocols: {grpc: {endpoint: "127.0.0.1:RECEIVER"}}}}
exporters:
  otlp:
    endpoint: 127.0.0.1:BACKEND
    tls: {insecure: true}
    retry_on_failure: {initial_interval: 50ms, max_interval: 200ms, max_elapsed_time: 0}
    sending_queue: {storage: file_storage, queue_size: 100000, batch: {flush_timeout: 20ms}}
service:
  extensions: [file_storage]
  telemetry: {metrics: {level: none}}
  pipelines: {traces: {receivers: [otlp], exporters: [otlp]}}
"""


def request(first: int) -> trace_service_pb2.ExportTraceServiceRequest:
    message = trace_service_pb2.ExportTraceServiceRequest()
    scope = message.resource_spans.add().scope_spans.add()
    for number in range(first, first + 10):
        scope.spans.add(name="x", trace_id=b"t" * 16, span_id=number.to_bytes(8, "big"))
    return message


class Sender:
    """Sends without pause and remembers what was acknowledged."""

    def __init__(self, port: int) -> None:
        self._port = port
        self.acknowledged: set[int] = set()
        self.is_over = False

    async def run(self, lane: int) -> None:
        number = lane * 10**9
        while not self.is_over:
            async with grpc.aio.insecure_channel(f"127.0.0.1:{self._port}") as channel:
                stub = trace_service_pb2_grpc.TraceServiceStub(channel)
                try:
                    while not self.is_over:
                        number += 10
                        await stub.Export(request(number), timeout=5)
                        self.acknowledged |= set(range(number, number + 10))
                except grpc.aio.AioRpcError:
                    await SystemClock().sleep(0.02)


def received(behind: RunningCollector) -> list[int]:
    return [
        int.from_bytes(span.span_id, "big")
        for payload in behind.sinks["sink"].payloads
        for group in payload.message().resource_spans
        for scope in group.scope_spans
        for span in scope.spans
    ]


@pytest.mark.timeout(60 + 20 * KILLS)
@pytest.mark.ci
async def test_what_was_acknowledged_survives_every_kill(tmp_path: Path) -> None:
    rng, port = random.Random(7), free_port()
    async with collector(BEHIND) as behind:
        config = CONFIG.replace("DIRECTORY", str(tmp_path / "queue")).replace("RECEIVER", str(port))
        file = tmp_path / "collector.yaml"
        file.write_text(config.replace("BACKEND", str(behind.address("otlp", "grpc")[1])))
        log = tmp_path / "log"
        sender = Sender(port)
        senders = [asyncio.create_task(sender.run(lane)) for lane in range(1, 5)]
        for kill in range(KILLS + 1):
            with log.open("ab") as output:
                process = await asyncio.create_subprocess_exec(
                    sys.executable, "-m", "sextant", "run", "otelcol", "--config", str(file), stderr=output
                )
            before = len(sender.acknowledged)
            while len(sender.acknowledged) == before:
                assert process.returncode is None, log.read_text()[-5000:]
                await SystemClock().sleep(0.02)
            # a back end that is away now and then leaves more in the queue
            behind.sinks["sink"].error = ConnectionError("away") if kill % 2 and kill < KILLS else None
            await SystemClock().sleep(rng.uniform(0.05, 0.5))
            if kill < KILLS:
                process.send_signal(signal.SIGKILL)
                await process.wait()
        sender.is_over = True
        await asyncio.gather(*senders)
        while missing := sender.acknowledged - set(received(behind)):
            assert process.returncode is None, f"{len(missing)} of {len(sender.acknowledged)} are lost"
            await SystemClock().sleep(0.1)
        process.terminate()
        await process.wait()
        assert process.returncode == 0
        assert len(sender.acknowledged) > 10 * KILLS
