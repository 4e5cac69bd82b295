"""Sans-I/O HTTP/1.1 parsers for servers and clients: bytes in, events out.

Headers are parsed by httptools, with a new parser per message; bodies are decoded here. Events are pulled, so pipelined
requests stay unparsed until they are needed. The events do not depend on how the input is split, and anything that a
strict peer would not send raises ``ProtocolError``.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import httptools

from sextant._shared.wire.http.chunked import END, Body, ChunkedBody, End, FixedBody, ProtocolError, UntilCloseBody
from sextant._shared.wire.http.head_cache import CachedHead
from sextant._shared.wire.http.heads import may_have_body
from sextant._shared.wire.http.messages import Headers
from sextant._shared.wire.limits import HeadLimits

__all__ = ["END", "End", "ProtocolError", "RequestHead", "RequestParser", "ResponseHead", "ResponseParser"]

_FRAMING: Final = frozenset({"host", "content-length", "transfer-encoding", "connection", "upgrade", "expect"})
_HOST: Final = re.compile(r"[A-Za-z0-9\-._~!$&'()*+,;=:%\[\]]*")
_LENGTH: Final = re.compile(r"[0-9]{1,18}")
_REQUEST_LINE: Final = re.compile(rb"[A-Z-]+ [!-~]+ HTTP/[0-9]\.[0-9]\r\n")
_MAX_INTERIM_REPLIES: Final = 16
_NO_BODY: Final = FixedBody(0)


@dataclass(slots=True, init=False)
class RequestHead:
    """The request line and headers of an HTTP/1.1 request. ``target`` is in origin form (a path), or ``*``."""

    method: str
    target: str
    headers: Headers
    is_http10: bool
    keep_alive: bool
    expects_continue: bool
    upgrade: bool
    has_body: bool

    # made for every request: a generated one is never compiled
    def __init__(
        self,
        method: str,
        target: str,
        headers: Headers,
        is_http10: bool,
        keep_alive: bool,
        expects_continue: bool = False,
        upgrade: bool = False,
        has_body: bool = False,
    ) -> None:
        self.method = method
        self.target = target
        self.headers = headers
        self.is_http10 = is_http10
        self.keep_alive = keep_alive
        self.expects_continue = expects_continue
        self.upgrade = upgrade
        self.has_body = has_body


@dataclass(slots=True)
class ResponseHead:
    """The status and headers of an HTTP/1.1 response."""

    status: int
    headers: Headers
    keep_alive: bool
    upgrade: bool


class _Collector:
    """Collects httptools' callbacks for one message head and tracks its size."""

    __slots__ = ("_limits", "fields", "is_complete", "refusal", "target")

    def __init__(self, limits: HeadLimits) -> None:
        self._limits = limits
        self.fields: list[tuple[bytes, bytes]] = []
        self.target = b""
        self.is_complete = False
        self.refusal: ProtocolError | None = None
        """The error raised in a callback, which httptools does not pass on."""

    def on_url(self, piece: bytes) -> None:
        self.target += piece
        if len(self.target) > self._limits.target_bytes:
            self._refuse(f"request target is longer than {self._limits.target_bytes} bytes", 414)

    def on_header(self, name: bytes, value: bytes) -> None:
        self.fields.append((name, value))
        if len(self.fields) > self._limits.fields:
            self._refuse(f"more than {self._limits.fields} header fields", 431)

    def on_headers_complete(self) -> None:
        self.is_complete = True

    def _refuse(self, message: str, status: int) -> None:
        self.refusal = ProtocolError(message, status)
        raise self.refusal


class _Framing:
    """The header fields that determine an HTTP/1.1 message's body length and what follows it on the connection."""

    __slots__ = ("_values",)

    def __init__(self, headers: Headers) -> None:
        self._values: dict[str, list[str]] = {}
        for name, value in headers:
            if name in _FRAMING:
                self._values.setdefault(name, []).append(value)

    def all(self, name: str) -> Sequence[str]:
        return self._values.get(name, ())

    def tokens(self, name: str) -> list[str]:
        values = self._values.get(name)
        if values is None:
            return []
        return [token for value in values for item in value.split(",") if (token := item.strip(" \t").lower())]

    def keep_alive(self, *, is_http10: bool) -> bool:
        tokens = self.tokens("connection")
        return "close" not in tokens and (not is_http10 or "keep-alive" in tokens)

    def asks_upgrade(self) -> bool:
        return "upgrade" in self._values and "upgrade" in self.tokens("connection")

    def length(self) -> int | None:
        """Return the Content-Length, or None if there is none.

        Raises:
            ProtocolError: it is not a number, is repeated, or conflicts with Transfer-Encoding.

        """
        values = self._values.get("content-length")
        if values is None:
            return None
        if len(values) > 1:
            raise ProtocolError("several Content-Length fields")
        if "transfer-encoding" in self._values:
            raise ProtocolError("both Content-Length and Transfer-Encoding")
        if _LENGTH.fullmatch(values[0]) is None:
            raise ProtocolError("invalid Content-Length")
        return int(values[0])


