"""Seeded, untidy telemetry for the public pipelines: log files, and the requests of applications, hosts and kubelets.

A maker of requests takes its source's number and the request's position among that source's.
"""

import json
from collections.abc import Callable
from datetime import datetime
from random import Random
from typing import Any

from librt.strings import BytesWriter
from opentelemetry.proto.logs.v1.logs_pb2 import LogsData
from opentelemetry.proto.metrics.v1.metrics_pb2 import MetricsData
from opentelemetry.proto.trace.v1.trace_pb2 import TracesData

from bench.collector._logs import AGENT, LEVELS, WORDS, access_line, message, nanoseconds, path, stack_trace
from sextant._systems.collector.pdata.wire_writer import any_value, write_attributes

Line = Callable[[Random, datetime], str]
_START = 1_772_704_800 * 10**9


def _put(owner: Any, attributes: dict[str, Any]) -> None:
    out = BytesWriter()
    write_attributes(out, owner.DESCRIPTOR.fields_by_name["attributes"].number << 3 | 2, attributes)
    owner.MergeFromString(out.getvalue())


def _sometimes_cut(chance: Random, line: str) -> str:
    return line[: len(line) // 2] if chance.random() < 0.02 else line


def nginx_access(chance: Random, time: datetime) -> str:
    line = access_line(chance, time)
    if chance.random() < 0.4:
        line = line.replace('"-"', f'"https://shop.example{path(chance)}"').replace("- -", "- ada")
    return _sometimes_cut(chance, line)


def nginx_error(chance: Random, time: datetime) -> str:
    head = f"{time:%Y/%m/%d %H:%M:%S} [{chance.choice(('error', 'warn', 'notice', 'crit'))}] 31#31:"
    if chance.random() < 0.2:
        return f"{head} {message(chance)}"
    request = f'client: 10.0.{chance.randrange(256)}.7, server: shop, request: "GET {path(chance)} HTTP/1.1"'
    return _sometimes_cut(chance, f'{head} *{chance.randrange(10**5)} {message(chance)}, {request}, host: "shop"')


def system_log(chance: Random, time: datetime) -> str:
    return f"{time:%b %d %H:%M:%S} node-1 {chance.choice(WORDS)}[{chance.randrange(9999)}]: {message(chance)}"


def _event(chance: Random) -> dict[str, Any]:
    trace, span = chance.randbytes(16).hex(), chance.randbytes(8).hex()
    return {
        chance.choice(("level", "level", "log.level", "severity")): chance.choice(LEVELS),
        chance.choice(("msg", "message")): message(chance),
        "http": {"path": path(chance), "status": chance.choice((200, 200, 503, None))},
        "ms": chance.randrange(9999) / 10,
        **chance.choice(({}, {"trace_id": trace, "span_id": span}, {"traceparent": f"00-{trace}-{span}-01"})),
    }


def container_log(chance: Random, time: datetime) -> str:
    """Return JSON, text or a stack trace in containerd's format; one record in fifty has a partial line."""
    head = f"{nanoseconds(chance, time)}Z {chance.choice(('stdout', 'stdout', 'stderr'))}"
    text = json.dumps(_event(chance), ensure_ascii=False) if chance.random() < 0.6 else stack_trace(chance, time)
    lines = [f"{head} F {line}" for line in _sometimes_cut(chance, text).splitlines()]
    return f"{head} P {message(chance)}\n" * (chance.random() < 0.02) + "\n".join(lines)


def _service(source: int) -> dict[str, Any]:
    return {
        "service.name": WORDS[source],
        "service.version": "1.4.2",
        "host.name": f"node-{source}",
        "process.pid": 7,
        "telemetry.sdk.language": "go",
    }


def application_logs(chance: Random, source: int, position: int) -> Any:
    """Return 100 records: JSON, JSON after a prefix, short and long text, and maps. A fifth have a severity."""
    request = LogsData()
    group = request.resource_logs.add()
    _put(group.resource, _service(source))
    scope = group.scope_logs.add(scope={"name": "app"})
    for number in range(100):
        record, kind = scope.log_records.add(time_unix_nano=_START + position * 10**9 + number), chance.random()
        body: Any = _event(chance)
        if kind < 0.5:
            body = _sometimes_cut(chance, "app: " * (kind < 0.1) + json.dumps(body, ensure_ascii=False))
        elif kind < 0.9:
            body = f"{chance.choice(LEVELS).upper()} {message(chance)}" + "\n\tat shop.Cart.add" * 20 * (kind > 0.85)
        record.body.MergeFromString(any_value(body))
        if chance.random() < 0.2:
            record.severity_number, record.severity_text = 9, "INFO"  # type: ignore[assignment]
        _put(record, {"code.function": chance.choice(WORDS), "thread.id": chance.randrange(64)})
    return request


def _operation(chance: Random, *, has_failed: bool) -> tuple[int, str, dict[str, Any]]:
    """Return the kind, name and attributes of an HTTP, RPC, database, messaging or internal span."""
    kind, word = chance.random(), chance.choice(("cart", "user", "order", "search"))
    if kind < 0.5:
        method, target = chance.choice(("GET", "GET", "POST")), f"/api/{word}/{chance.randrange(10, 14)}"
        is_old, status = kind < 0.25, 500 if has_failed else 200
        attributes = {
            "http.method" if is_old else "http.request.method": method,
            "http.status_code" if is_old else "http.response.status_code": status,
            "http.target" if is_old else "url.path": target,
            "http.route": f"/api/{word}/:id",
            "url.query": f"session={chance.randbytes(6).hex()}",
            "user_agent.original": AGENT,
            "client.address": f"10.{chance.randrange(256)}.{chance.randrange(256)}.7",
        }
        return 2, f"{method} {target}", attributes
    if kind < 0.65:
        call = {"rpc.system": "grpc", "rpc.service": "shop", "rpc.method": word, "rpc.grpc.status_code": 0}
        return 3, f"shop/{word}", call
    if kind < 0.8:
        query = {"db.operation": "GET", "db.statement": f"GET {word}:{chance.randrange(10**6)}", "server.port": 6379}
        return 3, "GET", {"db.system": "redis", "server.address": "cache", **query}
    if kind < 0.9:
        return 4, "send", {"messaging.system": "kafka", "messaging.operation": "send", "messaging.destination": word}
    payment = {
        "user.email": f"user{chance.randrange(10**6)}@shop.example",
        "demo.payment.card_number": "-".join(str(chance.randrange(1000, 9999)) for _ in range(4)),
        "demo.payment.card_cvv": chance.randrange(999),
        "items": chance.choices(WORDS, k=3),
    }
    return 1, "charge", payment


def application_spans(chance: Random, source: int, position: int) -> Any:
    """Return 100 spans in traces of about 8. Some are slow, and some fail with an exception."""
    request = TracesData()
    group = request.resource_spans.add()
    _put(group.resource, _service(source))
    scope: Any = group.scope_spans.add(scope={"name": "app"})
    trace = parent = b""
    for number in range(100):
        if not number or chance.random() < 0.125:
            trace, parent = chance.randbytes(16), b""
        has_failed, start = chance.random() < 0.02, _START + position * 10**9 + chance.randrange(10**7)
        kind, name, attributes = _operation(chance, has_failed=has_failed)
        span = scope.spans.add(name=name, kind=kind, trace_id=trace, span_id=chance.randbytes(8), parent_span_id=parent)
        span.start_time_unix_nano, span.end_time_unix_nano = start, start + int(chance.lognormvariate(16.5, 1.3))
        _put(span, attributes | {"thread.id": chance.randrange(64)})
        if has_failed:
            span.status.code = 2
            _put(span.events.add(name="exception", time_unix_nano=start), {"exception.message": message(chance)})
        parent = span.span_id
    return request


class _Scrape:
    """Builds a request of metrics. One point in a hundred is missing, and as many are reset or NaN."""

    def __init__(self, chance: Random, position: int) -> None:
        self.request = MetricsData()
        self._chance, self._position = chance, position
        self._time = _START + (position + 1) * 10**10 + chance.randrange(10**8)

    def resource(self, attributes: dict[str, Any]) -> None:
        group = self.request.resource_metrics.add()
        _put(group.resource, attributes)
        self._metrics = group.scope_metrics.add(scope={"name": "receiver", "version": "1.0"}).metrics

    def add(self, prefix: str, names: str, **dimensions: str) -> None:
        """Add metrics with a point for each combination of the dimensions' words. Counters' names end with ``+``."""
        series: list[dict[str, Any]] = [{}]
        for key, words in dimensions.items():
            series = [known | {key: word} for known in series for word in words.split()]
        for name in names.split():
            metric: Any = self._metrics.add(name=f"{prefix}.{name.rstrip('+')}", unit="1", description=f"The {name}.")
            is_counter = name.endswith("+")
            if is_counter:
                metric.sum.is_monotonic, metric.sum.aggregation_temporality = True, 2
            points = (metric.sum if is_counter else metric.gauge).data_points
            for attributes in series:
                luck = self._chance.random()
                if luck > 0.99 and points:
                    continue
                point = points.add(start_time_unix_nano=_START, time_unix_nano=self._time)
                value = (self._position * (luck > 0.01) + luck) * 10**6
                if "time" in name or "utiliz" in name:
                    point.as_double = value if luck > 0.01 or is_counter else float("nan")
                else:
                    point.as_int = int(value)
                _put(point, attributes)


def host_metrics(chance: Random, source: int, position: int) -> Any:
    scrape, disks, links = _Scrape(chance, position), "sda sda1 nvme0n1 loop0 loop1", f"lo eth0 veth{position // 20}"
    scrape.resource({"host.name": f"node-{source}", "os.type": "linux"})
    states = "user system idle interrupt nice softirq steal wait"
    scrape.add("system.cpu", "utilization", cpu="cpu0 cpu1 cpu2 cpu3", state=states)
    scrape.add("system.cpu.load_average", "1m 5m 15m")
    states = "used free cached buffered slab_reclaimable slab_unreclaimable"
    scrape.add("system.memory", "usage utilization", state=states)
    scrape.add("system.paging", "operations+", direction="page_in page_out", type="major minor")
    mounts = {"mountpoint": "/ /snap", "type": "ext4 squashfs", "mode": "rw", "device": "/dev/sda1"}
    scrape.add("system.filesystem", "usage inodes.usage", state="used free reserved", **mounts)
    scrape.add("system.filesystem", "utilization", **mounts)
    scrape.add("system.disk", "io+ operations+ operation_time+ merged+", device=disks, direction="read write")
    scrape.add("system.disk", "io_time+ pending_operations", device=disks)
    scrape.add("system.network", "io+ packets+ errors+ dropped+", device=links, direction="receive transmit")
    return scrape.request


def task_metrics(chance: Random, source: int, position: int) -> Any:
    """Return the statistics of an ECS task and of its three containers, of which one has stopped."""
    scrape, task = _Scrape(chance, position), f"{source}-{position // 30}"
    keys = "cluster.name service.name task.id task.family task.arn task.version task.pull_started_at task.launch_type"
    about = {f"aws.ecs.{key}": f"{key}-{task}" for key in keys.split()} | {"cloud.region": "west", "cloud.zone": "a"}
    for container in ("", "app", "proxy", "init"):
        keys = "container.id container.name container.image.name container.image.tag aws.ecs.docker.name"
        scrape.resource(about | {key: f"{container}-{task}" for key in keys.split() if container})
        prefix = "container" if container else "ecs.task"
        if container == "init":
            scrape.add(prefix, "duration")
            continue
        scrape.add(f"{prefix}.memory", "usage usage.max usage.limit reserved utilized")
        scrape.add(f"{prefix}.cpu", "usage.total+ usage.kernelmode+ usage.usermode+ cores onlines reserved utilized")
        scrape.add(f"{prefix}.network", "rate.rx rate.tx")
        scrape.add(f"{prefix}.network.io.usage", "rx_bytes+ rx_packets+ rx_errors+ tx_bytes+ tx_packets+ tx_errors+")
        scrape.add(f"{prefix}.storage", "read_bytes+ write_bytes+")
    return scrape.request


def kubelet_metrics(chance: Random, source: int, position: int) -> Any:
    """Return the statistics of ten pods, which are replaced in turn, with their owners, containers and volumes."""
    scrape, usage = _Scrape(chance, position), "cpu.time+ cpu.usage memory.usage memory.rss memory.working_set"
    for number, name in enumerate(WORDS[:10]):
        owners = ("deployment replicaset", "deployment replicaset", "statefulset", "daemonset", "cronjob job")
        pod = {f"k8s.{owner}.name": name for owner in owners[number % 5].split()}
        pod |= {"k8s.node.name": f"node-{source}", "k8s.namespace.name": "shop"}
        pod |= dict.fromkeys(("k8s.pod.name", "k8s.pod.uid"), f"{name}-{source}-{(position + 3 * number) // 30}")
        if number % 3 == 0:
            pod["metadata.dynatrace.com"] = json.dumps({"team": name}) if number else "none"
        scrape.resource(pod)
        scrape.add("k8s.pod", f"{usage} filesystem.usage filesystem.capacity")
        scrape.add("k8s.pod.network", "io+ errors+", interface="eth0", direction="receive transmit")
        scrape.resource(pod | {"k8s.container.name": "app"})
        scrape.add("container", f"{usage} filesystem.usage filesystem.capacity")
        volume = ("", "configMap", "secret", "persistentVolumeClaim")[number % 4]
        scrape.resource(pod | {"k8s.volume.name": "data"} | ({"k8s.volume.type": volume} if volume else {}))
        scrape.add("k8s.volume", "available capacity inodes inodes.free inodes.used")
    return scrape.request
