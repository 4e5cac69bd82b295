"""Translation between the WebSocket subprotocols for exec and attach and the one that the runtime speaks.

Each message starts with its channel: a byte, or a digit followed by base64. Old versions send plain text on the error
channel, newer ones a Status. Upstream counterpart: ``k8s.io/kubelet/pkg/cri/streaming/remotecommand/websocket.go``.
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
class Subprotocol:
    """The message encoding of one WebSocket subprotocol; "" if the client requested none."""

    protocol: str

    @property
    def runtime_protocol(self) -> str:
        """The WebSocket subprotocol to use towards the runtime: v5 if the client speaks v5, else v4."""
        return V5 if self.protocol == V5 else V4

    def to_client(self, message: bytes | str) -> bytes | str | None:
        """Translate a runtime message for the client; None if the client's protocol does not support it."""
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
        """Translate a client message for the runtime. A malformed one becomes an empty message, which is ignored."""
        if self.protocol not in (V4_BASE64, V1_BASE64):
            return message.encode() if isinstance(message, str) else message
        data = message.encode() if isinstance(message, str) else message
        try:
            return bytes([int(data[:1])]) + base64.b64decode(data[1:], validate=True)
        except ValueError, binascii.Error:
            return b""


def _failure(status: bytes) -> bytes:
    """Return a Status's error message, empty on success."""
    try:
        document = orjson.loads(status)
    except orjson.JSONDecodeError:
        return status
    if not isinstance(document, dict) or document.get("status") == "Success":
        return b""
    return str(document.get("message") or "").encode()
