"""A transport that fails over between equivalent servers."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence

from sextant._shared.wire.http.messages import (
    ClientResponse,
    ClientStream,
    Headers,
    RawStream,
    Transport,
    TransportError,
    WebSocket,
)

type Pairs = Iterable[tuple[str, str]]


class FailoverTransport:
    """A ``messages.Transport`` that fails over between others, such as one ``HttpClient`` per API server.

    The first reachable one is used until it becomes unreachable. A request that may have reached a server is never
    resent; the caller decides, using ``TransportError.sent``.
    """

    def __init__(self, transports: Sequence[Transport]) -> None:
        if not transports:
            raise ValueError("want at least one transport")
        self._transports = list(transports)
        self._current = 0

    async def request(
        self, method: str, target: str, *, headers: Pairs = (), body: bytes = b"", timeout_seconds: float | None = None
    ) -> ClientResponse:
        async with asyncio.timeout(timeout_seconds):
            return await self._ask(lambda server: server.request(method, target, headers=headers, body=body))

    async def stream(
        self, method: str, target: str, *, headers: Pairs = (), body: bytes = b"", timeout_seconds: float | None = None
    ) -> ClientStream:
        async with asyncio.timeout(timeout_seconds):
            return await self._ask(lambda server: server.stream(method, target, headers=headers, body=body))

    async def websocket(self, target: str, *, subprotocols: Iterable[str] = (), headers: Pairs = ()) -> WebSocket:
        return await self._ask(lambda server: server.websocket(target, subprotocols=subprotocols, headers=headers))

    async def upgrade(self, method: str, target: str, *, headers: Pairs = ()) -> tuple[Headers, RawStream]:
        return await self._ask(lambda server: server.upgrade(method, target, headers=headers))

    async def close(self) -> None:
        """Close all underlying transports."""
        await asyncio.gather(*(server.close() for server in self._transports))

    async def _ask[T](self, ask: Callable[[Transport], Awaitable[T]]) -> T:
        """Call ``ask`` with the last used transport and return its result.

        If the request could not be sent, the other transports are tried in turn.
        """
        count = len(self._transports)
        numbers = [(self._current + step) % count for step in range(count)]
        for number in numbers:
            try:
                answer = await ask(self._transports[number])
            except TransportError as error:
                if error.sent or number == numbers[-1]:
                    raise
            else:
                self._current = number
                return answer
        raise AssertionError("the last server's failure is raised")
