"""Ten public Collector configurations beside ``otelcol``: CPU time for the same input, which must give equal output.

The files are ``pipelines/NAME.yaml`` in the peers' folder; bench/README.md says where they are from.
``SEXTANT_BENCH_SCALE=0.1`` takes a tenth of the input, and ``SEXTANT_BENCH_PIPELINES=aws,demo`` only those.
"""

import asyncio
import json
import os
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from random import Random
from statistics import median
from typing import Any

from bench import Result, Scenario
from bench._machine import CLOCK, scratch
from bench.collector import _inputs as inputs
from bench.collector._confined import Confined
from bench.collector._logs import BESIDE, PATIENCE, PEER, Workload, records_of, unordered, value_of
from bench.collector.telemetry import until
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.wire.grpc.client import GrpcChannel
from sextant._shared.wire.grpc.server import GrpcServer, Services
from sextant._shared.wire.http.accept import TCPListener
from sextant._systems.collector.exporters.otlp.exporter import METHODS
from sextant._systems.collector.ottl.walk import ITEMS, RESOURCES, SCOPES, points_of
from sextant._systems.collector.pdata.payload import MESSAGE_TYPES
from sextant._systems.collector.pdata.shallow import count_items
from sextant._systems.collector.pdata.signal import Signal
from sextant._tools.testkit.ports import free_port
from tests.support.peers import PEERS

SCALE = float(os.environ.get("SEXTANT_BENCH_SCALE", "1"))
SOURCES = 8
ROUNDS = 5
"""A round takes about a second of CPU time, and a shared host's speed can halve for that long."""
_QUIET_SECONDS = 1.5


@dataclass(frozen=True)
class Public:
    """The pipelines of a file that run, and their input: ``count`` requests of each source, or records of each file."""

    pipelines: str
    count: int
    request: Callable[[Random, int, int], Any] | None = None
    files: dict[str, inputs.Line] = field(default_factory=dict)

    @property
    def signal(self) -> Signal:
        return Signal(self.pipelines.split()[0].partition("/")[0])


def _pods(receiver: str) -> dict[str, inputs.Line]:
    pods = ("default_buttercup-app-1", "k8s-nm3_foo-app-1", "shop_cart-7d9c", "shop_search-0")
    return {f"{receiver}/{pod}_0f3a9c1e-5b7d-4e2a-9c1f-2b8d7e6a5c4f/server/0": inputs.container_log for pod in pods}


PUBLIC = {
    "ops-agent": Public(
        "logs/logs_default__pipeline_syslog logs/logs_nginx_nginx__access logs/logs_nginx_nginx__error",
        5000,
        files={
            "file_log/syslog/0": inputs.system_log,
            "file_log/nginx__access/0": inputs.nginx_access,
            "file_log/nginx__access/1": inputs.nginx_access,
            "file_log/nginx__error/0": inputs.nginx_error,
        },
    ),
    "kyma": Public("logs/test", 5000, files=_pods("file_log/test")),
    "splunk": Public("logs", 5000, files=_pods("file_log")),
    "hyperdx": Public("logs/out-default", 30, inputs.application_logs),
    "demo": Public("traces metrics", 80, inputs.application_spans),
    "grafana": Public("traces metrics", 160, inputs.application_spans),
    "coralogix": Public("traces traces/default metrics", 80, inputs.application_spans),
    "newrelic": Public("metrics/host", 100, inputs.host_metrics),
    "aws": Public("metrics/performance", 200, inputs.task_metrics),
    "dynatrace": Public("metrics/node", 60, inputs.kubelet_metrics),
}


def write_input(public: Public, folder: Path) -> list[list[bytes]]:
    """Write the log files into ``folder``, and return each source's requests."""
    count, make, chance = max(2, round(public.count * SCALE)), public.request, Random(1)
    folder.mkdir()
    for seed, (name, line) in enumerate(public.files.items()):
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / f"{name}.log").write_text("".join(records_of(Workload(line, ""), count, seed)))
    if make is None:
        return []
    return [[make(chance, source, at).SerializeToString() for at in range(count)] for source in range(SOURCES)]


def _items(signal: Signal, requests: list[bytes]) -> Iterator[tuple[tuple[Any, ...], Any]]:
    """Yield each span, record or data point after what encloses it; a metric's name comes last."""
    for request in requests:
        for group in getattr(MESSAGE_TYPES[signal].FromString(request), RESOURCES[signal]):
            resource = unordered(group.resource.attributes)
            for scope in getattr(group, SCOPES[signal]):
                for item in getattr(scope, ITEMS[signal]):
                    if signal is not Signal.METRICS:
                        yield (resource, scope.scope.name), item
                        continue
                    about = item.description, item.unit, item.sum.aggregation_temporality, item.name
                    yield from (((resource, scope.scope.name, *about), point) for point in points_of(item))


