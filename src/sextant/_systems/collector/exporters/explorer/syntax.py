"""The parser of search queries, whose syntax is Lucene's. Terms without an operator between them must all match.

query  = all {("OR" | "||") all}
all    = unary {["AND" | "&&"] unary}
unary  = {"NOT" | "-" | "!" | "+"} (group | field | value)
group  = "(" query ")"
field  = NAME ((":" | "=" | "!=") (group | range | value) | [":"] ("<" | "<=" | ">" | ">=") WORD)
range  = ("[" | "{") WORD "TO" WORD ("]" | "}")
value  = WORD | '"' PHRASE '"' | "/" RE2 "/"
"""

import re
from dataclasses import dataclass
from typing import Final, Literal, NoReturn

from sextant._shared.foundation.formats.regex import PatternError, Regex

MAX_CHARACTERS: Final = 4096
MAX_TERMS: Final = 32
MAX_DEPTH: Final = 5
"""Of parentheses. SQLite's parser has a stack of 100 entries."""
_MAX_PROGRAM_SIZE: Final = 2000

_SPACE: Final = re.compile(r"\s*")
_OR: Final = re.compile(r"(?:OR|\|\|)(?=[\s(\"]|$)")
_AND: Final = re.compile(r"(?:AND|&&)(?=[\s(\"]|$)")
_NOT: Final = re.compile(r"NOT(?=[\s(\"]|$)|[-!](?=[^\s)=>-])")
_REQUIRED: Final = re.compile(r"\+(?=[^\s)+])")
_FIELD: Final = re.compile(r"([A-Za-z_@][\w.@/-]*)(:?[<>]=?|!=|=|:(?!//|:))(?=[^\s)])")
_SPACED_COMPARISON: Final = re.compile(r"([A-Za-z_@][\w.@/-]*)\s*([<>]=?)\s*(?=-?\d)")
_RANGE: Final = re.compile(r"([\[{])\s*([^\s\]}]+)\s+TO\s+([^\s\]}]+)\s*([\]}])")
_PHRASE: Final = re.compile(r'"((?:[^"\\]|\\.)*)"', re.DOTALL)
_REGEX: Final = re.compile(r"/((?:[^/\\\s]|\\.)(?:[^/\\]|\\.)*)/(?=[\s)]|$)", re.DOTALL)
_MODIFIER: Final = re.compile(r"[~^]")
_ESCAPE: Final = re.compile(r"\\([^\w])", re.DOTALL)
_WORD_PIECE: Final = re.compile(r"\\[^\w]|.", re.DOTALL)


@dataclass(frozen=True, slots=True)
class Match:
    """A test of a field's value, or of an item's whole text if ``field`` is empty.

    In a ``wildcard``, ``*`` and ``?`` are special unless a backslash precedes them, and a backslash is doubled.
    """

    field: str
    kind: Literal["text", "wildcard", "regex"]
    value: str


@dataclass(frozen=True, slots=True)
class Comparison:
    field: str
    operator: str
    """One of ``<``, ``<=``, ``>`` and ``>=``."""
    value: str


@dataclass(frozen=True, slots=True)
class Not:
    operand: Node


@dataclass(frozen=True, slots=True)
class Junction:
    operator: Literal["AND", "OR"]
    operands: tuple[Node, ...]


type Node = Match | Comparison | Not | Junction


def parse(query: str) -> Node | None:
    """Parse a query; None if it is blank. ``ValueError`` names the place of a mistake, or the exceeded limit."""
    if len(query) > MAX_CHARACTERS:
        raise ValueError(f"query has {len(query)} characters, at most {MAX_CHARACTERS} are allowed")
    return _Parser(query).whole() if query.strip() else None


def phrase(text: str) -> str:
    """Return the query that looks for exactly ``text``."""
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'


