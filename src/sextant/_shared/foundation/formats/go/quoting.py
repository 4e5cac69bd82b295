"""String literals as Go's ``strconv.Quote`` and ``%q`` write them, and as ``strconv.Unquote`` reads them."""

import re
from typing import Final

_ESCAPES: Final = {char: f"\\{letter}" for char, letter in zip('\a\b\f\n\r\t\v\\"', 'abfnrtv\\"', strict=True)}
_UNESCAPED: Final = {escape: char for char, escape in _ESCAPES.items()}
_CHARACTER: Final = re.compile(
    r"""\\(?:[abfnrtv\\'"]|[0-3][0-7]{2}|x[0-9a-fA-F]{2}|u[0-9a-fA-F]{4}|U[0-9a-fA-F]{8})|.""", re.DOTALL
)


def quote(text: str) -> str:
    """Quote ``text``, escaping quotes, backslashes, unprintable characters and surrogate-escaped bytes."""
    if text.isprintable() and '"' not in text and "\\" not in text:
        return f'"{text}"'
    return '"' + "".join(map(_escape, text)) + '"'


def _escape(char: str) -> str:
    if char in _ESCAPES:
        return _ESCAPES[char]
    if char.isprintable():
        return char
    code = ord(char)
    if code < 0x80 or 0xDC80 <= code <= 0xDCFF:
        return f"\\x{code & 0xFF:02x}"
    return f"\\u{code:04x}" if code < 0x10000 else f"\\U{code:08x}"


def unquote(literal: str) -> str:
    """Return the value of a Go string or character literal, like ``strconv.Unquote``. Invalid UTF-8 becomes U+FFFD.

    Raises:
        ValueError: it is no such literal.

    """
    mark, body = literal[:1], literal[1:-1]
    if len(literal) < 2 or literal[-1] != mark or mark not in "\"'`":
        raise ValueError("invalid syntax")
    if mark == "`" and mark not in body:
        return body.replace("\r", "")
    characters = _CHARACTER.findall(body)
    wrong = {mark, "\n", "\\", "\\'" if mark == '"' else '\\"'}
    if not wrong.isdisjoint(characters) or (mark == "'" and len(characters) > 1):
        raise ValueError("invalid syntax")
    try:
        return b"".join(map(_unescape, characters)).decode(errors="replace")
    except ValueError:  # a surrogate, or beyond Unicode
        raise ValueError("invalid syntax") from None


def _unescape(character: str) -> bytes:
    if len(character) <= 2:
        return _UNESCAPED.get(character, character[-1]).encode()
    if character[1].isdigit():
        return bytes([int(character[1:], 8)])
    code = int.from_bytes(bytes.fromhex(character[2:]))
    return bytes([code]) if character[1] == "x" else chr(min(code, 0x110000)).encode()
