"""The gRPC client channel, with failover between equivalent servers."""

import asyncio
from collections.abc import AsyncIterable, AsyncIterator, Iterable, Sequence
from dataclasses import dataclass, replace
from types import TracebackType
from typing import Final

from sextant._shared.foundation.clock import Clock, SystemClock, timeout
from sextant._shared.wire.grpc import framing
from sextant._shared.wire.grpc.client_calls import ClientCall, UnaryClientCall
from sextant._shared.wire.grpc.framing import MESSAGE_BYTES, GrpcError, Metadata, Pairs, Status
from sextant._shared.wire.http.h2_client import H2ClientConnection
from sextant._shared.wire.http.h2_pool import H2Pool, Http1NegotiatedError
from sextant._shared.wire.http.hpack import Field
from sextant._shared.wire.http.messages import TransportError
from sextant._shared.wire.http.pool import Origin
from sextant._shared.wire.limits import ClientLimits
from sextant._shared.wire.tls import ClientTLS

_COMPRESSED_AT_ONCE: Final = 1 << 20
ATTEMPTS = 4
"""The maximum number of attempts for a call that no server has processed."""
WAIT_SECONDS = 0.2
"""The delay between connection rounds over all endpoints, for wait-for-ready calls."""


@dataclass(slots=True)
class UnaryReply:
    """A unary response with its metadata."""

    message: bytes
    initial_metadata: Metadata
    trailing_metadata: Metadata


