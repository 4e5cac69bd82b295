"""The template lexer."""

import re
from collections.abc import Generator, Iterator
from dataclasses import dataclass
from typing import Final

from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.promlib.templates.errors import TemplateError

KEYWORDS: Final = frozenset(
    ["if", "else", "end", "range", "with", "define", "template", "block", "break", "continue", "nil", "true", "false"]
)
_SPACE: Final = re.compile(r"[ \t\r\n]*")
_TOKEN: Final = re.compile(
    r"""(?P<space>[ \t\r\n]+)
    |(?P<string>"(?:[^"\\\n]|\\.)*"|`[^`]*`)
    |(?P<char>'(?:[^'\\\n]|\\.)*')
    |(?P<number>[+-]?(?:0[xX][0-9a-fA-F_]+|(?:\d[\d_]*(?:\.\d*)?|\.\d+)(?:[eE][+-]?\d+)?))
    |(?P<variable>\$\w*)
    |(?P<field>\.[^\W\d]\w*)
    |(?P<word>[^\W\d]\w*)
    |(?P<sign>:=|[=|(),.])""",
    re.VERBOSE,
)


@dataclass(frozen=True, slots=True)
class Token:
    """A template token.

    ``kind`` is ``text``, ``open``, ``close``, ``eof``, a punctuation mark, a keyword, or the name of the group of the
    lexer's regular expression that matched.
    """

    kind: str
    text: str
    at: int

    def __str__(self) -> str:
        if self.kind == "eof":
            return "EOF"
        if self.kind in KEYWORDS or self.kind == ".":
            return f"<{self.text}>"
        return f"{quote(self.text[:10])}..." if len(self.text) > 10 else quote(self.text)


def scan(name: str, text: str) -> Iterator[Token]:
    """Yield the tokens of a template.

    Raises:
        TemplateError: an action is unclosed or contains an invalid character.

    """
    at = 0
    trims = False
    while (opening := text.find("{{", at)) >= 0:
        literal = text[at:opening]
        inner = opening + 2
        if trims:
            literal = literal.lstrip(" \t\r\n")
        if _is_trim(text, inner):
            literal = literal.rstrip(" \t\r\n")
            inner += 1
        if literal:
            yield Token("text", literal, at)
        start = _space_end(text, inner)
        if text.startswith("/*", start):
            at, trims = _skip_comment(name, text, start)
            continue
        yield Token("open", "{{", opening)
        end = yield from _action(name, text, inner)
        trims = text[end : end + 1] == "-"
        at = end + 2 + trims
    rest = text[at:].lstrip(" \t\r\n") if trims else text[at:]
    if rest:
        yield Token("text", rest, at)
    yield Token("eof", "", len(text))


def _space_end(text: str, at: int) -> int:
    found = _SPACE.match(text, at)
    return found.end() if found else at


def _is_trim(text: str, at: int) -> bool:
    return text[at : at + 1] == "-" and text[at + 1 : at + 2] in (" ", "\t", "\r", "\n")


def _line(text: str, at: int) -> int:
    return text.count("\n", 0, at) + 1


def _skip_comment(name: str, text: str, at: int) -> tuple[int, bool]:
    end = text.find("*/", at)
    if end < 0:
        raise TemplateError(f"template: {name}:{_line(text, at)}: unclosed comment")
    rest = text[end + 2 :]
    for closing, trims in (("}}", False), (" -}}", True)):
        if rest.startswith(closing):
            return end + 2 + len(closing), trims
    raise TemplateError(f"template: {name}:{_line(text, at)}: comment ends before closing delimiter")


def _action(name: str, text: str, at: int) -> Generator[Token, None, int]:
    """Yield the tokens of one ``{{ ... }}`` action, and return the position where it closes."""
    depth = 0
    while True:
        if text.startswith("}}", at) or (text[at : at + 3] == "-}}" and text[at - 1 : at].isspace()):
            if depth:
                raise TemplateError(f"template: {name}:{_line(text, at)}: unclosed left paren")
            yield Token("close", "}}", at)
            return at
        found = _TOKEN.match(text, at)
        if found is None:
            raise TemplateError(f"template: {name}:{_line(text, at)}: {_problem(text, at)}")
        kind = found.lastgroup or ""
        if kind == "sign":
            kind = found[0]
            depth += (kind == "(") - (kind == ")")
            if depth < 0:
                raise TemplateError(f"template: {name}:{_line(text, at)}: unexpected right paren")
        elif kind == "word" and found[0] in KEYWORDS:
            kind = found[0]
        yield Token(kind, found[0], at)
        at = found.end()


def _problem(text: str, at: int) -> str:
    if at >= len(text):
        return "unclosed action"
    char = text[at]
    if char == '"':
        return "unterminated quoted string"
    if char == "`":
        return "unterminated raw quoted string"
    return f"unexpected bad character U+{ord(char):04X} '{char}' in command"
