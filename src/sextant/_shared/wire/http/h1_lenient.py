"""A sans-I/O HTTP/1.1 response parser that accepts what Go's client accepts, for scraping hand-written exporters.

Beyond ``h1.ResponseParser``, it takes bare LF line ends in the head, folded fields, spaces in field names, a repeated
Content-Length, Content-Length beside chunking, and padded chunk sizes. It must not be used where a response is passed
on, since another recipient could frame it differently.
"""

import re
from typing import Final

from sextant._shared.wire.http.chunked import END, Body, ChunkedBody, End, FixedBody, ProtocolError, UntilCloseBody
from sextant._shared.wire.http.h1 import AwaitedResponse, ResponseHead
from sextant._shared.wire.http.heads import may_have_body
from sextant._shared.wire.http.messages import Headers
from sextant._shared.wire.limits import HeadLimits

_HEAD_END: Final = re.compile(rb"\n\r?\n")
_STATUS_LINE: Final = re.compile(r"HTTP/([0-9]\.[0-9]) +([0-9]{3})(?: .*)?")
_FIELD: Final = re.compile(r"([!#$%&'*+\-.^_`|~0-9A-Za-z][ !#$%&'*+\-.^_`|~0-9A-Za-z]*):([\t\x20-\x7e\x80-\xff]*)")
_LENGTH: Final = re.compile(r"[0-9]{1,18}")


class LenientResponseParser:
    """Emits a ``ResponseHead``, chunks of the body, and ``END`` for each response, as ``h1.ResponseParser`` does."""

    def __init__(self, limits: HeadLimits) -> None:
        self._limits = limits
        self._data = b""
        self._position = 0
        self._searched = 0
        """How many buffered bytes are known not to begin the end of a head."""
        self._eof = False
        self._body: Body | None = None
        self._awaited = AwaitedResponse()

    @property
    def buffered(self) -> int:
        """Bytes received and not yet examined."""
        return len(self._data) - self._position - self._searched

    def expect(self, method: str) -> None:
        self._awaited.expect(method)

    def receive(self, data: bytes) -> None:
        self._data = self._data[self._position :] + data
        self._position = 0

    def receive_eof(self) -> None:
        self._eof = True

    def take_rest(self) -> bytes:
        rest = self._data[self._position :]
        self._data = b""
        self._position = 0
        return rest

    def next_event(self) -> ResponseHead | bytes | End | None:
        """Return the next event, or None if more input is needed.

        Raises:
            ProtocolError: the response is malformed, cut short, or was not asked for.

        """
        if self._body is not None:
            return self._next_piece(self._body)
        if not self._awaited.is_due(self.buffered):
            return None
        while (text := self._next_head()) is not None:
            version, status, headers = _parse_head(text, self._limits.fields)
            if status // 100 != 1 or status == 101:
                has_body = may_have_body(self._awaited.finish(), status)
                self._body, keep_alive = _framing(version, headers, has_body=has_body)
                return ResponseHead(status, headers, keep_alive, upgrade=status == 101)
            self._awaited.skip_interim()
        if self._eof:
            raise ProtocolError("connection closed before a reply")
        return None

    def _next_head(self) -> str | None:
        start = self._position
        end = _HEAD_END.search(self._data, start + self._searched)
        size = (len(self._data) if end is None else end.end()) - start
        if size > self._limits.head_bytes:
            raise ProtocolError(f"head is larger than {self._limits.head_bytes} bytes")
        if end is None:
            self._searched = max(0, size - 2)
            return None
        self._position = end.end()
        self._searched = 0
        return self._data[start : end.start()].decode("latin-1")

    def _next_piece(self, body: Body) -> bytes | End | None:
        piece, self._position = body.decode(self._data, self._position)
        if self._position == len(self._data):
            self._data = b""
            self._position = 0
        if piece is None and self._eof:
            if not body.at_eof():
                raise ProtocolError("connection closed before the end of the body")
            piece = END
        if piece is END:
            self._body = None
        return piece


def _parse_head(text: str, max_fields: int) -> tuple[str, int, Headers]:
    """Return the HTTP version, the status code and the fields of a response head."""
    first, *lines = (line.removesuffix("\r") for line in text.split("\n"))
    status = _STATUS_LINE.fullmatch(first)
    if status is None:
        raise ProtocolError(f"malformed HTTP response {first[:80]!r}")
    if len(lines) > max_fields:
        raise ProtocolError(f"more than {max_fields} header fields")
    unfolded: list[str] = []
    for line in lines:
        if unfolded and line.startswith((" ", "\t")):
            unfolded[-1] += " " + line.strip(" \t")
        else:
            unfolded.append(line.rstrip(" \t"))
    fields = []
    for line in unfolded:
        if (field := _FIELD.fullmatch(line)) is None:
            raise ProtocolError(f"malformed MIME header line: {line[:80]!r}")
        fields.append((field[1].lower(), field[2].strip(" \t")))
    return status[1], int(status[2]), Headers(fields)


def _framing(version: str, headers: Headers, *, has_body: bool) -> tuple[Body, bool]:
    """Return the decoder of a response's body, and whether the connection can be used again after it."""
    is_modern = version >= "1.1"
    lengths = {value for name, value in headers if name == "content-length"}
    codings = [value.lower() for name, value in headers if name == "transfer-encoding"]
    if len(lengths) > 1 or not all(map(_LENGTH.fullmatch, lengths)):
        raise ProtocolError("invalid Content-Length")
    if is_modern and codings not in ([], ["chunked"]):
        raise ProtocolError("transfer coding is not supported: only chunked is")
    options = {item.strip().lower() for name, value in headers if name == "connection" for item in value.split(",")}
    keep_alive = "close" not in options and (is_modern or "keep-alive" in options) and not (lengths and codings)
    if not has_body:
        return FixedBody(0), keep_alive
    if is_modern and codings:
        return ChunkedBody(allows_padding=True), keep_alive
    return (FixedBody(int(lengths.pop())), keep_alive) if lengths else (UntilCloseBody(), False)
