"""The time in which a streamed list is sent, which is still part of its request.

Upstream's handlers write their replies themselves, so its filters cover that time. Here a handler returns first, and
the filters leave what they hold, such as a seat, to the transfer.
"""

from collections.abc import AsyncGenerator, Callable
from contextlib import ExitStack
from typing import Self

from sextant._shared.foundation.clock import Clock, call_later
from sextant._shared.wire.http.abort import ReplyAbortedError


class Transfer:
    """A reply's body. It ends with its last piece, a failure, the client's leaving or its deadline."""

    def __init__(self, pieces: AsyncGenerator[bytes]) -> None:
        self.has_expired = False
        self._pieces: AsyncGenerator[bytes] | None = pieces
        self._held = ExitStack()

    def at_end(self, callback: Callable[[], object]) -> None:
        self._held.callback(callback)

    def expire_in(self, clock: Clock, seconds: float) -> None:
        """Set the deadline. It frees what is held at once, and the transport breaks off when it asks for more."""
        self.at_end(call_later(clock, seconds, self._expire).cancel)

    def end(self) -> None:
        self._pieces = None
        self._held.close()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> bytes:
        if self.has_expired:
            raise ReplyAbortedError("the reply was not sent within the request's timeout")
        if self._pieces is None:
            raise StopAsyncIteration
        try:
            return await anext(self._pieces)
        except BaseException:
            self.end()
            raise

    async def aclose(self) -> None:
        pieces = self._pieces
        self.end()
        if pieces is not None:
            await pieces.aclose()

    def _expire(self) -> None:
        self.has_expired = True
        self.end()
