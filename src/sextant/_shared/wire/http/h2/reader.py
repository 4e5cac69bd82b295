"""The HTTP/2 frame reader: splits input into frames and assembles header blocks, independent of stream state."""

from collections.abc import Callable
from typing import Any, ClassVar, Final

from sextant._shared.wire.http.h2 import frames
from sextant._shared.wire.http.h2.flood_limits import FloodGuard
from sextant._shared.wire.http.h2.frames import (
    ACK,
    CONTINUATION,
    END_HEADERS,
    FRAME_BYTES,
    HEAD,
    LAST_ID,
    PADDED,
    WITH_PRIORITY,
    WORD,
    ConnectionFailure,
    ErrorCode,
    StreamFailure,
    broken,
    wrong_size,
)
from sextant._shared.wire.limits import H2Limits

DEPENDS_ON_ITSELF: Final = 0x100
"""An internal flag: the HEADERS frame declares a priority dependency on its own stream."""
SHARE: Final = 64
"""The maximum number of frames processed per ``receive`` call, for fairness between connections."""
REQUEST_SHARE: Final = 3
"""The extra frames that each request counts as against ``SHARE``, since it may start a handler."""


class FrameReader:
    """Splits input into frames, checks the preface, and joins HEADERS with their CONTINUATION frames."""

    readers: ClassVar[tuple[Callable[[Any, int, int, bytes], None], ...]]
    """The frame handlers, indexed by frame type."""

    __slots__ = (
        "_block",
        "_block_at",
        "_block_bytes",
        "_block_flags",
        "_block_id",
        "_guard",
        "_limits",
        "_needs_settings",
        "_now",
        "_position",
        "_preface",
        "_rest",
        "_share",
    )

    def __init__(self, limits: H2Limits, preface: bytes, now: float) -> None:
        self._limits = limits
        self._now = now
        self._guard = FloodGuard(limits)
        self._preface = preface
        self._needs_settings = True
        self._rest = b""
        self._position = 0
        self._share = 0
        self._block: list[bytes] | None = None
        self._block_id = self._block_flags = self._block_bytes = 0
        self._block_at = 0.0

    @property
    def header_block_since(self) -> float | None:
        """The time at which the incomplete header block began to arrive, or None if there is none."""
        return None if self._block is None else self._block_at

    @property
    def is_settled(self) -> bool:
        """Whether the peer's preface has arrived."""
        return not self._needs_settings

    @property
    def is_behind(self) -> bool:
        """Whether unprocessed input remains, so that ``receive`` should be called again."""
        return self._position > 0

    def _read_frames(self, data: bytes) -> None:
        if self._rest and data:
            data = self._rest[self._position :] + data
            self._position = 0
        elif self._rest:
            data = self._rest
        if self._preface:
            data = self._read_preface(data)
        position, end = self._position, len(data)
        self._position = 0
        self._share = SHARE
        while end - position >= 9:
            if self._share <= 0:
                self._rest, self._position = data, position
                return
            self._share -= 1
            word, flags, number = HEAD.unpack_from(data, position)
            size = word >> 8
            if size > FRAME_BYTES:
                raise wrong_size(f"frame of {size} bytes, the limit is {FRAME_BYTES}")
            start = position + 9
            position = start + size
            if position > end:
                position = start - 9
                break
            kind = word & 0xFF
            try:
                if self._block is None and not self._needs_settings and kind <= CONTINUATION:
                    self.readers[kind](self, flags, number & LAST_ID, data[start:position])
                else:
                    self._read_unusual(kind, flags, number & LAST_ID, data[start:position])
            except StreamFailure as failure:
                self._stream_failed(failure)
        self._rest = data[position:]

    def _read_preface(self, data: bytes) -> bytes:
        expected = self._preface[: len(data)]
        if not data.startswith(expected):
            raise broken("invalid connection preface")
        self._preface = self._preface[len(expected) :]
        return data[len(expected) :]

    def _read_unusual(self, kind: int, flags: int, number: int, payload: bytes) -> None:
        if self._block is not None and (kind != CONTINUATION or number != self._block_id):
            raise broken("a header block is not continued")
        if self._needs_settings:
            if kind != frames.SETTINGS or flags & ACK:
                raise broken("the first frame is not SETTINGS")
            self._needs_settings = False
        if kind <= CONTINUATION:
            self.readers[kind](self, flags, number, payload)
        else:
            self._guard.idle_frame(self._now)

    def _on_headers(self, flags: int, number: int, payload: bytes) -> None:
        if number == 0 or number % 2 == 0:
            raise broken("HEADERS on a stream that is not the client's")
        if flags & PADDED:
            payload = unpadded(payload)
        if flags & WITH_PRIORITY:
            if len(payload) < 5:
                raise wrong_size("HEADERS too short for its priority")
            if WORD.unpack_from(payload)[0] & LAST_ID == number:
                flags |= DEPENDS_ON_ITSELF
            payload = payload[5:]
        if flags & END_HEADERS:
            self._on_block(flags, number, payload)
            return
        self._block = [payload]
        self._block_id, self._block_flags, self._block_bytes = number, flags, len(payload)
        self._block_at = self._now

    def _on_continuation(self, flags: int, number: int, payload: bytes) -> None:
        if self._block is None:
            raise broken("CONTINUATION without HEADERS")
        self._block.append(payload)
        self._block_bytes += len(payload)
        limits = self._limits
        if len(self._block) > limits.continuation_frames + 1 or self._block_bytes > limits.header_block_bytes:
            raise ConnectionFailure(ErrorCode.ENHANCE_YOUR_CALM, "header block without end", "continuation_flood")
        if not payload:
            self._guard.idle_frame(self._now)
        if flags & END_HEADERS:
            block, self._block = b"".join(self._block), None
            self._on_block(self._block_flags, number, block)

    def _on_block(self, flags: int, number: int, block: bytes) -> None:
        raise NotImplementedError

    def _stream_failed(self, failure: StreamFailure) -> None:
        raise NotImplementedError


def unpadded(payload: bytes) -> bytes:
    """Return a frame's payload without its padding."""
    if not payload:
        raise wrong_size("padded frame without a pad length")
    padding = payload[0]
    if padding >= len(payload):
        raise broken("more padding than the frame has room for")
    return payload[1 : len(payload) - padding]
