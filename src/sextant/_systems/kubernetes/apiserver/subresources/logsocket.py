"""Streams a log over a WebSocket. Upstream counterpart: ``wsstream.Reader``."""

import base64

from sextant._shared.wire.http.messages import Request, Response, WebSocket, WebSocketResponse

BINARY, BASE64 = "binary.k8s.io", "base64.binary.k8s.io"
_PIECE_BYTES = 32 * 1024


def as_websocket(request: Request, reply: Response) -> WebSocketResponse:
    """Stream the reply's body over a WebSocket, using the first subprotocol that both sides support."""
    protocol = next(
        (
            websocket_protocol
            for websocket_protocol in request.websocket_protocols
            if websocket_protocol in (BINARY, BASE64)
        ),
        "",
    )

    async def send(socket: WebSocket) -> None:
        if isinstance(reply.body, bytes):
            await _send(socket, protocol, reply.body)
        else:
            async for piece in reply.body:
                await _send(socket, protocol, piece)
        await socket.close()

    return WebSocketResponse(send, subprotocol=protocol)


async def _send(socket: WebSocket, protocol: str, data: bytes) -> None:
    for at in range(0, len(data), _PIECE_BYTES):
        piece = data[at : at + _PIECE_BYTES]
        await socket.send(base64.b64encode(piece).decode() if protocol == BASE64 else piece)
