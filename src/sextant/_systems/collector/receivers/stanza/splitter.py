"""Splits bytes into log records, at newlines or by multiline patterns."""

import re
from collections.abc import Iterator
from typing import Any, Final

from sextant._shared.foundation.formats.regex import PatternError, Regex
from sextant._systems.collector.component import Config
from sextant._systems.collector.pdata.charsets import charset_named
from sextant._systems.collector.receivers.stanza.lines import BodyDecoder, Piece, split_lines

_SURROGATE: Final = re.compile("[\\ud800-\\udfff]")


class Multiline(Config, frozen=True):
    """``multiline``: a pattern that matches either the start or the end of each log record."""

    line_start_pattern: str = ""
    line_end_pattern: str = ""
    omit_pattern: bool = False

    def __post_init__(self) -> None:
        if self.line_start_pattern and self.line_end_pattern:
            raise ValueError("only one of line_start_pattern or line_end_pattern can be set")
        self.pattern()

    def pattern(self) -> Regex | None:
        """Compile ``line_start_pattern`` or ``line_end_pattern``. Return None if neither is set.

        Raises:
            ValueError: the pattern is invalid.

        """
        text = self.line_start_pattern or self.line_end_pattern
        try:
            return Regex(f"(?m:{text})") if text else None
        except PatternError as error:
            raise ValueError(f"compile line {'start' if self.line_start_pattern else 'end'} regex: {error}") from error


class Splitter:
    """Splits bytes in a given character encoding into log records.

    Without a multiline pattern, a record ends at a line end, and also after the character ``trailer`` if that is given.

    Raises:
        ValueError: the encoding is unknown, or cannot be used with multiline patterns.

    """

    def __init__(
        self,
        encoding: str,
        multiline: Multiline,
        *,
        keeps_leading: bool = False,
        keeps_trailing: bool = False,
        trailer: str = "",
    ) -> None:
        self.encoding = encoding.lower().replace("utf8", "utf-8")
        self._is_whole = self.encoding == "nop"
        self._charset = charset_named("utf-8" if self._is_whole else self.encoding)
        self._codec = self._charset.codec
        # a character that is none keeps its bytes, so that lengths stay right
        self._errors = "surrogatepass" if self._codec.startswith("utf-16") else "surrogateescape"
        self._multiline = multiline
        self._pattern = multiline.pattern()
        if self._is_whole and self._pattern is not None:
            raise ValueError("line_start_pattern and line_end_pattern should not be set when using nop encoding")
        self._newline = "\n".encode(self._codec)
        self._trailer = trailer.encode(self._codec) if trailer else b""
        self._return = "\r".encode(self._codec)
        self.byte_order_mark = b"" if self._is_whole else "\ufeff".encode(self._codec, "ignore")
        self.decoder = BodyDecoder(self.encoding, self._charset, keeps_leading, keeps_trailing)

    def split(self, data: bytes) -> Iterator[Piece]:
        """Yield the byte ranges of the complete records in ``data``, leaving out a possibly incomplete last one."""
        if self._is_whole:
            return iter(())
        if self._pattern is None:
            lines = split_lines(data, self._newline, self._return)
            return self._at_trailers(data, lines) if self._trailer else iter(lines)
        return self._matches(data, self._pattern)

    def body(self, data: bytes) -> Any:
        """Decode a record into a log body, trimming whitespace as configured."""
        return self.decoder.body(data)

    def _at_trailers(self, data: bytes, lines: list[Piece]) -> Iterator[Piece]:
        """Split the ``lines``, and what follows them, after each trailer. A trailer alone is an empty record."""
        ends = {line.next: line.end for line in lines}
        ends |= {piece.next: piece.next for piece in split_lines(data, self._trailer, self._return)}
        begin = 0
        for following, end in sorted(ends.items()):
            yield Piece(begin, begin if data[begin:end] == self._trailer else end, following)
            begin = following

    def _matches(self, data: bytes, pattern: Regex) -> Iterator[Piece]:
        usable = len(data) - (len(data) % 2 if self._codec.startswith("utf-16") else 0)
        text = data[:usable].decode(self._codec, self._errors)
        plain = text if text.isascii() else _SURROGATE.sub("\ufffd", text)
        done = place = 0

        def at(position: int) -> int:
            nonlocal done, place
            if len(text) == usable:
                return position
            place += len(text[done:position].encode(self._codec, self._errors))
            done = position
            return place

        begin = content = 0
        is_start = bool(self._multiline.line_start_pattern)
        for start, end in pattern.spans(plain):
            if is_start:
                if start > 0:
                    stop = at(start)
                    yield Piece(content, stop, stop)
                begin = at(start)
                content = at(end) if self._multiline.omit_pattern else begin
            else:
                stop = at(start) if self._multiline.omit_pattern else at(end)
                following = at(end)
                yield Piece(begin, stop, following)
                begin = following
