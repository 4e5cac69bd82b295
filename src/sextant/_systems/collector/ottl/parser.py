"""The recursive descent parser for OTTL."""

from typing import Final

from sextant._systems.collector.ottl.errors import GrammarError, explain
from sextant._systems.collector.ottl.syntax import (
    Argument,
    Arithmetic,
    Call,
    Comparison,
    Items,
    Lambda,
    Literal,
    Logic,
    Mapping,
    Node,
    Path,
    Segment,
    Statement,
    Symbol,
)
from sextant._systems.collector.ottl.tokens import Kind, Token, tokenize

MAX_NESTING: Final = 80
_VALUE: Final = 4  # the lowest precedence of what a value may consist of
_PRECEDENCE: Final = {
    **dict.fromkeys(("or",), 1),
    **dict.fromkeys(("and",), 2),
    **dict.fromkeys(("==", "!=", "<", "<=", ">", ">="), 3),
    **dict.fromkeys(("+", "-"), _VALUE),
    **dict.fromkeys(("*", "/"), 5),
}
_CONSTANTS: Final = {"nil": None, "true": True, "false": False}
_LITERALS: Final = {Kind.BYTES, Kind.FLOAT, Kind.INT, Kind.STRING}
_RESERVED: Final = {"and", "or", "not", *_CONSTANTS}


def parse_statement(text: str) -> Statement:
    """Parse an OTTL statement, an editor call with an optional ``where`` clause, into a syntax tree."""
    try:
        return _Parser(text).statement()
    except GrammarError as error:
        raise explain(error, "statement", text) from error


def parse_condition(text: str) -> Node:
    """Parse an OTTL condition into a syntax tree."""
    try:
        return _Parser(text).whole_condition()
    except GrammarError as error:
        raise explain(error, "condition", text) from error


def parse_value(text: str) -> Node:
    """Parse an OTTL value expression into a syntax tree."""
    try:
        return _Parser(text).whole_value()
    except GrammarError as error:
        raise explain(error, "expression", text) from error


def is_condition(node: Node) -> bool:
    """Whether ``node`` is valid as a boolean expression."""
    return isinstance(node, Comparison | Logic | Call) or (isinstance(node, Literal) and isinstance(node.value, bool))


def _is_number(node: Node) -> bool:
    if isinstance(node, Literal):
        return isinstance(node.value, int | float) and not isinstance(node.value, bool)
    return isinstance(node, Path | Call | Arithmetic)


def _is_field(name: str) -> bool:
    return name not in _RESERVED and name == name.lower() and not name.startswith("_")


