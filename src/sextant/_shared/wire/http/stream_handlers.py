"""The low-level handler interface: callbacks on an HTTP/2 stream, without a task. gRPC is built on it."""

import asyncio
from typing import Protocol

from sextant._shared.foundation.clock import Clock
from sextant._shared.wire.http.h2.fields import RequestHead
from sextant._shared.wire.http.h2.stream import Stream
from sextant._shared.wire.http.hpack import Field
from sextant._shared.wire.http.messages import Peer
from sextant._shared.wire.http.observer import RequestRecord


class StreamSink(Protocol):
    """The callbacks of one stream. They run on the connection's read path, so they must be quick and must not raise."""

    def received(self, data: bytes, *, is_end: bool) -> None:
        """Called with a chunk of the body; ``is_end`` marks the last one.

        The receiver calls ``stream.consumed`` when it has room for more.
        """
        ...

    def trailers_received(self, fields: list[Field]) -> None:
        """Called when trailers arrive, which ends the body."""
        ...

    def was_reset(self, code: int, message: str, *, is_unprocessed: bool) -> None:
        """Called when the stream is reset with the HTTP/2 error ``code``, or its connection is lost.

        ``is_unprocessed`` means that the peer certainly did not process the request, so it is safe to retry.
        """
        ...

    def drained(self) -> None:
        """Called when the send buffer has drained, after ``stream.is_watched`` was set."""
        ...

    def going_away(self) -> None:
        """Called when the connection is shutting down. The stream should finish."""
        ...


class StreamHost(Protocol):
    """The connection services available to a stream handler."""

    peer: Peer
    loop: asyncio.AbstractEventLoop
    clock: Clock
    incomplete_bytes: int
    """The bytes of partially received messages, across all streams of the connection."""
    most_incomplete_bytes: int
    most_unsent_bytes: int
    """The limit on output buffered for a peer that keeps sending."""

    def own(self, task: asyncio.Task[None]) -> None:
        """Keep ``task`` until it ends; it is cancelled when the server stops."""
        ...

    @property
    def is_observed(self) -> bool:
        """Whether the server has a request observer."""
        ...

    def observe(self, served: RequestRecord) -> None: ...


class StreamHandler(Protocol):
    """A handler that serves HTTP/2 requests as raw streams."""

    def open_stream(self, stream: Stream, head: RequestHead, host: StreamHost) -> StreamSink | None:
        """Accept a stream and return its callbacks, or return None to leave it to the ordinary HTTP handler.

        A handler that accepts a stream must call ``stream.release()`` once, when it has finished.
        """
        ...

    def refuse_head(self, stream: Stream, fields: list[Field]) -> bool:
        """Respond to a request whose header list is too large; ``fields`` holds its first headers.

        Returns True if it has responded, or False to leave the response to the connection.
        """
        ...
