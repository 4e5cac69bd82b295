"""The events that an HTTP/2 connection emits, in input order."""

from dataclasses import dataclass

from sextant._shared.wire.http.h2.fields import RequestHead
from sextant._shared.wire.http.h2.stream import Stream
from sextant._shared.wire.http.hpack import Field


@dataclass(slots=True, init=False)
class RequestReceived:
    """The peer opened a stream with a request.

    The receiver must call ``stream.release()`` once its handler has ended.
    """

    stream: Stream
    head: RequestHead
    is_end: bool

    def __init__(self, stream: Stream, head: RequestHead, is_end: bool) -> None:
        # compiled, unlike one that a dataclass makes
        self.stream = stream
        self.head = head
        self.is_end = is_end


@dataclass(slots=True)
class HeadTooLarge:
    """A request's header list exceeded the limit. ``fields`` holds its first fields."""

    stream: Stream
    fields: list[Field]
    is_end: bool


@dataclass(slots=True)
class ResponseReceived:
    stream: Stream
    status: int
    fields: list[Field]
    is_end: bool


@dataclass(slots=True, init=False)
class DataReceived:
    """Part of a body. Call ``stream.consumed(len(data))`` to replenish the flow control window."""

    stream: Stream
    data: bytes
    is_end: bool

    def __init__(self, stream: Stream, data: bytes, is_end: bool) -> None:
        self.stream = stream
        self.data = data
        self.is_end = is_end


@dataclass(slots=True)
class TrailersReceived:
    """Trailers were received, which ends the message body."""

    stream: Stream
    fields: list[Field]


@dataclass(slots=True)
class StreamReset:
    """The stream was reset; nothing more can be sent or received on it.

    ``is_unprocessed`` means that the peer certainly did not process it.
    """

    stream: Stream
    code: int
    message: str
    is_by_peer: bool
    is_unprocessed: bool = False


@dataclass(slots=True)
class StreamRefused:
    """A stream was refused (REFUSED_STREAM) because of the concurrency limit or too much unsent output."""

    stream_id: int


@dataclass(slots=True)
class SettingsReceived:
    """The peer's settings have taken effect."""


@dataclass(slots=True)
class PingAcknowledged:
    payload: bytes


@dataclass(slots=True)
class GoAwayReceived:
    """The peer sent GOAWAY and accepts no new streams.

    Streams above ``last_id`` have been reset and can safely be retried on another connection.
    """

    last_id: int
    code: int
    debug: bytes


@dataclass(slots=True)
class ConnectionFailed:
    """A connection error: the peer violated the protocol or the limit named by ``abuse``.

    GOAWAY is sent and no more input is read.
    """

    code: int
    message: str
    abuse: str


type Event = (
    RequestReceived
    | HeadTooLarge
    | ResponseReceived
    | DataReceived
    | TrailersReceived
    | StreamReset
    | StreamRefused
    | SettingsReceived
    | PingAcknowledged
    | GoAwayReceived
    | ConnectionFailed
)
