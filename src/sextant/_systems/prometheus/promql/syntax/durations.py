"""Parsing of PromQL duration expressions, in range brackets and after ``offset``.

Arithmetic is evaluated once the query's step and range are known.
"""

import math
from typing import Final

from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.promlib.model.durations import MAX_DURATION, parse_duration
from sextant._systems.prometheus.promql.syntax import lexer
from sextant._systems.prometheus.promql.syntax.ast import Duration, DurationExpr, DurationOperand, NumberLiteral
from sextant._systems.prometheus.promql.syntax.tokens import TokenReader

MAX_PARTS: Final = 100
_PRECEDENCE: Final = {"+": 1, "-": 1, "*": 2, "/": 2, "%": 2, "^": 3}
_WORDS: Final = ("step", "range", "min_of", "max_of")
_EXPECTED: Final = "number, duration, step(), or range()"


class DurationParser:
    """The parser for duration expressions. It shares its token stream with the main parser."""

    def __init__(self, reader: TokenReader) -> None:
        self._reader = reader
        self._parts = 0

    def literal(self) -> NumberLiteral:
        """Parse a number or duration literal. A duration is converted to seconds."""
        token = self._reader.take()
        if token.kind == lexer.DURATION:
            try:
                return NumberLiteral(parse_duration(token.text) / 1000, token.span, is_duration=True)
            except ValueError as error:
                self._reader.fail(token.span, str(error))
        try:
            return NumberLiteral(_number(token.text), token.span)
        except (ValueError, OverflowError) as error:
            fault = "value out of range" if isinstance(error, OverflowError) else "invalid syntax"
            reason = f"strconv.ParseFloat: parsing {quote(token.text)}: {fault}"
            self._reader.fail(token.span, f"error parsing number: {reason}")

    def positive(self, context: str, *, or_end: bool = False) -> DurationOperand:
        """Parse the duration expression of a range or a subquery step. A literal must be greater than 0.

        ``context`` names the construct in error messages. With ``or_end``, they also list ``]`` as an expected token.
        """
        self._parts = 0
        expected = _EXPECTED.replace("or range()", 'range(), or "]"') if or_end else _EXPECTED
        with self._reader.inside(context, expected):
            found = self._arithmetic(0)
        if isinstance(found, NumberLiteral) and found.value <= 0:
            self._reader.fail(found.span, "duration must be greater than 0")
        return found

    def offset(self) -> DurationOperand:
        """Parse the duration after ``offset``. Arithmetic needs parentheses, to keep it apart from vector operators."""
        reader = self._reader
        self._parts = 0
        first = reader.peek.kind
        if first not in (lexer.NUMBER, lexer.DURATION, "+", "-", "(", *_WORDS):
            reader.unexpected(context="offset", expected=_EXPECTED)
        with reader.inside("offset", _EXPECTED):
            if first == "(":
                return self._arithmetic(0)
            return self._unary() if first in ("+", "-") else self._atom()

    def _unary(self) -> DurationOperand:
        sign = self._reader.take()
        if self._reader.peek.kind in ("+", "-"):
            return self._operations(_signed(sign.kind, sign.start, self._arithmetic(2)), 0)
        return _signed(sign.kind, sign.start, self._atom())

    def _arithmetic(self, floor: int) -> DurationOperand:
        self._parts += 1
        if self._parts > MAX_PARTS:
            self._reader.fail(self._reader.peek.span, f"duration has more than {MAX_PARTS} parts")
        sign = self._reader.accept("+", "-")
        return self._operations(_signed(sign.kind, sign.start, self._arithmetic(2)) if sign else self._atom(), floor)

    def _operations(self, left: DurationOperand, floor: int) -> DurationOperand:
        reader = self._reader
        while (strength := _PRECEDENCE.get(reader.peek.kind, 0)) > floor:
            operator = reader.take()
            right = self._arithmetic(strength - (operator.kind == "^"))
            if operator.kind in "/%" and isinstance(right, NumberLiteral) and right.value == 0:
                reader.fail(operator.span, "division by zero" if operator.kind == "/" else "modulo by zero")
            left = DurationExpr(operator.kind, left, right, (left.span[0], right.span[1]))
        return left

    def _atom(self) -> DurationOperand:
        reader = self._reader
        token = reader.peek
        if token.kind in (lexer.NUMBER, lexer.DURATION):
            literal = self.literal()
            if not abs(literal.value) <= MAX_DURATION / 1000:
                reader.fail(literal.span, "duration out of range")
            return literal
        if token.kind == "(":
            reader.take()
            inner = self._arithmetic(0)
            return _wrapped(inner, (token.start, reader.expect(")").span[1]))
        if token.kind not in _WORDS:
            reader.unexpected()
        reader.take()
        reader.expect("(")
        left = right = None
        if token.kind in ("min_of", "max_of"):
            left = self._arithmetic(0)
            reader.expect(",")
            right = self._arithmetic(0)
        return DurationExpr(token.kind, left, right, (token.start, reader.expect(")").span[1]))


def _wrapped(inner: DurationOperand, span: tuple[int, int]) -> DurationExpr:
    if isinstance(inner, DurationExpr):
        return DurationExpr(inner.op, inner.left, inner.right, inner.span, is_wrapped=True)
    return DurationExpr("+", None, inner, (span[0], inner.span[1]), is_wrapped=True)


def _signed(sign: str, start: int, operand: DurationOperand) -> DurationOperand:
    span = (start, operand.span[1])
    if isinstance(operand, NumberLiteral):
        value = -operand.value if sign == "-" else operand.value
        return NumberLiteral(value, span, is_duration=operand.is_duration)
    return DurationExpr("-", None, operand, span) if sign == "-" else operand


def _number(text: str) -> float:
    digits = text.replace("_", "")
    if digits[:2] in ("0x", "0X"):
        return float(int(digits, 16))
    if len(digits) > 1 and digits.isdecimal() and digits[0] == "0" and not set(digits) & {"8", "9"}:
        return float(int(digits, 8))
    if math.isinf(float(digits)) and not digits.isalpha():
        raise OverflowError(text)
    return float(digits)


def milliseconds(operand: DurationOperand) -> Duration:
    """Convert a duration literal to milliseconds.

    A duration expression is returned unchanged, to be resolved once the query's times are known.
    """
    return math.trunc(round(operand.value * 1e9) / 1e6) if isinstance(operand, NumberLiteral) else operand