class _Parser:
    def __init__(self, query: str) -> None:
        self._query = query
        self._position = 0
        self._terms = 0
        self._depth = 0

    def whole(self) -> Node:
        node = self._any("")
        if self._next():
            self._fail("')' closes nothing; put it in quotes to search for it")
        return node

    def _next(self) -> str:
        """Skip white space and return the next character, or "" at the end."""
        self._take(_SPACE)
        return self._query[self._position : self._position + 1]

    def _take(self, token: re.Pattern[str]) -> re.Match[str] | None:
        match = token.match(self._query, self._position)
        if match:
            self._position = match.end()
        return match

    def _fail(self, reason: str) -> NoReturn:
        raise ValueError(f"query, at character {self._position + 1}: {reason}")

    def _any(self, field: str) -> Node:
        operands = [self._all(field)]
        while self._take(_OR):
            operands.append(self._all(field))
        return _joined("OR", operands)

    def _all(self, field: str) -> Node:
        operands = [self._unary(field)]
        while self._next() not in ("", ")") and not _OR.match(self._query, self._position):
            self._take(_AND)
            operands.append(self._unary(field))
        return _joined("AND", operands)

    def _unary(self, field: str) -> Node:
        is_negated = False
        while self._next() and ((negation := self._take(_NOT)) or self._take(_REQUIRED)):
            is_negated ^= negation is not None
        if self._next() in ("", ")") or any(token.match(self._query, self._position) for token in (_OR, _AND)):
            self._fail("a word, a phrase or a field is expected")
        named = None if field else self._take(_SPACED_COMPARISON) or self._take(_FIELD)
        node = self._field(named[1], named[2]) if named else self._operand(field)
        if _MODIFIER.match(self._query, self._position):
            self._fail("Lucene's proximity (~) and boost (^) are not supported")
        return Not(node) if is_negated else node

    def _field(self, name: str, operator: str) -> Node:
        if operator[-1] in "<>" or operator[-2:] in ("<=", ">="):
            self._count()
            return Comparison(name, operator.removeprefix(":"), self._word().value)
        node = self._operand(name)
        return Not(node) if operator == "!=" else node

    def _operand(self, field: str) -> Node:
        if self._next() == "(":
            return self._group(field)
        self._count()
        if field and (bounds := self._take(_RANGE)):
            opening, low, high, closing = bounds.groups()
            ends = ((">=" if opening == "[" else ">", low), ("<=" if closing == "]" else "<", high))
            tests: list[Node] = [Comparison(field, operator, value) for operator, value in ends if value != "*"]
            return _joined("AND", tests) if tests else Match(field, "wildcard", "*")
        if self._next() == '"':
            quoted = self._take(_PHRASE) or self._fail("the quote is not closed")
            return Match(field, "text", re.sub(r'\\(["\\])', r"\1", quoted[1]))
        if expression := self._take(_REGEX):
            return Match(field, "regex", self._checked(expression[1]))
        word = self._word()
        return Match(field, word.kind, word.value)

    def _group(self, field: str) -> Node:
        self._depth += 1
        if self._depth > MAX_DEPTH:
            self._fail(f"parentheses may be nested {MAX_DEPTH} deep")
        self._position += 1
        node = self._any(field)
        if self._next() != ")":
            self._fail("')' is missing")
        self._position += 1
        self._depth -= 1
        return node

    def _word(self) -> Match:
        """Read up to white space. Parentheses that open inside the word, as in ``main()``, belong to it."""
        start, depth, pieces = self._position, 0, []
        for match in _WORD_PIECE.finditer(self._query, start):
            piece = match[0]
            depth += (piece == "(") - (piece == ")")
            if piece.isspace() or depth < 0:
                break
            pieces.append(piece)
            self._position = match.end()
        if "*" not in pieces and "?" not in pieces:
            return Match("", "text", _ESCAPE.sub(r"\1", self._query[start : self._position]))
        kept = (piece if piece in ("\\*", "\\?") else piece[-1].replace("\\", "\\\\") for piece in pieces)
        return Match("", "wildcard", "".join(kept))

    def _checked(self, pattern: str) -> str:
        try:
            size = max(Regex(f"(?i){form}").program_size for form in (pattern, f"^(?:{pattern})$"))
        except PatternError as error:
            self._fail(f"{error}; put it in quotes to search for the text")
        if size > _MAX_PROGRAM_SIZE:
            self._fail("the regular expression is too large")
        return pattern

    def _count(self) -> None:
        self._terms += 1
        if self._terms > MAX_TERMS:
            self._fail(f"at most {MAX_TERMS} terms are allowed")


def _joined(operator: Literal["AND", "OR"], operands: list[Node]) -> Node:
    return operands[0] if len(operands) == 1 else Junction(operator, tuple(operands))
