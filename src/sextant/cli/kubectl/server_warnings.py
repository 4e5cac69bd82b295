"""A transport that shows the server's Warning headers on stderr, each text once."""

import re
from collections.abc import Iterable

from sextant.cli.output import show
from sextant.wire.http.messages import ClientResponse, ClientStream, Headers, RawStream, Transport, WebSocket

_WARNING = re.compile(r'299 \S+ "((?:[^"\\]|\\.)*)"')

Pairs = Iterable[tuple[str, str]]


class WarningTransport:
    """A transport wrapper that prints the Warning headers of responses."""

    def __init__(self, inner: Transport) -> None:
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
                    show(f"Warning: {text}", err=True)
