"""In-memory streams for the in-process transport: a streaming response body and a duplex pipe."""

import asyncio
import logging
from collections import deque
from collections.abc import Callable

from sextant._shared.wire.http.messages import SharedChunk, TransportError

PIPE_BYTES = 256 * 1024


class Signal:
    """A broadcast notification that wakes all current waiters."""

    def __init__(self) -> None:
        self._waiters: set[asyncio.Future[None]] = set()

    def notify(self) -> None:
        for waiter in self._waiters:
            if not waiter.done():
                waiter.set_result(None)

    async def wait(self) -> None:
        waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiters.add(waiter)
        try:
            await waiter
        finally:
            self._waiters.discard(waiter)


class MemoryBodyStream:
    """A ``messages.BodyStream`` whose peer reads in the same process; a slow reader is treated as over a socket."""

    def __init__(self, pending_limit: int, logger: logging.Logger) -> None:
        self._limit = pending_limit
        self._logger = logger
        self._pieces: deque[bytes] = deque()
        self._pending = 0
        self._is_closed = False
        self._is_aborted = False
        self._has_ended = False
        self._changed = Signal()
        self._callbacks: list[Callable[[], None]] = []

    @property
    def pending(self) -> int:
        return self._pending

    @property
    def is_closed(self) -> bool:
        return self._is_closed

    def write(self, data: bytes) -> None:
        if not data or self._is_closed:
            return
        if self._pending > self._limit:
            self.abort()
            return
        self._pieces.append(data)
        self._pending += len(data)
        self._changed.notify()

    def write_shared(self, chunk: SharedChunk) -> None:
        self.write(chunk.payload)

    async def drain(self) -> None:
        while self._pending > PIPE_BYTES and not self._has_ended:
            await self._changed.wait()

    def close(self) -> None:
        self._is_closed = True
        self._changed.notify()
        if not self._pending:
            self.end()

    def abort(self) -> None:
        if not self._has_ended:
            self._is_aborted = True
            self.end()

    def on_closed(self, callback: Callable[[], None]) -> None:
        if self._has_ended:
            self._run(callback)
        else:
            self._callbacks.append(callback)

    async def read(self) -> bytes:
        """Wait for written data and return at least one byte, or ``b""`` at the end of the body."""
        while not self._pieces:
            if self._is_aborted:
                raise TransportError("the stream was aborted", sent=True)
            if self._is_closed:
                return b""
            await self._changed.wait()
        data = self._pieces[0] if len(self._pieces) == 1 else b"".join(self._pieces)
        self._pieces.clear()
        self._pending = 0
        self._changed.notify()
        if self._is_closed:
            self.end()
        return data

    def end(self) -> None:
        """Notify the writer that the stream has ended, either fully read or because the reader is gone."""
        if self._has_ended:
            return
        self._is_closed = True
        self._has_ended = True
        self._pieces.clear()
        self._pending = 0
        self._changed.notify()
        callbacks, self._callbacks = self._callbacks, []
        for callback in callbacks:
            self._run(callback)

    def _run(self, callback: Callable[[], None]) -> None:
        try:
            callback()
        except Exception:
            self._logger.exception("a stream's on_closed callback failed")


class _Pipe:
    """One direction of an in-memory duplex stream."""

    def __init__(self) -> None:
        self.buffer = bytearray()
        self.is_closed = False
        self.is_broken = False
        self.changed = Signal()

    def close(self) -> None:
        self.is_closed = True
        self.changed.notify()

    def break_off(self) -> None:
        self.is_broken = True
        self.changed.notify()


class MemoryRawStream:
    """One end of a ``messages.RawStream`` pair."""

    def __init__(self, incoming: _Pipe, outgoing: _Pipe) -> None:
        self._incoming = incoming
        self._outgoing = outgoing

    async def read(self, limit: int = 65536) -> bytes:
        pipe = self._incoming
        while not pipe.buffer:
            if pipe.is_closed or pipe.is_broken:
                return b""
            await pipe.changed.wait()
        data = bytes(pipe.buffer[:limit])
        del pipe.buffer[:limit]
        pipe.changed.notify()
        return data

    async def write(self, data: bytes) -> None:
        pipe = self._outgoing
        self._check(pipe)
        pipe.buffer += data
        pipe.changed.notify()
        while len(pipe.buffer) > PIPE_BYTES:
            await pipe.changed.wait()
            self._check(pipe)

    async def close(self) -> None:
        self._outgoing.close()
        self._incoming.break_off()

    def _check(self, pipe: _Pipe) -> None:
        if pipe.is_closed or pipe.is_broken:
            raise ConnectionResetError("the peer has closed the connection")


def raw_pair() -> tuple[MemoryRawStream, MemoryRawStream]:
    """Create an in-memory duplex stream and return its two ends, like ``socketpair``."""
    there, back = _Pipe(), _Pipe()
    return MemoryRawStream(back, there), MemoryRawStream(there, back)
