"""What senders are answered and back-ends are asked.

The real Collector, where there is one, proves the expected values.
"""

import json
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from sextant._shared.foundation.lifecycle import running
from sextant._shared.wire.http.messages import Request, Response
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._tools.testkit.ports import free_port
from tests.support.collectors import ORIGINAL, OURS, collector_process, needs_otelcol, post

pytestmark = pytest.mark.parametrize(
    "command", [pytest.param(OURS, id="ours"), pytest.param(ORIGINAL, id="original", marks=needs_otelcol)]
)

JSON = ("content-type", "application/json")
CONFIG = """
receivers::otlp::protocols:
  grpc: {enabled: false, endpoint: nonsense}
  http:
    endpoint: 127.0.0.1:FRONT
    keepalive: {enabled: false}
    max_request_body_size: 1e4
    response_headers: [{name: x-front, value: here}]
processors::attributes::actions: [{key: sender, from_context: client.address, action: insert}]
processors::filter::error_mode: IGNORE
exporters::otlphttp:
  endpoint: http://user:p%40ss@127.0.0.1:BACK
  encoding: json
  compression: none
  timeout: ${env:NO_SUCH_VARIABLE}
  cookies: {enabled: true}
  keepalive: {idle_conn_timeout: 10s}
  headers: {Host: tenant.test, User-Agent: mine, X-Text: "$${kept} ${env:NO_SUCH_VARIABLE:-filled}"}
  sending_queue: {enabled: false}
  retry_on_failure: {initial_interval: 10ms, max_interval: 100ms, max_elapsed_time: 3s}
service:
  telemetry::metrics::level: none
  pipelines::traces: {receivers: [otlp], processors: [attributes], exporters: [otlphttp]}
---
"""
SPANS = {
    '"traceId": "5B8EFFF798038103D269B633813FC60C", "parentSpanId": ""': 200,
    '"kind": "SPAN_KIND_SERVER", "unknown": {"traceId": "x"}': 200,
    '"startTimeUnixNano": 1700000000000000001, "end_time_unix_nano": "1700000000000000002"': 200,
    '"attributes": [{"key": "a", "value": {"doubleValue": "NaN"}}, {"key": "b", "value": {}}]': 200,
    '"status": null, "events": null, "kind": 77': 200,
    r'"name": "half an emoji \ud83d"': 200,
    '"name": "caf\xe9"': 200,
    '"traceId": "5b8e"': 400,
    '"spanId": "not hexadecimal!"': 400,
    '"traceId": 5': 400,
    '"name": 5': 400,
    '"events": [5]': 400,
    f'"name": "{"x" * 10_000}"': 400,
}


@dataclass
class Relay:
    """A collector before a back-end that gives ``replies`` in turn, the last for ever."""

    port: int = field(default_factory=free_port)
    replies: list[Response] = field(default_factory=list)
    asked: list[tuple[Request, bytes]] = field(default_factory=list)

    async def handle(self, request: Request) -> Response:
        self.asked.append((request, await request.body(1 << 20)))
        return self.replies.pop(0) if len(self.replies) > 1 else self.replies[0]

    async def send(self, *replies: Response, span: str = '"name": "a"') -> int:
        self.replies = list(replies)
        body = '{"resourceSpans": [{"scopeSpans": [{"spans": [{' + span + "}]}]}]}"
        return await post(self.port, "traces", body.encode("latin-1"), JSON)


@asynccontextmanager
async def relaying(command: Sequence[str], folder: Path) -> AsyncIterator[Relay]:
    relay = Relay()
    server = HttpServer(relay.handle, [TCPListener("127.0.0.1", 0)], guard=None)
    async with running({"backend": server}):
        config = CONFIG.replace("FRONT", str(relay.port)).replace("BACK", str(server.addresses[0][1]))
        (folder / "wide.yaml").write_text(config, "utf-16", newline="\r\n")
        async with collector_process([*command, f"--config={folder}/wide.yaml"], "", folder / "empty.yaml"):
            yield relay


async def test_what_a_back_end_is_asked(command: Sequence[str], tmp_path: Path) -> None:
    moved = Response(307, [("location", "/moved"), ("set-cookie", "node=7; Path=/")])
    partial = Response(200, [JSON], b'{"partialSuccess": {"rejectedSpans": "1", "errorMessage": "too old"}}')
    async with relaying(command, tmp_path) as relay:
        assert await relay.send(moved, partial) == 200
    request, body = relay.asked[-1]
    expected = {
        "authorization": "Basic dXNlcjpwQHNz",
        "cookie": "node=7",
        "host": "tenant.test",
        "user-agent": "mine",
        "x-text": "${kept} filled",
    }
    assert request.path == "/moved"
    assert sorted(pair for pair in request.headers if pair[0] in expected) == list(expected.items())
    (span,) = json.loads(body)["resourceSpans"][0]["scopeSpans"][0]["spans"]
    assert span["attributes"] == [{"key": "sender", "value": {"stringValue": "127.0.0.1"}}]
    assert "too old" in (tmp_path / "empty.log").read_text()


async def test_what_a_sender_is_answered(command: Sequence[str], tmp_path: Path) -> None:
    passed_on = {400: 400, 401: 401, 403: 403, 404: 404, 413: 500, 500: 500, 502: 503}
    async with relaying(command, tmp_path) as relay:
        assert {status: await relay.send(Response(status)) for status in passed_on} == passed_on
        assert await relay.send(Response(429, [("retry-after", "3600")]), Response(200)) == 200
        assert {span: await relay.send(Response(200), span=span) for span in SPANS} == SPANS
    assert "p%40ss" not in (tmp_path / "empty.log").read_text()
