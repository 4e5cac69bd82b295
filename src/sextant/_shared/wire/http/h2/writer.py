"""The HTTP/2 write scheduler: control frames first, then bodies round-robin, within the flow control windows."""

from collections import deque
from collections.abc import Callable
from typing import Any, Final

from sextant._shared.wire.http.h2 import frames
from sextant._shared.wire.http.h2.frames import DATA, DEFAULT_WINDOW, END_STREAM, FRAME_BYTES, HEAD
from sextant._shared.wire.http.hpack import Encoder

LOW_WATER: Final = 64 * 1024
"""The low-water mark: a stream with at most this many queued bytes counts as drained."""
QUANTUM: Final = 2 * FRAME_BYTES
"""The round-robin quantum: the most bytes that one stream sends before the next stream is served."""
ROOM_BYTES: Final = 64 * 1024
"""The output buffered for the transport beyond which body data is queued per stream."""

type Chunk = bytes | memoryview


def _nobody_listens() -> None:
    """The no-op wake-up callback of a connection without a transport."""


class SendQueue:
    """A stream's send state: its flow control window and the data queued for it."""

    __slots__ = (
        "id",
        "is_ending",
        "is_ready",
        "is_watched",
        "queue",
        "queued",
        "send_window",
        "sent",
        "sink",
        "trailers",
    )

    def __init__(self, stream_id: int, send_window: int) -> None:
        self.id = stream_id
        self.sink: Any = None
        self.send_window = send_window
        self.queue: deque[bytes | memoryview] | None = None
        self.queued = 0
        self.sent = 0
        """Bytes sent from the queue, used to detect a stalled stream."""
        self.trailers: bytes | None = None
        self.is_ending = False
        """Nothing may be added: END_STREAM is queued or sent, or the stream was reset."""
        self.is_ready = False
        """Whether the stream is in the sender's round-robin queue."""
        self.is_watched = False

    def finish_queue(self) -> None:
        """Clear the queue after its last byte and END_STREAM have been sent."""
        self.queue = None


class Sender:
    """The send side of an HTTP/2 connection, which schedules outgoing frames under flow control.

    ``take`` returns the frames that can be sent now. ``wake`` is called whenever new output is available.
    """

    __slots__ = (
        "_drained",
        "_out",
        "_out_bytes",
        "_ring",
        "encoder",
        "initial_window",
        "unsent_answers",
        "uses",
        "waiting",
        "wake",
        "window",
    )

    def __init__(self) -> None:
        self._out: list[Chunk] = []
        self._out_bytes = 0
        self._ring: deque[SendQueue] | None = None
        self._drained: list[SendQueue] = []
        self.encoder = Encoder()
        self.window = DEFAULT_WINDOW
        self.initial_window = DEFAULT_WINDOW
        self.unsent_answers = 0
        self.waiting = 0
        """The body bytes queued in streams, waiting for their round-robin turn or for flow control."""
        self.uses = 0
        """The number of HEADERS and DATA frames sent, which entitles the peer to PINGs and WINDOW_UPDATEs."""
        self.wake: Callable[[], None] = _nobody_listens

    @property
    def is_roomy(self) -> bool:
        """Whether body data may bypass the queues because no stream is waiting."""
        return self._out_bytes < ROOM_BYTES and not self._ring

    @property
    def has_output(self) -> bool:
        return bool(self._out) or (bool(self._ring) and self.window > 0)

    @property
    def queued(self) -> int:
        """The buffered bytes, excluding body data that is blocked by flow control."""
        return self._out_bytes + sum(stream.queued for stream in self._ring or ())

    def put(self, data: bytes) -> None:
        """Queue complete encoded frames, to be sent before any queued body data."""
        self._out.append(data)
        self._out_bytes += len(data)
        self.uses += 1
        self.wake()

    def answer(self, data: bytes) -> None:
        """Queue a control frame in response to the peer. It counts against a limit until the transport takes it."""
        self._out.append(data)
        self._out_bytes += len(data)
        self.unsent_answers += 1
        self.wake()

    def headers(self, stream_id: int, block: bytes, *, end: bool) -> None:
        """Queue a header block for a stream. ``end`` sets END_STREAM.

        The block must have just been encoded by ``encoder``, or not use the HPACK dynamic table, because the peer must
        decode blocks in the order in which they were encoded.
        """
        self.put(frames.headers(stream_id, self.encoder.take_updates() + block, end=end))

    def ready(self, stream: SendQueue) -> None:
        """Add a stream with queued data to the round-robin queue."""
        if stream.is_ready or not stream.queued or stream.send_window <= 0:
            return
        stream.is_ready = True
        if self._ring is None:
            self._ring = deque()
        self._ring.append(stream)
        self.wake()

    def drained(self, stream: SendQueue) -> None:
        stream.is_watched = False
        self._drained.append(stream)

    def take_drained(self) -> list[SendQueue]:
        drained, self._drained = self._drained, []
        return drained

    def take(self, limit: int) -> list[Chunk]:
        """Return the frames that can be sent now, in order, with at most ``limit`` bytes of body data."""
        chunks, size = self._out, self._out_bytes
        self._out, self._out_bytes, self.unsent_answers = [], 0, 0
        ring = self._ring
        while ring and size < limit and self.window > 0:
            stream = ring.popleft()
            size += self._cut(stream, chunks)
            if stream.queued and stream.send_window > 0:
                ring.append(stream)
            else:
                stream.is_ready = False
        if self._out:  # streams that ended with trailers
            chunks += self._out
            self._out, self._out_bytes = [], 0
        return chunks

    def has_waiting(self) -> bool:
        return bool(self._ring)

    def clear(self) -> None:
        """Discard all queued output."""
        self._out, self._out_bytes, self._ring = [], 0, None

    def _cut(self, stream: SendQueue, chunks: list[Chunk]) -> int:
        """Move up to one quantum of data from a stream's queue to ``chunks``, and return its size."""
        queue = stream.queue
        if not queue:
            return 0
        allowed = min(stream.send_window, self.window, QUANTUM)
        sent = 0
        while queue and sent < allowed:
            piece = queue[0]
            size = min(len(piece), allowed - sent, FRAME_BYTES)
            if size == len(piece):
                queue.popleft()
            else:
                view = memoryview(piece)
                piece, queue[0] = view[:size], view[size:]
            is_last = stream.is_ending and not queue and stream.trailers is None
            chunks.append(HEAD.pack(size << 8 | DATA, END_STREAM if is_last else 0, stream.id))
            chunks.append(piece)
            sent += size
            self.uses += 1
        stream.send_window -= sent
        stream.queued -= sent
        self.waiting -= sent
        stream.sent += sent
        self.window -= sent
        if not queue:
            self._emptied(stream, chunks)
        if stream.is_watched and stream.queued <= LOW_WATER:
            self.drained(stream)
        return sent + len(chunks)

    def _emptied(self, stream: SendQueue, chunks: list[Chunk]) -> None:
        stream.queue = None
        if not stream.is_ending:
            return
        trailers, stream.trailers = stream.trailers, None
        if trailers is not None:
            chunks.append(frames.headers(stream.id, self.encoder.take_updates() + trailers, end=True))
        stream.finish_queue()