class _Parser:
    """The base class of the request and response parsers. It buffers input, delimits headers and emits body events."""

    _parser: httptools.HttpRequestParser | httptools.HttpResponseParser

    __slots__ = ("_body", "_collector", "_data", "_eof", "_fed", "_limits", "_parser", "_position", "_tail")

    def __init__(self, limits: HeadLimits) -> None:
        self._limits = limits
        self._data = b""
        self._position = 0
        self._eof = False
        self._body: Body | None = None
        self._collector: _Collector | None = None
        self._tail = b""
        self._fed = 0

    @property
    def buffered(self) -> int:
        """Bytes received and not yet turned into events."""
        return len(self._data) - self._position

    @property
    def is_in_message(self) -> bool:
        """Whether a message has begun and not ended."""
        return self._body is not None or self._collector is not None

    def receive(self, data: bytes) -> None:
        self._data = self._data[self._position :] + data if self._position < len(self._data) else data
        self._position = 0

    def receive_eof(self) -> None:
        self._eof = True

    def take_rest(self) -> bytes:
        """Return the unparsed input, which belongs to another protocol after an upgrade."""
        rest = self._data[self._position :]
        self._data, self._position = b"", 0
        return rest

    def _next_piece(self, body: Body) -> bytes | End | None:
        piece, self._position = body.decode(self._data, self._position)
        if self._position == len(self._data):
            self._data, self._position = b"", 0  # a connection that waits keeps nothing that was read
        if piece is None and self._eof:
            if not body.at_eof():
                raise ProtocolError("connection closed before the end of the body")
            piece = END
        if piece is END:
            self._body = None
        return piece

    def _next_collected(self) -> _Collector | None:
        """Parse the next message's header section. Returns the collected fields, or None while it is incomplete."""
        if self._collector is None and not self._begin_head():
            return None
        assert self._collector is not None
        window = self._tail + self._data[self._position :] if self._tail else self._data
        start = 0 if self._tail else self._position
        found = window.find(b"\r\n\r\n", start)
        stop = len(self._data) if found < 0 else self._position + found + 4 - start - len(self._tail)
        self._feed(self._data[self._position : stop])
        self._position = stop
        if found < 0:
            self._tail = window[-3:]
            if self._eof:
                raise ProtocolError("connection closed in the middle of a head")
            return None
        collector, self._collector = self._collector, None
        if not collector.is_complete:
            raise ProtocolError("malformed head")
        return collector

    def _begin_head(self) -> bool:
        """Skip the empty lines before a message's start line. Returns False if no other input has arrived."""
        while self._data.startswith(b"\r\n", self._position):
            self._position += 2
            self._fed += 2
        if self._fed > self._limits.head_bytes:
            raise ProtocolError("too many empty lines")
        if not self.buffered or (self.buffered == 1 and self._data[self._position] == 0x0D):
            return False
        if self._data[self._position] in b"\r\n":
            raise ProtocolError("a line end that is not CRLF")
        self._tail = b""
        self._fed = 0
        self._collector = _Collector(self._limits)
        self._parser = self._make(self._collector)
        return True

    def _make(self, collector: _Collector) -> httptools.HttpRequestParser | httptools.HttpResponseParser:
        raise NotImplementedError

    def _feed(self, data: bytes) -> None:
        assert self._collector is not None
        room = self._limits.head_bytes - self._fed
        self._fed += len(data)
        try:
            self._parser.feed_data(data[: room + 1])
        except httptools.HttpParserUpgrade:
            pass  # raised at the end of a complete head: what follows is cut by the caller
        except httptools.HttpParserError as error:
            if self._collector.refusal is not None:
                raise self._collector.refusal from None
            if not self._may_ignore(self._collector):
                raise ProtocolError(str(error) or "malformed head") from error
        if room < len(data):
            raise ProtocolError(f"head is larger than {self._limits.head_bytes} bytes", 431)

    def _may_ignore(self, collector: _Collector) -> bool:
        """Whether an httptools error after the headers can be ignored, since httptools does not parse the body."""
        del collector
        return False


