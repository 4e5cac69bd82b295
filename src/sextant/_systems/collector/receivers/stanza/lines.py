"""The steps of splitting that run for every line: finding its end, and decoding it."""

from dataclasses import dataclass
from typing import Any, Final

from sextant._systems.collector.pdata.charsets import Charset

_WHITESPACE: Final = "\r\n\t "


@dataclass(init=False, frozen=True, slots=True)
class Piece:
    """The byte range of a log record, from ``begin`` to ``end``. The following record starts at ``next``."""

    begin: int
    end: int
    next: int

    def __init__(self, begin: int, end: int, next: int) -> None:  # noqa: A002 - the field's name
        object.__setattr__(self, "begin", begin)
        object.__setattr__(self, "end", end)
        object.__setattr__(self, "next", next)

    def __reduce__(self) -> tuple[Any, ...]:
        return Piece, (self.begin, self.end, self.next)


def split_lines(data: bytes, newline: bytes, carriage_return: bytes) -> list[Piece]:
    """Return the complete lines in ``data``, without their line ends. The two characters are given encoded."""
    pieces: list[Piece] = []
    find = data.find
    width, begin = len(newline), 0
    end: int = find(newline)
    while end >= 0:
        if (end - begin) % width:
            end = find(newline, end + 1)
            continue
        has_return = end > begin and data[end - width] == carriage_return[0] and data[end - 1] == carriage_return[-1]
        if has_return and width > 2:
            has_return = data[end - width : end] == carriage_return
        pieces.append(Piece(begin, end - width if has_return else end, end + width))
        begin = end + width
        end = find(newline, begin)
    return pieces


class BodyDecoder:
    """Decodes records into log bodies. ``encoding`` is the configured name, in lower case."""

    def __init__(self, encoding: str, charset: Charset, keeps_leading: bool, keeps_trailing: bool) -> None:
        self._is_whole = encoding == "nop"
        self._is_raw = encoding == "utf-8-raw"
        self._is_utf8 = charset.codec == "utf-8"
        self._decode = charset.decode
        self._keeps_leading = keeps_leading
        self._keeps_trailing = keeps_trailing

    def body(self, data: bytes) -> Any:
        """Decode a record, trimming whitespace as configured."""
        if self._is_whole:
            return data
        if self._is_utf8:
            try:
                text = data.decode()
            except UnicodeDecodeError:
                if self._is_raw:
                    return data.strip(_WHITESPACE.encode())
                text = self._decode(data)
        else:
            text = self._decode(data)
        text = text if self._keeps_leading else text.lstrip(_WHITESPACE)
        return text if self._keeps_trailing else text.rstrip(_WHITESPACE)
