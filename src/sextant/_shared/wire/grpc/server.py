"""The gRPC method registry, and the server that serves gRPC alongside ordinary HTTP."""

import asyncio
import weakref
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from functools import partial
from typing import Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.wire.grpc import framing
from sextant._shared.wire.grpc.calls import (
    HEAD_FIELDS,
    AsyncCall,
    CallCallbacks,
    ServerCall,
    StreamCall,
    UnaryCall,
    UnaryHandler,
    headers_of,
    status_of,
)
from sextant._shared.wire.grpc.compression import ACCEPTED, chosen, is_known
from sextant._shared.wire.grpc.deadlines import Deadlines
from sextant._shared.wire.grpc.framing import MESSAGE_BYTES, Status
from sextant._shared.wire.grpc.methods import Method, exposition
from sextant._shared.wire.grpc.streaming import serve_stream_stream, serve_stream_unary, serve_unary_stream
from sextant._shared.wire.http.accept import TCPListener, UnixListener
from sextant._shared.wire.http.dispatch import plain
from sextant._shared.wire.http.h2.fields import RequestHead
from sextant._shared.wire.http.h2.frames import ErrorCode
from sextant._shared.wire.http.h2.stream import NOBODY, Stream
from sextant._shared.wire.http.host_guard import DEFAULT_GUARD, HostGuard
from sextant._shared.wire.http.hpack import Field, encode_plain
from sextant._shared.wire.http.messages import Handler, Reply, Request
from sextant._shared.wire.http.observer import Observer, RequestRecord
from sextant._shared.wire.http.server import HttpServer
from sextant._shared.wire.http.stream_handlers import StreamHost, StreamSink
from sextant._shared.wire.limits import H2Limits, Limits

GRPC_LIMITS: Final = Limits(h2=H2Limits(concurrent_streams=1000), idle_seconds=float("inf"))

type _Maker = Callable[[Stream, RequestHead, StreamHost, Method], UnaryCall | StreamCall]


