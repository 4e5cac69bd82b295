"""Sans-I/O server-side SPDY/3.1 framing, limited to the subset that Kubernetes clients use.

kubectl uses it for port forwarding, tunnelled in a WebSocket, and older versions for exec and attach. Their SPDY
library has no flow control, so neither does this; sizes are bounded instead. Source: SPDY protocol draft 3.1; upstream
counterpart: moby/spdystream.
"""

import struct
import zlib
from dataclasses import dataclass

MAX_FRAME = 1 << 20
MAX_HEADERS = 64 * 1024
MAX_STREAMS = 1000

_SYN_STREAM, _SYN_REPLY, _RST_STREAM, _SETTINGS, _PING, _GOAWAY, _HEADERS, _WINDOW_UPDATE = 1, 2, 3, 4, 6, 7, 8, 9
_FIN = 1
_VERSION = 3

_NAMES = (
    "options head post put delete trace accept accept-charset accept-encoding accept-language accept-ranges age allow "
    "authorization cache-control connection content-base content-encoding content-language content-length "
    "content-location content-md5 content-range content-type date etag expect expires from host if-match "
    "if-modified-since if-none-match if-range if-unmodified-since last-modified location max-forwards pragma "
    "proxy-authenticate proxy-authorization range referer retry-after server te trailer transfer-encoding upgrade "
    "user-agent vary via warning www-authenticate method get status"
)
_LENGTH_PREFIXED = [
    *_NAMES.split(),
    "200 OK",
    "version",
    "HTTP/1.1",
    "url",
    "public",
    "set-cookie",
    "keep-alive",
    "origin",
]
_PLAIN = (
    "100101201202205206300302303304305306307402405406407408409410411412413414415416417502504505"
    "203 Non-Authoritative Information204 No Content301 Moved Permanently400 Bad Request401 Unauthorized403 Forbidden"
    "404 Not Found500 Internal Server Error501 Not Implemented503 Service Unavailable"
    "Jan Feb Mar Apr May Jun Jul Aug Sept Oct Nov Dec 00:00:00 Mon, Tue, Wed, Thu, Fri, Sat, Sun, GMT"
    "chunked,text/html,image/png,image/jpg,image/gif,application/xml,application/xhtml+xml,text/plain,text/javascript,"
    "publicprivatemax-age=gzip,deflate,sdchcharset=utf-8charset=iso-8859-1,utf-,*,enq=0."
)
DICTIONARY = b"".join(struct.pack("!I", len(word)) + word.encode() for word in _LENGTH_PREFIXED) + _PLAIN.encode()


class SpdyError(Exception):
    """The peer broke the protocol; the connection is of no further use."""


@dataclass(frozen=True, slots=True)
class StreamOpened:
    stream: int
    headers: dict[str, str]
    is_ended: bool


@dataclass(frozen=True, slots=True)
class DataReceived:
    stream: int
    data: bytes
    is_ended: bool


@dataclass(frozen=True, slots=True)
class StreamReset:
    stream: int


@dataclass(frozen=True, slots=True)
class GoneAway:
    pass


type Event = StreamOpened | DataReceived | StreamReset | GoneAway


