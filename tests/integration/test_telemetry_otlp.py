"""OTLP in and out with other people's clients and servers: grpcio over gRPC, plain HTTP from the standard library."""

import asyncio
import gzip
import json
import urllib.request
from pathlib import Path
from typing import Any
from urllib.error import HTTPError

import grpc
import pytest
import zstandard
from opentelemetry.proto.collector.logs.v1 import logs_service_pb2
from opentelemetry.proto.collector.metrics.v1 import metrics_service_pb2
from opentelemetry.proto.collector.trace.v1 import trace_service_pb2, trace_service_pb2_grpc

from sextant._shared.foundation.clock import SystemClock
from sextant._systems.collector.component import RefusedError, ThrottledError
from sextant._tools.testkit.collector import RunningCollector, collector
from tests.support.waits import until

RECEIVER = """
receivers:
  otlp: {protocols: {grpc: {endpoint: "127.0.0.1:0"}, http: {endpoint: "127.0.0.1:0"}}}
exporters: {sink: }
service:
  pipelines:
    traces: {receivers: [otlp], exporters: [sink]}
    metrics: {receivers: [otlp], exporters: [sink]}
    logs: {receivers: [otlp], exporters: [sink]}
"""


def request(*names: str) -> trace_service_pb2.ExportTraceServiceRequest:
    message = trace_service_pb2.ExportTraceServiceRequest()
    scope = message.resource_spans.add().scope_spans.add()
    for name in names:
        scope.spans.add(name=name, trace_id=b"t" * 16, span_id=b"s" * 8)
    return message


def span_names(running: RunningCollector, sink: str = "sink") -> list[str]:
    return [
        span.name
        for payload in running.sinks[sink].payloads
        for group in payload.message().resource_spans
        for scope in group.scope_spans
        for span in scope.spans
    ]


async def post(
    running: RunningCollector, path: str, body: bytes, kind: str = "application/x-protobuf", **headers: str
) -> tuple[int, dict[str, str], bytes]:
    host, port = running.address("otlp", "http")
    fields = {"Content-Type": kind, **{name.replace("_", "-"): value for name, value in headers.items()}}
    call = urllib.request.Request(f"http://{host}:{port}{path}", body, fields)

    def send() -> tuple[int, dict[str, str], bytes]:
        try:
            with urllib.request.urlopen(call, timeout=10) as reply:
                return reply.status, dict(reply.headers), reply.read()
        except HTTPError as error:
            with error:
                return error.code, dict(error.headers), error.read()

    return await asyncio.to_thread(send)


async def test_grpcs_own_client_sends_packed_and_plain() -> None:
    async with collector(RECEIVER) as running:
        address = "{}:{}".format(*running.address("otlp", "grpc"))
        async with grpc.aio.insecure_channel(address) as channel:
            stub = trace_service_pb2_grpc.TraceServiceStub(channel)
            for packing in (grpc.Compression.NoCompression, grpc.Compression.Gzip):
                reply = await stub.Export(request("a", "b"), compression=packing)
                assert not reply.partial_success.rejected_spans
            call = channel.unary_unary(
                "/opentelemetry.proto.collector.trace.v1.TraceService/Export", request_serializer=bytes
            )
            with pytest.raises(grpc.aio.AioRpcError) as told:
                await call(b"\x0a\xff\xff")
            assert told.value.code() is grpc.StatusCode.INTERNAL
            assert "error unmarshalling request" in str(told.value.details())
            running.sinks["sink"].error = RefusedError("full")
            with pytest.raises(grpc.aio.AioRpcError) as told:
                await stub.Export(request("c"))
            assert (told.value.code(), told.value.details()) == (grpc.StatusCode.UNAVAILABLE, "full")
        assert span_names(running) == ["a", "b"] * 2


