"""The pipelines that ``bench.collector.telemetry`` measures, and the seeded requests that it sends through them."""

import json
import random
from dataclasses import dataclass
from typing import Any

from opentelemetry.proto.logs.v1.logs_pb2 import LogsData
from opentelemetry.proto.metrics.v1.metrics_pb2 import MetricsData
from opentelemetry.proto.trace.v1.trace_pb2 import TracesData

from sextant._systems.collector.ottl.values import Map
from sextant._systems.collector.pdata.signal import Signal

ITEMS = 100
"""Spans, log records or data points in a request."""
UNNUMBERED = b"########"
"""Stands for the request's number, so that trace IDs, URLs, user IDs and messages never recur."""
_NUMBER = UNNUMBERED.decode()
_START = 1_772_704_800 * 10**9
_ROUTES = ("/healthz", *(f"/api/v1/{name}" for name in ("cart", "orders", "users", "items", "search", "login")))
_AGENT = "Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/120.0 Safari/537.36"


@dataclass(frozen=True)
class Pipeline:
    """Processors before ``batch``, as YAML by type. ``kept`` of every hundred items come out."""

    summary: str
    processors: dict[str, Any]
    signal: Signal = Signal.TRACES
    kept: int = 100
    compression: str = "gzip"
    transport: str = "grpc"
    trace_size: int = 10
    span_metrics: dict[str, Any] | None = None


_ATTRIBUTES = {
    "actions": [
        {"key": "deployment.environment", "value": "prod", "action": "upsert"},
        {"key": "session.token", "action": "delete"},
    ]
}
_TRANSFORM = {
    "trace_statements": [
        'set(span.attributes["target"], Concat([span.attributes["http.method"], span.attributes["http.route"]], " "))',
        'set(span.attributes["failed"], true) where span.attributes["http.status_code"] >= 500',
        "truncate_all(span.attributes, 64)",
    ]
}
_USUAL = {"attributes": _ATTRIBUTES, "transform": _TRANSFORM}
_HEAVY = {
    "resource": {"attributes": [{"key": "cluster", "value": "west", "action": "insert"}]},
    "attributes": {
        "exclude": {"match_type": "regexp", "span_names": ["healthz$"]},
        "actions": [
            {"key": "user.id", "action": "hash"},
            {"key": "http.url", "pattern": "^(?P<scheme>\\w+)://(?P<host>[^/]+)", "action": "extract"},
            {"key": "server.port", "converted_type": "string", "action": "convert"},
        ],
    },
    "transform": {
        "trace_statements": [
            'replace_pattern(span.attributes["http.url"], "token=[^&]+", "token=***")',
            'delete_matching_keys(span.attributes, "^(session|thread)\\\\.")',
            'set(span.attributes["client"], SHA256(span.attributes["client.address"]))',
            'set(span.name, ToLowerCase(span.name)) where IsMatch(span.attributes["http.url"], "/(cart|orders)/")',
            'set(span.attributes["ms"], (span.end_time_unix_nano - span.start_time_unix_nano) / 1000000)',
            'set(span.attributes["service"], resource.attributes["service.name"]) where span.kind == SPAN_KIND_SERVER',
            "limit(span.attributes, 32, [])",
        ]
    },
}
_REDACTION = {"trace_statements": ['replace_all_patterns(span.attributes, "value", "[0-9a-f]{8,}", "*")']}
_JSON_LOGS = {
    "log_statements": [
        'merge_maps(log.cache, ParseJSON(log.body), "upsert") where IsMatch(log.body, "^\\\\{")',
        'set(log.severity_text, log.cache["level"])',
        'set(log.attributes["status"], Int(log.cache["http"]["status"]))',
        'set(log.body, log.cache["message"])',
        'keep_keys(log.cache, ["user", "took"])',
        'merge_maps(log.attributes, log.cache, "insert")',
    ]
}
_POINTS = {
    "metric_statements": [
        'set(datapoint.attributes["service"], resource.attributes["service.name"])',
        'delete_key(datapoint.attributes, "pod") where metric.name != "requests.0"',
    ]
}
_SAMPLING = {"decision_wait": "1s", "num_traces": 400_000}
_POLICIES = [
    {"name": "errors", "type": "status_code", "status_code": {"status_codes": ["ERROR"]}},
    {"name": "slow", "type": "latency", "latency": {"threshold_ms": 1000}},
    {"name": "user", "type": "string_attribute", "string_attribute": {"key": "user.id", "values": ["root"]}},
]
_EVERY_TRACE = [{"name": "all", "type": "status_code", "status_code": {"status_codes": ["UNSET", "ERROR"]}}]
_HEALTH = ['span.attributes["http.route"] == "/healthz"']
PIPELINES = {
    "pass": Pipeline("no processor", {}),
    "pass-http": Pipeline("no processor, received over HTTP", {}, transport="http"),
    "transform": Pipeline("2 actions of `attributes` and 3 statements of `transform`", _USUAL),
    "transform-plain": Pipeline("2 actions and 3 statements, without gzip", _USUAL, compression="none"),
    "heavy": Pipeline("`resource`, 3 actions and 7 statements, with patterns and hashes", _HEAVY),
    "heavy-plain": Pipeline("`resource`, 3 actions and 7 statements, without gzip", _HEAVY, compression="none"),
    "redaction": Pipeline("`replace_all_patterns` on every value", {"transform": _REDACTION}),
    "json-logs": Pipeline("6 statements, with `ParseJSON`", {"transform": _JSON_LOGS}, Signal.LOGS),
    "points": Pipeline("2 statements", {"transform": _POINTS}, Signal.METRICS),
    "filter": Pipeline("`filter`, which drops a tenth", {"filter": {"trace_conditions": _HEALTH}}, kept=90),
    "span_metrics": Pipeline(
        "`span_metrics` with 2 dimensions",
        {},
        span_metrics={"dimensions": [{"name": "http.method"}, {"name": "http.status_code"}]},
    ),
    "tail_sampling": Pipeline(
        "`tail_sampling`, whose 3 policies keep a fifth of the traces of 10 spans",
        {"tail_sampling": {**_SAMPLING, "policies": _POLICIES}},
        kept=20,
    ),
    "tail_sampling-single": Pipeline(
        "`tail_sampling`, which keeps all traces, of 1 span each, without gzip",
        {"tail_sampling": {**_SAMPLING, "policies": _EVERY_TRACE}},
        compression="none",
        trace_size=1,
    ),
}


