"""The second level of handlers: callbacks on one HTTP/2 stream, without a task. gRPC is made of it."""

import asyncio
from typing import Protocol

from sextant.foundation.clock import Clock
from sextant.wire.http.h2.fields import RequestHead
from sextant.wire.http.h2.stream import Stream
from sextant.wire.http.hpack import Field
from sextant.wire.http.messages import Peer
from sextant.wire.http.observer import Served


class StreamSink(Protocol):
    """What happens on one stream. Calls come from the connection's input: they must be quick and must not raise."""

    def received(self, data: bytes, *, is_end: bool) -> None:
        """Part of the body. The receiver calls ``stream.consumed`` when it has room for more."""
        ...

    def trailers_received(self, fields: list[Field]) -> None:
        """The body's end, with trailers."""
        ...

    def was_reset(self, code: int, message: str, *, is_unprocessed: bool) -> None:
        """The stream has ended in disorder, or its connection has."""
        ...

    def drained(self) -> None:
        """What was watched with ``stream.is_watched`` has come."""
        ...

    def going_away(self) -> None:
        """The connection ends soon: finish."""
        ...


class StreamHost(Protocol):
    """What a stream's user may ask of the connection."""

    peer: Peer
    loop: asyncio.AbstractEventLoop
    clock: Clock
    incomplete_bytes: int
    """Of messages that have begun and not ended, on all streams of the connection."""
    most_incomplete_bytes: int
    most_unsent_bytes: int
    """Waiting for a peer who still sends, this is too much."""

    def own(self, task: asyncio.Task[None]) -> None:
        """Keep ``task`` until it ends; it is cancelled when the server stops."""
        ...

    @property
    def is_observed(self) -> bool:
        """Whether somebody wants to know what was served."""
        ...

    def observe(self, served: Served) -> None: ...


class StreamHandler(Protocol):
    """Takes requests over HTTP/2 as streams."""

    def open_stream(self, stream: Stream, head: RequestHead, host: StreamHost) -> StreamSink | None:
        """Take a stream and return its sink, or None to leave it to the ordinary handler.

        Who takes it calls ``stream.release()`` once, when its handler has ended.
        """
        ...

    def refuse_head(self, stream: Stream, fields: list[Field]) -> bool:
        """Answer a request whose header list is too large; False leaves that to the connection."""
        ...
