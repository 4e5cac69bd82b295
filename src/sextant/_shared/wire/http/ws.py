"""Sans-I/O WebSocket (RFC 6455) on top of wsproto: the opening handshake and the framing.

It delivers whole messages of bounded size, answers pings and tracks the closing handshake. permessage-deflate is never
negotiated.
"""

import base64
import binascii
import hashlib
import os
from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.wire.http.messages import Headers

if TYPE_CHECKING:
    from wsproto import connection
    from wsproto import events as frames
else:
    connection = DeferredModule("wsproto.connection")
    frames = DeferredModule("wsproto.events")

_GUID = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11"


class HandshakeError(Exception):
    """The opening handshake is not acceptable."""

    def __init__(self, message: str, status: int = 400) -> None:
        super().__init__(message)
        self.status = status


def new_key() -> str:
    return base64.b64encode(os.urandom(16)).decode("ascii")


def accept_token(key: str) -> str:
    digest = hashlib.sha1(key.encode("latin-1") + _GUID, usedforsecurity=False).digest()
    return base64.b64encode(digest).decode("ascii")


def check_request(method: str, headers: Headers) -> str:
    """Validate a WebSocket upgrade request and return the ``Sec-WebSocket-Accept`` value.

    Raises:
        HandshakeError: it is not a valid WebSocket handshake.

    """
    key = headers.get("sec-websocket-key")
    if method != "GET":
        raise HandshakeError("a WebSocket handshake is a GET request")
    if headers.get("sec-websocket-version") != "13":
        raise HandshakeError("want Sec-WebSocket-Version: 13", 426)
    try:
        is_valid = len(base64.b64decode(key, validate=True)) == 16
    except binascii.Error, ValueError:
        is_valid = False
    if not is_valid:
        raise HandshakeError("invalid Sec-WebSocket-Key")
    return accept_token(key)


def check_reply(key: str, offered: Sequence[str], headers: Headers) -> str:
    """Validate the ``headers`` of a server's WebSocket handshake response, and return the chosen subprotocol.

    ``key`` is the request's ``Sec-WebSocket-Key``, and ``offered`` the subprotocols that it offered.

    Raises:
        HandshakeError: the response does not match the request.

    """
    if headers.get("sec-websocket-accept") != accept_token(key):
        raise HandshakeError("wrong Sec-WebSocket-Accept")
    if headers.get("sec-websocket-extensions"):
        raise HandshakeError("the server chose an extension that was not offered")
    chosen = headers.get("sec-websocket-protocol")
    if chosen and chosen not in offered:
        raise HandshakeError(f"the server chose subprotocol {chosen!r} that was not offered")
    return chosen


@dataclass(frozen=True, slots=True)
class Closed:
    """The event for a WebSocket that the peer ended, by a close frame or a protocol violation."""

    code: int
    reason: str


class WebSocketCore:
    """The sans-I/O state machine of an open WebSocket. It turns received bytes into messages and replies to send."""

    __slots__ = ("_buffer", "_connection", "_limit")

    def __init__(self, *, is_client: bool, message_limit: int) -> None:
        self._connection = connection.Connection(
            connection.ConnectionType.CLIENT if is_client else connection.ConnectionType.SERVER
        )
        self._limit = message_limit
        self._buffer = bytearray()

    @property
    def may_send(self) -> bool:
        return self._connection.state is connection.ConnectionState.OPEN

    @property
    def is_closed(self) -> bool:
        """Whether both sides have sent a close frame."""
        return self._connection.state is connection.ConnectionState.CLOSED

    def receive(self, data: bytes) -> tuple[list[bytes | str | Closed], bytes]:
        """Consume received bytes.

        Returns the completed messages, and the bytes to send at once (pongs, a close reply).
        """
        events: list[bytes | str | Closed] = []
        replies: list[bytes] = []
        if self._connection.state not in {connection.ConnectionState.OPEN, connection.ConnectionState.LOCAL_CLOSING}:
            return events, b""
        self._connection.receive_data(data)
        for event in self._connection.events():
            if isinstance(event, frames.Message):
                self._collect(event, events)
            elif isinstance(event, frames.Ping):
                if self.may_send:
                    replies.append(self._connection.send(event.response()))
            elif isinstance(event, frames.CloseConnection):
                events.append(Closed(int(event.code), event.reason or ""))
                replies.append(self._answer_close(event))
            if len(self._buffer) > self._limit:
                events.append(Closed(1009, "message too big"))
                replies.append(self.close(1009, f"message is larger than {self._limit} bytes"))
                break
            if events and isinstance(events[-1], Closed):
                break
        return events, b"".join(replies)

    def send(self, message: bytes | str) -> bytes:
        if isinstance(message, str):
            return self._connection.send(frames.TextMessage(data=message))
        return self._connection.send(frames.BytesMessage(data=message))

    def ping(self, payload: bytes = b"") -> bytes:
        return self._connection.send(frames.Ping(payload=payload)) if self.may_send else b""

    def pong(self, payload: bytes = b"") -> bytes:
        return self._connection.send(frames.Pong(payload=payload)) if self.may_send else b""

    def close(self, code: int, reason: str) -> bytes:
        """Return the close frame with the RFC 6455 ``code`` and ``reason``; ``b""`` if one was already sent."""
        if self._connection.state not in {connection.ConnectionState.OPEN, connection.ConnectionState.REMOTE_CLOSING}:
            return b""
        return self._connection.send(frames.CloseConnection(code=code, reason=_fit(reason)))

    def _answer_close(self, event: frames.CloseConnection) -> bytes:
        code = int(event.code)
        return self.close(1000 if code in {1005, 1006} else code, "")

    def _collect(self, event: frames.Message[Any], events: list[bytes | str | Closed]) -> None:
        """Append the fragment ``event`` to the current WebSocket message, and the message to ``events`` once complete.

        Memory use depends on the total size, not the number of fragments.
        """
        is_text = isinstance(event, frames.TextMessage)
        self._buffer += event.data.encode() if is_text else event.data
        if event.message_finished and len(self._buffer) <= self._limit:
            events.append(self._buffer.decode() if is_text else bytes(self._buffer))
            self._buffer.clear()


def _fit(reason: str) -> str:
    """Cut ``reason`` to the 123 bytes a close frame can carry."""
    return reason.encode()[:123].decode(errors="ignore")


__all__ = ["Closed", "HandshakeError", "WebSocketCore"]
