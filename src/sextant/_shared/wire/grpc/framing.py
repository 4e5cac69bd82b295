"""The gRPC wire format, without I/O: message framing, status, timeouts and metadata."""

import base64
import binascii
import re
import struct
from collections.abc import Iterable
from enum import IntEnum
from typing import Final
from urllib.parse import unquote_to_bytes

from sextant._shared.wire.grpc.compression import Codec, DecompressionError, codec
from sextant._shared.wire.http.hpack import Field

MESSAGE_BYTES: Final = 4 * 1024 * 1024
"""The default maximum size of a received message, as in other gRPC libraries."""

MESSAGE_OVERHEAD: Final = 64
"""The bytes charged per queued message in addition to its size, so that empty messages are not free."""
PREFIX: Final = struct.Struct(">BL")
_TIMEOUT: Final = re.compile(rb"([0-9]{1,8})([HMSmun])")
_UNITS: Final = {b"H": 3600.0, b"M": 60.0, b"S": 1.0, b"m": 1e-3, b"u": 1e-6, b"n": 1e-9}
_UNSAFE: Final = re.compile(rb"[^ -$&-~]|\A | \Z")  # no header may begin or end with a space
_METADATA_NAME: Final = re.compile(r"[0-9a-z_.-]+")
_METADATA_VALUE: Final = re.compile(r"[ -~]*")
_RESERVED: Final = frozenset({b"content-type", b"te", b"user-agent", b"grpc-status", b"grpc-message", b"grpc-encoding"})
_HTTP_CODES: Final = {
    400: 13, 401: 16, 403: 7, 404: 12, 429: 14, 502: 14, 503: 14, 504: 14,
}  # fmt: skip
_RESET_CODES: Final = {0: 13, 7: 14, 8: 1, 11: 8, 12: 7}

Metadata = list[tuple[str, str | bytes]]
"""gRPC metadata as ordered pairs. Values of names that end in ``-bin`` are bytes."""
type Pairs = Iterable[tuple[str, str | bytes]]


class Status(IntEnum):
    """The gRPC status codes."""

    OK = 0
    CANCELLED = 1
    UNKNOWN = 2
    INVALID_ARGUMENT = 3
    DEADLINE_EXCEEDED = 4
    NOT_FOUND = 5
    ALREADY_EXISTS = 6
    PERMISSION_DENIED = 7
    RESOURCE_EXHAUSTED = 8
    FAILED_PRECONDITION = 9
    ABORTED = 10
    OUT_OF_RANGE = 11
    UNIMPLEMENTED = 12
    INTERNAL = 13
    UNAVAILABLE = 14
    DATA_LOSS = 15
    UNAUTHENTICATED = 16


class GrpcError(Exception):
    """A gRPC call ended with a status other than OK. ``details`` is an encoded google.rpc.Status, if any.

    On the client, ``is_unprocessed`` means that the server certainly did not process the call.
    """

    def __init__(
        self,
        code: Status,
        message: str = "",
        *,
        details: bytes = b"",
        metadata: Pairs = (),
        is_unprocessed: bool = False,
    ) -> None:
        super().__init__(f"{code.name}: {message}" if message else code.name)
        self.code = code
        self.message = message
        self.details = details
        self.metadata: Metadata = list(metadata)
        self.is_unprocessed = is_unprocessed


def frame(message: bytes) -> bytes:
    """Add the gRPC length prefix to an uncompressed message. The result can be sent on any number of streams."""
    return PREFIX.pack(0, len(message)) + message


def only_message(data: bytes, limit: int) -> bytes | None:
    """Return the message if ``data`` is exactly one uncompressed gRPC message within ``limit``, else None.

    This is the fast path for the body of most unary calls.
    """
    if len(data) < 5 or data[0]:
        return None
    size = len(data) - 5
    return data[5:] if PREFIX.unpack_from(data)[1] == size <= limit else None


class MessageReader:
    """Reassembles length-prefixed messages from arbitrarily split body data.

    ``feed`` raises ``GrpcError`` RESOURCE_EXHAUSTED as soon as a length prefix exceeds the limit.
    """

    __slots__ = ("_buffer", "_codec", "_limit")

    def __init__(self, limit: int, encoding: bytes = b"") -> None:
        self._limit = limit
        self._buffer = bytearray()
        self._codec: Codec | None = codec(encoding) if encoding else None

    @property
    def buffered(self) -> int:
        """The number of buffered bytes of a partially received message."""
        return len(self._buffer)

    @property
    def is_between(self) -> bool:
        """Whether the input is at a message boundary."""
        return not self._buffer

    def feed(self, data: bytes) -> list[bytes]:
        """Consume a chunk of body data and return the messages that it completes."""
        if not self._buffer:
            message = self._only(data)
            if message is not None:
                return [message]
        self._buffer += data
        messages: list[bytes] = []
        position, end = 0, len(self._buffer)
        while end - position >= 5:
            flag, size = PREFIX.unpack_from(self._buffer, position)
            self._check(flag, size)
            stop = position + 5 + size
            if stop > end:
                break
            messages.append(self._plain(flag, bytes(self._buffer[position + 5 : stop])))
            position = stop
        if position:
            del self._buffer[:position]
        return messages

    def _only(self, data: bytes) -> bytes | None:
        """Return the message if ``data`` is exactly one, the usual case."""
        if len(data) < 5:
            return None
        flag, size = PREFIX.unpack_from(data)
        if size != len(data) - 5:
            return None
        self._check(flag, size)
        return self._plain(flag, data[5:])

    def _check(self, flag: int, size: int) -> None:
        if size > self._limit:
            raise too_large(size, self._limit)
        if flag > 1:
            raise GrpcError(Status.INTERNAL, f"invalid flag {flag} of a message")

    def _plain(self, flag: int, message: bytes) -> bytes:
        if not flag:
            return message
        if self._codec is None:
            raise GrpcError(Status.INTERNAL, "compressed message without grpc-encoding")
        try:
            return self._codec.decompress(message, self._limit)
        except OverflowError:
            raise too_large(None, self._limit) from None
        except DecompressionError as error:
            raise GrpcError(Status.INTERNAL, f"message cannot be decompressed: {error}") from error


