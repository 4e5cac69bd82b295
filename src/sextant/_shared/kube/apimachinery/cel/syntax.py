"""The CEL parser, including macros and optional field selection.

Upstream: github.com/google/cel-spec ``doc/langdef.md`` and cel-go's parser for macros and error texts.
"""

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NoReturn

from sextant._shared.foundation.errors import SextantError
from sextant._shared.kube.apimachinery.cel.types import DYN, Type
from sextant._shared.kube.apimachinery.cel.values import INT64_MAX, UINT64_MAX, UInt

MAX_DEPTH: Final = 60
"""The maximum nesting depth. Each level uses about a dozen Python stack frames."""
MAX_TERMS: Final = 5_000
MAX_CHARACTERS: Final = 100_000


class CompileError(SextantError, ValueError):
    """An expression is invalid. ``str()`` shows the position, as cel-go does."""

    def __init__(self, source: str, problems: Sequence[tuple[int, str]]) -> None:
        super().__init__("\n".join(_shown(source, position, text) for position, text in problems))
        self.problems = problems


def _shown(source: str, position: int, text: str) -> str:
    before = source[:position]
    line, column = before.count("\n") + 1, position - (before.rfind("\n") + 1)
    shown = source.split("\n")[line - 1].replace("\t", " ")
    return f"ERROR: <input>:{line}:{column + 1}: {text}\n | {shown}\n | {'.' * column}^"


@dataclass(slots=True, eq=False)
class Node:
    """A syntax tree node. ``type`` is set by the checker."""

    position: int
    type: Type = field(default=DYN, init=False)


@dataclass(slots=True, eq=False)
class Literal(Node):
    value: Any


@dataclass(slots=True, eq=False)
class Name(Node):
    name: str


@dataclass(slots=True, eq=False)
class Select(Node):
    """A field selection: ``operand.field``, a presence test, or the optional form ``operand.?field``.

    ``variable`` is set if the whole expression is a dotted variable name, such as ``authorizer.requestResource``.
    """

    operand: Node
    field_name: str
    is_test: bool = False
    is_optional: bool = False
    variable: str = ""


@dataclass(slots=True, eq=False)
class Call(Node):
    """A call of a function, of a method on ``target``, or of an operator.

    Operators are named ``_+_``, ``!_``, ``_[_]`` and so on.
    """

    function: str
    target: Node | None
    arguments: list[Node]


@dataclass(slots=True, eq=False)
class ListOf(Node):
    items: list[Node]
    optional: frozenset[int] = frozenset()


@dataclass(slots=True, eq=False)
class MapOf(Node):
    entries: list[tuple[Node, Node, bool]]
    """The map literal's entries as (key, value, is_optional). An optional entry is omitted if its value is empty."""
    type_name: str = ""
    """The type name of a message literal, such as ``JSONPatch{op: "remove", path: "/spec/a"}``."""


@dataclass(slots=True, eq=False)
class Comprehension(Node):
    """A comprehension macro over a list or map. ``kind`` is the macro's name; it binds one or two ``variables``."""

    kind: str
    over: Node
    variables: tuple[str, ...]
    condition: Node | None
    result: Node | None


@dataclass(slots=True, eq=False)
class Let(Node):
    """A local variable binding, from ``cel.bind`` or ``optMap``: ``name`` is bound to ``value`` within ``result``."""

    name: str
    value: Node
    result: Node
    kind: str = "bind"


