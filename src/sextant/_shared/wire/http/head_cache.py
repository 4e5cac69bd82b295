"""A per-connection cache of parsed request headers, since most requests differ only in the request line."""

import re
from typing import Final, Self

from sextant._shared.wire.http.messages import Headers

KEPT_BYTES: Final = 4096
"""The largest header section kept while a connection is open."""

_PLAIN_LINE: Final = re.compile(
    rb"(GET|HEAD|POST|PUT|PATCH|DELETE|OPTIONS) (/[A-Za-z0-9\-._~%!$&'()*+,;=:@/?]*) HTTP/1\.1\r\n"
)


class CachedHead:
    """The raw and the parsed header section of a bodiless request.

    It is reused when identical bytes follow an unambiguous request line. Probes, scrapes and polls often repeat the
    request line as well.
    """

    __slots__ = ("_head", "_line", "_section", "headers", "keep_alive")

    def __init__(self, section: bytes, headers: Headers, *, keep_alive: bool) -> None:
        self._section = section
        self._head: bytes | None = None
        self._line = ("", "")
        self.headers = headers.copy()
        self.keep_alive = keep_alive

    @classmethod
    def of(cls, head: bytes, headers: Headers, *, keep_alive: bool) -> Self | None:
        """Return a cache entry for a request's raw line and headers, ``head``, and their parsed form, ``headers``.

        ``keep_alive`` tells whether they allow reusing the connection. Returns None if ``head`` is too large or its
        request line is unusual.
        """
        line = _PLAIN_LINE.match(head)
        if line is None or len(head) > KEPT_BYTES:
            return None
        return cls(head[line.end() :], headers, keep_alive=keep_alive)

    def match(self, data: bytes, position: int) -> tuple[str, str, int] | None:
        """Match the request at ``position`` against the cached headers.

        Returns its method, target and the offset at which its headers end, or None if they differ.
        """
        head = self._head
        if head is not None and data.startswith(head, position):
            method, target = self._line
            return method, target, position + len(head)
        line = _PLAIN_LINE.match(data, position)
        if line is None:
            return None
        start = line.end()
        if not data.startswith(self._section, start):
            return None
        end = start + len(self._section)
        self._head = data[position:end]
        self._line = (line[1].decode(), line[2].decode())
        return *self._line, end
