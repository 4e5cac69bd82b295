"""A connection's write buffer: coalesces small writes, slices large ones and applies backpressure."""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Final

from sextant._shared.foundation.platform.sockets import unsent_bytes

SLICE_BYTES: Final = 256 * 1024
HIGH_WATER: Final = 256 * 1024
LOW_WATER: Final = 64 * 1024
STALL_BYTES: Final = 1024
"""A peer that accepts fewer bytes than this within the stall timeout is stalled."""
TURN_BYTES: Final = 1024 * 1024
"""The maximum bytes written to one peer before yielding to other connections."""

type Callback = Callable[[], None]


class WriteBuffer:
    """The write buffer of one connection.

    ``write`` only queues; ``flush`` writes as much as the peer accepts, without copying large bodies. Data waits here
    rather than in the transport, so an abort frees it at once and ``pending`` is accurate.
    """

    __slots__ = (
        "_flushed",
        "_handed",
        "_in_kernel",
        "_is_paused",
        "_loop",
        "_pieces",
        "_progress_at",
        "_transport",
        "_waiter",
        "is_dirty",
        "is_lost",
        "on_empty",
        "queued",
    )

    def __init__(self, transport: asyncio.Transport, loop: asyncio.AbstractEventLoop) -> None:
        transport.set_write_buffer_limits(high=HIGH_WATER, low=LOW_WATER)
        self._transport = transport
        self._loop = loop
        self._pieces: deque[bytes | memoryview] = deque()
        self._is_paused = False
        self._waiter: asyncio.Future[None] | None = None
        self._handed = 0
        self._flushed = 0
        self._in_kernel = 0
        self._progress_at = 0.0
        self.queued = 0
        self.is_lost = False
        self.is_dirty = False
        """Whether a ``flush`` is scheduled for this loop iteration."""
        self.on_empty: Callback | None = None
        """Called once, when the queue is empty and the transport accepts more data."""

    @property
    def pending(self) -> int:
        """The buffered bytes that have not been written to the socket yet."""
        return self.queued if self.is_lost else self.queued + self._transport.get_write_buffer_size()

    @property
    def is_clear(self) -> bool:
        return not self.queued and not self._is_paused

    @property
    def is_behind(self) -> bool:
        """Whether writers should wait for ``drain`` before writing more."""
        return self._is_paused or self.queued > SLICE_BYTES

    def write(self, data: bytes) -> None:
        if data and not self.is_lost:
            self._pieces.append(data)
            self.queued += len(data)

    def flush(self) -> None:
        if len(self._pieces) == 1 and self.queued <= SLICE_BYTES and not self._is_paused:  # one reply, the usual case
            self._handed += self.queued
            self.queued = 0
            self._transport.write(self._pieces.pop())
            if self._waiter is None and self.on_empty is None:
                return
        turn = TURN_BYTES
        while self._pieces and not self._is_paused and not self.is_lost:
            if turn <= 0:
                self._loop.call_soon(self.flush)
                return
            batch = self._take()
            turn -= len(batch)
            self.queued -= len(batch)
            self._handed += len(batch)
            self._transport.write(batch)
        if self.is_clear:
            self._wake()

    @property
    def is_paused(self) -> bool:
        return self._is_paused

    def pause(self) -> None:
        self._is_paused = True

    def resume(self) -> None:
        self._is_paused = False
        self.flush()

    def lose(self) -> None:
        """Discard all buffered output after the connection is lost."""
        self.is_lost = True
        self._pieces.clear()
        self.queued = 0
        self.on_empty = None
        self._wake()

    async def drain(self) -> None:
        """Wait until the queue is empty and the transport accepts more data, or the connection is lost."""
        self.flush()
        while not self.is_clear and not self.is_lost:
            if self._waiter is None:
                self._waiter = self._loop.create_future()
            await asyncio.shield(self._waiter)

    def is_stalled(self, now: float, seconds: float) -> bool:
        """Whether output has been pending for ``seconds`` while the peer read almost nothing. Called periodically."""
        flushed = self._handed - (0 if self.is_lost else self._transport.get_write_buffer_size())
        in_kernel = self._unsent_in_kernel() if self.pending else 0
        progress = max(flushed - self._flushed, self._in_kernel - in_kernel)
        if progress >= STALL_BYTES or not self.pending:
            self._in_kernel = in_kernel
            self._flushed = flushed
            self._progress_at = now
        return now - self._progress_at >= seconds

    def _unsent_in_kernel(self) -> int:
        """Return the output that waits in the socket's send buffer.

        Linux asks for more only when a third of that buffer is free, which can be over 1 MB. Until then, a slow
        reader's progress shows only here.
        """
        sock = self._transport.get_extra_info("socket")
        return 0 if sock is None else unsent_bytes(sock.fileno())

    def note_time(self, now: float) -> None:
        """Reset the stall timer to ``now``, a time at which no output is pending."""
        self._progress_at = now

    def _take(self) -> bytes | memoryview:
        """Dequeue the next slice to write. Small pieces are joined; a large one is sliced without copying."""
        first = self._pieces.popleft()
        if len(first) > SLICE_BYTES:
            view = memoryview(first)
            self._pieces.appendleft(view[SLICE_BYTES:])
            return view[:SLICE_BYTES]
        size = len(first)
        batch = [first]
        while self._pieces and size + len(self._pieces[0]) <= SLICE_BYTES:
            batch.append(self._pieces.popleft())
            size += len(batch[-1])
        return first if len(batch) == 1 else b"".join(batch)

    def _wake(self) -> None:
        if self._waiter is not None:
            if not self._waiter.done():
                self._waiter.set_result(None)
            self._waiter = None
        if self.on_empty is not None and not self.is_lost:
            callback, self.on_empty = self.on_empty, None
            callback()
