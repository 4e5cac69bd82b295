"""``file_log`` beside the Collector: lines per second of CPU time, from a file to a back end, over gRPC with gzip.

Both read the same seeded file with the same configuration, and a run fails unless their records are equal.
"""

import asyncio
import json
import random
import subprocess
import sys
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any

from opentelemetry.proto.logs.v1.logs_pb2 import LogsData

from bench import Result, Scenario
from bench._machine import CLOCK, cpu_of, scratch
from bench._peers import program
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.foundation.programs import find_program
from sextant._shared.wire.grpc.server import GrpcServer, Services
from sextant._shared.wire.http.accept import TCPListener
from sextant._systems.collector.exporters.otlp.exporter import METHODS
from sextant._systems.collector.pdata.shallow import count_items
from sextant._systems.collector.pdata.signal import Signal
from sextant._tools.testkit.ports import free_port

ROUNDS = 2
RECORDS = 30_000
PATIENCE = 300
PEER = find_program("otelcol")
BESIDE = (program("otelcol", PEER),)
POD = "shop_cart-7d9c_0f3a9c1e-5b7d-4e2a-9c1f-2b8d7e6a5c4f/cart"
CONFIG = """
receivers:
  file_log:
    include: [{directory}/*.log]
    start_at: beginning
{settings}
processors: {{batch: {{send_batch_size: 4096, send_batch_max_size: 8192}}}}
exporters: {{otlp: {{endpoint: "127.0.0.1:{port}", tls: {{insecure: true}}}}}}
service:
  telemetry: {{metrics: {{level: none}}, logs: {{level: error}}}}
  pipelines: {{logs: {{receivers: [file_log], processors: [batch], exporters: [otlp]}}}}
"""
LEVELS = ("info",) * 7 + ("debug", "warn", "error")
WORDS = ("request", "finished", "cart", "user", "cache", "miss", "retry", "upstream", "order", "saved", "for", "in")
AGENT = "Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/120.0 Safari/537.36"


def message(chance: random.Random) -> str:
    """Return a log message; one in twenty is not ASCII."""
    words = " ".join(chance.choices(WORDS, k=chance.randrange(4, 12)))
    return f"{words} {chance.randrange(10**6)}{' für 髙橋' * (chance.random() < 0.05)}"


def path(chance: random.Random) -> str:
    return f"/api/v1/{chance.choice(WORDS)}/{chance.randrange(10**5)}"


def access_line(chance: random.Random, time: datetime) -> str:
    address, status = f"10.{chance.randrange(256)}.{chance.randrange(256)}.7", chance.choice((200, 200, 200, 404, 503))
    request = f'"GET {path(chance)} HTTP/1.1" {status} {chance.randrange(9999)}'
    return f'{address} - - [{time:%d/%b/%Y:%H:%M:%S} +0100] {request} "-" "{AGENT}"'


def text_line(chance: random.Random, time: datetime) -> str:
    return f"{time.isoformat(' ', 'milliseconds')[:23]} {chance.choice(LEVELS).upper()} [main] {message(chance)}"


def stack_trace(chance: random.Random, time: datetime) -> str:
    frames = chance.choice((0,) * 9 + (12,))
    return text_line(chance, time) + "".join(f"\n\tat shop.Cart.add(Cart.java:{at})" for at in range(frames))


def json_line(chance: random.Random, time: datetime) -> str:
    fields = {
        "time": f"{time.isoformat('T', 'milliseconds')[:23]}Z",
        "level": chance.choice(LEVELS),
        "msg": message(chance),
        "http": {"path": path(chance), "status": 200},
        "ms": chance.randrange(9999) / 10,
        "trace": chance.randbytes(16).hex(),
        "span": chance.randbytes(8).hex(),
    }
    return json.dumps(fields, ensure_ascii=False)


def logfmt_line(chance: random.Random, time: datetime) -> str:
    level, milliseconds = chance.choice(LEVELS), int(time.timestamp() * 1000)
    return f'ts={milliseconds} level={level} msg="{message(chance)}" path={path(chance)} ms={chance.randrange(999)}'


def csv_line(chance: random.Random, time: datetime) -> str:
    return (
        f'{time:%d.%m.%Y %H:%M:%S},{chance.choice(LEVELS)},{path(chance)},{chance.randrange(999)},"{message(chance)}"'
    )


def syslog_line(chance: random.Random, time: datetime) -> str:
    head = f"<{chance.randrange(8, 191)}>1 {time:%Y-%m-%dT%H:%M:%S.%f}Z node-1 cart {chance.randrange(9999)} ID47"
    return f'{head} [origin@32473 ip="10.0.0.7" path="{path(chance)}"] {message(chance)}'


def nanoseconds(chance: random.Random, time: datetime) -> str:
    return f"{time:%Y-%m-%dT%H:%M:%S.%f}{chance.randrange(1000):03}".rstrip("0").rstrip(".")