class Services:
    """A registry of gRPC methods, passed as ``streams`` to an ``HttpServer``.

    Requests and responses are encoded messages, as bytes. A handler raises ``GrpcError`` to end its call with that
    status. Any other exception is logged, and the client sees UNKNOWN.
    """

    def __init__(self, *, message_bytes: int = MESSAGE_BYTES, compression: bytes = b"") -> None:
        self._methods: dict[bytes, tuple[Method, _Maker]] = {}
        self._unknown: _Maker | None = None
        self._message_bytes = message_bytes
        self._compression = compression
        self._deadlines: weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, Deadlines] = weakref.WeakKeyDictionary()

    @property
    def methods(self) -> list[str]:
        """The paths served, sorted."""
        return sorted(method.path for method, _ in self._methods.values())

    @property
    def services(self) -> list[str]:
        """The full names of the services served, sorted."""
        return sorted({name.split("/")[1] for name in self.methods})

    def method(self, path: str) -> Method:
        """Return the method at ``path`` with its counters."""
        return self._methods[path.encode()][0]

    def exposition(self) -> list[str]:
        """Return the call counts by method and status, as lines of the Prometheus text format."""
        return exposition(method for method, _ in self._methods.values())

    def unary(self, path: str, handler: UnaryHandler, *, message_bytes: int | None = None) -> None:
        """Register a unary method at ``path`` (``/pkg.Svc/Method``), served by ``handler(request, call)``.

        The handler returns bytes; a list of byte strings, which avoids joining a large response; an awaitable of bytes,
        which runs in a task; or None, and then calls ``call.answer`` later. ``message_bytes`` overrides the registry's
        size limit for a request message.
        """
        self._add(path, "unary", _unary(handler), message_bytes)

    def stream(
        self, path: str, open_call: Callable[[StreamCall], CallCallbacks], *, message_bytes: int | None = None
    ) -> None:
        """Register a callback-driven method of any type at ``path`` (``/pkg.Svc/Method``).

        ``open_call`` runs for each call and returns its callbacks. ``message_bytes`` overrides the registry's size
        limit for a request message.
        """
        self._add(path, "bidi_stream", _callbacks(open_call), message_bytes)

    def unary_stream(
        self,
        path: str,
        handler: Callable[[bytes, AsyncCall], AsyncIterator[bytes]],
        *,
        message_bytes: int | None = None,
    ) -> None:
        """Register a server-streaming method at ``path`` (``/pkg.Svc/Method``).

        ``handler`` is an async generator of the responses to one request. ``message_bytes`` overrides the registry's
        size limit for a request message.
        """
        self._add(path, "server_stream", _coroutine(partial(serve_unary_stream, handler)), message_bytes)

    def stream_unary(
        self, path: str, handler: Callable[[AsyncCall], Awaitable[bytes]], *, message_bytes: int | None = None
    ) -> None:
        """Register a client-streaming method at ``path`` (``/pkg.Svc/Method``).

        ``handler`` iterates over the call's messages and returns one response. ``message_bytes`` overrides the
        registry's size limit for a request message.
        """
        self._add(path, "client_stream", _coroutine(partial(serve_stream_unary, handler)), message_bytes)

    def stream_stream(
        self, path: str, handler: Callable[[AsyncCall], AsyncIterator[bytes]], *, message_bytes: int | None = None
    ) -> None:
        """Register a bidirectional streaming method at ``path`` (``/pkg.Svc/Method``).

        ``handler`` iterates over the call's messages and yields responses. ``message_bytes`` overrides the registry's
        size limit for a request message.
        """
        self._add(path, "bidi_stream", _coroutine(partial(serve_stream_stream, handler)), message_bytes)

    def unknown_methods(self, handler: Callable[[AsyncCall], AsyncIterator[bytes]]) -> None:
        """Serve all methods that are not registered, as a proxy does, with a handler like that of ``stream_stream``.

        ``call.method`` has the path. Such calls are not counted. Upstream counterpart: ``UnknownServiceHandler``.
        """
        self._unknown = _coroutine(partial(serve_stream_stream, handler))

    def _add(self, path: str, shape: str, maker: _Maker, message_bytes: int | None) -> None:
        if path.count("/") != 2 or not path.startswith("/"):
            raise ValueError(f"invalid gRPC path {path!r}: want /package.Service/Method")
        if path.encode() in self._methods:
            raise ValueError(f"gRPC method {path!r} is served already")
        self._methods[path.encode()] = (Method(path, shape, message_bytes or self._message_bytes), maker)

    # StreamHandler

    def open_stream(self, stream: Stream, head: RequestHead, host: StreamHost) -> StreamSink | None:
        if not head.content_type.startswith(b"application/grpc"):
            return None
        values = head.values
        encoding = values.get(b"grpc-encoding", b"")
        timeout = values.get(b"grpc-timeout")
        found = self._methods.get(head.path)
        if found is None and self._unknown is not None and head.path.isascii():
            found = (Method(head.path.decode(), "bidi_stream", self._message_bytes), self._unknown)
        seconds = None if timeout is None else framing.parse_timeout(timeout)
        if (
            found is None
            or head.method != b"POST"
            or (timeout is not None and seconds is None)
            or not is_known(encoding)
        ):
            trailers = self._refusal(head, timeout, seconds, is_served=found is not None)
            _observe_refusal(host, head, int(trailers[0][1]))
            return _refuse(stream, trailers)
        method, maker = found
        method.started += 1
        try:
            call = maker(stream, head, host, method)
        except Exception as error:  # noqa: BLE001 - logged there, and told to the client
            return self._refuse_begun(stream, head, host, method, error)
        if encoding and encoding != b"identity":
            call.set_encoding(encoding)
        if self._compression and not call.is_done:
            call.compression = chosen(self._compression, values.get(b"grpc-accept-encoding", b""))
        if seconds is not None and not call.is_done:
            call.set_deadline(seconds, self._deadlines_of(host))
        return call

    def _refuse_begun(
        self, stream: Stream, head: RequestHead, host: StreamHost, method: Method, error: Exception
    ) -> StreamSink:
        """End a gRPC call whose handler raised ``error`` while the call was being opened.

        The client gets the status of a ``GrpcError``, or UNKNOWN for any other exception. Returns the sink for the rest
        of the stream.
        """
        error = status_of(error, method.path)
        _observe_refusal(host, head, error.code)
        method.ended(error.code)
        if stream.has_answered:
            stream.reset(ErrorCode.INTERNAL_ERROR)
        return _refuse(stream, _error_fields(error.code, error.message))

    def refuse_head(self, stream: Stream, fields: list[Field]) -> bool:
        if not any(name == b"content-type" and value.startswith(b"application/grpc") for name, value in fields):
            return False
        stream.sink = _refuse(stream, _error_fields(Status.RESOURCE_EXHAUSTED, "metadata is too large"))
        return True

    def _refusal(
        self, head: RequestHead, timeout: bytes | None, seconds: float | None, *, is_served: bool
    ) -> list[Field]:
        """Return the gRPC error trailers for a request that is rejected before it reaches a handler.

        ``timeout`` is the raw ``grpc-timeout`` header and ``seconds`` its parsed value, None if invalid. ``is_served``
        tells whether the method is registered. If nothing else is wrong, the error is an unsupported ``grpc-encoding``.
        """
        path = head.path.decode("latin-1")
        if head.method != b"POST":
            return _error_fields(Status.INTERNAL, "gRPC wants the method POST")
        if timeout is not None and seconds is None:
            return _error_fields(Status.INTERNAL, f"invalid grpc-timeout {timeout.decode('latin-1')!r}")
        if not is_served:
            name = path.lstrip("/").partition("/")[0]
            what = "method" if name in self.services else "service"
            return _error_fields(Status.UNIMPLEMENTED, f"unknown {what} in {path!r}")
        encoding = head.values[b"grpc-encoding"].decode("latin-1")
        text = f"grpc-encoding {encoding!r} is not supported"
        return [*_error_fields(Status.UNIMPLEMENTED, text), (b"grpc-accept-encoding", ACCEPTED)]

    def _deadlines_of(self, host: StreamHost) -> Deadlines:
        deadlines = self._deadlines.get(host.loop)
        if deadlines is None:
            deadlines = self._deadlines[host.loop] = Deadlines(host.loop, host.clock)
        return deadlines


