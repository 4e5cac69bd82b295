"""The telemetry pipeline beside the Collector: items per second of CPU time, from a client to a back end.

``otelcol`` on the path is the peer. Both get the same configuration and the same requests, and export over gRPC. A run
fails unless both export the expected number of items, and equal ones for the first requests.
"""

import asyncio
import contextlib
import json
import subprocess
import sys
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from bench import Result, Scenario
from bench._machine import CLOCK, cpu_of, scratch
from bench.collector._logs import BESIDE, PEER, log_scenarios
from bench.collector._pipelines import ITEMS, PIPELINES, UNNUMBERED, Pipeline, request
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.wire.grpc.client import GrpcChannel
from sextant._shared.wire.grpc.framing import GrpcError
from sextant._shared.wire.grpc.server import GrpcServer, Services
from sextant._shared.wire.http.accept import TCPListener
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.collector.exporters.otlp.exporter import METHODS
from sextant._systems.collector.ottl.walk import contexts
from sextant._systems.collector.pdata.payload import MESSAGE_TYPES
from sextant._systems.collector.pdata.shallow import count_items
from sextant._systems.collector.pdata.signal import Signal
from sextant._tools.testkit.ports import free_port

ROUNDS = 3
REQUESTS = 1500
BODIES = 20
"""How many different requests there are. Each is sent once before the measurement, for the comparison of output."""
LANES = 16
PATIENCE = 300
_ITEM_NAMES = {Signal.TRACES: "Spans", Signal.LOGS: "Log records", Signal.METRICS: "Data points"}
_LEAVES = {Signal.TRACES: ("span", "span"), Signal.LOGS: ("log", "log"), Signal.METRICS: ("datapoint", "point")}


def config_of(pipeline: Pipeline, ports: dict[str, int]) -> str:
    protocols = {name: {"endpoint": f"127.0.0.1:{ports[name]}"} for name in ("grpc", "http")}
    exporter = {
        "endpoint": f"127.0.0.1:{ports['sink']}",
        "compression": pipeline.compression,
        "timeout": f"{PATIENCE}s",
    }
    main = {"receivers": ["otlp"], "processors": [*pipeline.processors, "batch"], "exporters": ["otlp"]}
    pipelines, connectors = {pipeline.signal.value: main}, {}
    if pipeline.span_metrics is not None:
        fixed = {"metrics_flush_interval": "1s", "exclude_dimensions": ["collector.instance.id"]}
        connectors["span_metrics"] = pipeline.span_metrics | fixed
        main["exporters"].append("span_metrics")
        pipelines["metrics"] = {"receivers": ["span_metrics"], "exporters": ["otlp"]}
    config = {
        "receivers": {"otlp": {"protocols": protocols}},
        "processors": {**pipeline.processors, "batch": {}},
        "connectors": connectors,
        "exporters": {"otlp": {**exporter, "tls": {"insecure": True}}},
        "service": {"telemetry": {"metrics": {"level": "none"}, "logs": {"level": "error"}}, "pipelines": pipelines},
    }
    return json.dumps(config)


def items_of(signal: Signal, data: bytes, *, is_timeless: bool = False) -> Iterator[bytes]:
    """Yield each item with its resource and scope, encoded in a way that does not depend on the attributes' order."""
    name, field = _LEAVES[signal]
    for context in contexts(signal, name, MESSAGE_TYPES[signal].FromString(data)):
        item = getattr(context, field)
        pairs = [sorted(pair.SerializeToString() for pair in one.attributes) for one in (context.resource, item)]
        item.ClearField("attributes")
        if signal is Signal.TRACES and not item.status.ListFields():
            item.ClearField("status")
        if is_timeless:
            item.start_time_unix_nano = item.time_unix_nano = 0
        if is_timeless and hasattr(item, "sum"):
            item.sum = round(item.sum, 3)
        metric = context.metric.name if signal is Signal.METRICS else ""
        yield repr((pairs, context.scope.name, metric, item.SerializeToString())).encode()


class Sink:
    """Counts the items that come out. It keeps the requests while ``kept`` is a list, and the latest span metrics."""

    def __init__(self, signal: Signal) -> None:
        self.signal = signal
        self.count = 0
        self.kept: list[bytes] | None = []
        self.span_metrics = b""

    def take(self, data: bytes, _: object) -> bytes:
        self.count += count_items(self.signal, data)
        if self.kept is not None:
            self.kept.append(data)
        return b""

    def take_span_metrics(self, data: bytes, _: object) -> bytes:
        self.span_metrics = data
        return b""

    def calls(self) -> int:
        """Return how many spans the latest span metrics have counted."""
        points = contexts("metrics", "datapoint", MESSAGE_TYPES[Signal.METRICS].FromString(self.span_metrics))
        return sum(one.point.as_int for one in points if one.metric.name.endswith("calls"))


@contextlib.asynccontextmanager
async def sink_at(port: int, signal: Signal) -> AsyncIterator[Sink]:
    sink, services = Sink(signal), Services(message_bytes=64 << 20)
    services.unary(METHODS[signal], sink.take)
    if signal is Signal.TRACES:
        services.unary(METHODS[Signal.METRICS], sink.take_span_metrics)
    async with StandaloneHost("sink") as host:
        server = GrpcServer(services, [TCPListener("127.0.0.1", port)])
        await server.start(host)
        yield sink
        await server.stop()


