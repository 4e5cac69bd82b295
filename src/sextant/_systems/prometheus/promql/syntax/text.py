"""PromQL string literals and label names."""

from typing import Final

_ESCAPES: Final = {
    "a": "\a",
    "b": "\b",
    "f": "\f",
    "n": "\n",
    "r": "\r",
    "t": "\t",
    "v": "\v",
    "\\": "\\",
}
_HEX_DIGITS: Final = {"x": 2, "u": 4, "U": 8}


def is_label_name(name: str) -> bool:
    """Whether a label name is valid: any non-empty UTF-8 string."""
    return bool(name) and not any("\ud800" <= char <= "\udfff" for char in name)


def unquote(literal: str) -> str:
    """Unquote a string literal. Bytes that are not valid UTF-8 become lone surrogates.

    Raises:
        ValueError: an escape sequence is invalid; the message is Prometheus'.

    """
    mark, body = literal[0], literal[1:-1]
    if mark == "`" or "\\" not in body:
        return body
    out, position = bytearray(), 0
    while (found := body.find("\\", position)) >= 0:
        out += body[position:found].encode("utf-8", "surrogatepass")
        piece, position = unescape(body, found + 1, mark)
        out += piece
    out += body[position:].encode("utf-8", "surrogatepass")
    return out.decode("utf-8", "surrogateescape")


def unescape(body: str, at: int, mark: str) -> tuple[bytes, int]:
    """Decode the escape sequence that follows a backslash, at index ``at`` of a string literal's ``body``.

    ``mark`` is the literal's quote character. Return the decoded bytes and the index after the sequence.
    """
    if at >= len(body):
        raise ValueError("escape sequence not terminated")
    letter = body[at]
    if letter in _ESCAPES or letter == mark:
        return _ESCAPES.get(letter, letter).encode(), at + 1
    if letter in "01234567":
        digits, base, start = 3, 8, at
    elif letter in _HEX_DIGITS:
        digits, base, start = _HEX_DIGITS[letter], 16, at + 1
    else:
        raise ValueError(f"unknown escape sequence {_describe(letter)}")
    text = body[start : start + digits]
    allowed = "0123456789abcdefABCDEF" if base == 16 else "01234567"
    wrong = next((char for char in text if char not in allowed), None)
    if wrong is not None:
        raise ValueError(f"illegal character {_describe(wrong)} in escape sequence")
    if len(text) < digits:
        raise ValueError("escape sequence not terminated")
    code = int(text, base)
    is_byte = digits < 4
    if code > (255 if is_byte else 0x10FFFF) or 0xD800 <= code < 0xE000:
        raise ValueError("escape sequence is an invalid Unicode code point")
    return bytes((code,)) if is_byte else chr(code).encode(), start + digits


def _describe(char: str) -> str:
    return f"U+{ord(char):04X}" + (f" '{char}'" if char.isprintable() else "")
