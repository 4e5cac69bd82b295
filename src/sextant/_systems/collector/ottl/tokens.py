"""The OTTL lexer."""

from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum, auto

from sextant._systems.collector.ottl.errors import GrammarError

MAX_INT = (1 << 63) - 1


class Kind(Enum):
    """The type of a token."""

    BYTES = auto()
    FLOAT = auto()
    INT = auto()
    STRING = auto()
    NAME = auto()
    SIGN = auto()
    END = auto()


@dataclass(frozen=True, slots=True)
class Token:
    """A token. ``value`` is a literal's parsed value, or otherwise the token's text."""

    kind: Kind
    text: str
    offset: int
    value: str | int | float | bytes


_SIGNS = ("==", "!=", ">=", "<=", "=>", ">", "<", "+", "-", "*", "/", "=", "(", ")", "{", "}", ":", ",", ".", "[", "]")
_DIGITS = frozenset("0123456789")
_HEX = frozenset("0123456789abcdefABCDEF")
_NAME_START = frozenset("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ_")
_NAME = _NAME_START | _DIGITS
_SPACE = frozenset(" \t\n\r\f\v")
_ESCAPES = {"a": "\a", "b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v", "\\": "\\", '"': '"'}
_CODES = {"x": 2, "u": 4, "U": 8}


def tokenize(text: str) -> list[Token]:
    """Split OTTL source text into tokens. The last token marks the end of the input."""
    tokens: list[Token] = []
    position = 0
    while position < len(text):
        if text[position] in _SPACE:
            position += 1
            continue
        token = _token_at(text, position)
        tokens.append(token)
        position += len(token.text)
    tokens.append(Token(Kind.END, "", len(text), ""))
    return tokens


def _token_at(text: str, start: int) -> Token:
    char = text[start]
    if char == '"':
        return _string(text, start)
    if char in _DIGITS or (char == "." and text[start + 1 : start + 2] in _DIGITS and start + 1 < len(text)):
        return _number(text, start)
    if char in _NAME_START:
        name = text[start : _end_of(text, start, _NAME.__contains__)]
        return Token(Kind.NAME, name, start, name)
    for sign in _SIGNS:
        if text.startswith(sign, start):
            return Token(Kind.SIGN, sign, start, sign)
    raise GrammarError(f'invalid input text "{text[start : start + 16]}"', start)


def _end_of(text: str, start: int, belongs: Callable[[str], bool]) -> int:
    end = start
    while end < len(text) and belongs(text[end]):
        end += 1
    return end


def _number(text: str, start: int) -> Token:
    if text.startswith("0x", start) and text[start + 2 : start + 3] in _HEX and start + 2 < len(text):
        return _bytes(text, start)
    end = _end_of(text, start, _DIGITS.__contains__)
    if text[end : end + 1] != ".":
        if int(text[start:end]) > MAX_INT:
            raise GrammarError(f'strconv.ParseInt: parsing "{text[start:end]}": value out of range', start)
        return Token(Kind.INT, text[start:end], start, int(text[start:end]))
    end = _end_of(text, end + 1, _DIGITS.__contains__)
    if text[end : end + 1] in {"e", "E"}:
        first = end + 2 if text[end + 1 : end + 2] in {"+", "-"} else end + 1
        after = _end_of(text, first, _DIGITS.__contains__)
        end = after if after > first else end
    return Token(Kind.FLOAT, text[start:end], start, float(text[start:end]))


def _bytes(text: str, start: int) -> Token:
    literal = text[start : _end_of(text, start + 2, _HEX.__contains__)]
    if len(literal) % 2:
        message = f"byte literals must have an even number of hexadecimal digits, but got {literal}"
        raise GrammarError(f"{message}: encoding/hex: odd length hex string", start)
    return Token(Kind.BYTES, literal, start, bytes.fromhex(literal[2:]))


def _string(text: str, start: int) -> Token:
    pieces: list[str] = []
    position = start + 1
    while position < len(text):
        char = text[position]
        if char == '"':
            literal = text[start : position + 1]
            return Token(Kind.STRING, literal, start, "".join(pieces))
        if char == "\n":
            break
        if char != "\\":
            pieces.append(char)
            position += 1
            continue
        piece, length = _escape(text, position)
        if not length:
            raise GrammarError(f"invalid quoted string {text[start : position + 2]}: invalid syntax", start)
        pieces.append(piece)
        position += length
    raise GrammarError(f'invalid input text "{text[start : start + 16]}"', start)


def _escape(text: str, position: int) -> tuple[str, int]:
    """Decode the escape sequence at ``position``. Return its value and length, or ("", 0) if Go has no such escape."""
    letter = text[position + 1 : position + 2]
    if letter in _ESCAPES:
        return _ESCAPES[letter], 2
    if letter in _CODES:
        digits = text[position + 2 : position + 2 + _CODES[letter]]
        is_code = len(digits) == _CODES[letter] and set(digits) <= _HEX and int(digits, 16) <= 0x10FFFF
        return (chr(int(digits, 16)), 2 + len(digits)) if is_code else ("", 0)
    octal = text[position + 1 : position + 4]
    if len(octal) == 3 and set(octal) <= set("01234567") and int(octal, 8) < 256:
        return chr(int(octal, 8)), 4
    return "", 0