def too_large(size: int | None, limit: int) -> GrpcError:
    found = "decompressed message" if size is None else f"message of {size} bytes"
    return GrpcError(Status.RESOURCE_EXHAUSTED, f"{found} is larger than the limit of {limit} bytes")


def frame_compressed(message: bytes, encoding: bytes) -> bytes:
    found = codec(encoding)
    assert found is not None
    data = found.compress(message)
    return PREFIX.pack(1, len(data)) + data


def parse_timeout(value: bytes) -> float | None:
    """Parse a ``grpc-timeout`` value into seconds; None if it is invalid."""
    match = _TIMEOUT.fullmatch(value)
    return None if match is None else int(match[1]) * _UNITS[match[2]]


def format_timeout(seconds: float) -> bytes:
    """Format a ``grpc-timeout`` value in the finest unit that needs at most eight digits."""
    for unit in (b"u", b"m", b"S", b"M"):
        amount = int(seconds / _UNITS[unit])
        if amount < 10**8:
            return b"%d%b" % (max(amount, 1), unit)
    return b"%dH" % min(int(seconds / 3600), 10**8 - 1)


def quote_message(text: str) -> bytes:
    """Percent-encode a status message."""
    return _UNSAFE.sub(lambda match: b"%%%02X" % match[0][0], text.encode(errors="replace"))


def unquote_message(value: bytes) -> str:
    return unquote_to_bytes(value).decode("utf-8", "replace")


def encode_metadata(metadata: Pairs) -> list[Field]:
    """Encode gRPC metadata as HTTP/2 header fields.

    Raises:
        ValueError: a name or value is not valid metadata.

    """
    fields: list[Field] = []
    for name, value in metadata:
        key = name.lower()
        if _METADATA_NAME.fullmatch(key) is None or (key.startswith("grpc-") and key != "grpc-status-details-bin"):
            raise ValueError(f"invalid metadata name {name!r}")
        if key.endswith("-bin"):
            data = value if isinstance(value, bytes) else value.encode()
            fields.append((key.encode(), base64.b64encode(data).rstrip(b"=")))
            continue
        text = value.decode("latin-1") if isinstance(value, bytes) else value
        if _METADATA_VALUE.fullmatch(text) is None:
            raise ValueError(f"invalid value of metadata {name!r}: want printable ASCII, or a name that ends in -bin")
        fields.append((key.encode(), text.strip().encode()))
    return fields


def decode_metadata(fields: Iterable[Field]) -> Metadata:
    """Return the application metadata among header fields, skipping values with invalid base64."""
    metadata: Metadata = []
    for name, value in fields:
        if name in _RESERVED or name[:1] == b":":
            continue
        key = name.decode("latin-1")
        if not key.endswith("-bin"):
            metadata.append((key, value.decode("latin-1")))
            continue
        for part in value.split(b","):
            data = decode_binary(part)
            if data is not None:
                metadata.append((key, data))
    return metadata


def decode_binary(value: bytes) -> bytes | None:
    """Decode base64, with or without padding; None if it is invalid."""
    value = value.strip().rstrip(b"=")
    try:
        return base64.b64decode(value + b"=" * (-len(value) % 4), validate=True)
    except binascii.Error:
        return None


def error_of(fields: list[Field]) -> GrpcError | None:
    """Return the gRPC error in the trailers, or None if the status is OK."""
    values = dict(fields)
    status = values.get(b"grpc-status")
    if status is None:
        return GrpcError(Status.UNKNOWN, "the server sent no grpc-status", metadata=decode_metadata(fields))
    code = int(status) if status.isdigit() and len(status) < 4 else 2
    if code == 0:
        return None
    return GrpcError(
        Status(code) if code in Status._value2member_map_ else Status.UNKNOWN,
        unquote_message(values.get(b"grpc-message", b"")),
        details=decode_binary(values.get(b"grpc-status-details-bin", b"")) or b"",
        metadata=decode_metadata(fields),
    )


def error_of_http(status: int, content_type: bytes) -> GrpcError:
    """Return the gRPC error for an HTTP response that is not a gRPC response, based on its HTTP status."""
    code = Status(_HTTP_CODES.get(status, Status.UNKNOWN))
    return GrpcError(code, f"unexpected HTTP status {status} with content-type {content_type.decode('latin-1')!r}")


def error_of_reset(code: int, message: str, *, is_unprocessed: bool) -> GrpcError:
    """Return the gRPC error, with the text ``message``, for an HTTP/2 stream that was reset with the error ``code``.

    ``is_unprocessed`` means that the server certainly did not process the call; the status is then UNAVAILABLE.
    """
    status = Status.UNAVAILABLE if is_unprocessed else Status(_RESET_CODES.get(code, Status.INTERNAL))
    return GrpcError(status, message, is_unprocessed=is_unprocessed)
