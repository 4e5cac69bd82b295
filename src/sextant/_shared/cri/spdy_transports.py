"""Transports for SPDY streams (exec, attach, port-forward): a raw upgraded connection or a WebSocket."""

from typing import Protocol

from sextant._shared.wire.http.messages import RawStream, Request, WebSocket

COMMAND_PROTOCOL = "v4.channel.k8s.io"
FORWARD_PROTOCOL = "portforward.k8s.io"
TUNNEL_PROTOCOL = f"SPDY/3.1+{FORWARD_PROTOCOL}"
VERSION_HEADER = "x-stream-protocol-version"


def is_spdy(request: Request) -> bool:
    return "spdy/3.1" in request.headers.get("upgrade").lower()


def offered_protocols(request: Request) -> list[str]:
    return [word.strip() for line in request.headers.get_all(VERSION_HEADER) for word in line.split(",")]


def upgrade_headers(*protocols: str) -> list[tuple[str, str]]:
    return [("connection", "Upgrade"), ("upgrade", "SPDY/3.1"), *((VERSION_HEADER, protocol) for protocol in protocols)]


class SpdyTransport(Protocol):
    """A byte transport for SPDY."""

    async def receive(self) -> bytes:
        """Return the next received bytes, or ``b""`` at the end of the stream."""
        ...

    async def send(self, data: bytes) -> None: ...

    async def close(self) -> None: ...


class WebSocketSpdyTransport:
    """A transport that tunnels SPDY through binary WebSocket messages."""

    def __init__(self, socket: WebSocket) -> None:
        self._socket = socket

    async def receive(self) -> bytes:
        # kubectl sends the parts of a frame as messages of their own, empty ones too: those are not the end.
        while (message := await self._socket.receive()) is not None:
            if isinstance(message, bytes) and message:
                return message
        return b""

    async def send(self, data: bytes) -> None:
        await self._socket.send(data)

    async def close(self) -> None:
        await self._socket.close()


class RawSpdyTransport:
    """A transport that carries SPDY directly on an upgraded HTTP connection."""

    def __init__(self, stream: RawStream) -> None:
        self._stream = stream

    async def receive(self) -> bytes:
        try:
            return await self._stream.read()
        except ConnectionError:  # a reset, after all that had arrived
            return b""

    async def send(self, data: bytes) -> None:
        await self._stream.write(data)

    async def close(self) -> None:
        await self._stream.close()