class Output:
    """What a collector has exported, and its CPU time when the last of it came."""

    def __init__(self, signal: Signal) -> None:
        self.signal = signal
        self.pid = self.count = 0
        self.seconds = 0.0
        self.is_timed = True
        self._requests: list[bytes] = []
        self._span_metrics: dict[tuple[Any, ...], Any] = {}

    def cpu(self) -> float:
        return time.clock_gettime(~self.pid << 3 | 2)

    def take(self, signal: Signal, data: bytes, _: object) -> bytes:
        if self.is_timed and (signal is self.signal or not self.has_span_metrics()):
            self.seconds = self.cpu()
        if signal is self.signal:
            self._requests.append(data)
            self.count += count_items(signal, data)
            return b""
        for around, point in _items(signal, [data]):
            labels = unordered(pair for pair in point.attributes if pair.key != "collector.instance.id")
            value = point.as_int if "calls" in around[-1] else (*point.bucket_counts, round(point.sum, 6))
            self._span_metrics[labels, *around] = value
        return b""

    def has_span_metrics(self) -> bool:
        """Whether the span metrics have counted all exported spans."""
        calls = sum(value for value in self._span_metrics.values() if isinstance(value, int))
        return self.signal is not Signal.TRACES or calls == self.count

    async def wait(self) -> None:
        """Wait until nothing more comes."""
        await until(lambda: self.count > 0, "the first item")
        count = 0
        while self.count > count:
            count = self.count
            await CLOCK.sleep(_QUIET_SECONDS)
        await until(self.has_span_metrics, "the span metrics")

    def comparable(self) -> Counter[object]:
        """Return the items, without observed times and the order of keys, and the last values of the span metrics."""
        found: Counter[object] = Counter(self._span_metrics.items())
        for around, item in _items(self.signal, self._requests):
            attributes, body = unordered(item.attributes), None
            item.ClearField("attributes")
            if self.signal is Signal.LOGS:
                body, item.observed_time_unix_nano = value_of(item.body), 0
                item.ClearField("body")
            elif self.signal is Signal.TRACES:
                item.status.SetInParent()
            found[around, attributes, body, item.SerializeToString()] += 1
        return found


async def _send(port: int, signal: Signal, requests: list[bytes]) -> None:
    channel = GrpcChannel(f"127.0.0.1:{port}")
    for request in requests:
        await channel.unary(METHODS[signal], request, timeout_seconds=PATIENCE)
    await channel.close()


async def _run(command: list[str], name: str, root: Path, sources: list[list[bytes]]) -> tuple[Output, set[str]]:
    """Run one collector, and return its output and the components that were left out. Its start is not timed."""
    public, port, sink, log = PUBLIC[name], free_port(), free_port(), root / "stderr"
    confined = Confined(_file(name).read_text(), public.pipelines.split(), root, port, sink)
    (root / "config.yaml").write_text(json.dumps(confined.config))
    output, services = Output(public.signal), Services(message_bytes=64 << 20)
    for signal in {public.signal, Signal.METRICS}:
        services.unary(METHODS[signal], partial(output.take, signal))
    async with StandaloneHost("sink") as host:
        server = GrpcServer(services, [TCPListener("127.0.0.1", sink)])
        await server.start(host)
        with log.open("w") as stderr:
            process = subprocess.Popen([*command, f"--config={root / 'config.yaml'}"], stderr=stderr)  # noqa: ASYNC220 - returns at once
        try:
            await until(lambda: "Everything is ready" in log.read_text() or process.poll() is not None, "the start")
            assert process.poll() is None, log.read_text()
            output.pid = process.pid
            before = output.cpu()
            (root / "input").rename(root / "logs")
            await asyncio.gather(*(_send(port, public.signal, requests) for requests in sources))
            await output.wait()
            output.seconds -= before
        finally:
            output.is_timed, timed = False, output.count
            process.terminate()
            await asyncio.to_thread(process.wait)
        await server.stop()
    assert output.count - timed <= len(public.files), "more than each file's last record came after the measurement"
    (root / "logs").rename(root / "input")
    return output, confined.left_out


def _file(name: str) -> Path:
    return PEERS / "pipelines" / f"{name}.yaml"


def _round(name: str, peer: str) -> tuple[float, float, str]:
    """Run both collectors in turn on the same input. Return our CPU seconds, the peer's, and what was compared."""
    with scratch() as root:
        sources = write_input(PUBLIC[name], root / "input")
        theirs, left_out = asyncio.run(_run([peer], name, root, sources))
        ours, _ = asyncio.run(_run([sys.executable, "-m", "sextant", "run", "otelcol"], name, root, sources))
    found, expected = ours.comparable(), theirs.comparable()
    assert found == expected, (
        f"{name}: only ours, of {(found - expected).total()}: {next(iter(found - expected), None)}\n"
        f"only otelcol's, of {(expected - found).total()}: {next(iter(expected - found), None)}"
    )
    how = f"{ours.signal}: {ours.count:,} equal items; left out: {', '.join(sorted(left_out)) or 'nothing'}"
    return ours.seconds, theirs.seconds, how


def measure(name: str, peer: str) -> Result:
    own_rounds, peer_rounds, compared = zip(*(_round(name, peer) for _ in range(ROUNDS)), strict=True)
    ours, theirs = median(own_rounds), median(peer_rounds)
    how = f"median of {ROUNDS}, ours from {min(own_rounds):.2f} to {max(own_rounds):.2f} s; {compared[0]}"
    label = f"CPU time for {PUBLIC[name].signal} through the public `{name}.yaml`"
    return Result(name, ours * 1000, "CPU ms", how, theirs * 1000, ours, theirs, label=label)


def measure_all() -> Iterable[Result]:
    names = os.environ.get("SEXTANT_BENCH_PIPELINES", ",".join(PUBLIC)).split(",")
    if missing := [str(_file(name)) for name in names if not _file(name).exists()]:
        sys.exit(f"error: {', '.join(missing)}: not found; bench/README.md names the public files")
    if PEER is None:
        sys.exit("error: otelcol is not on the PATH")
    results = []
    for name in names:
        results.append(measure(name, PEER))
        yield results[-1]
    worst = max(results, key=lambda result: result.ratio or 0)
    yield Result(f"the worst of {len(results)}", worst.ours, worst.unit, worst.scenario, worst.peer)


def scenarios() -> Iterable[Scenario]:
    yield Scenario("public", "ten public Collector configurations for logs, traces and metrics", measure_all, BESIDE)