_TOKEN: Final = re.compile(
    r"""(?P<space>(?:\s|//[^\n]*)+)
    |(?P<string>(?:[rR][bB]?|[bB][rR])(?:\"\"\"[\s\S]*?\"\"\"|'{3}[\s\S]*?'{3}|"[^"\n]*"|'[^'\n]*')
        |[bB]?(?:\"\"\"(?:\\.|[^\\])*?\"\"\"|'''(?:\\.|[^\\])*?'''|"(?:\\.|[^"\\\n])*"|'(?:\\.|[^'\\\n])*'))
    |(?P<float>(?:\d+\.\d+(?:[eE][+-]?\d+)?|\d+[eE][+-]?\d+|\.\d+(?:[eE][+-]?\d+)?))
    |(?P<int>0x[0-9a-fA-F]+[uU]?|\d+[uU]?)
    |(?P<name>[_a-zA-Z][_a-zA-Z0-9]*)
    |(?P<quoted>`[_a-zA-Z0-9.\-/ ]+`)
    |(?P<mark>&&|\|\||==|!=|<=|>=|[-+*/%!<>?:.,()\[\]{}])""",
    re.VERBOSE | re.DOTALL,
)
RESERVED: Final = frozenset(
    [
        "as",
        "break",
        "const",
        "continue",
        "else",
        "for",
        "function",
        "if",
        "import",
        "let",
        "loop",
        "package",
        "namespace",
        "return",
        "var",
        "void",
        "while",
    ]
)
_WORDS: Final = {"true": True, "false": False, "null": None}
_RELATIONS: Final = ("==", "!=", "<", "<=", ">", ">=", "in")
_ESCAPES: Final = {
    "a": "\a", "b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v",
    "\\": "\\", "?": "?", '"': '"', "'": "'", "`": "`",
}  # fmt: skip
_ESCAPE: Final = re.compile(
    r"\\(?:([abfnrtv\\?\"'`])|[xX]([0-9a-fA-F]{2})|u([0-9a-fA-F]{4})|U([0-9a-fA-F]{8})|([0-3][0-7]{2})|(.|$))",
    re.DOTALL,
)


@dataclass(frozen=True, slots=True)
class Token:
    kind: str
    text: str
    position: int


def tokenize(source: str) -> list[Token]:
    if len(source) > MAX_CHARACTERS:
        raise CompileError(
            "", [(0, f"expression code point size exceeds limit: size: {len(source)}, limit {MAX_CHARACTERS}")]
        )
    tokens: list[Token] = []
    position = 0
    while position < len(source):
        match = _TOKEN.match(source, position)
        if match is None:
            text = f"Syntax error: token recognition error at: '{source[position]}'"
            raise CompileError(source, [(position, text)])
        kind = match.lastgroup or ""
        if kind != "space":
            tokens.append(Token(kind, match[0], position))
        position = match.end()
    return [*tokens, Token("end", "<EOF>", len(source))]


def _dotted(node: Node) -> str:
    """Return the dotted name (``a.b.c``) that a chain of field selections spells, or "" for any other node."""
    if isinstance(node, Name):
        return node.name
    if isinstance(node, Select) and not (node.is_test or node.is_optional) and (before := _dotted(node.operand)):
        return f"{before}.{node.field_name}"
    return ""


