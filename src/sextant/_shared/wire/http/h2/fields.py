"""Validation of received HTTP/2 header lists (RFC 9113 section 8)."""

import re
from dataclasses import dataclass
from functools import lru_cache
from typing import Final

from sextant._shared.wire.http.hpack import Field

_NAME: Final = re.compile(rb"[!#$%&'*+\-.^_`|~0-9a-z]+")
_VALUE: Final = re.compile(rb"(?:[!-~\x80-\xff](?:[\t -~\x80-\xff]*[!-~\x80-\xff])?)?")
_PATH: Final = re.compile(rb"/[!-~\x80-\xff]*|\*")
_AUTHORITY: Final = re.compile(rb"[A-Za-z0-9\-._~!$&'()*+,;=:%\[\]]*")
_METHOD: Final = re.compile(rb"[!#$%&'*+\-.^_`|~0-9A-Za-z]+")
_LENGTH: Final = re.compile(rb"[0-9]{1,18}")
_STATUS: Final = re.compile(rb"[1-9][0-9][0-9]")
_OF_A_CONNECTION: Final = frozenset(
    {b"connection", b"keep-alive", b"proxy-connection", b"transfer-encoding", b"upgrade"}
)
_REQUEST_PSEUDO: Final = frozenset({b":method", b":scheme", b":path", b":authority"})
_REMEMBERED_BYTES: Final = 128
_REMEMBERED_FIELDS: Final = 8192


class MalformedError(Exception):
    """An HTTP/2 header list is malformed. The stream is reset with PROTOCOL_ERROR."""


@dataclass(slots=True)
class RequestHead:
    """The validated headers of an HTTP/2 request. ``fields`` holds the regular (non-pseudo) headers, in order."""

    method: bytes
    scheme: bytes
    authority: bytes
    path: bytes
    fields: list[Field]
    values: dict[bytes, bytes]
    """The last value of each regular (non-pseudo) header, by name."""
    length: int | None

    @property
    def content_type(self) -> bytes:
        return self.values.get(b"content-type", b"")


def check_field(name: bytes, value: bytes) -> None:
    if _NAME.fullmatch(name) is None:
        raise MalformedError(f"invalid header name {name!r}")
    # grpc-go leaves the spaces around a status message as they are
    if _VALUE.fullmatch(value.strip(b" ") if name == b"grpc-message" else value) is None:
        raise MalformedError(f"invalid value of header {name!r}")
    if name in _OF_A_CONNECTION:
        raise MalformedError(f"header {name!r} belongs to HTTP/1.1")
    if name == b"te" and value != b"trailers":
        raise MalformedError("header te may only say trailers")


_SOUND: Final[set[Field]] = set()
"""A cache of short header fields that have passed validation, since most recur."""


def _check_and_remember(field: Field) -> None:
    name, value = field
    check_field(name, value)
    if len(name) + len(value) <= _REMEMBERED_BYTES:
        if len(_SOUND) >= _REMEMBERED_FIELDS:
            _SOUND.clear()
        _SOUND.add(field)


def _split(fields: list[Field], allowed: frozenset[bytes]) -> tuple[dict[bytes, bytes], list[Field]]:
    """Split a header list into its leading pseudo-headers and its regular headers, and validate the latter.

    ``allowed`` holds the pseudo-header names that this kind of message may have.
    """
    pseudo: dict[bytes, bytes] = {}
    count = 0
    for field in fields:
        name, value = field
        if name not in allowed:
            break
        if name in pseudo:
            raise MalformedError(f"repeated pseudo-header {name!r}")
        pseudo[name] = value
        count += 1
    others = fields[count:]
    sound = _SOUND
    for field in others:
        if field not in sound:
            _check_and_remember(field)
    return pseudo, others


def _check_target(method: bytes, scheme: bytes, path: bytes, authority: bytes) -> None:
    if _METHOD.fullmatch(method) is None or method == b"CONNECT":
        raise MalformedError("invalid or unsupported :method")
    if scheme not in {b"http", b"https"}:
        raise MalformedError("invalid :scheme")
    if _PATH.fullmatch(path) is None or (path == b"*" and method != b"OPTIONS"):
        raise MalformedError("invalid :path")
    if b"#" in path:
        raise MalformedError(":path with a fragment")
    if _AUTHORITY.fullmatch(authority) is None:
        raise MalformedError("invalid :authority")


_check_target_once: Final = lru_cache(maxsize=2048)(_check_target)


def request_head(fields: list[Field]) -> RequestHead:
    """Validate a request's header list and return its head.

    Raises:
        MalformedError: it is not a valid request.

    """
    pseudo, others = _split(fields, _REQUEST_PSEUDO)
    try:
        method, scheme, path = pseudo[b":method"], pseudo[b":scheme"], pseudo[b":path"]
    except KeyError as error:
        raise MalformedError(f"pseudo-header {error.args[0]!r} is missing") from None
    authority = pseudo.get(b":authority", b"")
    if len(path) + len(authority) <= _REMEMBERED_BYTES:
        _check_target_once(method, scheme, path, authority)
    else:
        _check_target(method, scheme, path, authority)
    values = dict(others)
    length: int | None = None
    if b"content-length" in values or b"host" in values:
        for name, value in others:
            if name == b"content-length":
                length = _length(value, length)
            elif name == b"host":
                authority = _host(value, authority)
    return RequestHead(method, scheme, authority, path, others, values, length)


def _host(value: bytes, authority: bytes) -> bytes:
    if _AUTHORITY.fullmatch(value) is None or (authority and value.lower() != authority.lower()):
        raise MalformedError("invalid host header, or one that contradicts :authority")
    return value


def _length(value: bytes, before: int | None) -> int:
    if _LENGTH.fullmatch(value) is None or (before is not None and before != int(value)):
        raise MalformedError("invalid content-length")
    return int(value)


def response_head(fields: list[Field]) -> tuple[int, list[Field], int | None]:
    """Validate a response's header list; return its status, regular headers and Content-Length.

    Raises:
        MalformedError: it is not a valid response.

    """
    pseudo, others = _split(fields, frozenset({b":status"}))
    status = pseudo.get(b":status", b"")
    if _STATUS.fullmatch(status) is None or status == b"101":
        raise MalformedError("missing or invalid :status")
    length: int | None = None
    for name, value in others:
        if name == b"content-length":
            length = _length(value, length)
    return int(status), others, length


def check_trailers(fields: list[Field]) -> None:
    """Validate a trailer section.

    Raises:
        MalformedError: it has pseudo-headers or invalid fields.

    """
    _split(fields, frozenset())