def _decode(fields: list[tuple[bytes, bytes]]) -> Headers:
    return Headers((name.decode("latin-1"), value.decode("latin-1").strip(" \t")) for name, value in fields)


class RequestParser(_Parser):
    """The HTTP/1.1 request parser. For each request it emits a ``RequestHead``, chunks of the body, and ``END``."""

    __slots__ = ("_kept", "_line")
    _parser: httptools.HttpRequestParser

    def __init__(self, limits: HeadLimits) -> None:
        super().__init__(limits)
        self._line: bytes | None = None
        self._kept: CachedHead | None = None

    def next_event(self) -> RequestHead | bytes | End | None:
        """Return the next parser event, or None if more input is needed.

        Raises:
            ProtocolError: the request is malformed; respond with the error's status and close the connection.

        """
        if self._body is not None:
            return self._next_piece(self._body)
        if self._collector is not None:
            collector = self._next_collected()
            return None if collector is None else self._request(collector)
        start = self._position
        kept = self._kept
        if kept is not None:
            found = kept.match(self._data, start)
            if found is not None:
                method, target, end = found
                if len(target) <= self._limits.target_bytes and end - start <= self._limits.head_bytes:
                    self._position = end
                    self._body = _NO_BODY
                    return RequestHead(method, target, kept.headers.copy(), False, kept.keep_alive)
        collector = self._next_collected()
        if collector is None:
            return None
        head = self._request(collector)
        if not (head.has_body or head.upgrade or head.expects_continue):
            self._kept = CachedHead.of(self._data[start : self._position], head.headers, keep_alive=head.keep_alive)
        return head

    def skip_end(self) -> None:
        """Pass over the ``END`` of a request without a body."""
        self._body = None

    def _make(self, collector: _Collector) -> httptools.HttpRequestParser:
        self._line = b""
        return httptools.HttpRequestParser(collector)

    def _feed(self, data: bytes) -> None:
        super()._feed(data)
        if self._line is not None:
            self._check_line(data)

    def _check_line(self, data: bytes) -> None:
        """Reject request lines that httptools accepts only for other protocols: RTSP, ICE and repeated spaces."""
        end = data.find(b"\n") + 1
        assert self._line is not None
        self._line += data[:end] if end else data
        if end:
            if _REQUEST_LINE.fullmatch(self._line) is None:
                raise ProtocolError("malformed request line")
            self._line = None

    def _request(self, collector: _Collector) -> RequestHead:
        headers = _decode(collector.fields)
        framing = _Framing(headers)
        is_http10 = _is_http10(self._parser.get_http_version())
        _check_host(framing, is_http10=is_http10)
        method = self._parser.get_method().decode("latin-1")
        self._body = _request_body(framing, is_http10=is_http10)
        return RequestHead(
            method=method,
            target=_origin_form(method, collector.target.decode("latin-1"), framing.all("host")),
            headers=headers,
            is_http10=is_http10,
            keep_alive=framing.keep_alive(is_http10=is_http10),
            expects_continue=not is_http10 and _expects_continue(framing),
            upgrade=not is_http10 and framing.asks_upgrade(),
            has_body=not self._body.at_eof(),
        )


class AwaitedResponse:
    """A response parser's record of the request that is not answered yet."""

    __slots__ = ("_interim", "_method")

    def __init__(self) -> None:
        self._method: str | None = None
        self._interim = 0

    def expect(self, method: str) -> None:
        self._method = method
        self._interim = 0

    def is_due(self, buffered: int) -> bool:
        """Whether a response is awaited. If none is, any ``buffered`` bytes are a ``ProtocolError``."""
        if self._method is None and buffered:
            raise ProtocolError("reply without a request")
        return self._method is not None

    def skip_interim(self) -> None:
        """Count a 1xx response, and raise ``ProtocolError`` if there are too many."""
        self._interim += 1
        if self._interim > _MAX_INTERIM_REPLIES:
            raise ProtocolError("too many interim replies")

    def finish(self) -> str:
        """Note that the final response has come, and return the method of its request."""
        method = self._method
        assert method is not None
        self._method = None
        return method