@pytest.mark.parametrize(
    ("encoding", "pack"), [("", bytes), ("gzip", gzip.compress), ("zstd", zstandard.ZstdCompressor().compress)]
)
async def test_requests_over_http_are_unpacked(encoding: str, pack: Any) -> None:
    async with collector(RECEIVER) as running:
        body = pack(request("a").SerializeToString())
        status, headers, reply = await post(running, "/v1/traces", body, Content_Encoding=encoding)
        assert (status, headers["content-type"]) == (200, "application/x-protobuf")
        assert not trace_service_pb2.ExportTraceServiceResponse.FromString(reply).partial_success.rejected_spans
        assert span_names(running) == ["a"]


async def test_json_has_ids_in_hexadecimal_digits() -> None:
    log = {"timeUnixNano": "1544712660300000000", "severityNumber": 10, "traceId": "5B8EFFF798038103D269B633813FC60C"}
    log["body"] = {"stringValue": "hello"}
    document = {"resourceLogs": [{"scopeLogs": [{"logRecords": [log], "unheardOf": 1}]}]}
    async with collector(RECEIVER) as running:
        status, headers, reply = await post(running, "/v1/logs", json.dumps(document).encode(), "application/json")
        assert (status, headers["content-type"], json.loads(reply)) == (200, "application/json", {"partialSuccess": {}})
        (payload,) = running.sinks["sink"].payloads
        (record,) = payload.message().resource_logs[0].scope_logs[0].log_records
        assert record.trace_id.hex() == "5b8efff798038103d269b633813fc60c"
        assert (record.time_unix_nano, record.severity_number) == (1544712660300000000, 10)


async def test_every_refusal_has_the_status_that_tells_what_to_do() -> None:
    good = request("a").SerializeToString()
    wrong_id = request("a")
    wrong_id.resource_spans[0].scope_spans[0].spans[0].trace_id = b"short"
    async with collector(RECEIVER) as running:
        sink = running.sinks["sink"]
        found = [
            (await post(running, "/v1/traces", b"\x0a\xff\xff"))[0],
            (await post(running, "/v1/traces", wrong_id.SerializeToString()))[0],
            (await post(running, "/v1/traces", b"{", "application/json"))[0],
            (await post(running, "/v1/traces", good, "text/plain"))[0],
            (await post(running, "/v1/nothing", good))[0],
            (await post(running, "/v1/traces", good, Content_Encoding="br"))[0],
            (await post(running, "/v1/traces", gzip.compress(bytes(30 << 20)), Content_Encoding="gzip"))[0],
        ]
        assert found == [400, 400, 400, 415, 404, 400, 400]
        sink.error = ThrottledError("slow down", 7)
        status, headers, reply = await post(running, "/v1/traces", good)
        assert (status, headers["retry-after"]) == (503, "7")
        assert b"slow down" in reply
        sink.error = None
        assert (await post(running, "/v1/traces", good))[0] == 200
        assert span_names(running) == ["a"]


async def test_text_that_is_no_utf8_is_repaired() -> None:
    body = request("name?").SerializeToString().replace(b"name?", b"name\xff")
    async with collector(RECEIVER) as running:
        assert (await post(running, "/v1/traces", body))[0] == 200
        assert span_names(running) == ["name\ufffd"]


class Peer(trace_service_pb2_grpc.TraceServiceServicer):
    """A back end of grpcio's."""

    def __init__(self) -> None:
        self.names: list[str] = []
        self.failures: list[grpc.StatusCode] = []
        self.tokens: set[str] = set()

    async def Export(self, message: Any, context: Any) -> Any:  # noqa: N802 - gRPC's name
        self.tokens |= {value for key, value in context.invocation_metadata() if key == "x-token"}
        if self.failures:
            await context.abort(self.failures.pop(0), "not now")
        self.names += [s.name for group in message.resource_spans for scope in group.scope_spans for s in scope.spans]
        return trace_service_pb2.ExportTraceServiceResponse()


