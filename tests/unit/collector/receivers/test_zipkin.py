"""Spans of Zipkin in all their forms."""

import json
import struct
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.wire.http.client import HttpClient
from sextant._systems.collector.component import Signal
from sextant._systems.collector.errors import PermanentError, RefusedError
from sextant._systems.collector.receivers.zipkin import model
from sextant._tools.testkit.ports import free_port
from sextant._tools.testkit.telemetry import Sink
from sextant._tools.testkit.telemetry_data import items, receiver, resources

SPAN = {
    "traceId": "5982fe77008310cc",
    "parentId": "90394f6bcffb5d13",
    "id": "67fae42571535f60",
    "kind": "SERVER",
    "name": "/m/n/2.6.1",
    "timestamp": 1516781775726000,
    "duration": 26000,
    "localEndpoint": {"serviceName": "api", "ipv4": "127.0.0.1", "port": 80},
    "remoteEndpoint": {"serviceName": "apip", "ipv6": "::1"},
    "annotations": [{"timestamp": 1, "value": 'event|{"a": 1.0}|2'}],
    "tags": {"host.name": "h", "otel.library.name": "lib", "n": "7", "error": "true", "span": "x"},
}
THERE = {
    "trace_id": "00000000000000005982fe77008310cc",
    "span_id": "67fae42571535f60",
    "parent_span_id": "90394f6bcffb5d13",
    "name": "/m/n/2.6.1",
    "kind": 2,
    "start_time_unix_nano": 1516781775726000000,
    "end_time_unix_nano": 1516781775752000000,
    "attributes": {
        "n": "7",
        "span": "x",
        "net.host.ip": "127.0.0.1",
        "net.host.port": 80,
        "net.peer.ip": "::1",
        "peer.service": "apip",
    },
    "events": [{"time_unix_nano": 1000, "name": "event", "attributes": {"a": 1}, "dropped_attributes_count": 2}],
    "status": {"code": 2},
}


@asynccontextmanager
async def running(config: str = "") -> AsyncIterator[tuple[HttpClient, Sink]]:
    port, sink = free_port(), Sink()
    async with StandaloneHost("test", SystemClock()) as host:
        stage = receiver("zipkin", f"endpoint: 127.0.0.1:{port}\n{config}", {Signal.TRACES: sink})
        await stage.start(host)
        client = HttpClient(f"http://127.0.0.1:{port}", None, clock=SystemClock())
        try:
            yield client, sink
        finally:
            await client.close()
            await stage.stop()


async def sent(body: bytes, path: str = "/api/v2/spans", kind: str = "application/json", config: str = "") -> Sink:
    async with running(config) as (client, sink):
        reply = await client.request("POST", path, headers=[("content-type", kind)], body=body)
        assert (reply.status, reply.body) == (202, b"")
    return sink


async def test_json() -> None:
    sink = await sent(json.dumps([SPAN]).encode())
    assert items(sink.payloads[0]) == [THERE]
    assert resources(sink.payloads[0]) == [{"service.name": "api", "host.name": "h"}]
    sink = await sent(json.dumps([SPAN]).encode(), config="parse_string_tags: true")
    assert items(sink.payloads[0])[0]["attributes"]["n"] == 7


async def test_protobuf() -> None:
    packed = model._PROTO["ListOfSpans"]()
    span = packed.spans.add(
        trace_id=bytes.fromhex("5982fe77008310cc"),
        id=bytes.fromhex("67fae42571535f60"),
        parent_id=bytes.fromhex("90394f6bcffb5d13"),
        kind=2,
        name="/m/n/2.6.1",
        timestamp=1516781775726000,
        duration=26000,
    )
    span.local_endpoint.service_name = "api"
    span.local_endpoint.ipv4 = bytes([127, 0, 0, 1])
    span.local_endpoint.port = 80
    span.remote_endpoint.service_name = "apip"
    span.remote_endpoint.ipv6 = bytes(15) + b"\1"
    span.annotations.add(timestamp=1, value='event|{"a": 1.0}|2')
    for key, value in {"otel.library.name": "lib", "n": "7", "error": "true", "span": "x"}.items():
        span.tags.add(key=key, value=value)
    sink = await sent(packed.SerializeToString(), kind="application/x-protobuf")
    assert items(sink.payloads[0]) == [THERE]