class _Parser:
    def __init__(self, text: str) -> None:
        self._tokens = tokenize(text)
        self._position = 0
        self._depth = 0

    # the three things that a text may be

    def statement(self) -> Statement:
        start = self._next
        if start.kind is not Kind.NAME or start.text in _RESERVED or self._tokens[1].text != "(":
            raise self._unexpected("Editor")
        editor = self._call()
        if not editor.function[0].islower():
            message = f"editor names must start with a lowercase letter but got '{editor.function}'"
            raise GrammarError(message, editor.offset)
        if editor.keys:
            keys = "".join(f"[{key.value!s}]" if isinstance(key, Literal) else "[]" for key in editor.keys)
            message = f"only paths and converters may be indexed, not editors, but got {editor.function}{keys}"
            raise GrammarError(message, editor.keys[0].offset)
        condition = self._condition() if self._take("where") else None
        self._end()
        return Statement(editor, condition)

    def whole_condition(self) -> Node:
        node = self._condition()
        self._end()
        return node

    def whole_value(self) -> Node:
        node = self._value()
        self._end()
        return node

    # expressions

    def _condition(self) -> Node:
        return self._as_condition(self._expression(0))

    def _value(self) -> Node:
        return self._as_value(self._expression(_VALUE))

    def _expression(self, floor: int) -> Node:
        """Parse an expression by precedence climbing, consuming operators whose precedence is at least ``floor``."""
        self._depth += 1
        if self._depth > MAX_NESTING:
            message = f"expression exceeds maximum allowed nesting depth of {MAX_NESTING}"
            raise GrammarError(message, self._next.offset)
        left = self._operand(floor)
        operators = 0
        while (precedence := self._precedence()) >= max(floor, 1):
            operator = self._advance()
            operators += precedence >= _VALUE
            if operators > MAX_NESTING:
                raise GrammarError(f"more than {MAX_NESTING} operators in one sum", operator.offset)
            left = self._combine(operator, left, self._expression(precedence + 1))
        self._depth -= 1
        return left

    def _precedence(self) -> int:
        token = self._next
        return _PRECEDENCE.get(token.text, 0) if token.kind in {Kind.SIGN, Kind.NAME} else 0

    def _combine(self, operator: Token, left: Node, right: Node) -> Node:
        text = operator.text
        if text in {"and", "or"}:
            sides = (self._as_condition(left), self._as_condition(right))
            before = left.operands if isinstance(left, Logic) and left.operator == text else sides[:1]
            return Logic(text, (*before, sides[1]), operator.offset)
        if _PRECEDENCE[text] < _VALUE:
            return Comparison(text, self._as_value(left), self._as_value(right), operator.offset)
        for side in (left, right):
            if not _is_number(side):
                raise GrammarError("(expected MathValue)", side.offset, is_syntax=True)
        return Arithmetic(text, left, right, operator.offset)

    def _as_condition(self, node: Node) -> Node:
        if not is_condition(node):
            raise GrammarError("(expected <opcomparison> Value)", self._next.offset, is_syntax=True)
        return node

    def _as_value(self, node: Node) -> Node:
        if isinstance(node, Comparison | Logic):
            raise GrammarError("(expected Value)", node.offset, is_syntax=True)
        return node

    def _operand(self, floor: int) -> Node:
        token = self._next
        if token.kind in _LITERALS:
            self._advance()
            return Literal(token.value, token.offset)
        if token.kind is Kind.NAME:
            return self._named(floor)
        if token.text == "(":
            return self._lambda() if self._is_lambda() else self._group()
        if token.text in {"+", "-"}:
            return self._signed()
        if token.text == "[":
            return self._items()
        if token.text == "{":
            return self._mapping()
        raise self._unexpected("Value")

    def _group(self) -> Node:
        self._expect("(")
        inner = self._expression(0)
        self._expect(")")
        return inner

    def _signed(self) -> Node:
        sign = self._advance()
        operand = self._operand(_VALUE)
        if not _is_number(operand):
            raise GrammarError("(expected MathExprLiteral)", operand.offset, is_syntax=True)
        if isinstance(operand, Literal) and isinstance(operand.value, int | float):
            return Literal(-operand.value if sign.text == "-" else operand.value, sign.offset)
        return Arithmetic(sign.text, None, operand, sign.offset)

    def _named(self, floor: int) -> Node:
        token = self._next
        if token.text in _CONSTANTS:
            self._advance()
            return Literal(_CONSTANTS[token.text], token.offset)
        if token.text == "not" and floor < _VALUE:
            self._advance()
            return Logic("not", (self._as_condition(self._expression(3)),), token.offset)
        if token.text in _RESERVED:
            raise self._unexpected("Value")
        if self._tokens[self._position + 1].text == "(":
            call = self._call()
            if call.function[0].islower():
                message = f"converter names must start with an uppercase letter but got '{call.function}'"
                raise GrammarError(message, call.offset)
            return call
        if token.text[0].isupper():
            self._advance()
            return Symbol(token.text, token.offset)
        return self._path()

    # what is made of several tokens

    def _path(self) -> Path:
        start = self._next
        segments = [self._segment()]
        while self._take("."):
            segments.append(self._segment())
        return Path(tuple(segments), start.offset)

    def _segment(self) -> Segment:
        token = self._next
        if token.kind is not Kind.NAME or not _is_field(token.text):
            raise self._unexpected('Field ("." Field)*')
        self._advance()
        return Segment(token.text, self._keys(), token.offset)

    def _keys(self) -> tuple[Node, ...]:
        keys: list[Node] = []
        while self._take("["):
            key = self._value()
            if isinstance(key, Lambda | Items | Mapping | Symbol):
                raise GrammarError("(expected Key)", key.offset, is_syntax=True)
            keys.append(key)
            self._expect("]")
        return tuple(keys)

    def _call(self) -> Call:
        name = self._advance()
        self._expect("(")
        arguments: list[Argument] = []
        while not self._take(")"):
            if arguments:
                self._expect(",", 'expected ")" Key*')
            arguments.append(self._argument())
        return Call(name.text, tuple(arguments), self._keys(), name.offset)

    def _argument(self) -> Argument:
        token = self._next
        name = ""
        if token.kind is Kind.NAME and self._tokens[self._position + 1].text == "=":
            name = self._advance().text
            self._advance()
        return Argument(name, self._value(), token.offset)

    def _items(self) -> Items:
        start = self._expect("[")
        values: list[Node] = []
        while not self._take("]"):
            if values:
                self._expect(",", 'expected "]"')
            values.append(self._value())
        return Items(tuple(values), start.offset)

    def _mapping(self) -> Mapping:
        start = self._expect("{")
        pairs: list[tuple[Node, Node]] = []
        while not self._take("}"):
            key = self._value()
            if not (isinstance(key, Path | Call) or (isinstance(key, Literal) and isinstance(key.value, str))):
                raise GrammarError('(expected "}")', key.offset, is_syntax=True)
            self._expect(":")
            pairs.append((key, self._value()))
            self._take(",")
        return Mapping(tuple(pairs), start.offset)

    def _is_lambda(self) -> bool:
        """Whether a parenthesis opens the parameters of a lambda: names with commas up to an arrow."""
        position = self._position + 1
        while self._tokens[position].kind is Kind.NAME or self._tokens[position].text == ",":
            position += 1
        return self._tokens[position].text == ")" and self._tokens[position + 1].text == "=>"

    def _lambda(self) -> Lambda:
        start = self._expect("(")
        names: list[str] = []
        while not self._take(")"):
            if names:
                self._expect(",")
            token = self._advance()
            if not (token.text == "_" or _is_field(token.text)):
                raise GrammarError("(expected LocalIdentifierDecl)", token.offset, is_syntax=True)
            if token.text in names and token.text != "_":
                raise GrammarError(f'duplicate local identifier "{token.text}"', token.offset)
            names.append(token.text)
        self._expect("=>")
        body = self._expression(0)
        if isinstance(body, Lambda):
            raise GrammarError("lambda body cannot result into another lambda expression", body.offset)
        return Lambda(tuple(names), body, start.offset)

    # tokens

    @property
    def _next(self) -> Token:
        return self._tokens[self._position]

    def _advance(self) -> Token:
        token = self._next
        self._position += token.kind is not Kind.END
        return token

    def _take(self, text: str) -> bool:
        token = self._next
        if token.text != text or token.kind not in {Kind.SIGN, Kind.NAME}:
            return False
        self._position += 1
        return True

    def _expect(self, text: str, expected: str = "") -> Token:
        token = self._next
        if not self._take(text):
            raise GrammarError(f"({expected})" if expected else f'(expected "{text}")', token.offset, is_syntax=True)
        return token

    def _end(self) -> None:
        if self._next.kind is not Kind.END:
            raise GrammarError("unexpected token", self._next.offset, is_syntax=True)

    def _unexpected(self, expected: str) -> GrammarError:
        return GrammarError(f"(expected {expected})", self._next.offset, is_syntax=True)
