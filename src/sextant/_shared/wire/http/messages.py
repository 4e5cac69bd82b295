"""The transport-independent HTTP types: requests, responses, streams and the client Transport interface.

The same handler serves HTTP/1.1, HTTP/2 and the in-process transport; nothing here knows which.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final, Protocol
from urllib.parse import parse_qsl

from mypy_extensions import mypyc_attr

from sextant._shared.wire.identity import TLSIdentity as TLSIdentity  # noqa: PLC0414 - handlers find all of a request here


class Headers:
    """An ordered multi-map of header fields. Names are case-insensitive; values are latin-1 text."""

    __slots__ = ("_items",)
    _items: list[tuple[str, str]]
    """The fields. The list is never modified in place, because copies share it."""

    def __init__(self, items: Headers | Iterable[tuple[str, str]] | Mapping[str, str] = ()) -> None:
        if type(items) is Headers:
            self._items = items._items  # noqa: SLF001 - its own class
            return
        pairs = items.items() if isinstance(items, Mapping) else items
        self._items = [(name.lower(), value) for name, value in pairs]

    def copy(self) -> Headers:
        return Headers(self)

    def get(self, name: str, default: str = "") -> str:
        """Return the first value of ``name``, else ``default``."""
        wanted = name.lower()
        return next((value for key, value in self._items if key == wanted), default)

    def get_all(self, name: str) -> list[str]:
        wanted = name.lower()
        return [value for key, value in self._items if key == wanted]

    def add(self, name: str, value: str) -> None:
        self._items = [*self._items, (name.lower(), value)]

    def set(self, name: str, value: str) -> None:
        """Replace every value of ``name`` by one."""
        self.remove(name)
        self.add(name, value)

    def remove(self, name: str) -> None:
        wanted = name.lower()
        self._items = [item for item in self._items if item[0] != wanted]

    def __contains__(self, name: str) -> bool:
        wanted = name.lower()
        return any(key == wanted for key, _ in self._items)

    def __iter__(self) -> Iterator[tuple[str, str]]:
        return iter(self._items)

    def __len__(self) -> int:
        return len(self._items)

    def __repr__(self) -> str:
        return f"Headers({self._items!r})"


@dataclass(frozen=True, slots=True)
class Peer:
    """The other end of a connection. ``address`` is "host:port", "unix" or "in-process"."""

    address: str
    is_tls: bool = False
    identity: TLSIdentity | None = None


class RawStream(Protocol):
    """A duplex byte stream after an upgrade; bytes the peer sent early are delivered first."""

    async def read(self, limit: int = 65536) -> bytes:
        """Read between one and ``limit`` bytes, or return ``b""`` at the end of the stream."""
        ...

    async def write(self, data: bytes) -> None:
        """Write data, waiting while the send buffer is full."""
        ...

    async def close(self) -> None: ...


class WebSocket(Protocol):
    """One side of an open WebSocket."""

    @property
    def subprotocol(self) -> str: ...

    async def receive(self) -> bytes | str | None:
        """Return the next whole message, or None when the connection is closed."""
        ...

    async def send(self, message: bytes | str) -> None: ...

    async def close(self, code: int = 1000, reason: str = "") -> None: ...


class BodyStream(Protocol):
    """The body of a streaming response, written without a task per stream.

    ``write`` never blocks; data waits in a bounded buffer of ``pending`` bytes. A client that falls behind by more than
    the limit is aborted, and ``on_closed`` runs. Await ``drain`` for backpressure.
    """

    @property
    def pending(self) -> int: ...

    @property
    def is_closed(self) -> bool: ...

    def write(self, data: bytes) -> None: ...

    def write_shared(self, chunk: SharedChunk) -> None:
        """Write a chunk that was framed once and is broadcast to many streams."""
        ...

    async def drain(self) -> None: ...

    def close(self) -> None:
        """End the body gracefully. Buffered data is still delivered."""
        ...

    def abort(self) -> None:
        """Drop the connection: the peer sees a truncated body."""
        ...

    def on_closed(self, callback: Callable[[], None]) -> None:
        """Run ``callback`` once, when the stream ends for whatever reason; at once if it has ended."""
        ...


@dataclass(frozen=True, slots=True)
class SharedChunk:
    """A body chunk for broadcast to many streams, with its HTTP/1.1 chunked framing computed only once.

    Transports with other framing use the unframed ``payload``.
    """

    payload: bytes
    h1: bytes

    @classmethod
    def of(cls, payload: bytes) -> SharedChunk:
        return cls(payload, b"%x\r\n%b\r\n" % (len(payload), payload))


@dataclass(slots=True)
class Response:
    """An HTTP response. ``body`` is bytes, or an async iterator of chunks that is streamed with backpressure."""

    status: int = 200
    headers: list[tuple[str, str]] = field(default_factory=list)
    body: bytes | AsyncIterator[bytes] = b""


@dataclass(slots=True)
class StreamingResponse:
    """An HTTP response whose body is written by callbacks. ``start`` is called once, after the headers are sent."""

    start: Callable[[BodyStream], None]
    status: int = 200
    headers: list[tuple[str, str]] = field(default_factory=list)


@dataclass(slots=True)
class WebSocketResponse:
    """Accept a WebSocket upgrade with ``subprotocol`` ("" for none) and run ``serve`` on it."""

    serve: Callable[[WebSocket], Awaitable[None]]
    subprotocol: str = ""
    headers: list[tuple[str, str]] = field(default_factory=list)
    patience_seconds: float = 0.0
    """As in ``UpgradeResponse``. The peer also has this long to answer the close frame."""
    answers_close: bool = True
    """Whether the peer is known to answer the close frame. If not, its first frame makes that known."""


@dataclass(slots=True)
class UpgradeResponse:
    """Answer 101 with ``headers`` and hand the raw connection to ``serve``."""

    serve: Callable[[RawStream], Awaitable[None]]
    headers: list[tuple[str, str]] = field(default_factory=list)
    patience_seconds: float = 0.0
    """How long the peer may leave output unread, also at the end, if the server's own limits are too short."""
    status: int = 101
    """With another status, an HTTP/1.1 connection is handed over even if the request asked for no upgrade."""


