"""Parsing of CSV rows and other delimited text with quotes."""

from typing import Final

from sextant._systems.collector.ottl.errors import EvalError

_DOUBLE_QUOTE: Final = 0x22
_SINGLE_QUOTE: Final = 0x27
_BACKSLASH: Final = 0x5C


def split_quoted(text: str, delimiter: str) -> list[str]:
    """Split at each ``delimiter`` outside quotes. The quotes are removed, and empty pieces are omitted."""
    pieces: list[str] = []
    parts: list[str] = []
    first = ord(delimiter[0])
    quote = begin = position = 0
    is_escaped = False
    while position < len(text):
        char = ord(text[position])
        if char == first and not quote and text[position : position + len(delimiter)] == delimiter:
            _end_piece(pieces, parts, text[begin:position])
            begin = position = position + len(delimiter)
            continue
        if is_escaped or char == _BACKSLASH:
            is_escaped = not is_escaped
        elif (char == quote) if quote else (char in {_DOUBLE_QUOTE, _SINGLE_QUOTE}):
            quote = 0 if quote else char
            parts.append(text[begin:position])
            begin = position + 1
        position += 1
    if quote:
        raise EvalError("never reached the end of a quoted value")
    _end_piece(pieces, parts, text[begin:])
    return pieces


def _end_piece(pieces: list[str], parts: list[str], last: str) -> None:
    if parts:
        last = "".join(parts) + last
        parts.clear()
    if last:
        pieces.append(last)


def csv_fields(row: str, delimiter: str, *, is_lazy: bool) -> list[str]:
    """Split one row of CSV; a newline is a part of its field. ``is_lazy`` allows quotes within fields."""
    if not row:
        raise EvalError("no csv lines found")
    if len(delimiter) == 1 and '"' not in row:
        return row.split(delimiter)
    fields: list[str] = []
    position = 0
    while True:
        if row[position : position + 1] == '"':
            field, position = _quoted_field(row, position + 1, delimiter, is_lazy=is_lazy)
        else:
            end = row.find(delimiter, position)
            end = len(row) if end < 0 else end
            field, position = row[position:end], end
            if '"' in field and not is_lazy:
                raise EvalError(f'read csv line: parse error on line 1, column {end + 1}: bare " in non-quoted field')
        fields.append(field)
        if position >= len(row):
            return fields
        position += 1


def _quoted_field(row: str, position: int, delimiter: str, *, is_lazy: bool) -> tuple[str, int]:
    pieces: list[str] = []
    while True:
        end = row.find('"', position)
        if end < 0:
            if is_lazy:
                return "".join((*pieces, row[position:])), len(row)
            raise EvalError(
                f'read csv line: parse error on line 1, column {len(row) + 1}: extraneous or missing " in quoted-field'
            )
        pieces.append(row[position:end])
        following = row[end + 1 : end + 2]
        if following in {"", delimiter}:
            return "".join(pieces), end + 1
        if following != '"' and not is_lazy:
            raise EvalError(
                f'read csv line: parse error on line 1, column {end + 1}: extraneous or missing " in quoted-field'
            )
        pieces.append('"')
        position = end + (2 if following == '"' else 1)