class SpdyServer:
    """The server side of one SPDY connection. ``receive`` returns events; ``take`` returns the bytes to send."""

    def __init__(self) -> None:
        self._buffer = bytearray()
        self._out: list[bytes] = []
        self._inflate = zlib.decompressobj(zdict=DICTIONARY)
        self._deflate = zlib.compressobj(zdict=DICTIONARY)
        self._open: set[int] = set()
        self._last = 0

    def take(self) -> bytes:
        """The bytes to send since the last call."""
        data = b"".join(self._out)
        self._out.clear()
        return data

    def receive(self, data: bytes) -> list[Event]:
        """Consume received bytes, which may be split anywhere, and return the resulting events.

        Raises:
            SpdyError: a frame is malformed or exceeds a limit.

        """
        self._buffer += data
        events: list[Event] = []
        while len(self._buffer) >= 8:
            first, second = struct.unpack_from("!II", self._buffer)
            length = second & 0xFFFFFF
            if length > MAX_FRAME:
                raise SpdyError(f"frame of {length} bytes is over the limit of {MAX_FRAME}")
            if len(self._buffer) < 8 + length:
                break
            payload = bytes(self._buffer[8 : 8 + length])
            del self._buffer[: 8 + length]
            event = self._control(first, second >> 24, payload) if first >> 31 else self._data(first, second, payload)
            if event is not None:
                events.append(event)
        return events

    def reply(self, stream: int) -> None:
        """Accept a stream by sending SYN_REPLY."""
        self._frame(_SYN_REPLY, 0, struct.pack("!I", stream) + self._encode({}))

    def send(self, stream: int, data: bytes, *, end: bool = False) -> None:
        """Queue data in frames of at most 32 KiB; ``end`` half-closes our side."""
        pieces = [data[start : start + 32768] for start in range(0, len(data), 32768)] or ([b""] if end else [])
        for index, piece in enumerate(pieces):
            flags = _FIN if end and index == len(pieces) - 1 else 0
            self._out.append(struct.pack("!II", stream, flags << 24 | len(piece)) + piece)

    def reset(self, stream: int) -> None:
        self._open.discard(stream)
        self._frame(_RST_STREAM, 0, struct.pack("!II", stream, 5))

    def go_away(self) -> None:
        self._frame(_GOAWAY, 0, struct.pack("!II", self._last, 0))

    def forget(self, stream: int) -> None:
        """Drop a stream that both sides have closed."""
        self._open.discard(stream)

    def _frame(self, kind: int, flags: int, payload: bytes) -> None:
        head = struct.pack("!HHI", 0x8000 | _VERSION, kind, flags << 24 | len(payload))
        self._out.append(head + payload)

    def _data(self, stream: int, second: int, payload: bytes) -> Event | None:
        if stream not in self._open:
            return None
        return DataReceived(stream, payload, bool(second >> 24 & _FIN))

    def _control(self, first: int, flags: int, payload: bytes) -> Event | None:
        version, kind = first >> 16 & 0x7FFF, first & 0xFFFF
        if version != _VERSION:
            raise SpdyError(f"version {version} is not supported (allowed: {_VERSION})")
        if kind == _SYN_STREAM:
            return self._syn_stream(flags, payload)
        if kind == _RST_STREAM and len(payload) >= 8:
            stream = int.from_bytes(payload[:4], "big") & 0x7FFFFFFF
            self._open.discard(stream)
            return StreamReset(stream)
        if kind == _PING:
            self._frame(_PING, 0, payload)
        if kind == _HEADERS:
            self._decode(payload[4:])
        return GoneAway() if kind == _GOAWAY else None

    def _syn_stream(self, flags: int, payload: bytes) -> Event:
        if len(payload) < 10:
            raise SpdyError("SYN_STREAM is cut short")
        stream = int.from_bytes(payload[:4], "big") & 0x7FFFFFFF
        if stream % 2 == 0 or stream <= self._last:
            raise SpdyError(f"stream {stream} cannot follow stream {self._last}")
        if len(self._open) >= MAX_STREAMS:
            raise SpdyError(f"more than {MAX_STREAMS} open streams")
        self._last = stream
        self._open.add(stream)
        return StreamOpened(stream, self._decode(payload[10:]), bool(flags & _FIN))

    def _decode(self, block: bytes) -> dict[str, str]:
        """Decompress and parse a header block.

        Every block must be decoded, since the zlib context spans the connection.
        """
        try:
            raw = self._inflate.decompress(block, MAX_HEADERS)
        except zlib.error as error:
            raise SpdyError(f"header block cannot be decompressed: {error}") from error
        if self._inflate.unconsumed_tail:
            raise SpdyError(f"header block expands to more than {MAX_HEADERS} bytes")
        words = _words(raw)
        return {name.lower(): value for name, value in zip(words[::2], words[1::2], strict=True)}

    def _encode(self, headers: dict[str, str]) -> bytes:
        words = (part.encode("latin-1") for pair in headers.items() for part in pair)
        body = b"".join(struct.pack("!I", len(word)) + word for word in words)
        block = self._deflate.compress(struct.pack("!I", len(headers)) + body)
        return block + self._deflate.flush(zlib.Z_SYNC_FLUSH)


def _words(raw: bytes) -> list[str]:
    """Split a decompressed header block into alternating names and values."""
    if len(raw) < 4:
        raise SpdyError("header block is cut short")
    count, offset = int.from_bytes(raw[:4], "big") * 2, 4
    words: list[str] = []
    for _ in range(min(count, 2000)):
        length = int.from_bytes(raw[offset : offset + 4], "big")
        offset += 4
        if offset > len(raw) or length > len(raw) - offset:
            raise SpdyError("header block is cut short")
        words.append(raw[offset : offset + length].decode("latin-1"))
        offset += length
    return words
