"""The telemetry pipeline beside the Collector: spans per second of CPU time, from a client to a back end.

``otelcol`` on the path is the peer. Both get the same configuration and the same requests: 100 spans of about 280
bytes.
"""

import asyncio
import contextlib
import os
import subprocess
import sys
from collections.abc import AsyncIterator, Iterable, Iterator
from functools import partial
from pathlib import Path

from opentelemetry.proto.trace.v1 import trace_pb2

from bench import Result, Scenario
from bench._machine import CLOCK, cpu_of, scratch
from sextant.foundation.lifecycle import StandaloneHost
from sextant.foundation.programs import find_program
from sextant.telemetry.exporters.otlp.exporter import METHODS
from sextant.telemetry.pdata.shallow import count_items
from sextant.telemetry.pdata.signal import Signal
from sextant.testing.ports import free_port
from sextant.wire.grpc.client import GrpcChannel
from sextant.wire.grpc.framing import GrpcError
from sextant.wire.grpc.server import GrpcServer, Services
from sextant.wire.http.accept import TCPListener
from sextant.wire.http.client import HttpClient
from sextant.wire.http.messages import TransportError

ROUNDS = 3
REQUESTS = 3000
SPANS = 100
LANES = 16
PEER = find_program("otelcol")
UNNUMBERED = b"########"
METHOD = METHODS[Signal.TRACES]
PROCESSORS = {
    "pass": "{}",
    "attributes": "{attributes: {actions: [{key: bench, value: 1, action: upsert}]}}",
    "filter": '{filter: {traces: {span: [\'attributes["http.attribute0"] == "nothing"\']}}}',
    "transform": '{transform: {trace_statements: [\'set(span.attributes["bench"], Concat([span.name, "x"], "-"))\']}}',
    "tail_sampling": (
        "{tail_sampling: {decision_wait: 1s, num_traces: 400000, policies: [{name: all, type: status_code, "
        "status_code: {status_codes: [UNSET]}}]}}"
    ),
}
SPAN_METRICS = """
connectors: {span_metrics: {metrics_flush_interval: 1h}}
service:
  pipelines:
    traces: {exporters: [span_metrics, otlp]}
    metrics: {receivers: [span_metrics], exporters: [otlp]}
"""
CONFIG = """
receivers: {otlp: {protocols: {grpc: {endpoint: "127.0.0.1:GRPC"}, http: {endpoint: "127.0.0.1:HTTP"}}}}
processors: {batch: , OWN}
exporters: {otlp: {endpoint: "127.0.0.1:SINK", compression: none, tls: {insecure: true}}}
service:
  telemetry: {metrics: {level: none}, logs: {level: error}}
  pipelines: {traces: {receivers: [otlp], processors: [NAMES], exporters: [otlp]}}
"""


def request() -> bytes:
    message = trace_pb2.TracesData()
    group = message.resource_spans.add()
    group.resource.attributes.add(key="service.name").value.string_value = "shop"
    scope = group.scope_spans.add()
    for _ in range(SPANS):
        span = scope.spans.add(
            name="GET /api/v1/things", kind=2, trace_id=os.urandom(8) + UNNUMBERED, span_id=os.urandom(8)
        )
        span.start_time_unix_nano, span.end_time_unix_nano = 10**18, 10**18 + 5
        for number in range(5):
            span.attributes.add(key=f"http.attribute{number}").value.string_value = f"some value {number}"
    return message.SerializeToString()


class Sink:
    """Counts the spans that come out."""

    def __init__(self) -> None:
        self.spans = 0

    def take(self, data: bytes, _: object) -> bytes:
        self.spans += count_items(Signal.TRACES, data)
        return b""


@contextlib.asynccontextmanager
async def sink_at(port: int) -> AsyncIterator[Sink]:
    sink, services = Sink(), Services(message_bytes=64 << 20)
    services.unary(METHOD, sink.take)
    async with StandaloneHost("sink") as host:
        server = GrpcServer(services, [TCPListener("127.0.0.1", port)])
        await server.start(host)
        yield sink
        await server.stop()


