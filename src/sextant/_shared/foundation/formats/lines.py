"""Splits a stream of bytes into lines, in time linear in its length however it is cut into pieces."""

from collections.abc import AsyncIterator, Awaitable, Callable


class LineSplitter:
    """Keeps the unfinished line between pieces. It is ``rest``, whose length the caller may limit."""

    __slots__ = ("rest",)

    def __init__(self) -> None:
        self.rest = bytearray()

    def feed(self, piece: bytes) -> list[bytes]:
        """Return the lines that ``piece`` completes, without their line feeds."""
        # Most pieces of a watch are one whole line, and find scans many times as fast as split.
        if piece and not self.rest and piece.find(b"\n") == len(piece) - 1:
            return [piece[:-1]]
        lines = piece.split(b"\n")
        unfinished = lines.pop()
        if lines and self.rest:
            lines[0] = b"".join((self.rest, lines[0]))
            self.rest.clear()
        self.rest += unfinished
        return lines


class LineTooLongError(ValueError):
    """A line is longer than the reader's limit."""


async def read_lines(read: Callable[[], Awaitable[bytes]], max_bytes: int) -> AsyncIterator[list[bytes]]:
    """Yield the lines of each piece until ``read`` returns nothing. The last line needs no line feed.

    Raises:
        LineTooLongError: more than ``max_bytes`` have come without a line feed.

    """
    splitter = LineSplitter()
    while piece := await read():
        yield splitter.feed(piece)
        if len(splitter.rest) > max_bytes:
            raise LineTooLongError
    yield [bytes(splitter.rest)]
