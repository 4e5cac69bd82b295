"""Spans of Jaeger over all protocols."""

import asyncio
import socket
import struct
from typing import Any

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.wire.grpc.client import GrpcChannel
from sextant._shared.wire.http.client import HttpClient
from sextant._systems.collector.component import Signal
from sextant._systems.collector.confmap.decoding import InvalidError
from sextant._systems.collector.receivers.jaeger import model
from sextant._systems.collector.receivers.jaeger.receiver import METHOD
from sextant._systems.collector.receivers.thrift import BinaryReader, CompactReader, ThriftError
from sextant._tools.testkit.ports import free_port
from sextant._tools.testkit.telemetry import Sink
from sextant._tools.testkit.telemetry_data import configured, items, receiver, resources
from tests.support.waits import delivered

TRACE, SPAN, PARENT = "00000000000000010000000000000002", "0000000000000003", "0000000000000004"
THERE = {
    "trace_id": TRACE,
    "span_id": SPAN,
    "parent_span_id": PARENT,
    "name": "get",
    "kind": 3,
    "start_time_unix_nano": 5_000_000,
    "end_time_unix_nano": 7_000_000,
    "attributes": {"n": 7},
    "events": [{"time_unix_nano": 6_000_000, "name": "note", "attributes": {"a": "b"}}],
    "status": {"code": 2},
}
PROCESS = {"service.name": "shop", "host.name": "h"}


async def received(protocol: str, port: int, send: Any) -> Sink:
    sink = Sink()
    async with StandaloneHost("test", SystemClock()) as host:
        config = f"protocols: {{{protocol}: {{endpoint: '127.0.0.1:{port}'}}}}"
        stage = receiver("jaeger", config, {Signal.TRACES: sink})
        await stage.start(host)
        try:
            await send()
            await delivered()
        finally:
            await stage.stop()
    return sink


async def test_grpc() -> None:
    request = model._PROTO["PostSpansRequest"]()
    request.batch.process.service_name = "shop"
    request.batch.process.tags.add(key="hostname", v_str="h")
    span = request.batch.spans.add(trace_id=bytes.fromhex(TRACE), span_id=bytes.fromhex(SPAN), operation_name="get")
    span.references.add(trace_id=bytes.fromhex(TRACE), span_id=bytes.fromhex(PARENT))
    span.start_time.nanos, span.duration.nanos = 5_000_000, 2_000_000
    span.tags.add(key="span.kind", v_str="client")
    span.tags.add(key="error", v_type=1, v_bool=True)
    span.tags.add(key="n", v_type=2, v_int64=7)
    log = span.logs.add()
    log.timestamp.nanos = 6_000_000
    log.fields.add(key="event", v_str="note")
    log.fields.add(key="a", v_str="b")
    port = free_port()

    async def send() -> None:
        client = GrpcChannel(f"127.0.0.1:{port}", clock=SystemClock())
        try:
            assert await client.unary(METHOD, request.SerializeToString()) == b""
        finally:
            await client.close()

    sink = await received("grpc", port, send)
    assert items(sink.payloads[0]) == [THERE]
    assert resources(sink.payloads[0]) == [PROCESS]


class Binary:
    """Writes Thrift's binary encoding."""

    def text(self, value: str) -> bytes:
        return struct.pack(">i", len(value)) + value.encode()

    def i32(self, value: int) -> bytes:
        return struct.pack(">i", value)

    def i64(self, value: int) -> bytes:
        return struct.pack(">q", value)

    def struct(self, fields: dict[int, tuple[str, Any]]) -> bytes:
        kinds = {"bool": 2, "i32": 8, "i64": 10, "text": 11, "struct": 12, "list": 15}
        return b"".join(struct.pack(">bh", kinds[k], n) + self.value(k, v) for n, (k, v) in fields.items()) + b"\0"

    def list(self, values: list[Any]) -> bytes:
        return struct.pack(">bi", 12, len(values)) + b"".join(map(self.struct, values))

    def value(self, kind: str, value: Any) -> bytes:
        return bytes([value]) if kind == "bool" else getattr(self, kind)(value)  # type: ignore[no-any-return]

    def call(self, fields: dict[int, tuple[str, Any]]) -> bytes:
        return struct.pack(">I", 0x80010004) + self.text("emitBatch") + self.i32(1) + self.struct(fields)