class GrpcServer(HttpServer):
    """An ``HttpServer`` for gRPC services. Non-gRPC requests go to ``handler``, or get 415 if there is none."""

    def __init__(
        self,
        services: Services,
        listeners: Sequence[TCPListener | UnixListener],
        limits: Limits | None = None,
        clock: Clock | None = None,
        handler: Handler | None = None,
        observer: Observer | None = None,
        guard: HostGuard | None = DEFAULT_GUARD,
    ) -> None:
        super().__init__(
            handler or _no_http,
            listeners,
            limits or GRPC_LIMITS,
            clock,
            streams=services,
            observer=observer,
            guard=guard,
        )


async def _no_http(_: Request) -> Reply:
    return plain(415, "this port serves gRPC: want content-type application/grpc over HTTP/2")


def _refuse(stream: Stream, trailers: list[Field]) -> StreamSink:
    stream.send_headers(encode_plain([*HEAD_FIELDS, *trailers]), end=True)
    stream.release()
    return NOBODY


def _observe_refusal(host: StreamHost, head: RequestHead, code: int) -> None:
    if host.is_observed:
        method, path = head.method.decode("latin-1"), head.path.decode("latin-1")
        host.observe(RequestRecord("gRPC", method, path, 200, code, 0.0, host.peer, headers_of(head.fields)))


def _error_fields(code: Status, message: str) -> list[Field]:
    return [(b"grpc-status", b"%d" % code), (b"grpc-message", framing.quote_message(message))]


def _unary(handler: UnaryHandler) -> _Maker:
    return lambda stream, head, host, method: UnaryCall(stream, head, host, method, handler)


def _callbacks(open_call: Callable[[StreamCall], CallCallbacks]) -> _Maker:
    return lambda stream, head, host, method: StreamCall(stream, head, host, method, open_call)


def _coroutine(serve: Callable[[AsyncCall], Awaitable[None]]) -> _Maker:
    return lambda stream, head, host, method: AsyncCall(stream, head, host, method, serve)


__all__ = ["GRPC_LIMITS", "AsyncCall", "GrpcServer", "ServerCall", "Services", "StreamCall", "UnaryCall"]
