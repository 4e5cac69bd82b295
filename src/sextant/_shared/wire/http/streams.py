"""Streaming response bodies over HTTP/1.1, written by callbacks without a task per stream."""

from collections.abc import Callable

from sextant._shared.wire.http.chunked import LAST_CHUNK, frame
from sextant._shared.wire.http.messages import SharedChunk
from sextant._shared.wire.http.outbound import WriteBuffer
from sextant._shared.wire.http.state import ServerState


class H1BodyStream:
    """A streaming response body (``messages.BodyStream``) on an HTTP/1.1 connection.

    Writes within one event loop iteration are coalesced. Writing to a stream that has ended does nothing, so one dead
    subscriber cannot break a broadcast loop.
    """

    __slots__ = ("_abort", "_callbacks", "_finish", "_has_ended", "_is_chunked", "_is_closed", "_outbound", "_state")

    def __init__(
        self,
        state: ServerState,
        outbound: WriteBuffer,
        *,
        is_chunked: bool,
        finish: Callable[[], None],
        abort: Callable[[], None],
    ) -> None:
        self._state = state
        self._outbound = outbound
        self._is_chunked = is_chunked
        self._finish = finish
        self._abort = abort
        self._is_closed = False
        self._has_ended = False
        self._callbacks: list[Callable[[], None]] = []

    @property
    def pending(self) -> int:
        return self._outbound.pending

    @property
    def is_closed(self) -> bool:
        return self._is_closed

    def write(self, data: bytes) -> None:
        if data and not self._is_closed:
            self._put(frame(data) if self._is_chunked else data)

    def write_shared(self, chunk: SharedChunk) -> None:
        if chunk.payload and not self._is_closed:
            self._put(chunk.h1 if self._is_chunked else chunk.payload)

    async def drain(self) -> None:
        await self._outbound.drain()

    def close(self) -> None:
        if self._is_closed:
            return
        self._is_closed = True
        if self._is_chunked:
            self._outbound.write(LAST_CHUNK)
        self._outbound.on_empty = self._delivered
        self._state.mark_dirty(self._outbound)

    def abort(self) -> None:
        if not self._has_ended:
            self._is_closed = True
            self._abort()

    def on_closed(self, callback: Callable[[], None]) -> None:
        if self._has_ended:
            self._run(callback)
        else:
            self._callbacks.append(callback)

    def lost(self) -> None:
        """Called by the connection when it is lost, to end the stream."""
        if self._has_ended:
            return
        self._is_closed = True
        self._has_ended = True
        callbacks, self._callbacks = self._callbacks, []
        for callback in callbacks:
            self._run(callback)

    def _put(self, data: bytes) -> None:
        outbound = self._outbound
        if outbound.queued > self._state.limits.stream_pending_bytes:
            self._state.stats.overrun_streams += 1
            self.abort()
            return
        outbound.write(data)
        if not outbound.is_paused:
            self._state.mark_dirty(outbound)

    def _delivered(self) -> None:
        self.lost()
        self._finish()

    def _run(self, callback: Callable[[], None]) -> None:
        try:
            callback()
        except Exception:
            self._state.logger.exception("a stream's on_closed callback failed")