class GrpcChannel:
    """A gRPC client for ``targets``: ``host:port``, ``http://host:port``, ``https://host:port`` or ``unix:///path``.

    The first reachable target is used until it becomes unreachable (pick-first). ``metadata`` is sent with every call.
    ``keepalive_seconds`` pings an idle server while calls are open; keep it above the server's minimum (5 minutes by
    default, 5 s for etcd).
    """

    def __init__(
        self,
        targets: str | Sequence[str],
        tls: ClientTLS | None = None,
        *,
        limits: ClientLimits | None = None,
        clock: Clock | None = None,
        metadata: Pairs = (),
        keepalive_seconds: float | None = None,
        message_bytes: int = MESSAGE_BYTES,
        compression: bytes = b"",
        user_agent: str = "grpc-sextant",
        authority: str = "",
    ) -> None:
        wanted = limits or ClientLimits()
        limits = replace(wanted, h2=replace(wanted.h2, keepalive_seconds=keepalive_seconds))
        self._clock = clock or SystemClock()
        names = [targets] if isinstance(targets, str) else list(targets)
        if not names:
            raise ValueError("a channel wants at least one target")
        self._pools = [
            H2Pool(Origin.parse(name if "://" in name else _with_scheme(name, tls)), tls, limits, self._clock)
            for name in names
        ]
        self._current = 0
        self._authority = authority
        self._metadata = framing.encode_metadata(metadata)
        self._message_bytes = message_bytes
        self._compression = compression
        self._user_agent = user_agent.encode("latin-1")
        self._is_closed = False

    async def unary(
        self,
        method: str,
        request: bytes,
        *,
        timeout_seconds: float | None = None,
        metadata: Pairs = (),
        wait_for_ready: bool = False,
    ) -> bytes:
        """Make a unary call to ``method``, a path like ``/pkg.Svc/Get``, and return the encoded response.

        With ``wait_for_ready``, it waits for a reachable server, until the timeout, instead of failing at once.

        Raises:
            GrpcError: the call did not end with OK.

        """
        call = await self._unary(method, request, timeout_seconds, metadata, wait_for_ready=wait_for_ready)
        return call.message

    async def unary_reply(
        self,
        method: str,
        request: bytes,
        *,
        timeout_seconds: float | None = None,
        metadata: Pairs = (),
        wait_for_ready: bool = False,
    ) -> UnaryReply:
        """Make a unary call and return the response with its initial and trailing metadata.

        With ``wait_for_ready``, it waits for a reachable server, until the timeout, instead of failing at once.
        """
        call = await self._unary(method, request, timeout_seconds, metadata, wait_for_ready=wait_for_ready)
        return UnaryReply(call.message, call.initial_metadata, call.trailing_metadata)

    def stream(
        self,
        method: str,
        *,
        timeout_seconds: float | None = None,
        metadata: Pairs = (),
        wait_for_ready: bool = False,
    ) -> StreamContext:
        """Return a context manager that starts a call of any type and cancels it on exit if it is still open.

        With ``wait_for_ready``, it waits for a reachable server, until the timeout, instead of failing at once.
        """
        return StreamContext(self, method, timeout_seconds, metadata, wait_for_ready=wait_for_ready)

    async def server_stream(
        self, method: str, request: bytes, *, timeout_seconds: float | None = None, metadata: Pairs = ()
    ) -> AsyncIterator[bytes]:
        """Make a server-streaming call and yield the responses."""
        async with self.stream(method, timeout_seconds=timeout_seconds, metadata=metadata) as call:
            await call.send(request, end=True)
            async for message in call:
                yield message

    async def client_stream(
        self,
        method: str,
        messages: Iterable[bytes] | AsyncIterable[bytes],
        *,
        timeout_seconds: float | None = None,
        metadata: Pairs = (),
    ) -> bytes:
        """Make a client-streaming call and return the response."""
        async with self.stream(method, timeout_seconds=timeout_seconds, metadata=metadata) as call:
            await call.send_all(messages)
            reply = await call.receive()
            if reply is None:
                raise GrpcError(Status.INTERNAL, "the server sent no message")
            if await call.receive() is not None:
                raise GrpcError(Status.INTERNAL, "the server sent more than one message")
        return reply

    async def close(self) -> None:
        """End every call and connection."""
        self._is_closed = True
        for pool in self._pools:
            await pool.close()

    async def _unary(
        self, method: str, request: bytes, timeout_seconds: float | None, metadata: Pairs, *, wait_for_ready: bool
    ) -> UnaryClientCall:
        extra = framing.encode_metadata(metadata) if metadata else []
        if self._compression and len(request) > _COMPRESSED_AT_ONCE:
            data = await asyncio.to_thread(self._frame, request)  # the codecs release the GIL
        else:
            data = self._frame(request)
        deadline = None if timeout_seconds is None else self._clock.monotonic() + timeout_seconds
        error = GrpcError(Status.UNAVAILABLE, "no attempt was made")
        for _ in range(ATTEMPTS):
            connection = self._pools[self._current].ready() or await self._connect(
                deadline, wait_for_ready=wait_for_ready
            )
            stream = connection.open(self._fields(method, extra, deadline, connection), end=False)
            call = UnaryClientCall(connection, stream, self._message_bytes)
            stream.sink = call
            stream.send_data(data, end=True)
            try:
                await call.wait(None if deadline is None else deadline - self._clock.monotonic())
            except GrpcError as failure:
                if not failure.is_unprocessed:
                    raise
                error = failure
            else:
                return call
        raise error

    async def begin(
        self, method: str, timeout_seconds: float | None, metadata: Pairs, *, wait_for_ready: bool
    ) -> ClientCall:
        """Start a gRPC call of any type and return it. The caller must end or cancel it; ``stream`` does that.

        With ``wait_for_ready``, it waits for a reachable server, until the timeout, instead of failing at once.
        """
        extra = framing.encode_metadata(metadata)
        deadline = None if timeout_seconds is None else self._clock.monotonic() + timeout_seconds
        connection = await self._connect(deadline, wait_for_ready=wait_for_ready)
        stream = connection.open(self._fields(method, extra, deadline, connection), end=False)
        call = ClientCall(connection, stream, self._message_bytes, self._frame)
        stream.sink = call
        if deadline is not None:
            call.set_deadline(deadline - self._clock.monotonic())
        return call

    async def _connect(self, deadline: float | None, *, wait_for_ready: bool) -> H2ClientConnection:
        left = None if deadline is None else deadline - self._clock.monotonic()
        try:
            async with timeout(self._clock, left):
                while True:
                    try:
                        return await self._any_connection()
                    except GrpcError:
                        if not wait_for_ready or self._is_closed:
                            raise
                    await self._clock.sleep(WAIT_SECONDS)
        except TimeoutError as error:
            raise GrpcError(
                Status.DEADLINE_EXCEEDED, "deadline exceeded while connecting", is_unprocessed=True
            ) from error

    async def _any_connection(self) -> H2ClientConnection:
        """Return a connection to the first endpoint that can be reached, starting with the one in use."""
        errors: list[str] = []
        first = self._current
        for step in range(len(self._pools)):
            number = (first + step) % len(self._pools)
            pool = self._pools[number]
            try:
                connection = await pool.take()
                self._current = number
                return connection  # noqa: TRY300 - what follows is for the next endpoint
            except TransportError as error:
                errors.append(str(error))
            except Http1NegotiatedError:
                errors.append(f"{pool.origin} does not speak HTTP/2")
        raise GrpcError(Status.UNAVAILABLE, "; ".join(errors), is_unprocessed=True)

    def _frame(self, message: bytes) -> bytes:
        return framing.frame_compressed(message, self._compression) if self._compression else framing.frame(message)

    def _fields(
        self, method: str, extra: list[Field], deadline: float | None, connection: H2ClientConnection
    ) -> list[Field]:
        origin = self._pools[self._current].origin
        fields = [
            (b":method", b"POST"),
            (b":scheme", b"https" if connection.is_tls else b"http"),
            (b":path", method.encode("ascii")),
            (b":authority", (self._authority or origin.authority).encode("latin-1")),
            (b"content-type", b"application/grpc"),
            (b"te", b"trailers"),
            (b"user-agent", self._user_agent),
            (b"grpc-accept-encoding", b"gzip, zstd, identity"),
        ]
        if deadline is not None:
            fields.append((b"grpc-timeout", framing.format_timeout(deadline - self._clock.monotonic())))
        if self._compression:
            fields.append((b"grpc-encoding", self._compression))
        return [*fields, *self._metadata, *extra]


class StreamContext:
    """An async context manager that yields a ``ClientCall``."""

    def __init__(
        self,
        channel: GrpcChannel,
        method: str,
        timeout_seconds: float | None,
        metadata: Pairs,
        *,
        wait_for_ready: bool,
    ) -> None:
        self._channel = channel
        self._method = method
        self._timeout = timeout_seconds
        self._metadata = metadata
        self._wait = wait_for_ready
        self._call: ClientCall | None = None

    async def __aenter__(self) -> ClientCall:
        self._call = await self._channel.begin(self._method, self._timeout, self._metadata, wait_for_ready=self._wait)
        return self._call

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        assert self._call is not None
        self._call.cancel()


def _with_scheme(target: str, tls: ClientTLS | None) -> str:
    return f"{'http' if tls is None else 'https'}://{target}"