@contextlib.contextmanager
def collecting(command: list[str], *configs: str) -> Iterator[int]:
    """Run a collector and return its process id."""
    with scratch() as directory:
        files = [Path(directory, f"{number}.yaml") for number in range(len(configs))]
        for file, config in zip(files, configs, strict=True):
            file.write_text(config)
        with subprocess.Popen(
            [*command, *(f"--config={file}" for file in files)], stderr=subprocess.DEVNULL
        ) as process:
            try:
                yield process.pid
            finally:
                process.terminate()


async def load(pid: int, port: int, sink: Sink, transport: str) -> tuple[float, int]:
    """Send everything, wait until it came out; return the CPU seconds of the collector and its peak memory in KiB."""
    channel, client = GrpcChannel(f"127.0.0.1:{port}"), HttpClient(f"http://127.0.0.1:{port}")
    bodies, kind = [request() for _ in range(20)], [("content-type", "application/x-protobuf")]

    async def send(number: int) -> None:
        body = bodies[number % 20].replace(UNNUMBERED, number.to_bytes(8))
        if transport == "grpc":
            await channel.unary(METHOD, body, timeout_seconds=60)
        else:
            reply = await client.request("POST", "/v1/traces", headers=kind, body=body)
            assert reply.status == 200

    until = CLOCK.monotonic() + 60
    while True:
        with contextlib.suppress(GrpcError, TransportError):
            await send(0)
            break
        assert CLOCK.monotonic() < until, "the collector does not answer"
        await CLOCK.sleep(0.1)
    while sink.spans < SPANS:
        await CLOCK.sleep(0.05)
    sink.spans, before = 0, cpu_of(pid)
    numbers = iter(range(REQUESTS))

    async def lane() -> None:
        for number in numbers:
            await send(number)

    await asyncio.gather(*(lane() for _ in range(LANES)))
    while sink.spans < REQUESTS * SPANS:
        await CLOCK.sleep(0.02)
    used = cpu_of(pid) - before
    await channel.close()
    await client.close()
    return used, most_memory(pid)


def most_memory(pid: int) -> int:
    """Return the most that a process had in memory, in KiB."""
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return int(next(line.split()[1] for line in lines if line.startswith("VmHWM")))


async def run_once(command: list[str], name: str, transport: str) -> tuple[float, int]:
    ports = {"GRPC": free_port(), "HTTP": free_port(), "SINK": free_port()}
    own = PROCESSORS.get(name, "{}")[1:-1]
    config = CONFIG.replace(", OWN", f", {own}" if own else "").replace("NAMES", f"{name}, batch" if own else "batch")
    for key, port in ports.items():
        config = config.replace(f"127.0.0.1:{key}", f"127.0.0.1:{port}")
    async with sink_at(ports["SINK"]) as sink:
        with collecting(command, config, SPAN_METRICS if name == "span_metrics" else "{}") as pid:
            return await load(pid, ports[transport.upper()], sink, transport)


def measure(name: str, transport: str) -> Iterable[Result]:
    """Run both in turns: the machine's speed changes from second to second."""
    commands = [[sys.executable, "-m", "sextant", "run", "otelcol"], *([[PEER]] if PEER else [])]
    used, memory = [0.0] * len(commands), [0] * len(commands)
    for _ in range(ROUNDS):
        for number, command in enumerate(commands):
            seconds, peak = asyncio.run(run_once(command, name, transport))
            used[number] += seconds
            memory[number] = max(memory[number], peak)
    spans = ROUNDS * REQUESTS * SPANS
    rates = [spans / max(seconds, 0.01) for seconds in used]
    how = f"OTLP over {transport}, {name}, batch, OTLP over gRPC; spans per CPU second"
    peers = (rates[1], used[1]) if PEER else (None, None)
    yield Result(f"{name} {transport}", rates[0], "spans/s", how, peers[0], used[0], peers[1])
    peak_of_peer = memory[1] / 1024 if PEER else None
    yield Result(f"{name} {transport} memory", memory[0] / 1024, "MiB", "the most that was resident", peak_of_peer)


def scenarios() -> Iterable[Scenario]:
    yield Scenario("pass", "received, batched and sent over gRPC", partial(measure, "pass", "grpc"))
    yield Scenario("pass-http", "received over HTTP", partial(measure, "pass", "http"))
    for name in [*PROCESSORS, "span_metrics"][1:]:
        yield Scenario(name, f"with {name}", partial(measure, name, "grpc"))
