"""Health and reflection; framing, timeouts and metadata as facts."""

import asyncio
import gc

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.wire.grpc import (
    GrpcChannel,
    GrpcError,
    GrpcServer,
    Health,
    Reflection,
    Services,
    Serving,
    Status,
    frame,
    framing,
)
from sextant._shared.wire.grpc.framing import MessageReader
from sextant._shared.wire.http.h2.stream import Stream
from sextant._shared.wire.http.server import TCPListener
from tests.support.protobuf_fields import field, fields


def descriptor() -> bytes:
    """A FileDescriptorProto: package t, message A with nested B, service S with a method M."""
    nested = field(1, "B")
    message = field(1, "A") + field(3, nested) + field(4, field(1, "E"))
    service = field(1, "S") + field(2, field(1, "M"))
    return field(1, "t.proto") + field(2, "t") + field(3, "base.proto") + field(4, message) + field(6, service)


BASE = field(1, "base.proto") + field(2, "base") + field(4, field(1, "X"))


@pytest.fixture
async def served():
    services = Services()
    services.unary("/t.S/M", lambda request, call: request)
    health = Health()
    health.register(services)
    Reflection(services, [descriptor(), BASE]).register()
    async with StandaloneHost("grpc") as host:
        server = GrpcServer(services, [TCPListener()])
        await server.start(host)
        channel = GrpcChannel(f"127.0.0.1:{server.addresses[0][1]}")
        yield channel, health
        await channel.close()
        await server.stop()


async def test_unknown_methods_go_to_one_handler():
    async def echo(call):
        async for message in call:
            yield call.method.encode() + message

    services = Services()
    services.unary("/t.S/M", lambda request, call: request)
    services.unknown_methods(echo)
    async with StandaloneHost("grpc") as host:
        server = GrpcServer(services, [TCPListener()])
        await server.start(host)
        channel = GrpcChannel(f"127.0.0.1:{server.addresses[0][1]}")
        replies = [await channel.unary(method, b"!") for method in ("/t.S/M", "/t.S/N", "/other.S/M")]
        await channel.close()
        await server.stop()
    assert replies == [b"!", b"/t.S/N!", b"/other.S/M!"]
    assert services.methods == ["/t.S/M"]


async def test_health_checks(served):
    channel, health = served
    assert await channel.unary("/grpc.health.v1.Health/Check", b"") == field(1, Serving.SERVING)
    health.set("t.S", Serving.NOT_SERVING)
    assert await channel.unary("/grpc.health.v1.Health/Check", field(1, "t.S")) == field(1, Serving.NOT_SERVING)
    with pytest.raises(GrpcError) as failure:
        await channel.unary("/grpc.health.v1.Health/Check", field(1, "x"))
    assert failure.value.code is Status.NOT_FOUND
    with pytest.raises(GrpcError) as failure:
        await channel.unary("/grpc.health.v1.Health/Check", b"\x0a\xff")
    assert failure.value.code is Status.INVALID_ARGUMENT


async def test_health_is_watched(served):
    channel, health = served
    async with channel.stream("/grpc.health.v1.Health/Watch") as call:
        await call.send(field(1, "t.S"), end=True)
        assert await call.receive() == field(1, Serving.SERVICE_UNKNOWN)
        health.set("t.S", Serving.SERVING)
        assert await call.receive() == field(1, Serving.SERVING)


@pytest.mark.slow
async def test_calls_leave_nothing_to_the_garbage_collector(served):
    channel, _ = served
    await channel.unary("/t.S/M", b"")
    gc.collect()
    of_other_tests = [thing for thing in gc.get_objects() if isinstance(thing, Stream)]
    gc.disable()
    try:
        for _ in range(5):
            await channel.unary("/t.S/M", b"a")
        assert not [thing for thing in gc.get_objects() if isinstance(thing, Stream) and thing not in of_other_tests]
    finally:
        gc.enable()


@pytest.mark.parametrize("version", ["v1", "v1alpha"])
async def test_reflection(served, version):
    channel, _ = served

    async def ask(question):
        async with channel.stream(f"/grpc.reflection.{version}.ServerReflection/ServerReflectionInfo") as call:
            await call.send(question, end=True)
            async with asyncio.timeout(5):
                return dict(fields(await call.receive()))

    listed = [value for _, value in fields((await ask(field(7, "")))[6])]
    assert field(1, "t.S") in listed
    assert field(1, "grpc.health.v1.Health") in listed
    for symbol in ("t.A", "t.A.B", "t.A.E", "t.S", "t.S.M"):
        answer = await ask(field(4, symbol))
        assert [value for _, value in fields(answer[4])] == [descriptor(), BASE]
    assert [value for _, value in fields((await ask(field(3, "base.proto")))[4])] == [BASE]
    assert dict(fields((await ask(field(4, "t.None")))[7]))[1] == Status.NOT_FOUND
    assert dict(fields((await ask(field(6, "t.A")))[7]))[1] == Status.NOT_FOUND
    assert dict(fields((await ask(b""))[7]))[1] == Status.INVALID_ARGUMENT