def containerd_line(chance: random.Random, time: datetime) -> str:
    """Return a record in containerd's format; one in fifty takes two lines."""
    head = f"{nanoseconds(chance, time)}Z stdout"
    return f"{head} P {message(chance)}\n" * (chance.random() < 0.02) + f"{head} F {message(chance)}"


def docker_line(chance: random.Random, time: datetime) -> str:
    return json.dumps({"log": f"{message(chance)}\n", "stream": "stderr", "time": f"{nanoseconds(chance, time)}Z"})


def crio_line(chance: random.Random, time: datetime) -> str:
    inner = json_line(chance, time) if chance.random() < 0.5 else logfmt_line(chance, time)
    return f"{nanoseconds(chance, time)}+01:00 stdout F {inner}"


@dataclass(frozen=True)
class Workload:
    """A log format, the receiver's settings for it, and the mean time between two records."""

    record: Callable[[random.Random, datetime], str]
    settings: str
    milliseconds: int = 10


TEXT_PARSER = r"""
      - type: regex_parser
        regex: '(?s)^(?P<time>\S+ \S+) (?P<level>[A-Z]+) \[(?P<thread>[^\]]*)\] (?P<message>.*)$'
        timestamp: {parse_from: attributes.time, layout: '%Y-%m-%d %H:%M:%S.%L', location: Europe/Berlin}
        severity: {parse_from: attributes.level}"""
CONTAINER = """
    include_file_path: true
    include_file_name: false
    operators:
      - type: container"""
WORKLOADS = {
    "regex": Workload(
        access_line,
        r"""
    operators:
      - type: regex_parser
        regex: '^(?P<ip>\S+) \S+ (?P<user>\S+) \[(?P<time>[^\]]+)\] "(?P<method>\S+) (?P<path>\S+) [^"]+"
          (?P<status>\d+) (?P<size>\d+) "(?P<referer>[^"]*)" "(?P<agent>[^"]*)"$'
        timestamp: {parse_from: attributes.time, layout: '%d/%b/%Y:%H:%M:%S %z'}""",
    ),
    "json": Workload(
        json_line,
        """
    operators:
      - type: json_parser
        timestamp: {parse_from: attributes.time, layout: '%Y-%m-%dT%H:%M:%S.%LZ'}
        severity: {parse_from: attributes.level}""",
    ),
    "container": Workload(containerd_line, CONTAINER),
    "docker": Workload(docker_line, CONTAINER),
    "chain": Workload(
        crio_line,
        CONTAINER
        + """
      - {type: router, routes: [{expr: 'body matches "^[{]"', output: json}], default: logfmt}
      - type: json_parser
        id: json
        output: level
        trace: {trace_id: {parse_from: attributes.trace}, span_id: {parse_from: attributes.span}}
      - {type: key_value_parser, id: logfmt, timestamp: {parse_from: attributes.ts, layout_type: epoch, layout: ms}}
      - {type: severity_parser, id: level, parse_from: attributes.level}
      - {type: filter, expr: 'attributes.msg contains "healthz"'}
      - {type: move, from: attributes.msg, to: body}
      - {type: copy, from: 'resource["k8s.container.name"]', to: 'resource["service.name"]'}
      - {type: add, field: attributes.alert, value: 'EXPR(upper(attributes.level))', if: 'attributes.level == "error"'}
      - {type: remove, field: attributes.logtag}""",
    ),
    "multiline": Workload(
        stack_trace, "\n    multiline: {line_start_pattern: '^\\d{4}-\\d\\d-\\d\\d'}\n    operators:" + TEXT_PARSER
    ),
    "recombine": Workload(
        stack_trace,
        """
    operators:
      - {type: recombine, combine_field: body, is_first_entry: 'body matches "^[0-9]{4}-"', force_flush_period: 1s}"""
        + TEXT_PARSER,
    ),
    "sparse": Workload(text_line, "\n    operators:" + TEXT_PARSER, milliseconds=120_000),
    "csv": Workload(
        csv_line,
        """
    operators:
      - type: csv_parser
        header: time,level,path,ms,message
        timestamp: {parse_from: attributes.time, layout_type: gotime, layout: '02.01.2006 15:04:05'}""",
    ),
    "syslog": Workload(syslog_line, "\n    operators: [{type: syslog_parser, protocol: rfc5424}]"),
    "plain": Workload(text_line, ""),
}
SUMMARIES = {
    "regex": "an access log: `regex_parser` with a timestamp",
    "json": "JSON: `json_parser` with a timestamp and a severity",
    "container": "containerd's format, some of them partial",
    "docker": "Docker's format",
    "chain": "CRI-O's format through ten operators",
    "multiline": "stack traces: `multiline`, then `regex_parser`",
    "recombine": "stack traces: `recombine`, then `regex_parser`",
    "sparse": "a log whose local times are minutes apart, so that each is parsed in full",
    "csv": "CSV: `csv_parser` with a Go time layout",
    "syslog": "RFC 5424: `syslog_parser`",
    "plain": "text, without an operator",
}


