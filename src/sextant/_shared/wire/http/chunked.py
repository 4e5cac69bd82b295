"""Sans-I/O framing of HTTP/1.1 message bodies: Content-Length, chunked transfer coding and close-delimited."""

import re
from enum import Enum
from typing import Final, Protocol

LAST_CHUNK: Final = b"0\r\n\r\n"
LINE_BYTES: Final = 4096
EXTENSION_BYTES: Final = 16 * 1024
TRAILER_BYTES: Final = 16 * 1024

_SIZE_LINE: Final = re.compile(rb"([0-9A-Fa-f]{1,15})(;[\t\x20-\x7e\x80-\xff]*)?")
_FIELD_LINE: Final = re.compile(rb"[!#$%&'*+\-.^_`|~0-9A-Za-z]+:[\t\x20-\x7e\x80-\xff]*")


class ProtocolError(Exception):
    """The peer violated the HTTP protocol. A server responds with ``status`` and then closes the connection."""

    def __init__(self, message: str, status: int = 400) -> None:
        super().__init__(message)
        self.status = status


class End(Enum):
    """The parser event that marks the end of a message."""

    END = "end"


END: Final = End.END
type Piece = bytes | End | None


class Body(Protocol):
    """Decodes one message's body from the input."""

    def decode(self, data: bytes, position: int) -> tuple[Piece, int]:
        """Decode the next piece of the body from ``data``, starting at the offset ``position``.

        Returns the piece and the offset after it. The piece is body bytes, ``END`` at the end of the body, or None if
        more input is needed.
        """
        ...

    def at_eof(self) -> bool:
        """Whether closing the connection is a valid end of this body, rather than a truncation."""
        ...


class FixedBody:
    """The decoder of a body with a declared Content-Length, which may be 0."""

    __slots__ = ("remaining",)

    def __init__(self, length: int) -> None:
        self.remaining = length

    def decode(self, data: bytes, position: int) -> tuple[Piece, int]:
        if self.remaining == 0:
            return END, position
        piece = data[position : position + self.remaining]
        if not piece:
            return None, position
        self.remaining -= len(piece)
        return piece, position + len(piece)

    def at_eof(self) -> bool:
        return self.remaining == 0


class UntilCloseBody:
    """The decoder of a response body without a declared length, which ends when the connection closes."""

    __slots__ = ()

    def decode(self, data: bytes, position: int) -> tuple[Piece, int]:
        return (data[position:] or None), len(data)

    def at_eof(self) -> bool:
        return True


class ChunkedBody:
    """A strict decoder of the chunked transfer coding.

    Lines must end in CRLF, and chunk sizes may have no sign or whitespace. Extensions and trailer fields are limited in
    size, validated and discarded. ``allows_padding`` accepts whitespace at the end of a chunk's size line.
    """

    __slots__ = ("_allows_padding", "_extension_bytes", "_in_trailers", "_needs_crlf", "_remaining", "_trailer_bytes")

    def __init__(self, *, allows_padding: bool = False) -> None:
        self._allows_padding = allows_padding
        self._remaining = 0
        self._needs_crlf = False
        self._in_trailers = False
        self._extension_bytes = 0
        self._trailer_bytes = 0

    def decode(self, data: bytes, position: int) -> tuple[Piece, int]:
        while self._remaining == 0:
            line, position = self._line(data, position)
            if line is None:
                return None, position
            if self._in_trailers:
                if not line:
                    return END, position
                self._check_trailer(line)
            elif self._needs_crlf:
                if line:
                    raise ProtocolError("chunk data is not followed by CRLF")
                self._needs_crlf = False
            else:
                self._start_chunk(line)
        return self._data(data, position)

    def at_eof(self) -> bool:
        return False

    def _data(self, data: bytes, position: int) -> tuple[Piece, int]:
        piece = data[position : position + self._remaining]
        if not piece:
            return None, position
        self._remaining -= len(piece)
        self._needs_crlf = self._remaining == 0
        return piece, position + len(piece)

    def _line(self, data: bytes, position: int) -> tuple[bytes | None, int]:
        end = data.find(b"\n", position)
        available = (end if end >= 0 else len(data)) - position
        if self._needs_crlf and available > (0 if end < 0 else 1) and data[position : position + 1] != b"\r":
            raise ProtocolError("chunk data is not followed by CRLF")
        if available > LINE_BYTES:
            raise ProtocolError("line in a chunked body is too long")
        if end < 0:
            return None, position
        if end == position or data[end - 1] != 0x0D:
            raise ProtocolError("bare LF in a chunked body")
        return data[position : end - 1], end + 1

    def _start_chunk(self, line: bytes) -> None:
        match = _SIZE_LINE.fullmatch(line.rstrip(b" \t") if self._allows_padding else line)
        if match is None:
            raise ProtocolError("invalid chunk size")
        self._extension_bytes += len(match[2] or b"")
        if self._extension_bytes > EXTENSION_BYTES:
            raise ProtocolError("chunk extensions are too long")
        self._remaining = int(match[1], 16)
        self._in_trailers = self._remaining == 0

    def _check_trailer(self, line: bytes) -> None:
        self._trailer_bytes += len(line)
        if self._trailer_bytes > TRAILER_BYTES:
            raise ProtocolError("trailer fields are too long", 431)
        if _FIELD_LINE.fullmatch(line) is None:
            raise ProtocolError("invalid trailer field")


def frame(payload: bytes) -> bytes:
    """Encode ``payload`` as one HTTP/1.1 chunk.

    An empty payload gives no bytes, since a zero-size chunk ends the body.
    """
    return b"%x\r\n%b\r\n" % (len(payload), payload) if payload else b""