async def test_grpcs_own_server_gets_everything_in_the_end() -> None:
    peer, server = Peer(), grpc.aio.server()
    trace_service_pb2_grpc.add_TraceServiceServicer_to_server(peer, server)
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    peer.failures = [grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED]
    config = f"""
receivers: {{otlp: {{protocols: {{http: {{endpoint: "127.0.0.1:0"}}}}}}}}
exporters:
  otlp:
    endpoint: 127.0.0.1:{port}
    tls: {{insecure: true}}
    headers: {{X-Token: secret}}
    retry_on_failure: {{initial_interval: 10ms}}
    sending_queue: {{batch: {{flush_timeout: 10ms}}}}
service: {{pipelines: {{traces: {{receivers: [otlp], exporters: [otlp]}}}}}}
"""
    async with collector(config) as running:
        for number in range(20):
            assert (await post(running, "/v1/traces", request(str(number)).SerializeToString()))[0] == 200
        while len(peer.names) < 20:
            await SystemClock().sleep(0.01)
    await server.stop(None)
    assert sorted(map(int, peer.names)) == [*range(20)]
    assert peer.tokens == {"secret"}


@pytest.mark.parametrize(
    "exporter",
    [
        "otlphttp: {endpoint: 'http://127.0.0.1:PORT', compression: zstd}",
        "otlp_http: {endpoint: 'http://127.0.0.1:PORT', encoding: json, compression: snappy}",
    ],
)
async def test_one_collector_sends_to_another_over_http(exporter: str) -> None:
    metric = metrics_service_pb2.ExportMetricsServiceRequest()
    metric.resource_metrics.add().scope_metrics.add().metrics.add(name="m").gauge.data_points.add(as_int=2**60)
    log = logs_service_pb2.ExportLogsServiceRequest()
    log.resource_logs.add().scope_logs.add().log_records.add(trace_id=b"\x01" * 16).body.bytes_value = b"\xff\x00"
    async with collector(RECEIVER) as behind:
        _, port = behind.address("otlp", "http")
        before = RECEIVER.replace("sink: ", exporter.replace("PORT", str(port))).replace(
            "[sink]", f"[{exporter.partition(':')[0]}]"
        )
        async with collector(before) as running:
            sent = {"traces": request("a"), "metrics": metric, "logs": log}
            for signal, message in sent.items():
                assert (await post(running, f"/v1/{signal}", message.SerializeToString()))[0] == 200
        got = {str(payload.signal): payload.data for payload in behind.sinks["sink"].payloads}
        assert got == {signal: message.SerializeToString() for signal, message in sent.items()}


async def test_a_changed_configuration_refuses_nobody_and_loses_nothing(tmp_path: Path) -> None:
    """The receiver's own settings change too: its sockets stay open meanwhile."""
    file = tmp_path / "collector.yaml"

    def write(limit: int, sink: str) -> None:
        text = RECEIVER.replace('"127.0.0.1:0"}}}', f'"127.0.0.1:0", max_request_body_size: {limit}}}}}}}')
        file.write_text(text.replace("sink", sink))

    write(1_000_000, "sink/0")
    async with collector(f"file:{file}") as running:
        address = "{}:{}".format(*running.address("otlp", "grpc"))
        is_over = False
        sent = 0

        async def send() -> None:
            nonlocal sent
            while not is_over:
                async with grpc.aio.insecure_channel(address) as channel:
                    stub = trace_service_pb2_grpc.TraceServiceStub(channel)
                    for _ in range(5):
                        await stub.Export(request("x"))
                        sent += 1

        senders = [asyncio.create_task(send()) for _ in range(3)]
        for number in range(1, 6):
            await until(lambda enough=sent + 5: sent > enough or any(one.done() for one in senders))
            write(1_000_000 + number, f"sink/{number % 2}")
            await running.service.reload()
        is_over = True
        await asyncio.gather(*senders)
        assert sent > 15
        assert sum(len(span_names(running, sink)) for sink in running.sinks) == sent
        file.write_text("receivers: {nope: }")
        with pytest.raises(Exception, match='unknown type: "nope"'):
            await running.service.reload()
        async with grpc.aio.insecure_channel(address) as channel:
            await trace_service_pb2_grpc.TraceServiceStub(channel).Export(request("still here"))
