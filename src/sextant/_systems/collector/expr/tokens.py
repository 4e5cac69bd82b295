"""The lexer of the expression language."""

import re
from dataclasses import dataclass
from typing import Final


class ExprError(ValueError):
    """An expression is invalid, or its evaluation failed."""


@dataclass(frozen=True, slots=True)
class Token:
    """A token of the expression language. ``kind`` is name, number, string, sign (operator or punctuation) or end."""

    kind: str
    text: str
    value: str | int | float
    offset: int


_SIGNS: Final = (
    *("??", "?.", "==", "!=", "<=", ">=", "&&", "||", "**", ".."),
    *"+-*/%^<>!?:.,()[]{}#|;=",
)
_ESCAPES: Final = dict(zip("abfnrtv\\\"'`", "\a\b\f\n\r\t\v\\\"'`", strict=True))
_NUMBER: Final = re.compile(r"0[xX]\w*|\.?\d(?:[eE][+-]|\w|\.(?!\.))*")
_SKIPPED: Final = re.compile(r"\s+|//[^\n]*|/\*.*?\*/", re.DOTALL)
_CODE_POINT: Final = re.compile(r"u[0-9a-fA-F]{4}|x[0-9a-fA-F]{2}|U00(?:0[0-9a-fA-F]|10)[0-9a-fA-F]{4}|[0-3][0-7]{2}")


def tokenize(text: str) -> list[Token]:
    tokens: list[Token] = []
    position = 0
    while position < len(text):
        if skipped := _SKIPPED.match(text, position):
            position = skipped.end()
            continue
        token, position = _next(text, position)
        tokens.append(token)
    return [*tokens, Token("end", "", "", len(text))]


def _next(text: str, start: int) -> tuple[Token, int]:
    char = text[start]
    if char in "\"'`":
        return _string(text, start)
    if number := _NUMBER.match(text, start):
        return Token("number", number[0], _number(number[0]), start), number.end()
    if char.isalpha() or char in "_$":
        end = start
        while end < len(text) and (text[end].isalnum() or text[end] in "_$"):
            end += 1
        return Token("name", text[start:end], text[start:end], start), end
    for sign in _SIGNS:
        if text.startswith(sign, start):
            return Token("sign", sign, sign, start), start + len(sign)
    raise ExprError(f"unrecognized character: {char} at {start}")


def _number(text: str) -> int | float:
    try:
        return int(text, 0) if text[:2].lower() in {"0x", "0b", "0o"} else int(text)
    except ValueError:
        pass  # then it has to be a decimal one
    try:
        return float(text)
    except ValueError as error:
        raise ExprError(f'bad number syntax: "{text}"') from error


def _string(text: str, start: int) -> tuple[Token, int]:
    quote = text[start]
    pieces: list[str] = []
    position = start + 1
    while position < len(text):
        char = text[position]
        if char == quote:
            return Token("string", text[start : position + 1], "".join(pieces), start), position + 1
        if char == "\\" and quote != "`":
            escape = text[position + 1 : position + 2]
            if code := _CODE_POINT.match(text, position + 1):
                pieces.append(chr(int(code[0], 8) if code[0].isdecimal() else int(code[0][1:], 16)))
                position = code.end()
                continue
            if escape not in _ESCAPES or not escape:
                raise ExprError(f"unable to unescape string, invalid escape \\{escape} at {position}")
            char = _ESCAPES[escape]
            position += 1
        pieces.append(char)
        position += 1
    raise ExprError(f"literal not terminated at {start}")
