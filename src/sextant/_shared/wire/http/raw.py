"""The raw duplex stream after an upgrade, for both sides of a connection.

If one side closes while the other still writes, the kernel resets the connection, which can lose the last output in two
places. The closing side's kernel drops what it has not sent: so ``close`` can wait until all is sent. The other side's
transport stops reading at its first failed write: so what has arrived by then is read from the socket directly.
"""

import asyncio
import contextlib
import sys
from collections.abc import Callable

from sextant._shared.foundation.platform.sockets import read_remaining, unsent_bytes
from sextant._shared.wire.http.outbound import WriteBuffer

READ_AHEAD_BYTES = 256 * 1024
_POLL_SECONDS = 0.05


def is_being_cancelled() -> bool:
    """Whether the current task is cleaning up after a cancellation, and so must not wait long."""
    task = asyncio.current_task()
    return task is not None and task.cancelling() > 0


class RawConnection(asyncio.Protocol):
    """A ``messages.RawStream`` over an upgraded connection.

    The peer's half-close ends only ``read`` (TLS has no half-close). ``write`` blocks while the peer does not read.
    """

    def __init__(
        self,
        transport: asyncio.Transport,
        outbound: WriteBuffer,
        early: bytes,
        on_lost: Callable[[Exception | None], None],
    ) -> None:
        self._transport = transport
        self._outbound = outbound
        self._buffer = bytearray(early)
        self._on_lost = on_lost
        self.patience_seconds = 0.0
        """How long ``close`` waits for the peer to take the output."""
        self._is_discarding = False
        self._ended = False
        self._error: Exception | None = None
        self._reader: asyncio.Future[None] | None = None
        # Asked for now: asyncio's TLS transport forgets it when it is closed, which may be before the peer's end
        # arrives.
        self._is_plain = transport.get_extra_info("ssl_object") is None
        transport.set_protocol(self)
        transport.resume_reading()

    @property
    def is_lost(self) -> bool:
        return self._outbound.is_lost

    async def read(self, limit: int = 65536) -> bytes:
        while not self._buffer:
            if self._error is not None:
                raise ConnectionResetError(str(self._error)) from self._error
            if self._ended:
                return b""
            await self._wait()
        data = bytes(self._buffer[:limit])
        del self._buffer[:limit]
        if len(self._buffer) < READ_AHEAD_BYTES and not self._ended:
            self._transport.resume_reading()
        return data

    async def write(self, data: bytes) -> None:
        if self._outbound.is_lost or self._transport.is_closing():
            raise ConnectionResetError("the peer has closed the connection")
        self._outbound.write(data)
        await self._outbound.drain()
        if self._outbound.is_lost:
            raise ConnectionResetError("the peer has closed the connection")

    def fileno(self) -> int:
        """Return the socket's descriptor, or -1 once it is closing."""
        return -1 if self._transport.is_closing() else self._descriptor()

    async def write_eof(self) -> None:
        """Flush the written data and half-close the connection, which must be without TLS."""
        await self._outbound.drain()
        if not self._transport.is_closing():
            self._transport.write_eof()

    async def close(self) -> None:
        """Flush the written data and close the connection."""
        if self.patience_seconds and not self._ended and not is_being_cancelled():
            await self._linger()
        if not self._outbound.is_lost:
            await self._outbound.drain()
            if not self._transport.is_closing():  # see ClientConnection.close
                self._transport.close()

    async def _linger(self) -> None:
        """Discard input until all output has left this machine's buffers, or the peer has stopped sending."""
        self._is_discarding = True
        self._transport.resume_reading()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self.patience_seconds):
                while self._has_output_at_risk():  # noqa: ASYNC110 - the kernel has no event for it
                    await asyncio.sleep(_POLL_SECONDS)  # noqa: TID251 - sockets run in real time

    def _has_output_at_risk(self) -> bool:
        if self._ended or self._transport.is_closing():
            return False
        return bool(self._outbound.pending or unsent_bytes(self._descriptor()))

    def _descriptor(self) -> int:
        sock = self._transport.get_extra_info("socket")
        return -1 if sock is None else int(sock.fileno())

    def abort(self) -> None:
        self._transport.abort()

    def data_received(self, data: bytes) -> None:
        if self._is_discarding:
            return
        if sys.platform == "win32":
            data = bytes(data)  # after a pause, the proactor loop passes a bytearray
        self._buffer += data
        if len(self._buffer) >= READ_AHEAD_BYTES:
            self._transport.pause_reading()
        self._wake()

    def eof_received(self) -> bool:
        self._ended = True
        self._wake()
        return self._is_plain

    def connection_lost(self, exc: Exception | None) -> None:
        if isinstance(exc, ConnectionError) and self._is_plain:
            self._buffer += read_remaining(self._descriptor())
        self._ended = True
        self._error = exc
        self._outbound.lose()
        self._wake()
        self._on_lost(exc)

    def pause_writing(self) -> None:
        self._outbound.pause()

    def resume_writing(self) -> None:
        self._outbound.resume()

    async def _wait(self) -> None:
        if self._reader is not None:
            raise RuntimeError("read() is already waiting in another task")
        self._reader = asyncio.get_running_loop().create_future()
        try:
            await self._reader
        finally:
            self._reader = None

    def _wake(self) -> None:
        if self._reader is not None and not self._reader.done():
            self._reader.set_result(None)