def request(pipeline: Pipeline, seed: int) -> bytes:
    """Return an encoded request of ``ITEMS`` items from one resource."""
    chance = random.Random(seed)
    if pipeline.signal is Signal.TRACES:
        message: Any = TracesData()
        group = message.resource_spans.add()
        _add_spans(group.scope_spans.add(scope={"name": "http"}), chance, pipeline.trace_size)
    elif pipeline.signal is Signal.LOGS:
        message = LogsData()
        group = message.resource_logs.add()
        _add_records(group.scope_logs.add(scope={"name": "app"}), chance)
    else:
        message = MetricsData()
        group = message.resource_metrics.add()
        _add_points(group.scope_metrics.add(scope={"name": "app"}), chance)
    _put(group.resource, {"service.name": f"shop-{seed % 4}", "host.name": "node-1", "telemetry.sdk.language": "go"})
    return bytes(message.SerializeToString())


def _put(owner: Any, attributes: dict[str, Any]) -> None:
    for key, value in attributes.items():
        Map(owner.attributes).put(key, value)


def _add_spans(scope: Any, chance: random.Random, trace_size: int) -> None:
    """Add spans with 11 attributes. A tenth are health checks; of ten traces, one has an error and one is slow."""
    traces = [chance.randbytes(8) + UNNUMBERED for _ in range(ITEMS // trace_size)]
    for number in range(ITEMS):
        route = _ROUTES[0] if number % 10 == 9 else chance.choice(_ROUTES[1:])
        method, start = chance.choice(("GET", "GET", "POST")), _START + chance.randrange(10**8)
        span = scope.spans.add(name=f"{method} {route}", kind=2, trace_id=traces[number // trace_size])
        span.span_id, span.parent_span_id = chance.randbytes(8), chance.randbytes(8 * bool(number % trace_size))
        span.start_time_unix_nano = start
        span.end_time_unix_nano = start + chance.randrange(2 * 10**8) + 2 * 10**9 * (number == 15)
        if number == 5:
            span.status.code = 2
        attributes = {
            "http.method": method,
            "http.route": route,
            "http.url": f"https://shop.example{route}/{chance.randrange(10**5)}?token={_NUMBER}&page=2",
            "http.status_code": 500 if number == 5 else 200,
            "user_agent.original": _AGENT,
            "client.address": f"10.{chance.randrange(256)}.{chance.randrange(256)}.{chance.randrange(256)}",
            "server.address": "shop.example",
            "server.port": 443,
            "user.id": f"u{number}-{_NUMBER}",
            "session.token": chance.randbytes(8).hex(),
            "thread.id": chance.randrange(64),
        }
        _put(span, attributes)


def _add_records(scope: Any, chance: random.Random) -> None:
    for number in range(ITEMS):
        line = {
            "level": chance.choice(("info", "info", "warn")),
            "message": f"request {number} of {_NUMBER} finished",
            "user": f"u{chance.randrange(10**5)}",
            "took": chance.randrange(10**4) / 100,
            "http": {"status": 200, "path": chance.choice(_ROUTES)},
            "caller": "server/handler.go:118",
        }
        record = scope.log_records.add(time_unix_nano=_START + number, body={"string_value": json.dumps(line)})
        _put(record, {"log.file.name": "app.log", "log.iostream": "stdout"})


def _add_points(scope: Any, chance: random.Random) -> None:
    for number in range(ITEMS // 10):
        metric = scope.metrics.add(name=f"requests.{number}", sum={"is_monotonic": True, "aggregation_temporality": 2})
        for _ in range(10):
            point = metric.sum.data_points.add(time_unix_nano=_START, as_int=chance.randrange(10**6))
            _put(point, {"route": chance.choice(_ROUTES), "method": "GET", "status": 200, "pod": f"shop-{_NUMBER}"})