async def test_the_reference_clients_agree(served):
    """The published stubs of health and reflection, where they are installed."""
    grpc = pytest.importorskip("grpc", reason="grpcio is not installed")
    pytest.importorskip("grpc_health", reason="grpcio-health-checking is not installed")
    reflection = pytest.importorskip("grpc_reflection.v1alpha", reason="grpcio-reflection is not installed")
    from google.protobuf import descriptor_pb2
    from grpc_health.v1 import health_pb2, health_pb2_grpc
    from grpc_reflection.v1alpha import reflection_pb2, reflection_pb2_grpc

    assert reflection
    channel, _ = served
    port = channel._pools[0].origin.port
    async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as theirs:
        reply = await health_pb2_grpc.HealthStub(theirs).Check(health_pb2.HealthCheckRequest())
        assert reply.status == health_pb2.HealthCheckResponse.SERVING
        stub = reflection_pb2_grpc.ServerReflectionStub(theirs)
        call = stub.ServerReflectionInfo(iter([reflection_pb2.ServerReflectionRequest(file_containing_symbol="t.A.B")]))
        answer = await call.read()
        found = descriptor_pb2.FileDescriptorProto.FromString(answer.file_descriptor_response.file_descriptor_proto[0])
        assert found.message_type[0].nested_type[0].name == "B"
        call.cancel()


@pytest.mark.slow
@given(st.lists(st.binary(max_size=300), max_size=10), st.integers(0, 2**32))
def test_messages_are_found_however_they_are_cut(messages, seed):
    data = b"".join(frame(message) for message in messages)
    for size in (1, 2, 5, 7, 100, len(data) + 1):
        reader = MessageReader(1000)
        found = [m for start in range(0, len(data), size) for m in reader.feed(data[start : start + size])]
        assert found == messages
        assert reader.is_between


@pytest.mark.parametrize(
    ("data", "encoding", "code"),
    [
        (b"\0\0\0\x03\xe9", b"", Status.RESOURCE_EXHAUSTED),
        (b"\2\0\0\0\0", b"", Status.INTERNAL),
        (b"\1\0\0\0\1x", b"", Status.INTERNAL),
        (b"\1\0\0\0\1x", b"gzip", Status.INTERNAL),
        (b"\1\0\0\0\1x", b"zstd", Status.INTERNAL),
        (framing.frame_compressed(b"x" * 100_000, b"gzip"), b"gzip", Status.RESOURCE_EXHAUSTED),
        (framing.frame_compressed(b"x" * 100_000, b"zstd"), b"zstd", Status.RESOURCE_EXHAUSTED),
    ],
)
def test_broken_messages(data, encoding, code):
    with pytest.raises(GrpcError) as failure:
        MessageReader(1000, encoding).feed(data)
    assert failure.value.code is code


def test_timeouts():
    for text, seconds in [
        (b"1H", 3600),
        (b"2M", 120),
        (b"3S", 3),
        (b"4m", 0.004),
        (b"5u", 5e-6),
        (b"99999999n", 0.099999999),
    ]:
        assert framing.parse_timeout(text) == pytest.approx(seconds)
    for text in [b"", b"1", b"S", b"1x", b"-1S", b"123456789S", b"1.5S", b" 1S"]:
        assert framing.parse_timeout(text) is None
    for seconds in [1e-9, 0.001, 1.5, 100, 5000, 1e6, 1e9]:
        text = framing.format_timeout(seconds)
        assert framing.parse_timeout(text) == pytest.approx(max(seconds, 1e-6), rel=0.02)


@pytest.mark.slow
@given(st.text(max_size=60))
def test_status_messages(text):
    try:
        text.encode()
    except UnicodeEncodeError:
        return
    quoted = framing.quote_message(text)
    assert all(0x20 <= octet < 0x7F for octet in quoted)
    assert framing.unquote_message(quoted) == text


def test_metadata():
    fields_ = framing.encode_metadata([("X-A", "1"), ("x-b-bin", b"\xff\xfe\xfd\xfc")])
    assert fields_ == [(b"x-a", b"1"), (b"x-b-bin", b"//79/A")]
    assert framing.decode_metadata(fields_) == [("x-a", "1"), ("x-b-bin", b"\xff\xfe\xfd\xfc")]
    assert framing.decode_metadata([(b"x-bin", b"AA==,AQ"), (b"te", b"trailers")]) == [
        ("x-bin", b"\0"),
        ("x-bin", b"\1"),
    ]
    assert framing.decode_metadata([(b"x-bin", b"?")]) == []
    for name, value in [("a b", ""), ("grpc-foo", ""), ("", ""), ("a", "ä"), ("a", "b\n")]:
        with pytest.raises(ValueError, match="invalid"):
            framing.encode_metadata([(name, value)])
