"""Odd requests and unexpected exceptions: a receiver survives them, and never asks for a retry that cannot help."""

import asyncio
import json
import socket

import pytest

from sextant._shared.wire.grpc.client import GrpcChannel
from sextant._shared.wire.grpc.framing import GrpcError, Status
from sextant._shared.wire.http.client import HttpClient
from sextant._systems.collector.component import RefusedError, Signal
from sextant._systems.collector.errors import is_retryable
from sextant._systems.collector.receivers.otlp.receiver import METHODS
from sextant._tools.testkit.collector import collector
from sextant._tools.testkit.http_stub import answering
from sextant._tools.testkit.ports import free_port
from sextant._tools.testkit.telemetry import Sink, spans
from sextant._tools.testkit.telemetry_data import PipelineSinks, connector, payload
from tests.support.collectors import PROTOBUF, eventually, post
from tests.support.telemetry import all_items, receiving

# A Jaeger batch in Thrift's binary protocol: a process named "s", and one span with a trace and a span ID.
JAEGER = bytes.fromhex(
    "0c0001 0b0001 00000001 73 00 0f0002 0c 00000001 0a0001 0000000000000001 0a0003 0000000000000001 00 00"
)
ZIPKIN = json.dumps([{"traceId": "1" * 32, "id": "1" * 16, "name": "a"}]).encode()


class Faulty(Sink):
    """Fails with a programming error on its first payload."""

    def __init__(self) -> None:
        super().__init__()
        self.error = KeyError("a fault")

    async def consume(self, payload) -> None:
        try:
            await super().consume(payload)
        finally:
            self.error = None


def has_traceback(caplog) -> bool:
    return any(record.exc_info and record.exc_info[0] is KeyError for record in caplog.records)


@pytest.mark.parametrize(
    ("type_", "config", "path", "kind", "body", "statuses"),
    [
        ("otlp", "protocols: {http: {endpoint: '@'}}", "/v1/traces", PROTOBUF[1], spans("a").data, [500, 200]),
        ("zipkin", "endpoint: '@'", "/api/v2/spans", "application/json", ZIPKIN, [400, 202]),
        (
            "jaeger",
            "protocols: {thrift_http: {endpoint: '@'}}",
            "/api/traces",
            "application/x-thrift",
            JAEGER,
            [400, 202],
        ),
    ],
    ids=["otlp", "zipkin", "jaeger"],
)
async def test_an_http_sender_gets_a_final_status(type_, config, path, kind, body, statuses, caplog):
    address = f"127.0.0.1:{free_port()}"
    async with receiving(type_, config.replace("@", address), {Signal.TRACES: Faulty()}):
        client = HttpClient(f"http://{address}")
        replies = [await client.request("POST", path, headers=[("content-type", kind)], body=body) for _ in statuses]
        await client.close()
    assert [reply.status for reply in replies] == statuses
    assert has_traceback(caplog)


async def test_a_grpc_sender_gets_a_final_status(caplog):
    async with receiving("otlp", "protocols: {grpc: {endpoint: '127.0.0.1:0'}}", {Signal.TRACES: Faulty()}) as receiver:
        channel = GrpcChannel([f"http://127.0.0.1:{receiver.grpc.address[1]}"], None)
        with pytest.raises(GrpcError) as raised:
            await channel.unary(METHODS[Signal.TRACES], spans("a").data)
        await channel.unary(METHODS[Signal.TRACES], spans("a").data)
        await channel.close()
    assert raised.value.code is Status.INTERNAL
    assert has_traceback(caplog)


@pytest.mark.parametrize(
    ("type_", "signal", "config"),
    [
        ("statsd", Signal.METRICS, "{endpoint: '@', aggregation_interval: 50ms}"),
        ("syslog", Signal.LOGS, "{protocol: rfc3164, udp: {listen_address: '@'}, RETRY}"),
        ("file_log", Signal.LOGS, "{include: [FILE], start_at: beginning, poll_interval: 20ms, RETRY}"),
        ("host_metrics", Signal.METRICS, "{scrapers: {load: }, collection_interval: 50ms, initial_delay: 0s}"),
        ("http_check", Signal.METRICS, "{targets: [{endpoint: 'URL'}], collection_interval: 200ms, initial_delay: 0s}"),
        ("prometheus_simple", Signal.METRICS, "{endpoint: 'TARGET', collection_interval: 200ms}"),
    ],
)
async def test_a_receiver_without_a_sender_to_tell_drops_the_payload_and_goes_on(
    type_, signal, config, tmp_path, caplog
):
    sink, port, file = Faulty(), free_port(), tmp_path / "log"
    line = b"hits:1|c" if type_ == "statsd" else b"<34>Oct 11 22:14:15 host su: text"
    async with answering({"/metrics": "up_here 1\n"}) as server:
        places = {"@": f"127.0.0.1:{port}", "FILE": file, "URL": server.url, "TARGET": server.url[7:]}
        for name, value in {
            **places,
            "RETRY": "retry_on_failure: {enabled: true, initial_interval: 1h, max_interval: 1h, max_elapsed_time: 0s}",
        }.items():
            config = config.replace(name, str(value))
        async with receiving(type_, config, {signal: sink}), asyncio.timeout(60):
            with socket.socket(type=socket.SOCK_DGRAM) as sender, file.open("ab", buffering=0) as log:

                def has_arrived() -> bool:
                    log.write(line + b"\n")
                    if type_ in ("statsd", "syslog"):
                        sender.sendto(line, ("127.0.0.1", port))
                    return bool(sink.payloads)

                await eventually(has_arrived)
    assert has_traceback(caplog)


def test_a_fault_in_one_branch_does_not_hide_a_refusal_in_another():
    assert is_retryable(ExceptionGroup("branches", [KeyError(), RefusedError("full")]))
    assert not is_retryable(ExceptionGroup("branches", [KeyError(), ValueError()]))


async def test_an_identity_encoding_and_a_number_too_large_to_convert_are_accepted():
    config = """
    receivers: {otlp: {protocols: {http: {endpoint: "127.0.0.1:0"}}}}
    processors: {attributes: {actions: [{key: h, action: convert, converted_type: int}]}}
    exporters: {sink: }
    service: {pipelines: {traces: {receivers: [otlp], processors: [attributes], exporters: [sink]}}}
    """
    body = payload(Signal.TRACES, [{"attributes": {"h": text}} for text in (str(2**63), "7")]).data
    async with collector(config) as running:
        port = running.address("otlp", "http")[1]
        assert await post(port, "traces", body, PROTOBUF, ("content-encoding", "identity")) == 200
    assert [span["attributes"]["h"] for span in all_items(running.sinks["sink"])] == [str(2**63), 7]


def test_a_route_for_another_signal_is_refused_instead_of_failing_each_request():
    config = "table: [{condition: 'log.body == 1', pipelines: [traces]}]"
    with pytest.raises(ValueError, match="cannot take traces"):
        connector("routing", config, Signal.TRACES, Signal.TRACES, PipelineSinks("traces"))