class Compact(Binary):
    """Writes the compact one."""

    def varint(self, value: int) -> bytes:
        data = b""
        while value >= 0x80:
            data += bytes([value & 0x7F | 0x80])
            value >>= 7
        return data + bytes([value])

    def text(self, value: str) -> bytes:
        return self.varint(len(value)) + value.encode()

    def i64(self, value: int) -> bytes:
        return self.varint((value << 1) ^ (value >> 63))

    i32 = i64

    def struct(self, fields: dict[int, tuple[str, Any]]) -> bytes:
        kinds = {"i32": 5, "i64": 6, "text": 8, "struct": 12, "list": 9}
        data, last = b"", 0
        for number, (kind, value) in fields.items():
            code = (1 if value else 2) if kind == "bool" else kinds[kind]
            data += bytes([(number - last) << 4 | code]) + (b"" if kind == "bool" else self.value(kind, value))
            last = number
        return data + b"\0"

    def list(self, values: list[Any]) -> bytes:
        return bytes([len(values) << 4 | 12]) + b"".join(map(self.struct, values))

    def call(self, fields: dict[int, tuple[str, Any]]) -> bytes:
        return b"\x82\x81" + self.varint(1) + self.text("emitBatch") + self.struct(fields)


def tag(key: str, kind: int, number: int, value: tuple[str, Any]) -> dict[int, tuple[str, Any]]:
    return {1: ("text", key), 2: ("i32", kind), number: value}


SPAN_FIELDS: dict[int, tuple[str, Any]] = {
    1: ("i64", 2),
    2: ("i64", 1),
    3: ("i64", 3),
    4: ("i64", 4),
    5: ("text", "get"),
    7: ("i32", 1),
    8: ("i64", 5000),
    9: ("i64", 2000),
    10: (
        "list",
        [
            tag("span.kind", 0, 3, ("text", "client")),
            tag("error", 2, 5, ("bool", True)),
            tag("n", 3, 6, ("i64", 7)),
        ],
    ),
    11: (
        "list",
        [{1: ("i64", 6000), 2: ("list", [tag("event", 0, 3, ("text", "note")), tag("a", 0, 3, ("text", "b"))])}],
    ),
}
BATCH: dict[int, tuple[str, Any]] = {
    1: ("struct", {1: ("text", "shop"), 2: ("list", [tag("hostname", 0, 3, ("text", "h"))])}),
    2: ("list", [SPAN_FIELDS]),
}


@pytest.mark.parametrize(("protocol", "writer"), [("thrift_binary", Binary()), ("thrift_compact", Compact())])
async def test_datagrams(protocol: str, writer: Binary) -> None:
    port = free_port()

    async def send() -> None:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
            sender.sendto(b"nonsense", ("127.0.0.1", port))
            sender.sendto(writer.call({1: ("struct", BATCH)}), ("127.0.0.1", port))
        await asyncio.to_thread(lambda: None)

    sink = await received(protocol, port, send)
    assert items(sink.payloads[0]) == [THERE]
    assert resources(sink.payloads[0]) == [PROCESS]


async def test_http() -> None:
    port = free_port()

    async def send() -> None:
        client = HttpClient(f"http://127.0.0.1:{port}", None, clock=SystemClock())
        thrift = [("content-type", "application/x-thrift")]
        try:
            for headers, body, status in (
                (thrift, Binary().struct(BATCH), 202),
                (thrift, b"\x0b", 400),
                ([("content-type", "application/json")], b"", 400),
            ):
                assert (await client.request("POST", "/api/traces", headers=headers, body=body)).status == status
        finally:
            await client.close()

    sink = await received("thrift_http", port, send)
    assert items(sink.payloads[0]) == [THERE]


def test_sizes_that_are_announced_cost_nothing() -> None:
    deep = b"\x0c\0\1" * 100
    for reader, data in (
        (BinaryReader, b"\x0f\0\1\x0c\x7f\xff\xff\xff"),
        (BinaryReader, deep),
        (CompactReader, b"\x19\xfc\xff\xff\xff\xff\x07"),
        (CompactReader, b"\x1c" * 100),
    ):
        with pytest.raises(ThriftError):
            reader(data).struct()


def test_wrong_configurations() -> None:
    for config, message in (
        ("protocols: {}", "must specify at least one protocol when using the Jaeger receiver"),
        ("protocols: {grpc: {endpoint: 'localhost:70000'}}", "port"),
        ("protocols: {grpc: }\nremote_sampling: {}", "remote sampling config detected"),
    ):
        with pytest.raises(InvalidError, match=message):
            configured("telemetry.receiver", "jaeger", config)
