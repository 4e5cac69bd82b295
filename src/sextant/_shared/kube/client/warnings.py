"""A transport that reports the server's Warning headers."""

import re
from collections.abc import Callable, Iterable

from sextant._shared.foundation.reporting import report_progress
from sextant._shared.foundation.terminal import escape_terminal
from sextant._shared.wire.http.messages import ClientResponse, ClientStream, Headers, RawStream, Transport, WebSocket

_WARNING = re.compile(r'299 \S+ "((?:[^"\\]|\\.)*)"')

Pairs = Iterable[tuple[str, str]]


class WarningReporter:
    """A transport wrapper that passes the text of each Warning header to ``warn``, once."""

    def __init__(self, inner: Transport, warn: Callable[[str], None]) -> None:
        self._warn = warn
        self._inner = inner
        self._told: set[str] = set()

    async def request(
        self, method: str, target: str, *, headers: Pairs = (), body: bytes = b"", timeout_seconds: float | None = None
    ) -> ClientResponse:
        response = await self._inner.request(
            method, target, headers=headers, body=body, timeout_seconds=timeout_seconds
        )
        self._tell(response.headers)
        return response

    async def stream(
        self, method: str, target: str, *, headers: Pairs = (), body: bytes = b"", timeout_seconds: float | None = None
    ) -> ClientStream:
        stream = await self._inner.stream(method, target, headers=headers, body=body, timeout_seconds=timeout_seconds)
        self._tell(stream.headers)
        return stream

    async def websocket(self, target: str, *, subprotocols: Iterable[str] = (), headers: Pairs = ()) -> WebSocket:
        return await self._inner.websocket(target, subprotocols=subprotocols, headers=headers)

    async def upgrade(self, method: str, target: str, *, headers: Pairs = ()) -> tuple[Headers, RawStream]:
        return await self._inner.upgrade(method, target, headers=headers)

    async def close(self) -> None:
        await self._inner.close()

    def _tell(self, headers: Headers) -> None:
        for value in headers.get_all("warning"):
            for quoted in _WARNING.findall(value):
                text = re.sub(r"\\(.)", r"\1", quoted)
                if text not in self._told:
                    self._told.add(text)
                    self._warn(text)


def print_warning(text: str) -> None:
    """Print a server's warning as kubectl does."""
    report_progress(escape_terminal(f"Warning: {text}"))
