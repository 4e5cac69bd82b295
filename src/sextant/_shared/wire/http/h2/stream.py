"""An HTTP/2 stream: sending, flow control and reset."""

from collections import deque
from typing import Final, Protocol

from sextant._shared.wire.http.h2.frames import DATA, END_STREAM, FRAME_BYTES, HEAD, HEADERS, ErrorCode, window_update
from sextant._shared.wire.http.h2.writer import LOW_WATER, Sender, SendQueue

__all__ = [
    "CLOSED",
    "HALF_CLOSED_LOCAL",
    "HALF_CLOSED_REMOTE",
    "LOW_WATER",
    "NOBODY",
    "OPEN",
    "Owner",
    "Stream",
    "keep",
]

# The states of RFC 9113 section 5.1. An idle stream has no object, and without push none is reserved.
# Each END_STREAM sets one bit, so both halves together are closed.
OPEN: Final = 0
HALF_CLOSED_LOCAL: Final = 1
HALF_CLOSED_REMOTE: Final = 2
CLOSED: Final = 3
_STATE_NAMES: Final = ("open", "half-closed (local)", "half-closed (remote)", "closed")

JOINED_BYTES: Final = 4 * 1024
_HEAD_BYTES: Final = FRAME_BYTES - 16
"""The largest header block sent in a single frame, leaving room for HPACK table size updates."""
_END_OF_HEADERS: Final = 0x4
_LAST_HEADERS: Final = 0x5


def keep(pieces: deque[bytes], data: bytes) -> None:
    """Append body ``data`` to the buffer ``pieces``, where it waits for a slow reader.

    Small pieces are joined, so memory use stays close to the flow control window's size.
    """
    if pieces and len(pieces[-1]) + len(data) <= JOINED_BYTES:
        pieces[-1] += data
    else:
        pieces.append(data)


class _NullSink:
    """A sink that discards all events, for a stream without a handler."""

    def received(self, data: bytes, *, is_end: bool) -> None:
        """Discard the data."""

    def trailers_received(self, fields: list[tuple[bytes, bytes]]) -> None:
        """Discard the trailers."""

    def was_reset(self, code: int, message: str, *, is_unprocessed: bool) -> None:
        """Do nothing: the stream has no handler."""

    def drained(self) -> None:
        """Do nothing: the stream has no writer."""

    def going_away(self) -> None:
        """Do nothing: the stream has no handler."""


NOBODY: Final = _NullSink()


class Owner(Protocol):
    """The connection methods that a stream needs."""

    sender: Sender
    is_client: bool
    half_window: int

    def credit(self, size: int) -> None:
        """Replenish the connection's flow control window by ``size`` bytes."""
        ...

    def ended_here(self, stream: Stream) -> None: ...

    def reset(self, stream: Stream, code: int) -> None: ...

    def released(self, stream: Stream) -> None: ...


