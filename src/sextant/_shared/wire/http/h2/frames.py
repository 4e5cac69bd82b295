"""The HTTP/2 frame encoding, error codes, and stream and connection errors."""

import struct
from enum import IntEnum
from typing import Final

PREFACE: Final = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
FRAME_BYTES: Final = 16384
"""The maximum frame size in both directions: the protocol's default, which every peer must accept."""
MAX_WINDOW: Final = 2**31 - 1
DEFAULT_WINDOW: Final = 65535
LAST_ID: Final = 2**31 - 1

DATA: Final = 0
HEADERS: Final = 1
PRIORITY: Final = 2
RST_STREAM: Final = 3
SETTINGS: Final = 4
PUSH_PROMISE: Final = 5
PING: Final = 6
GOAWAY: Final = 7
WINDOW_UPDATE: Final = 8
CONTINUATION: Final = 9

END_STREAM: Final = 0x1
ACK: Final = 0x1
END_HEADERS: Final = 0x4
PADDED: Final = 0x8
WITH_PRIORITY: Final = 0x20

HEADER_TABLE_SIZE: Final = 1
ENABLE_PUSH: Final = 2
MAX_CONCURRENT_STREAMS: Final = 3
INITIAL_WINDOW_SIZE: Final = 4
MAX_FRAME_SIZE: Final = 5
MAX_HEADER_LIST_SIZE: Final = 6

HEAD: Final = struct.Struct(">LBL")
"""The 9-byte HTTP/2 frame header. Length and type share the first word, as ``length << 8 | type``."""
SETTING: Final = struct.Struct(">HL")
WORD: Final = struct.Struct(">L")
TWO_WORDS: Final = struct.Struct(">LL")

SETTINGS_ACK: Final = HEAD.pack(SETTINGS, ACK, 0)


class ErrorCode(IntEnum):
    """Why a stream or connection ended (RFC 9113 section 7)."""

    NO_ERROR = 0
    PROTOCOL_ERROR = 1
    INTERNAL_ERROR = 2
    FLOW_CONTROL_ERROR = 3
    SETTINGS_TIMEOUT = 4
    STREAM_CLOSED = 5
    FRAME_SIZE_ERROR = 6
    REFUSED_STREAM = 7
    CANCEL = 8
    COMPRESSION_ERROR = 9
    CONNECT_ERROR = 10
    ENHANCE_YOUR_CALM = 11
    INADEQUATE_SECURITY = 12
    HTTP_1_1_REQUIRED = 13


_CODE_NAMES: Final = {code.value: code.name for code in ErrorCode}


def code_name(code: int) -> str:
    """Return the name of an HTTP/2 error code. Unknown codes are accepted."""
    return _CODE_NAMES.get(code) or f"error {code}"


class ConnectionFailure(Exception):  # noqa: N818 - "connection error" is the RFC's word for what the peer did
    """An HTTP/2 connection error caused by the peer. ``abuse`` names the exceeded limit, if that was the cause."""

    def __init__(self, code: ErrorCode, message: str, abuse: str = "") -> None:
        super().__init__(message)
        self.code = code
        self.abuse = abuse


class StreamFailure(Exception):  # noqa: N818 - as above
    """An HTTP/2 stream error caused by the peer. It affects only that stream."""

    def __init__(self, stream_id: int, code: ErrorCode, message: str) -> None:
        super().__init__(message)
        self.stream_id = stream_id
        self.code = code


def broken(message: str) -> ConnectionFailure:
    return ConnectionFailure(ErrorCode.PROTOCOL_ERROR, message)


def wrong_size(message: str) -> ConnectionFailure:
    return ConnectionFailure(ErrorCode.FRAME_SIZE_ERROR, message)


def frame(kind: int, flags: int, stream_id: int, payload: bytes = b"") -> bytes:
    return HEAD.pack(len(payload) << 8 | kind, flags, stream_id) + payload


def settings(values: dict[int, int]) -> bytes:
    return frame(SETTINGS, 0, 0, b"".join(SETTING.pack(key, value) for key, value in values.items()))


def rst_stream(stream_id: int, code: int) -> bytes:
    return frame(RST_STREAM, 0, stream_id, WORD.pack(code))


def window_update(stream_id: int, increment: int) -> bytes:
    return frame(WINDOW_UPDATE, 0, stream_id, WORD.pack(increment))


def ping(payload: bytes, *, ack: bool = False) -> bytes:
    return frame(PING, ACK if ack else 0, 0, payload)


def goaway(last_id: int, code: int, debug: bytes = b"") -> bytes:
    return frame(GOAWAY, 0, 0, TWO_WORDS.pack(last_id, code) + debug)


def headers(stream_id: int, block: bytes, *, end: bool) -> bytes:
    """Encode a header block as a HEADERS frame, followed by CONTINUATION frames if needed. ``end`` sets END_STREAM."""
    flags = END_STREAM if end else 0
    if len(block) <= FRAME_BYTES:
        return HEAD.pack(len(block) << 8 | HEADERS, flags | END_HEADERS, stream_id) + block
    pieces = [block[start : start + FRAME_BYTES] for start in range(0, len(block), FRAME_BYTES)]
    frames = [frame(HEADERS, flags, stream_id, pieces[0])]
    frames += [frame(CONTINUATION, 0, stream_id, piece) for piece in pieces[1:-1]]
    frames.append(frame(CONTINUATION, END_HEADERS, stream_id, pieces[-1]))
    return b"".join(frames)
