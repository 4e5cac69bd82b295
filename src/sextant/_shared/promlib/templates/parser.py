"""The parser for Go ``text/template`` syntax."""

from collections.abc import Collection
from dataclasses import dataclass, field
from typing import Final, NoReturn

from sextant._shared.foundation.formats.go.quoting import quote, unquote
from sextant._shared.promlib.templates.errors import TemplateError
from sextant._shared.promlib.templates.lexer import Token, scan
from sextant._shared.promlib.templates.syntax import (
    Action,
    Branch,
    Chain,
    Command,
    Dot,
    Field,
    Function,
    Include,
    Jump,
    Literal,
    Node,
    Operand,
    Pipeline,
    Template,
    Text,
    Variable,
)

MAX_SIZE: Final = 1 << 20
"""Maximum template length, in characters."""
MAX_DEPTH: Final = 50
"""How deep blocks and parentheses may nest."""
_OPERANDS: Final = (".", "field", "variable", "word", "string", "char", "number", "(", "nil", "true", "false")


def parse(name: str, text: str, functions: Collection[str]) -> Template:
    """Parse the Go template ``text``, which may call the named ``functions``. ``name`` identifies it in errors.

    Raises:
        TemplateError: the syntax is invalid, or a function is undefined.

    """
    if len(text) > MAX_SIZE:
        raise TemplateError(f"template: {name}:1: template is too long: {len(text)} characters, limit {MAX_SIZE}")
    template = Template(name, text)
    template.body = _Parser(template, functions).document()
    return template


@dataclass(slots=True)
class _Scope:
    """The template variables that are in scope during parsing, innermost last."""

    names: list[str] = field(default_factory=lambda: ["$"])