class ResponseParser(_Parser):
    """The HTTP/1.1 response parser. For each response it emits a ``ResponseHead``, chunks of the body, and ``END``.

    Call ``expect`` once per request. Interim responses (1xx other than 101) are skipped.
    """

    __slots__ = ("_awaited",)
    _parser: httptools.HttpResponseParser

    def __init__(self, limits: HeadLimits) -> None:
        super().__init__(limits)
        self._awaited = AwaitedResponse()

    def expect(self, method: str) -> None:
        """Tell the parser the method of the request just sent, which determines whether the response has a body."""
        self._awaited.expect(method)

    def next_event(self) -> ResponseHead | bytes | End | None:
        """Return the next event, or None if more input is needed.

        Raises:
            ProtocolError: the reply is malformed, cut short, or was not asked for.

        """
        if self._body is not None:
            return self._next_piece(self._body)
        if not self._awaited.is_due(self.buffered):
            return None
        while (collector := self._next_collected()) is not None:
            status = self._parser.get_status_code()
            if status >= 200 or status == 101:
                return self._response(status, collector)
            self._awaited.skip_interim()
        if self._eof:
            raise ProtocolError("connection closed before a reply")
        return None

    def _make(self, collector: _Collector) -> httptools.HttpResponseParser:
        return httptools.HttpResponseParser(collector)

    def _may_ignore(self, collector: _Collector) -> bool:
        return collector.is_complete and self._parser.get_status_code() == 101

    def _response(self, status: int, collector: _Collector) -> ResponseHead:
        headers = _decode(collector.fields)
        framing = _Framing(headers)
        is_http10 = _is_http10(self._parser.get_http_version())
        self._body = _response_body(framing, self._awaited.finish(), status)
        keep_alive = framing.keep_alive(is_http10=is_http10) and not isinstance(self._body, UntilCloseBody)
        return ResponseHead(status, headers, keep_alive, upgrade=status == 101)


def _is_http10(version: str) -> bool:
    if version not in {"1.1", "1.0"}:
        raise ProtocolError(f"HTTP version {version} is not supported", 505)
    return version == "1.0"


def _check_host(framing: _Framing, *, is_http10: bool) -> None:
    hosts = framing.all("host")
    if len(hosts) > 1 or (not hosts and not is_http10):
        raise ProtocolError("want exactly one Host field")
    if hosts and _HOST.fullmatch(hosts[0]) is None:
        raise ProtocolError("invalid Host field")


def _origin_form(method: str, target: str, hosts: Sequence[str]) -> str:
    """Convert a request target, in any form that a server must accept, to origin form: its path and query.

    ``hosts`` holds the values of the request's Host headers.
    """
    if method == "CONNECT":
        raise ProtocolError("CONNECT is not supported", 501)
    if "#" in target:
        raise ProtocolError("request target with a fragment")
    if target.startswith("/") or (target == "*" and method == "OPTIONS"):
        return target
    scheme, separator, rest = target.partition("://")
    if not separator or scheme.lower() not in {"http", "https"}:
        raise ProtocolError("invalid request target")
    start = min((index for index in (rest.find("/"), rest.find("?")) if index >= 0), default=len(rest))
    if hosts and hosts[0].lower() != rest[:start].lower():
        raise ProtocolError("the request target names another host than the Host field")
    path = rest[start:]
    return path if path.startswith("/") else "/" + path


def _request_body(framing: _Framing, *, is_http10: bool) -> Body:
    length = framing.length()
    codings = framing.tokens("transfer-encoding")
    if not framing.all("transfer-encoding"):
        return FixedBody(length or 0)
    if is_http10:
        raise ProtocolError("Transfer-Encoding in an HTTP/1.0 request")
    if codings[-1:] != ["chunked"] or codings.count("chunked") > 1:
        raise ProtocolError("the last transfer coding must be chunked, once")
    if len(codings) > 1:
        raise ProtocolError("transfer coding is not supported: only chunked is", 501)
    if framing.all("transfer-encoding")[0].lower() != "chunked":
        raise ProtocolError("malformed Transfer-Encoding")  # empty list elements: not every peer reads them alike
    return ChunkedBody()


def _response_body(framing: _Framing, method: str, status: int) -> Body:
    length = framing.length()
    if not may_have_body(method, status):
        return FixedBody(0)
    codings = framing.tokens("transfer-encoding")
    if codings:
        if codings != ["chunked"]:
            raise ProtocolError("transfer coding is not supported: only chunked is")
        return ChunkedBody()
    return UntilCloseBody() if length is None else FixedBody(length)


def _expects_continue(framing: _Framing) -> bool:
    expectations = framing.tokens("expect")
    if expectations and expectations != ["100-continue"]:
        raise ProtocolError("unknown expectation", 417)
    return bool(expectations)
