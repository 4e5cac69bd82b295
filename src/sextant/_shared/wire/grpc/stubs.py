"""gRPC client stubs and server bindings that use dictionaries instead of bytes, encoded by a protobuf ``Schema``."""

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import aclosing

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.wire.grpc import AsyncCall, GrpcChannel, GrpcError, Services, Status, UnaryCall
from sextant._shared.wire.proto.codec import ProtoError
from sextant._shared.wire.proto.schema import Schema, Signature

type UnaryMethod = Callable[[JSONObject], Awaitable[JSONObject]]
type StreamMethod = Callable[[JSONObject], AsyncGenerator[JSONObject]]


class Stub:
    """A gRPC client stub for one service, with dictionaries as messages. Every failure is a ``GrpcError``."""

    def __init__(self, channel: GrpcChannel, schema: Schema, service: str) -> None:
        self._channel = channel
        self._schema = schema
        self._service = service

    async def call(self, method: str, request: JSONMapping, seconds: float | None = 120.0) -> JSONObject:
        signature = self._signature(method)
        data = _encode(self._schema, signature.request, request)
        reply = await self._channel.unary(f"/{self._service}/{method}", data, timeout_seconds=seconds)
        return _decode(self._schema, signature.reply, reply)

    async def stream(
        self, method: str, request: JSONMapping, on_sent: Callable[[], None] = lambda: None
    ) -> AsyncGenerator[JSONObject]:
        """Make a server-streaming call and yield the responses.

        ``on_sent`` is called once the request has been sent. Calls made after that reach the server after this one.
        """
        signature = self._signature(method)
        async with self._channel.stream(f"/{self._service}/{method}") as call:
            await call.send(_encode(self._schema, signature.request, request), end=True)
            on_sent()
            async for reply in call:
                yield _decode(self._schema, signature.reply, reply)

    def _signature(self, method: str) -> Signature:
        signature = self._schema.methods(self._service).get(method)
        if signature is None:
            raise GrpcError(Status.UNIMPLEMENTED, f"unknown method {method} for service {self._service}")
        return signature


def serve_unary(services: Services, schema: Schema, service: str, name: str, method: UnaryMethod) -> None:
    signature = schema.methods(service)[name]

    async def handle(request: bytes, _: UnaryCall) -> bytes:
        return _encode(schema, signature.reply, await method(_decode(schema, signature.request, request)))

    services.unary(f"/{service}/{name}", handle)


def serve_stream(services: Services, schema: Schema, service: str, name: str, method: StreamMethod) -> None:
    signature = schema.methods(service)[name]

    async def handle(request: bytes, _: AsyncCall) -> AsyncIterator[bytes]:
        async with aclosing(method(_decode(schema, signature.request, request))) as replies:
            async for reply in replies:
                yield _encode(schema, signature.reply, reply)

    services.unary_stream(f"/{service}/{name}", handle)


def _encode(schema: Schema, name: str, message: JSONMapping) -> bytes:
    try:
        return schema.encode(name, message)
    except ProtoError as error:
        raise GrpcError(Status.INTERNAL, str(error)) from error


def _decode(schema: Schema, name: str, data: bytes) -> JSONObject:
    try:
        return schema.decode(name, data)
    except ProtoError as error:
        raise GrpcError(Status.INTERNAL, str(error)) from error
