"""Parsing of CSV rows and other delimited text with quotes."""

from sextant.telemetry.ottl.errors import EvalError


def split_quoted(text: str, delimiter: str) -> list[str]:
    """Split at each ``delimiter`` outside quotes. The quotes are removed, and empty pieces are omitted."""
    pieces: list[str] = []
    current: list[str] = []
    quote, position, is_escaped = "", 0, False
    while position < len(text):
        char = text[position]
        if not quote and text.startswith(delimiter, position):
            if current:
                pieces.append("".join(current))
                current = []
            position += len(delimiter)
            continue
        if is_escaped or char == "\\":
            is_escaped = not is_escaped
            current.append(char)
        elif not quote and char in "\"'":
            quote = char
        elif char == quote:
            quote = ""
        else:
            current.append(char)
        position += 1
    if quote:
        raise EvalError("never reached the end of a quoted value")
    return [*pieces, "".join(current)] if current else pieces


def csv_fields(row: str, delimiter: str, *, is_lazy: bool) -> list[str]:
    """Split one row of CSV; a newline is a part of its field. ``is_lazy`` allows quotes within fields."""
    if not row:
        raise EvalError("no csv lines found")
    fields: list[str] = []
    position = 0
    while True:
        if row.startswith('"', position):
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