Reply = Response | StreamingResponse | WebSocketResponse | UpgradeResponse


@dataclass(slots=True, init=False)
class Request:
    """A request as a handler sees it. ``path`` is percent-encoded as received, without the query."""

    method: str
    path: str
    raw_query: str
    headers: Headers
    peer: Peer
    body_stream: AsyncIterator[bytes]
    can_take_over: bool
    _body: bytes | None

    # made for every request: a generated one is never compiled
    def __init__(
        self,
        method: str,
        path: str,
        raw_query: str,
        headers: Headers,
        peer: Peer,
        body_stream: AsyncIterator[bytes],
        can_take_over: bool = False,
    ) -> None:
        self.method = method
        self.path = path
        self.raw_query = raw_query
        self.headers = headers
        self.peer = peer
        self.body_stream = body_stream
        self.can_take_over = can_take_over
        self._body = None

    async def body(self, limit: int) -> bytes:
        """Return the whole body, read once and kept.

        Raises:
            BodyTooLargeError: the body has more than ``limit`` bytes; nothing beyond is read.

        """
        if self._body is None:
            pieces: list[bytes] = []
            size = 0
            async for piece in self.body_stream:
                size += len(piece)
                if size > limit:
                    raise BodyTooLargeError(limit)
                pieces.append(piece)
            self._body = b"".join(pieces)
        return self._body

    def query(self) -> dict[str, list[str]]:
        """Return the decoded query parameters, each with its values in order."""
        values: dict[str, list[str]] = {}
        for name, value in parse_qsl(self.raw_query, keep_blank_values=True, max_num_fields=1000):
            values.setdefault(name, []).append(value)
        return values

    @property
    def is_open_ended(self) -> bool:
        body: object = self.body_stream
        return isinstance(body, RequestBody) and body.is_open_ended

    @property
    def is_websocket(self) -> bool:
        return self.headers.get("upgrade").lower() == "websocket"

    @property
    def answers_close(self) -> bool:
        """Whether the client has promised to answer WebSocket's close frame, as Sextant's client does."""
        return "sextant-answers-close" in self.headers

    @property
    def websocket_protocols(self) -> list[str]:
        """The subprotocols the client offers, in its order of preference."""
        joined = ",".join(self.headers.get_all("sec-websocket-protocol"))
        return [name.strip() for name in joined.split(",") if name.strip()]