@contextlib.contextmanager
def collecting(command: list[str], config: str) -> Iterator[int]:
    """Run a collector and return its process id."""
    with scratch() as directory:
        file = Path(directory, "config.yaml")
        file.write_text(config)
        with subprocess.Popen([*command, f"--config={file}"], stderr=subprocess.DEVNULL) as process:
            try:
                yield process.pid
            finally:
                process.terminate()


@dataclass(frozen=True)
class Run:
    """One collector's CPU seconds and peak memory in KiB, and its output for the first requests."""

    seconds: float
    memory: int
    output: Counter[bytes]


async def until(condition: Callable[[], bool], what: str) -> None:
    deadline = CLOCK.monotonic() + PATIENCE
    while not condition():
        assert CLOCK.monotonic() < deadline, f"{what} did not come out"
        await CLOCK.sleep(0.05)


async def load(pipeline: Pipeline, pid: int, port: int, sink: Sink) -> Run:
    """Send everything, and wait until it came out."""
    channel, client = GrpcChannel(f"127.0.0.1:{port}"), HttpClient(f"http://127.0.0.1:{port}")
    bodies, kind = [request(pipeline, seed) for seed in range(BODIES)], [("content-type", "application/x-protobuf")]

    async def send(numbers: Iterable[int]) -> None:
        for number in numbers:
            body = bodies[number % BODIES].replace(UNNUMBERED, b"%08x" % number)
            if pipeline.transport == "grpc":
                await channel.unary(METHODS[pipeline.signal], body, timeout_seconds=PATIENCE)
            else:
                reply = await client.request("POST", f"/v1/{pipeline.signal}", headers=kind, body=body)
                assert reply.status == 200

    deadline = CLOCK.monotonic() + PATIENCE
    while True:
        with contextlib.suppress(GrpcError, TransportError):
            await send([0])
            break
        assert CLOCK.monotonic() < deadline, "the collector does not answer"
        await CLOCK.sleep(0.1)
    await send(range(1, BODIES))
    await until(lambda: sink.count >= BODIES * pipeline.kept, "the first items")
    output = Counter(item for data in sink.kept or () for item in items_of(pipeline.signal, data))
    if pipeline.span_metrics is not None:
        await until(lambda: sink.calls() == BODIES * ITEMS, "the span metrics")
        output.update(items_of(Signal.METRICS, sink.span_metrics, is_timeless=True))
    sink.kept, before = None, cpu_of(pid)
    numbers = iter(range(BODIES, BODIES + REQUESTS))
    await asyncio.gather(*(send(numbers) for _ in range(LANES)))
    expected = (BODIES + REQUESTS) * pipeline.kept
    await until(lambda: sink.count >= expected, "all items")
    used = cpu_of(pid) - before
    assert sink.count == expected, f"{sink.count} items came out instead of {expected}"
    await channel.close()
    await client.close()
    return Run(used, most_memory(pid), output)


def most_memory(pid: int) -> int:
    """Return the most that a process had in memory, in KiB."""
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return int(next(line.split()[1] for line in lines if line.startswith("VmHWM")))


async def run_once(command: list[str], pipeline: Pipeline) -> Run:
    ports = {name: free_port() for name in ("grpc", "http", "sink")}
    async with sink_at(ports["sink"], pipeline.signal) as sink:
        with collecting(command, config_of(pipeline, ports)) as pid:
            return await load(pipeline, pid, ports[pipeline.transport], sink)


def measure(name: str) -> Iterable[Result]:
    """Run both in turns: the machine's speed changes from second to second."""
    pipeline = PIPELINES[name]
    commands = [[sys.executable, "-m", "sextant", "run", "otelcol"], *([[PEER]] if PEER else [])]
    rounds = [[asyncio.run(run_once(command, pipeline)) for command in commands] for _ in range(ROUNDS)]
    for ours, *others in rounds:
        for peer in others:
            only = [next(iter(one.output - other.output), None) for one, other in ((ours, peer), (peer, ours))]
            assert ours.output == peer.output, f"only ours: {only[0]!r}\nonly the peer's: {only[1]!r}"
    used: list[Any] = [sum(run.seconds for run in runs) for runs in zip(*rounds, strict=True)]
    memory: list[Any] = [max(run.memory for run in runs) / 1024 for runs in zip(*rounds, strict=True)]
    rates: list[Any] = [ROUNDS * REQUESTS * ITEMS / max(seconds, 0.01) for seconds in used]
    for figures in (used, memory, rates):
        figures.append(None)  # the peer's, if there is none
    how = f"{ROUNDS} rounds of {REQUESTS * ITEMS:,} items"
    label = f"{_ITEM_NAMES[pipeline.signal]} per CPU second through {pipeline.summary}"
    yield Result(name, rates[0], "items/CPU s", how, rates[1], used[0], used[1], label=label)
    yield Result(f"{name} memory", memory[0], "MiB", "resident", memory[1], label=f"Peak memory of `{name}`")


def scenarios() -> Iterable[Scenario]:
    for name, pipeline in PIPELINES.items():
        yield Scenario(name, pipeline.summary, partial(measure, name), BESIDE)
    yield from log_scenarios()