class _Parser:
    def __init__(self, template: Template, functions: Collection[str]) -> None:
        self._template = template
        self._functions = functions
        self._tokens = list(scan(template.name, template.text))
        self._at = 0
        self._scope = _Scope()
        self._loops = 0
        self._depth = 0

    @property
    def _peek(self) -> Token:
        return self._tokens[self._at]

    def _take(self) -> Token:
        token = self._peek
        self._at = min(self._at + 1, len(self._tokens) - 1)
        return token

    def _skip(self) -> Token:
        """Skip whitespace, and return the next token without consuming it."""
        while self._peek.kind == "space":
            self._take()
        return self._peek

    def _fail(self, reason: str, token: Token | None = None) -> NoReturn:
        line = self._template.line((token or self._peek).at)
        raise TemplateError(f"template: {self._template.name}:{line}: {reason}")

    def _unexpected(self, context: str) -> NoReturn:
        self._fail(f"unexpected {self._peek} in {context}")

    def _expect(self, kind: str, context: str) -> Token:
        if self._skip().kind != kind:
            self._unexpected(context)
        return self._take()

    def document(self) -> tuple[Node, ...]:
        body, ending = self._nodes()
        if ending != "eof":
            self._fail(f"unexpected {{{{{ending}}}}}")
        return body

    def _nodes(self) -> tuple[tuple[Node, ...], str]:
        """Parse nodes up to ``end``, ``else`` or the end of the text.

        Return them, and which of the three ended them.
        """
        nodes: list[Node] = []
        while True:
            token = self._take()
            if token.kind == "text":
                nodes.append(Text(token.text))
                continue
            if token.kind == "eof":
                return tuple(nodes), "eof"
            kind = self._skip().kind
            if kind == "end":
                self._take()
                self._expect("close", "end")
                return tuple(nodes), "end"
            if kind == "else":
                self._take()
                return tuple(nodes), "else"
            node = self._action(kind)
            if node is not None:
                nodes.append(node)

    def _action(self, kind: str) -> Node | None:
        if kind in ("if", "with", "range"):
            self._take()
            return self._branch(kind)
        if kind in ("define", "block"):
            return self._definition(kind)
        if kind == "template":
            token = self._take()
            name = unquote(self._expect("string", "template clause").text)
            pipeline = None if self._skip().kind == "close" else self._pipeline("template clause")
            self._expect("close", "template clause")
            return Include(name, pipeline, token.at)
        if kind in ("break", "continue"):
            if not self._loops:
                self._fail(f"{{{{{kind}}}}} outside {{{{range}}}}")
            self._take()
            self._expect("close", f"{{{{{kind}}}}}")
            return Jump(kind)
        pipeline = self._pipeline("command")
        self._expect("close", "command")
        return Action(pipeline)

    def _branch(self, kind: str) -> Branch:
        self._depth += 1
        if self._depth > MAX_DEPTH:
            self._fail(f"blocks nest deeper than {MAX_DEPTH} levels")
        known = len(self._scope.names)
        pipeline = self._pipeline(kind)
        self._expect("close", kind)
        self._loops += kind == "range"
        body, ending = self._nodes()
        self._loops -= kind == "range"
        otherwise: tuple[Node, ...] = ()
        if ending == "else":
            otherwise = self._otherwise(kind)
        elif ending != "end":
            self._fail("unexpected EOF")
        del self._scope.names[known:]
        self._depth -= 1
        return Branch(kind, pipeline, body, otherwise)

    def _otherwise(self, kind: str) -> tuple[Node, ...]:
        """Parse what follows ``else`` in an action of type ``kind``, such as ``if``.

        That is a chained condition, as in ``else if``, or a block up to ``end``.
        """
        following = self._skip().kind
        if following == kind and kind != "range":
            self._take()
            return (self._branch(kind),)
        self._expect("close", "else")
        nodes, ending = self._nodes()
        if ending == "else":
            self._fail("expected end; found {{else}}")
        if ending != "end":
            self._fail("unexpected EOF")
        return nodes

    def _definition(self, kind: str) -> Node | None:
        token = self._take()
        context = f"{kind} clause"
        name = unquote(self._expect("string", context).text)
        pipeline = self._pipeline(context) if kind == "block" else None
        self._expect("close", context)
        scope, self._scope = self._scope, _Scope()
        body, ending = self._nodes()
        self._scope = scope
        if ending != "end":
            self._fail(f"unexpected {'EOF' if ending != 'else' else '{{else}}'} in {context}")
        self._template.defined[name] = body
        return Include(name, pipeline, token.at) if kind == "block" else None

    def _pipeline(self, context: str) -> Pipeline:
        start = self._skip().at
        variables, is_assignment = self._variables(context)
        commands: list[Command] = []
        while True:
            commands.append(self._command(context))
            if self._skip().kind != "|":
                break
            self._take()
            if self._skip().kind in ("close", ")"):
                break  # Go takes a bar that nothing follows
        for stage, command in enumerate(commands[1:], 2):
            if isinstance(command.operands[0], Literal | Dot):
                self._fail(f"non executable command in pipeline stage {stage}")
        for name in variables if not is_assignment else ():
            self._scope.names.append(name)
        return Pipeline(tuple(commands), variables, is_assignment, start)

    def _variables(self, context: str) -> tuple[tuple[str, ...], bool]:
        """Parse a variable declaration or assignment: ``$a :=``, ``$a =`` or ``$i, $v :=``.

        Return the variable names, and whether it is an assignment. Two names are allowed only if ``context`` is
        ``range``. If there is neither form, backtrack and return no names.
        """
        start = self._at
        names: list[str] = []
        while self._skip().kind == "variable":
            names.append(self._take().text)
            sign = self._skip().kind
            if sign in (":=", "="):
                self._take()
                if sign == "=" and names[0] not in self._scope.names:
                    self._fail(f"undefined variable {quote(names[0])}")
                return tuple(names), sign == "="
            if sign != "," or context != "range" or len(names) > 1:
                break
            self._take()
        self._at = start
        return (), False

    def _command(self, context: str) -> Command:
        operands: list[Operand] = []
        start = self._skip().at
        while self._skip().kind in _OPERANDS:
            operands.append(self._operand())
            if self._peek.kind not in ("space", "close", "|", ")"):
                self._unexpected("operand")
        if not operands:
            if self._peek.kind in ("close", "|", ")"):
                self._fail(f"missing value for {context}")
            self._unexpected(context)
        return Command(tuple(operands), start)

    def _operand(self) -> Operand:
        token = self._take()
        if token.kind == "(":
            self._depth += 1
            if self._depth > MAX_DEPTH:
                self._fail(f"parentheses nest deeper than {MAX_DEPTH} levels")
            pipeline = self._pipeline("parenthesized pipeline")
            self._expect(")", "parenthesized pipeline")
            self._depth -= 1
            return Chain(pipeline, self._fields(), token.at)
        if token.kind == "field":
            return Field((token.text[1:], *self._fields()), token.at)
        if token.kind == "variable":
            if token.text not in self._scope.names:
                self._fail(f"undefined variable {quote(token.text)}", token)
            at = self._peek.at if self._peek.kind == "field" else token.at  # a chain is where its first field is
            return Variable(token.text, self._fields(), at)
        if token.kind == ".":
            return Dot(token.at)
        if token.kind == "word":
            if token.text not in self._functions:
                self._fail(f"function {quote(token.text)} not defined", token)
            return Function(token.text, token.at)
        return Literal(_constant(token), token.text, token.at)

    def _fields(self) -> tuple[str, ...]:
        names: list[str] = []
        while self._peek.kind == "field":
            names.append(self._take().text[1:])
        return tuple(names)


def _constant(token: Token) -> str | float | int | bool | None:
    if token.kind == "string":
        return unquote(token.text)
    if token.kind == "char":
        return ord(unquote(token.text)[:1] or "\0")
    if token.kind == "number":
        text = token.text.replace("_", "")
        is_whole = "x" in text.lower() or not set(text) & set(".eE")
        return int(text, 0 if "x" in text.lower() else 10) if is_whole else float(text)
    return {"true": True, "false": False}.get(token.kind)
