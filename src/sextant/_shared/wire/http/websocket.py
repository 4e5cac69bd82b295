"""A WebSocket over any raw stream: the same class on the server, the client and in-process."""

import asyncio
import contextlib
from collections import deque

from sextant._shared.wire.http.messages import RawStream
from sextant._shared.wire.http.raw import is_being_cancelled
from sextant._shared.wire.http.ws import Closed, WebSocketCore

CLOSE_SECONDS = 2.0
GOODBYE_SECONDS = 0.2


class WebSocketStream:
    """A ``messages.WebSocket``. One task may receive while others send.

    Pings are answered while someone receives. After the peer's close, or a broken connection, ``receive`` gives None
    and ``send`` raises ConnectionResetError.
    """

    def __init__(
        self,
        raw: RawStream,
        core: WebSocketCore,
        subprotocol: str,
        patience_seconds: float = 0.0,
        *,
        answers_close: bool = True,
    ) -> None:
        self._patience_seconds = patience_seconds
        self._answers_close = answers_close
        self._raw = raw
        self._core = core
        self._subprotocol = subprotocol
        self._messages: deque[bytes | str] = deque()
        self._closed: Closed | None = None
        self._receiving = asyncio.Lock()

    @property
    def subprotocol(self) -> str:
        return self._subprotocol

    @property
    def close_code(self) -> int | None:
        """The peer's RFC 6455 close code, 1006 for a lost connection, or None if the peer has not closed."""
        return None if self._closed is None else self._closed.code

    async def receive(self) -> bytes | str | None:
        async with self._receiving:
            while not self._messages:
                if self._closed is not None:
                    return None
                await self._read()
            return self._messages.popleft()

    async def send(self, message: bytes | str) -> None:
        if self._closed is not None or not self._core.may_send:
            raise ConnectionResetError("the WebSocket is closed")
        await self._raw.write(self._core.send(message))

    async def close(self, code: int = 1000, reason: str = "") -> None:
        """Send a close frame, wait for the peer's, and close the connection. Idempotent.

        The peer's frame proves that it has read everything. Without ``patience_seconds``, the wait is brief.
        """
        try:
            frame = self._core.close(code, reason)
            if frame:
                await self._raw.write(frame)
            if not self._answers_close:
                with contextlib.suppress(TimeoutError):
                    await self._await_close()
            if self._answers_close:  # its first frame, such as a ping, may have come just now
                await self._await_close()
        except ConnectionError, TimeoutError:
            pass  # a peer that is gone or mute cannot say goodbye
        finally:
            await self._raw.close()

    def _seconds_to_answer(self) -> float:
        """Return how long the peer has for its close frame.

        A peer that has never sent a frame may not speak WebSocket, and wait for the connection's end, as curl with
        upgrade headers does. The connection still stays open until all output is sent.
        """
        if not self._answers_close or is_being_cancelled():
            return CLOSE_SECONDS
        return max(CLOSE_SECONDS, self._patience_seconds)

    async def say_close(self, code: int, reason: str) -> None:
        """Send a close frame without waiting for the peer's."""
        try:
            async with asyncio.timeout(GOODBYE_SECONDS):
                frame = self._core.close(code, reason)
                if frame:
                    await self._raw.write(frame)
        except ConnectionError, TimeoutError:
            pass  # nobody there to hear it

    async def _await_close(self) -> None:
        async with asyncio.timeout(self._seconds_to_answer()), self._receiving:
            while self._closed is None:
                await self._read()
                self._messages.clear()

    async def _read(self) -> None:
        try:
            data = await self._raw.read()
        except ConnectionError:
            data = b""
        if not data:
            self._closed = Closed(1006, "")
            return
        self._answers_close = True
        events, reply = self._core.receive(data)
        for event in events:
            if isinstance(event, Closed):
                self._closed = event
            else:
                self._messages.append(event)
        if reply:
            with contextlib.suppress(ConnectionError):  # the peer has closed, but more of its messages may be unread
                await self._raw.write(reply)