def records_of(workload: Workload, count: int, seed: int) -> Iterator[str]:
    chance, time = random.Random(seed), datetime(2025, 3, 5, 10, tzinfo=UTC)
    for _ in range(count):
        time += timedelta(milliseconds=chance.uniform(0, 2 * workload.milliseconds))
        yield f"{workload.record(chance, time)}\n"


class Sink:
    """Keeps the requests that come out."""

    def __init__(self) -> None:
        self.requests: list[bytes] = []
        self.records = 0

    def take(self, data: bytes, _: object) -> bytes:
        self.requests.append(data)
        self.records += count_items(Signal.LOGS, data)
        return b""

    async def wait_for(self, records: int, process: subprocess.Popen[bytes]) -> None:
        until = CLOCK.monotonic() + PATIENCE
        while self.records < records:
            assert process.poll() is None, f"{process.args!r} has ended"
            assert CLOCK.monotonic() < until, f"{self.records} of {records} records came out"
            await CLOCK.sleep(0.02)


def unordered(pairs: Any) -> frozenset[tuple[str, object]]:
    return frozenset((pair.key, value_of(pair.value)) for pair in pairs)


def value_of(value: Any) -> object:
    return unordered(value.kvlist_value.values) if value.HasField("kvlist_value") else value.SerializeToString()


def digests(requests: list[bytes]) -> Counter[int]:
    """Return a hash of each record with its resource and scope name, but for the observed time and the keys' order."""
    found: Counter[int] = Counter()
    for request in requests:
        for group in LogsData.FromString(request).resource_logs:
            resource = unordered(group.resource.attributes)
            for scope in group.scope_logs:
                for record in scope.log_records:
                    attributes = unordered(record.attributes)
                    record.ClearField("attributes")
                    record.ClearField("observed_time_unix_nano")
                    found[hash((resource, scope.scope.name, attributes, record.SerializeToString()))] += 1
    return found


async def run_once(command: list[str], workload: Workload, root: Path) -> tuple[float, float, list[bytes]]:
    """Return the CPU seconds for the file, without the collector's start; its peak memory in MiB; and its output."""
    sink, services, port, directory = Sink(), Services(message_bytes=64 << 20), free_port(), root / POD
    services.unary(METHODS[Signal.LOGS], sink.take)
    (root / "config.yaml").write_text(CONFIG.format(directory=directory, settings=workload.settings, port=port))
    async with StandaloneHost("sink") as host:
        server = GrpcServer(services, [TCPListener("127.0.0.1", port)])
        await server.start(host)
        with subprocess.Popen([*command, f"--config={root / 'config.yaml'}"]) as process:  # noqa: ASYNC220 - returns at once
            try:
                await sink.wait_for(1, process)
                before = cpu_of(process.pid)
                (directory / "1.log").hardlink_to(root / "records")
                await sink.wait_for(1 + RECORDS, process)
                used, status = cpu_of(process.pid) - before, Path(f"/proc/{process.pid}/status").read_text()  # noqa: ASYNC240 - in memory
            finally:
                process.terminate()
                await asyncio.to_thread(process.wait)
                (directory / "1.log").unlink(missing_ok=True)
        await server.stop()
    return used, int(status.partition("VmHWM:")[2].split()[0]) / 1024, sink.requests


def measure(name: str) -> Iterable[Result]:
    """Run both in turns: the machine's speed changes from second to second."""
    workload = WORKLOADS[name]
    commands = [[sys.executable, "-m", "sextant", "run", "otelcol"], *([[PEER]] if PEER else [])]
    used, memory, outputs = [0.0] * len(commands), [0.0] * len(commands), []
    text = "".join(records_of(workload, RECORDS, seed=1))
    with scratch() as root:
        (root / POD).mkdir(parents=True)
        (root / POD / "0.log").write_text(next(records_of(workload, 1, seed=2)))
        (root / "records").write_text(text)
        for round_ in range(ROUNDS):
            for number, command in enumerate(commands):
                seconds, peak, requests = asyncio.run(run_once(command, workload, root))
                used[number] += seconds
                memory[number] = max(memory[number], peak)
                if round_ == 0:
                    outputs.append(digests(requests))
    assert outputs[0] == outputs[-1], f"{name}: {(outputs[0] - outputs[-1]).total()} records differ from otelcol's"
    rates = [ROUNDS * text.count("\n") / max(seconds, 0.01) for seconds in used]
    how = "file_log, batch, OTLP over gRPC with gzip" + ("; equal output" if PEER else "")
    peers = (rates[1], used[1], memory[1]) if PEER else (None, None, None)
    yield Result(
        f"logs {name}", rates[0], "lines/CPU s", how, peers[0], used[0], peers[1], label=f"Lines of {SUMMARIES[name]}"
    )
    yield Result(f"logs {name} memory", memory[0], "MiB", "resident", peers[2], label=f"Peak memory of `logs-{name}`")


def log_scenarios() -> Iterable[Scenario]:
    for name in WORKLOADS:
        yield Scenario(f"logs-{name}", f"file_log on {SUMMARIES[name]}", partial(measure, name), BESIDE)