FIRST = {
    "traceId": "5982fe77008310cc",
    "id": "67fae42571535f60",
    "name": "get",
    "annotations": [
        {"timestamp": 5, "value": "sr", "endpoint": {"serviceName": "api", "ipv4": "1.2.3.4", "port": 80}},
        {"timestamp": 7, "value": "note"},
        {"timestamp": 9, "value": "ss"},
    ],
    "binaryAnnotations": [{"key": "a", "value": "b"}, {"key": "error", "value": "true"}],
}
FIRST_THERE = {
    "trace_id": "00000000000000005982fe77008310cc",
    "span_id": "67fae42571535f60",
    "name": "get",
    "kind": 2,
    "start_time_unix_nano": 5000,
    "end_time_unix_nano": 9000,
    "attributes": {"a": "b"},
    "events": [{"time_unix_nano": 7000, "name": "note"}],
    "status": {"code": 2},
}


async def test_the_first_version() -> None:
    sink = await sent(json.dumps([FIRST]).encode(), "/api/v1/spans")
    assert items(sink.payloads[0]) == [FIRST_THERE]
    assert resources(sink.payloads[0]) == [{"service.name": "api", "ipv4": "1.2.3.4", "port": "80"}]


def text(value: str) -> bytes:
    return struct.pack(">i", len(value)) + value.encode()


def field(kind: int, number: int, value: bytes) -> bytes:
    return struct.pack(">bh", kind, number) + value


def elements(*structs: bytes) -> bytes:
    return struct.pack(">bi", 12, len(structs)) + b"".join(one + b"\0" for one in structs)


async def test_the_first_version_in_thrift() -> None:
    host = field(8, 1, bytes([1, 2, 3, 4])) + field(6, 2, struct.pack(">h", 80)) + field(11, 3, text("api"))
    notes = [
        field(10, 1, struct.pack(">q", time)) + field(11, 2, text(value)) + field(12, 3, host + b"\0")
        for time, value in ((5, "sr"), (7, "note"), (9, "ss"))
    ]
    tags = [field(11, 1, text("a")) + field(11, 2, text("b")) + field(8, 3, struct.pack(">i", 6))]
    tags.append(field(11, 1, text("error")) + field(11, 2, text("true")) + field(8, 3, struct.pack(">i", 6)))
    span = (
        field(10, 1, bytes.fromhex("5982fe77008310cc"))
        + field(11, 3, text("get"))
        + field(10, 4, bytes.fromhex("67fae42571535f60"))
        + field(15, 6, elements(*notes))
        + field(15, 8, elements(*tags))
    )
    sink = await sent(elements(span), "/api/v1/spans", "application/x-thrift")
    assert items(sink.payloads[0]) == [FIRST_THERE]


async def test_refusals() -> None:
    bad: list[tuple[Any, str]] = [
        ({}, "json: cannot unmarshal"),
        ([{"id": "1"}], "valid traceId required"),
        ([{"traceId": "1", "id": "x"}], "valid span id required"),
        ([SPAN | {"timestamp": "x"}], "valid timestamp or duration required"),
    ]
    async with running() as (client, sink):
        for body, message in bad:
            reply = await client.request("POST", "/", body=json.dumps(body).encode())
            assert reply.status == 400
            assert message in reply.body.decode()
        for error, status in ((PermanentError("no"), 400), (RefusedError("later"), 500)):
            sink.error = error
            assert (await client.request("POST", "/", body=json.dumps([SPAN]).encode())).status == status


@pytest.mark.parametrize("data", [b"\x0c\x7f\xff\xff\xff", b"\x0c\0\0\0\1\x0b\0\1\0\0\0\x09a", b"\x0d"])
async def test_broken_thrift(data: bytes) -> None:
    async with running() as (client, _):
        headers = [("content-type", "application/x-thrift")]
        reply = await client.request("POST", "/api/v1/spans", headers=headers, body=data)
        assert reply.status == 400
        assert b"malformed thrift" in reply.body
