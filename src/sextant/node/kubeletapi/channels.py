"""The forms in which clients speak exec and attach over a WebSocket, and the one in which the runtime does.

Each message begins with its channel: a byte, or a digit before base64 text. The oldest forms have plain text on the error channel
where later ones have a Status. Upstream counterpart: ``k8s.io/kubelet/pkg/cri/streaming/remotecommand/websocket.go``.
"""

import base64
import binascii
from dataclasses import dataclass

import orjson

V5, V4 = "v5.channel.k8s.io", "v4.channel.k8s.io"
V4_BASE64 = "v4.base64.channel.k8s.io"
V1, V1_BASE64 = "channel.k8s.io", "base64.channel.k8s.io"
CHANNEL_PROTOCOLS = (V5, V4, V4_BASE64, V1, V1_BASE64)
ERROR = 3


@dataclass(frozen=True, slots=True)
class Dialect:
    """How one subprotocol writes messages; "" is a client that named none."""

    protocol: str

    @property
    def runtime_protocol(self) -> str:
        """What to speak to the runtime for such a client."""
        return V5 if self.protocol == V5 else V4

    def to_client(self, message: bytes | str) -> bytes | str | None:
        """A message of the runtime as the client reads it, None for one that it does not know."""
        data = message.encode() if isinstance(message, str) else message
        if data[:1] == bytes([ERROR]) and self.protocol in (V1, V1_BASE64, ""):
            text = _failure(data[1:])
            if not text:
                return None
            data = data[:1] + text
        if self.protocol in (V4_BASE64, V1_BASE64):
            return f"{data[0]}{base64.b64encode(data[1:]).decode()}" if data else ""
        return data

    def to_runtime(self, message: bytes | str) -> bytes:
        """A client's message as the runtime reads it; one that is damaged becomes empty, which means nothing."""
        if self.protocol not in (V4_BASE64, V1_BASE64):
            return message.encode() if isinstance(message, str) else message
        data = message.encode() if isinstance(message, str) else message
        try:
            return bytes([int(data[:1])]) + base64.b64decode(data[1:], validate=True)
        except (ValueError, binascii.Error):
            return b""


def _failure(status: bytes) -> bytes:
    """What a Status says went wrong, empty for success."""
    try:
        document = orjson.loads(status)
    except orjson.JSONDecodeError:
        return status
    if not isinstance(document, dict) or document.get("status") == "Success":
        return b""
    return str(document.get("message") or "").encode()
