"""Syslog framing in TCP streams: octet counting or delimiters."""

import re
from collections.abc import Iterator
from typing import Final

from sextant._systems.collector.receivers.stanza.splitter import Splitter

_LENGTH: Final = re.compile(rb"([1-9][0-9]{0,8})[ \t\r\n]")
_LONGEST_LENGTH: Final = 10


class Framing:
    """Splits a byte stream into complete messages of bounded size."""

    def __init__(self, splitter: Splitter, limit: int, *, counts_octets: bool) -> None:
        self._splitter = splitter
        self._limit = limit
        self._counts_octets = counts_octets
        self._rest = b""

    def feed(self, data: bytes) -> Iterator[bytes]:
        """Buffer ``data``, and yield the messages that are now complete.

        Raises:
            ValueError: a message is too long, or lacks its octet count.

        """
        self._rest += data
        done = 0
        for begin, end, following in self._counted() if self._counts_octets else self._split():
            done = following
            if end - begin > self._limit:
                raise ValueError(f"a message has more than {self._limit} bytes")
            yield self._rest[begin:end]
        self._rest = self._rest[done:]
        if len(self._rest) > self._limit:
            raise ValueError(f"a message has more than {self._limit} bytes")

    def end(self) -> bytes:
        """Return the remaining buffered data at the end of the stream, unless it is only a line end."""
        return self._rest if self._rest.strip(b"\r\n") else b""

    def _split(self) -> Iterator[tuple[int, int, int]]:
        return ((piece.begin, piece.end, piece.next) for piece in self._splitter.split(self._rest))

    def _counted(self) -> Iterator[tuple[int, int, int]]:
        """Yield octet-counted messages including their length prefix, which the parser expects."""
        begin = 0
        while begin < len(self._rest):
            found = _LENGTH.match(self._rest, begin)
            if found is None:
                if len(self._rest) - begin >= _LONGEST_LENGTH:
                    raise ValueError("no length stands before a message")
                return
            end = found.end() + int(found[1])
            if end > len(self._rest):
                return
            yield begin, end, end
            begin = end