class Stream(SendQueue):
    """An HTTP/2 stream. Sending on a closed stream does nothing, so one dead peer cannot break a broadcast loop.

    ``sink`` is set by the stream's user. After ``is_watched`` is set, ``Sender.take_drained`` returns the stream once:
    when at most ``LOW_WATER`` bytes are buffered, its end has been sent, or it was reset.
    """

    __slots__ = (
        "_owner",
        "_unreturned",
        "expected",
        "has_answered",
        "held_bytes",
        "is_held",
        "opened_at",
        "received",
        "recv_window",
        "state",
    )

    def __init__(self, owner: Owner, stream_id: int, send_window: int, recv_window: int, now: float) -> None:
        super().__init__(stream_id, send_window)
        self._owner = owner
        self.state = OPEN
        self.recv_window = recv_window
        self.is_held = True
        """True until the stream's user calls ``release``."""
        self.has_answered = False
        self.expected: int | None = None
        self.received = 0
        self.held_bytes = 0
        """Received bytes not yet credited back to the peer's flow control window."""
        self._unreturned = 0
        self.opened_at = now

    def __repr__(self) -> str:
        return f"<Stream {self.id} {_STATE_NAMES[self.state]} window {self.send_window} queued {self.queued}>"

    @property
    def can_send(self) -> bool:
        return not self.is_ending

    @property
    def is_local_open(self) -> bool:
        return not self.state & HALF_CLOSED_LOCAL

    @property
    def is_remote_open(self) -> bool:
        return not self.state & HALF_CLOSED_REMOTE

    @property
    def is_closed(self) -> bool:
        return self.state == CLOSED

    def send_headers(self, block: bytes, *, end: bool = False) -> None:
        """Send an HPACK-encoded header block: a request's, a response's or an interim (1xx) response's.

        ``end`` sets END_STREAM, for a message without a body.
        """
        if self.can_send:
            self.has_answered = True
            self._owner.sender.headers(self.id, block, end=end)
            if end:
                self._sent_end_stream()

    def send_data(self, data: bytes, *, end: bool = False) -> None:
        """Send body data, buffering whatever flow control does not allow yet. ``end`` marks the end of the body."""
        if not self.can_send:
            return
        size = len(data)
        if self._fits(size):
            if size or end:
                sender = self._owner.sender
                self.send_window -= size
                sender.window -= size
                sender.put(HEAD.pack(size << 8 | DATA, END_STREAM if end else 0, self.id) + data)
        else:
            self._queue(data)
            if end:
                self.is_ending = True
                return
        if end:
            self._sent_end_stream()

    def send_trailers(self, block: bytes) -> None:
        """Send HPACK-encoded trailers after any queued body data, ending the stream."""
        if not self.can_send:
            return
        if self.queued:
            self.trailers = block
            self.is_ending = True
        else:
            self._owner.sender.headers(self.id, block, end=True)
            self._sent_end_stream()

    def respond(self, head: bytes, body: bytes, trailers: bytes) -> None:
        """Send a complete response, in a single write if flow control allows.

        ``head`` and ``trailers`` are HPACK-encoded header blocks.
        """
        size = len(body)
        if not (self.can_send and self._fits(size) and len(head) < _HEAD_BYTES and len(trailers) < FRAME_BYTES):
            self.send_headers(head)
            self.send_data(body)
            self.send_trailers(trailers)
            return
        sender = self._owner.sender
        self.has_answered = True
        self.send_window -= size
        sender.window -= size
        head = sender.encoder.take_updates() + head
        number = self.id
        pack = HEAD.pack
        sender.put(
            b"".join(
                (
                    pack(len(head) << 8 | HEADERS, _END_OF_HEADERS, number),
                    head,
                    pack(size << 8 | DATA, 0, number),
                    body,
                    pack(len(trailers) << 8 | HEADERS, _LAST_HEADERS, number),
                    trailers,
                )
            )
        )
        self._sent_end_stream()

    def reset(self, code: int = ErrorCode.CANCEL) -> None:
        """Reset the stream, discarding buffered output."""
        self._owner.reset(self, code)

    def consumed(self, size: int) -> None:
        """Replenish the flow control window after ``size`` bytes have been consumed."""
        size = min(size, self.held_bytes)
        if not size:
            return
        self.held_bytes -= size
        self._owner.credit(size)
        if self.is_remote_open:
            self._unreturned += size
            if self._unreturned >= self._owner.half_window:
                self.recv_window += self._unreturned
                self._owner.sender.put(window_update(self.id, self._unreturned))
                self._unreturned = 0

    def release(self) -> None:
        """Report that the handler has ended, so the stream stops counting towards the concurrency limit. Idempotent."""
        if self.is_held:
            self.is_held = False
            self.sink = NOBODY  # stream and sink hold each other: without this, memory waits for the garbage collector
            self.consumed(self.held_bytes)
            self._owner.released(self)

    def drop_queue(self) -> None:
        """Discard the stream's queued body data and trailers."""
        self._owner.sender.waiting -= self.queued
        self.queue = None
        self.queued = 0
        self.trailers = None

    def finish_queue(self) -> None:
        super().finish_queue()
        self._sent_end_stream()

    def _fits(self, size: int) -> bool:
        sender = self._owner.sender
        return (
            not self.queued
            and size <= FRAME_BYTES
            and size <= self.send_window
            and size <= sender.window
            and sender.is_roomy
        ) or not (size or self.queued)

    def _queue(self, data: bytes) -> None:
        if not data:
            return
        if self.queue is None:
            self.queue = deque()
        self.queue.append(data)
        self.queued += len(data)
        self._owner.sender.waiting += len(data)
        self._owner.sender.ready(self)

    def _sent_end_stream(self) -> None:
        self.is_ending = True
        self.state |= HALF_CLOSED_LOCAL
        if self.is_watched:
            self._owner.sender.drained(self)
        self._owner.ended_here(self)
