"""Sans-I/O encoding of HTTP/1.1 start lines and headers. Values that would break the framing are rejected."""

import re
from collections.abc import Iterable
from functools import lru_cache
from http import HTTPStatus
from typing import Final

_TOKEN: Final = re.compile(r"[!#$%&'*+\-.^_`|~0-9A-Za-z]+")
_TARGET: Final = re.compile(r"[!-~]+")
_STATUS_LINES: Final = {status.value: f"HTTP/1.1 {status.value} {status.phrase}\r\n".encode() for status in HTTPStatus}
_BODILESS: Final = frozenset({204, 304})
_KNOWN_LINES: Final = 2048
_KNOWN_BYTES: Final = 256

type HeaderPairs = Iterable[tuple[str, str]]


@lru_cache(maxsize=2048)
def is_token(name: str) -> bool:
    """Whether ``name`` can be a field name or a method."""
    return _TOKEN.fullmatch(name) is not None


def may_have_body(method: str, status: int) -> bool:
    """Whether a response with ``status`` to a ``method`` request may have a body."""
    return method != "HEAD" and status >= 200 and status not in _BODILESS


def check_fields(headers: HeaderPairs) -> None:
    """Reject header names and values that would break HTTP framing.

    Raises:
        ValueError: a header is invalid; the message quotes it.

    """
    for name, value in headers:
        if not is_token(name):
            raise ValueError(f"invalid header name {name!r}")
        if not {"\r", "\n", "\0"}.isdisjoint(value):
            raise ValueError(f"control character in header {name!r}")


def status_line(status: int) -> bytes:
    """Return the HTTP/1.1 status line for ``status``, including its CRLF."""
    line = _STATUS_LINES.get(status)
    if line is None:
        if not 100 <= status <= 999:
            raise ValueError(f"invalid HTTP status {status}")
        line = b"HTTP/1.1 %d \r\n" % status
    return line


known_lines: Final[dict[tuple[str, str], bytes]] = {}
"""A cache of header lines recently encoded by ``application_line``."""


def application_line(field: tuple[str, str]) -> bytes:
    """Encode a header that does not affect the connection, including its CRLF."""
    line = encode_fields((field,))
    if len(line) <= _KNOWN_BYTES:
        if len(known_lines) >= _KNOWN_LINES:
            known_lines.clear()
        known_lines[field] = line
    return line


def reply_head(status: int, headers: HeaderPairs) -> bytes:
    return b"%b%b\r\n" % (status_line(status), encode_fields(headers))


def request_head(method: str, target: str, headers: HeaderPairs) -> bytes:
    if not is_token(method):
        raise ValueError(f"invalid HTTP method {method!r}")
    if _TARGET.fullmatch(target) is None:
        raise ValueError(f"invalid request target {target!r}: want percent-encoded ASCII")
    return b"%b %b HTTP/1.1\r\n%b\r\n" % (method.encode(), target.encode(), encode_fields(headers))


def encode_fields(headers: HeaderPairs) -> bytes:
    """Encode headers as HTTP/1.1 lines, each ending in CRLF."""
    lines = []
    for name, value in headers:
        if not is_token(name):
            raise ValueError(f"invalid header name {name!r}")
        lines.append(f"{name}: {value}\r\n")
    text = "".join(lines)
    breaks = len(lines)
    if text.count("\n") != breaks or text.count("\r") != breaks or "\0" in text:
        bad = next(line for line in lines if not {"\r", "\n", "\0"}.isdisjoint(line[:-2]))
        raise ValueError(f"control character in header {bad.partition(':')[0]!r}")  # the value may be a credential
    return text.encode("latin-1")