class Parser:
    """A recursive-descent parser for one CEL expression."""

    def __init__(self, source: str) -> None:
        self._source = source
        self._tokens = tokenize(source)
        if len(self._tokens) > MAX_TERMS:
            raise CompileError(source, [(0, f"expression has more than {MAX_TERMS} terms")])
        self._place = 0
        self._depth = 0

    def parse(self) -> Node:
        node = self._expression()
        if self._now.kind != "end":
            self._fail(f"Syntax error: extraneous input '{self._now.text}' expecting <EOF>")
        return node

    # ----------------------------------------------------------------------------------------------------------- tokens
    @property
    def _now(self) -> Token:
        return self._tokens[self._place]

    def _fail(self, text: str, position: int | None = None) -> NoReturn:
        raise CompileError(self._source, [(self._now.position if position is None else position, text)])

    def _take(self, *marks: str) -> Token | None:
        token = self._now
        if token.text in marks and token.kind in ("mark", "name"):
            self._place += 1
            return token
        return None

    def _expect(self, mark: str) -> Token:
        token = self._take(mark)
        if token is None:
            self._fail(f"Syntax error: mismatched input '{self._now.text}' expecting '{mark}'")
        return token

    # ------------------------------------------------------------------------------------------------------ expressions
    def _expression(self) -> Node:
        self._depth += 1
        if self._depth > MAX_DEPTH:
            self._fail(f"expression recursion limit exceeded: {MAX_DEPTH}")
        node = self._logical("||", lambda: self._logical("&&", self._relation))
        if question := self._take("?"):
            chosen = self._logical("||", lambda: self._logical("&&", self._relation))
            self._expect(":")
            node = Call(question.position, "_?_:_", None, [node, chosen, self._expression()])
        self._depth -= 1
        return node

    def _logical(self, mark: str, operand: Callable[[], Node]) -> Node:
        parts, positions = [operand()], []
        while token := self._take(mark):
            positions.append(token.position)
            parts.append(operand())
        return parts[0] if len(parts) == 1 else Call(positions[0], f"_{mark}_", None, parts)

    def _relation(self) -> Node:
        return self._binary(
            _RELATIONS, lambda: self._binary(("+", "-"), lambda: self._binary(("*", "/", "%"), self._unary))
        )

    def _binary(self, marks: tuple[str, ...], operand: Callable[[], Node]) -> Node:
        node = operand()
        while token := self._take(*marks):
            name = "@in" if token.text == "in" else f"_{token.text}_"
            node = Call(token.position, name, None, [node, operand()])
        return node

    def _unary(self) -> Node:
        marks: list[Token] = []
        while token := self._take("!", "-"):
            marks.append(token)
        if marks and marks[-1].text == "-" and self._now.kind in ("int", "float"):
            node = self._member(self._number(marks.pop()))
        else:
            node = self._member(self._primary())
        for mark in reversed(marks):
            node = Call(mark.position, f"{mark.text}_", None, [node])
        return node

    def _member(self, node: Node) -> Node:
        while True:
            if dot := self._take("."):
                is_optional = self._take("?") is not None
                name = self._field_name()
                if self._now.text == "(" and not is_optional:
                    node = self._call(dot.position, name, node)
                else:
                    node = Select(dot.position, node, name, is_optional=is_optional)
            elif bracket := self._take("["):
                function = "_[?_]" if self._take("?") else "_[_]"
                node = Call(bracket.position, function, None, [node, self._expression()])
                self._expect("]")
            elif self._now.text == "{" and (name := _dotted(node)):
                node = self._message(name, self._expect("{"))
            else:
                return node

    def _field_name(self) -> str:
        token = self._now
        if token.kind not in ("name", "quoted"):
            self._fail(f"Syntax error: mismatched input '{token.text}' expecting IDENTIFIER")
        self._place += 1
        return token.text.strip("`")

    def _primary(self) -> Node:
        token = self._now
        if token.kind in ("int", "float"):
            return self._number(None)
        if token.kind == "string":
            self._place += 1
            return Literal(token.position, self._text(token))
        if token.kind == "name":
            self._place += 1
            return self._named(token)
        if self._take("("):
            node = self._expression()
            self._expect(")")
            return node
        if self._take("["):
            return self._list(token)
        if self._take("{"):
            return self._map(token)
        if self._take("."):
            return self._primary()
        return self._fail(f"Syntax error: mismatched input '{token.text}'")

    def _named(self, token: Token) -> Node:
        if token.text in _WORDS:
            return Literal(token.position, _WORDS[token.text])
        if token.text in RESERVED:
            self._fail(f"reserved identifier: {token.text}", token.position)
        if self._now.text == "(" and self._now.kind == "mark":
            return self._call(token.position, token.text, None)
        return Name(token.position, token.text)

    def _list(self, start: Token) -> Node:
        items: list[Node] = []
        optional: set[int] = set()
        while not self._take("]"):
            if self._take("?"):
                optional.add(len(items))
            items.append(self._expression())
            if not self._take(","):
                self._expect("]")
                break
        return ListOf(start.position, items, frozenset(optional))

    def _map(self, start: Token) -> Node:
        entries: list[tuple[Node, Node, bool]] = []
        while not self._take("}"):
            is_optional = self._take("?") is not None
            key = self._expression()
            self._expect(":")
            entries.append((key, self._expression(), is_optional))
            if not self._take(","):
                self._expect("}")
                break
        return MapOf(start.position, entries)

    def _message(self, type_name: str, start: Token) -> Node:
        entries: list[tuple[Node, Node, bool]] = []
        while not self._take("}"):
            is_optional, position = self._take("?") is not None, self._now.position
            key = Literal(position, self._field_name())
            self._expect(":")
            entries.append((key, self._expression(), is_optional))
            if not self._take(","):
                self._expect("}")
                break
        return MapOf(start.position, entries, type_name)

    # ------------------------------------------------------------------------------------------------- calls and macros
    def _call(self, position: int, name: str, target: Node | None) -> Node:
        self._expect("(")
        arguments: list[Node] = []
        while not self._take(")"):
            arguments.append(self._expression())
            if not self._take(","):
                self._expect(")")
                break
        expanded = self._macro(position, name, target, arguments)
        return expanded or Call(position, name, target, arguments)

    def _macro(self, position: int, name: str, target: Node | None, arguments: list[Node]) -> Node | None:
        if target is None:
            if name != "has" or len(arguments) != 1:
                return None
            chosen = arguments[0]
            if not isinstance(chosen, Select) or chosen.is_test:
                self._fail("invalid argument to has() macro", position)
            return Select(position, chosen.operand, chosen.field_name, is_test=True)
        if isinstance(target, Name) and (target.name, name, len(arguments)) == ("cel", "bind", 3):
            return Let(position, self._variable(arguments[0]), arguments[1], arguments[2])
        if name in ("optMap", "optFlatMap") and len(arguments) == 2:
            return Let(position, self._variable(arguments[0]), target, arguments[1], name)
        return self._loop(position, name, target, arguments)

    def _loop(self, position: int, name: str, over: Node, arguments: list[Node]) -> Node | None:
        shape = _LOOPS.get((name, len(arguments)))
        if shape is None:
            return None
        variables = tuple(self._variable(argument) for argument in arguments[: shape[0]])
        rest = arguments[shape[0] :]
        condition = rest.pop(0) if shape[1] else None
        return Comprehension(position, _SPELLED.get(name, name), over, variables, condition, rest[0] if rest else None)

    def _variable(self, node: Node) -> str:
        if not isinstance(node, Name):
            self._fail("argument must be a simple name", node.position)
        return node.name

    # --------------------------------------------------------------------------------------------------------- literals
    def _number(self, minus: Token | None) -> Node:
        token = self._now
        self._place += 1
        position = (minus or token).position
        if token.kind == "float":
            return Literal(position, float(token.text) * (-1 if minus else 1))
        text = token.text.lower()
        value = int(text.rstrip("u"), 16 if text.startswith("0x") else 10) * (-1 if minus else 1)
        if text.endswith("u") and not minus:
            if value > UINT64_MAX:
                self._fail("invalid uint literal", position)
            return Literal(position, UInt(value))
        if not -INT64_MAX - 1 <= value <= INT64_MAX:
            self._fail("invalid int literal", position)
        return Literal(position, value)

    def _text(self, token: Token) -> str | bytes:
        quote = min(place for mark in "'\"" if (place := token.text.find(mark)) >= 0)
        prefix, body = token.text[:quote].lower(), token.text[quote:]
        width = 3 if body[:3] in ('"""', "'''") and len(body) >= 6 else 1
        body = body[width:-width]
        if "r" in prefix:
            return body.encode() if "b" in prefix else body
        return (
            self._bytes(token, body) if "b" in prefix else _ESCAPE.sub(lambda match: self._escaped(token, match), body)
        )

    def _escaped(self, token: Token, match: re.Match[str]) -> str:
        if match[1]:
            return _ESCAPES[match[1]]
        code = match[2] or match[3] or match[4]
        if code or match[5]:
            number = int(code, 16) if code else int(match[5], 8)
            if number < 0x110000 and not 0xD800 <= number < 0xE000:
                return chr(number)
        return self._fail("invalid escape sequence in string literal", token.position)

    def _bytes(self, token: Token, body: str) -> bytes:
        pieces, end = [], 0
        for match in _ESCAPE.finditer(body):
            pieces.append(body[end : match.start()].encode())
            if match[2] or match[5]:
                pieces.append(bytes([int(match[2], 16) if match[2] else int(match[5], 8)]))
            else:
                pieces.append(self._escaped(token, match).encode())
            end = match.end()
        return b"".join((*pieces, body[end:].encode()))


# name and number of arguments: how many of them are variables, and whether a condition follows
_LOOPS: Final = {
    ("all", 2): (1, True),
    ("exists", 2): (1, True),
    ("exists_one", 2): (1, True),
    ("existsOne", 2): (1, True),
    ("filter", 2): (1, True),
    ("map", 2): (1, False),
    ("sortBy", 2): (1, False),
    ("map", 3): (1, True),
    ("all", 3): (2, True),
    ("exists", 3): (2, True),
    ("exists_one", 3): (2, True),
    ("existsOne", 3): (2, True),
    ("transformList", 3): (2, False),
    ("transformList", 4): (2, True),
    ("transformMap", 3): (2, False),
    ("transformMap", 4): (2, True),
    ("transformMapEntry", 3): (2, False),
    ("transformMapEntry", 4): (2, True),
}
_SPELLED: Final = {"existsOne": "exists_one", "transformList": "map"}


def parse(source: str) -> Node:
    """Parse an expression.

    Raises:
        CompileError: it has a syntax error.

    """
    return Parser(source).parse()
