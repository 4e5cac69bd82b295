"""A gRPC server and client on ``wire.http``. Messages are bytes; callers do their own encoding.

Server::

    services = Services(message_bytes=4 << 20)
    services.unary("/pkg.Svc/Get", get)             # get(request: bytes, call: UnaryCall) -> bytes, or an awaitable
    services.unary_stream("/pkg.Svc/List", listing) # async generator: listing(request, call) yields bytes
    services.stream_unary("/pkg.Svc/Put", put)      # coroutine: put(call) iterates over call, returns bytes
    services.stream_stream("/pkg.Svc/Chat", chat)   # async generator: chat(call) iterates over call, yields bytes
    services.stream("/pkg.Svc/Watch", open_watch)   # without a task: open_watch(call: StreamCall) -> CallCallbacks
    server = GrpcServer(services, [TCPListener(port=0), UnixListener(path)])        # a Component, an HttpServer
    server = HttpServer(http_handler, listeners, limits, clock, streams=services)   # the same beside ordinary HTTP

A handler fails its call with ``raise GrpcError(Status.NOT_FOUND, "text", details=b"", metadata=[...])``. It is
cancelled when the client cancels, the deadline passes or the connection is lost. ``call`` has ``.metadata``, ``.peer``,
``.deadline``, ``.time_remaining()``, ``.set_initial_metadata(pairs)`` and ``.set_trailing_metadata(pairs)``. A unary
handler that returns None responds later, without a task, with ``call.answer(reply_or_error)``.

A ``StreamCall`` has ``.send(message)``, ``.send_framed(frame(message))`` (framed once for many calls), ``.pending``
(unsent bytes), ``.watch_writable()``, ``.finish()`` and ``.fail(error)``. Its callbacks are ``on_message(bytes)``,
``on_half_close()``, ``on_end(error_or_None)`` and ``on_writable()``. An asynchronous handler may also
``await call.receive()`` and ``await call.write(message)``.

``Health().register(services)`` and ``Reflection(services, files).register()`` add the standard health and reflection
services. ``Health.set(name, Serving.NOT_SERVING)`` changes a status; ``files`` are encoded FileDescriptorProtos.

Client::

    channel = GrpcChannel(["127.0.0.1:2379", "127.0.0.1:22379"])
    # other targets: "unix:///run/x.sock", or "https://h:p" with tls=ClientTLS(...)
    reply = await channel.unary("/pkg.Svc/Get", request, timeout_seconds=5, metadata=[("authorization", "Bearer x")])
    async with channel.stream("/pkg.Svc/Chat", timeout_seconds=60) as call:
        await call.send(message)
        await call.end()                                 # half-close
        async for message in call: ...                   # or `await call.receive()`, None at the end
        call.initial_metadata, call.trailing_metadata
    async for message in channel.server_stream("/pkg.Svc/List", request): ...
    reply = await channel.client_stream("/pkg.Svc/Put", messages)
    await channel.close()

Every failure is a ``GrpcError`` with ``.code``, ``.message``, ``.details`` and ``.metadata``. A call is retried only if
the server certainly did not process it, on the next endpoint if there are several.

Unary handlers that return bytes and callback-driven streams need no task. Sizes, times and rates are limited as in
``wire.limits``. There is no protobuf encoding or load balancing, and a call that may have been processed is never
retried. Upstream counterpart: grpc-go.
"""

from sextant._shared.wire.grpc.calls import AsyncCall, CallCallbacks, ServerCall, StreamCall, UnaryCall
from sextant._shared.wire.grpc.client import GrpcChannel, UnaryReply
from sextant._shared.wire.grpc.client_calls import ClientCall
from sextant._shared.wire.grpc.framing import GrpcError, Metadata, Status, frame
from sextant._shared.wire.grpc.health import Health, Serving
from sextant._shared.wire.grpc.reflection import Reflection
from sextant._shared.wire.grpc.server import GRPC_LIMITS, GrpcServer, Services

__all__ = [
    "GRPC_LIMITS",
    "AsyncCall",
    "CallCallbacks",
    "ClientCall",
    "GrpcChannel",
    "GrpcError",
    "GrpcServer",
    "Health",
    "Metadata",
    "Reflection",
    "ServerCall",
    "Services",
    "Serving",
    "Status",
    "StreamCall",
    "UnaryCall",
    "UnaryReply",
    "frame",
]