class RequestBody:
    """A request body that is read on demand, by a single task."""

    __slots__ = ("_is_reading", "_next_piece", "is_open_ended")

    def __init__(self, next_piece: Callable[[], Awaitable[bytes | None]]) -> None:
        self._next_piece = next_piece
        self.is_open_ended = False
        """Set by a handler that reads a stream of messages, so that the body has no time limit."""
        self._is_reading = False

    def __aiter__(self) -> AsyncIterator[bytes]:
        return self

    async def __anext__(self) -> bytes:
        if self._is_reading:
            raise RuntimeError("another task is reading the request's body")
        self._is_reading = True
        try:
            piece = await self._next_piece()
        finally:
            self._is_reading = False
        if piece is None:
            raise StopAsyncIteration
        return piece


class _NoBody:
    """The empty body, shared by all requests without one."""

    def __aiter__(self) -> AsyncIterator[bytes]:
        return self

    async def __anext__(self) -> bytes:
        raise StopAsyncIteration


NO_BODY: Final = _NoBody()


class BodyReadError(Exception):
    """A request body cannot be read completely: it is malformed or too slow, or the client disconnected.

    Handlers should let it propagate; the server responds with ``status`` and closes the connection.
    """

    def __init__(self, message: str, status: int = 400) -> None:
        super().__init__(message)
        self.status = status


class BodyTooLargeError(Exception):
    """A request body is larger than the handler allows."""

    def __init__(self, limit: int) -> None:
        super().__init__(f"request body is larger than the limit of {limit} bytes")
        self.limit = limit


Handler = Callable[[Request], Awaitable[Reply]]


@dataclass(slots=True)
class ClientResponse:
    """A complete HTTP response received by a client, including its body."""

    status: int
    headers: Headers
    body: bytes


class ClientStream(Protocol):
    """An HTTP response received by a client, whose body is read incrementally."""

    @property
    def status(self) -> int: ...

    @property
    def headers(self) -> Headers: ...

    async def read(self) -> bytes:
        """Return the next piece of the body as it arrives, ``b""`` at its end.

        Raises:
            TransportError: the connection broke before the body was complete.

        """
        ...

    async def close(self) -> None:
        """Return the connection to the pool if the body was fully read, otherwise close it. Idempotent."""
        ...


@mypyc_attr(allow_interpreted_subclasses=True)
class TransportError(Exception):
    """An HTTP request failed at the transport level. ``sent`` is true if the server may have received it."""

    def __init__(self, message: str, *, sent: bool) -> None:
        super().__init__(message)
        self.sent = sent


class Transport(Protocol):
    """The client interface for sending requests, to a remote server or to an in-process handler."""

    async def request(
        self,
        method: str,
        target: str,
        *,
        headers: Iterable[tuple[str, str]] = (),
        body: bytes = b"",
        timeout_seconds: float | None = None,
    ) -> ClientResponse:
        """Send a request and return the complete response. ``target`` is the path with its query.

        Raises:
            TransportError: no complete reply was received.
            TimeoutError: ``timeout_seconds`` passed first.

        """
        ...

    async def stream(
        self,
        method: str,
        target: str,
        *,
        headers: Iterable[tuple[str, str]] = (),
        body: bytes = b"",
        timeout_seconds: float | None = None,
    ) -> ClientStream:
        """Send a request and return once the response headers have arrived, leaving the body to be streamed.

        ``timeout_seconds`` covers only the wait for the headers.
        """
        ...

    async def websocket(
        self, target: str, *, subprotocols: Iterable[str] = (), headers: Iterable[tuple[str, str]] = ()
    ) -> WebSocket:
        """Open a WebSocket.

        Raises:
            UpgradeRefusedError: the server answered with something other than 101.

        """
        ...

    async def upgrade(
        self, method: str, target: str, *, headers: Iterable[tuple[str, str]] = ()
    ) -> tuple[Headers, RawStream]:
        """Request a protocol upgrade, specified in ``headers``.

        Returns the 101 response's headers and the raw stream.
        """
        ...

    async def close(self) -> None: ...


class UpgradeRefusedError(Exception):
    """The server did not switch protocols."""

    def __init__(self, response: ClientResponse) -> None:
        super().__init__(f"upgrade refused with HTTP status {response.status}")
        self.response = response
