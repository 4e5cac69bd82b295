"""Go-style string quoting, for ``txn`` input and the ``fields`` output format."""

import re

from sextant._shared.foundation.formats.go import quoting

_WORDS = re.compile(r'"(?:[^"\\]|\\.)*"|\'[^\']*\'|[^\'"\s]\S*[^\'"\s]?')
_ESCAPES = {"a": 7, "b": 8, "f": 12, "n": 10, "r": 13, "t": 9, "v": 11, "\\": 92, '"': 34, "'": 39}
_ESCAPED = re.compile(rb"\\(?:x([0-9a-fA-F]{2})|u([0-9a-fA-F]{4})|U([0-9a-fA-F]{8})|([0-7]{3})|(.?))", re.DOTALL)


def quote(text: bytes) -> str:
    """Return ``text`` in double quotes, on one line."""
    return quoting.quote(text.decode(errors="surrogateescape"))


def unquote(text: str) -> str:
    """Unquote a double-quoted string.

    Raises:
        ValueError: it is not quoted, or has an invalid escape.

    """
    if len(text) < 2 or text[0] != '"' or text[-1] != '"':
        raise ValueError(f"{text} is not in double quotes")
    return _ESCAPED.sub(_meant, _encoded(text[1:-1])).decode(errors="surrogateescape")


def _meant(found: re.Match[bytes]) -> bytes:
    byte, short, long, octal, letter = found.groups()
    if byte or octal:
        return bytes([int(byte, 16) if byte else int(octal, 8) & 0xFF])
    if short or long:
        return chr(int(short or long, 16)).encode()
    if letter.decode("latin-1") not in _ESCAPES:
        raise ValueError(f"{found[0].decode(errors='replace')} is not an escape")
    return bytes([_ESCAPES[letter.decode()]])


def _encoded(text: str) -> bytes:
    return text.encode(errors="surrogateescape")


def words_of(line: str) -> list[str]:
    """Split a line into words. Quoted words may contain spaces, and double-quoted ones also escape sequences."""
    return [_bare(word) for word in _WORDS.findall(line)]


def _bare(word: str) -> str:
    if word[0] == "'":
        return word[1:-1]
    return unquote(word) if word[0] == '"' else word
