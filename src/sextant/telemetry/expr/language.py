"""The expression parser, which compiles expressions to closures that take an environment of variables."""

import operator
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from sextant.foundation.regex import PatternError, Regex
from sextant.telemetry.expr.functions import FUNCTIONS, ITEMWISE, METHODS
from sextant.telemetry.expr.times import arithmetic
from sextant.telemetry.expr.tokens import ExprError, Token, tokenize
from sextant.telemetry.ottl.errors import EvalError

Environment = Mapping[str, Any]
Evaluate = Callable[[Environment], Any]
MAX_NESTING: Final = 60
MAX_CHAINED: Final = 2000
"""The most operators and member accesses in an expression: evaluation recurses, unchecked in compiled code."""
_ITEM: Final = "#"
_INDEX: Final = "#index"
_ACCUMULATOR: Final = "#acc"
_CALL_ERRORS: Final = (TypeError, AttributeError, LookupError, ValueError, ArithmeticError, EvalError)
_BINARY: Final = {
    "??": 8,
    "||": 1,
    "or": 1,
    "&&": 2,
    "and": 2,
    **dict.fromkeys(
        ("==", "!=", "<", "<=", ">", ">=", "in", "contains", "startsWith", "endsWith", "matches", "not"), 4
    ),
    "..": 5,
    "+": 6,
    "-": 6,
    "*": 7,
    "/": 7,
    "%": 7,
    "**": 9,
    "^": 9,
}
_ORDER: Final[dict[str, Callable[[Any, Any], Any]]] = {
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
    "+": operator.add,
    "-": operator.sub,
    "*": operator.mul,
    "%": operator.mod,
    "**": operator.pow,
    "^": operator.pow,
}


def compile_expression(text: str, names: Sequence[str] = ()) -> Evaluate:
    """Compile an expression to a function. If ``names`` is given, other variables are rejected.

    Raises:
        ExprError: the expression is invalid. The function raises it too, for data of the wrong type.

    """
    parser = _Parser(text, names)
    evaluate = parser.expression()
    parser.end()
    return evaluate


def compile_condition(text: str, names: Sequence[str] = ()) -> Callable[[Environment], bool]:
    """Compile an expression that must evaluate to a boolean. If ``names`` is given, other variables are rejected."""
    evaluate = compile_expression(text, names)

    def run(environment: Environment) -> bool:
        result = evaluate(environment)
        if not isinstance(result, bool):
            raise ExprError(f"expected bool, but got {type(result).__name__}")
        return result

    return run


class _Parser:
    def __init__(self, text: str, names: Sequence[str]) -> None:
        self._text = text
        self._names = frozenset(names)
        self._tokens = tokenize(text)
        self._position = 0
        self._depth = 0
        self._chained = 0
        self._closures = 0
        self._variables: list[str] = []

    @property
    def _next(self) -> Token:
        return self._tokens[self._position]

    def _take(self, *texts: str) -> str:
        token = self._next
        if token.text not in texts or token.kind not in {"sign", "name"}:
            return ""
        self._position += 1
        return token.text

    def _expect(self, text: str) -> None:
        if not self._take(text):
            raise self._fail(f'expected "{text}"')

    def _fail(self, problem: str) -> ExprError:
        token = self._next
        found = f"unexpected token {token.text!r}" if token.text else "unexpected end"
        return ExprError(f"{found}, {problem} at {token.offset} in {self._text!r}")

    def end(self) -> None:
        if self._next.kind != "end":
            raise self._fail("expected the end")

    def expression(self, floor: int = 0) -> Evaluate:
        self._depth += 1
        if self._depth > MAX_NESTING:
            raise ExprError(f"expression is nested deeper than {MAX_NESTING} levels")
        left = self._let() if floor == 0 and self._take("let") else self._unary()
        while self._next.kind in {"sign", "name"} and _BINARY.get(self._next.text, -1) >= floor:
            left = self._binary(left)
        while floor == 0 and self._take("|"):
            self._chain()
            left = self._postfix(self._call(self._name(), [left]))
            while self._next.kind in {"sign", "name"} and self._next.text in _BINARY:
                left = self._binary(left)
        if floor == 0 and self._take("?"):
            first = self.expression()
            self._expect(":")
            left = _choice(left, first, self.expression())
        self._depth -= 1
        return left

    def _chain(self) -> None:
        self._chained += 1
        if self._chained > MAX_CHAINED:
            raise ExprError(f"expression has more than {MAX_CHAINED} operations")

    def _name(self) -> str:
        token = self._next
        if token.kind != "name":
            raise self._fail("expected a name")
        self._position += 1
        return token.text

    def _let(self) -> Evaluate:
        name = self._name()
        self._expect("=")
        value = self.expression()
        self._expect(";")
        self._variables.append(name)
        rest = self.expression()
        self._variables.pop()
        return lambda env: rest({**env, name: value(env)})

    def _block(self) -> Evaluate:
        self._expect("{")
        inner = self.expression()
        self._expect("}")
        return inner

    def _if(self) -> Evaluate:
        condition, first = self.expression(), self._block()
        self._expect("else")
        return _choice(condition, first, self.expression() if self._next.text == "if" else self._block())

    def _binary(self, left: Evaluate) -> Evaluate:
        self._chain()
        sign = self._next.text
        self._position += 1
        if sign == "not":
            inner = self._take("in", "contains", "startsWith", "endsWith", "matches")
            if not inner:
                raise self._fail('expected "in" or a test of strings after "not"')
            return _negated(_operation(inner, left, self.expression(5)))
        is_power = sign in {"**", "^"}
        return _operation(sign, left, self.expression(_BINARY[sign] + (not is_power)))

    def _unary(self) -> Evaluate:
        if self._take("not", "!"):
            return _negated(self.expression(3))
        if sign := self._take("-", "+"):
            operand = self.expression(7)
            return (lambda env: _apply(operator.sub, 0, operand(env), "-")) if sign == "-" else operand
        return self._postfix(self._primary())

    def _postfix(self, value: Evaluate) -> Evaluate:
        while sign := self._take(".", "?.", "["):
            self._chain()
            if sign == "[":
                value = self._subscript(value)
                continue
            name = self._name()
            value = self._call(name, [value]) if self._next.text == "(" else _member(value, _constant(name))
        return value

    def _subscript(self, value: Evaluate) -> Evaluate:
        if self._take(":"):
            end = self.expression()
            self._expect("]")
            return lambda env: value(env)[: end(env)]
        start = self.expression()
        if not self._take(":"):
            self._expect("]")
            return _member(value, start)
        if self._take("]"):
            return lambda env: value(env)[start(env) :]
        end = self.expression()
        self._expect("]")
        return lambda env: value(env)[start(env) : end(env)]

    def _primary(self) -> Evaluate:
        token = self._next
        self._position += token.kind != "end"
        if token.kind in {"number", "string"}:
            return _constant(token.value)
        if token.text == "(":
            inner = self.expression()
            self._expect(")")
            return inner
        if token.text == "[":
            items = self._list("]")
            return lambda env: [item(env) for item in items]
        if token.text == "{":
            return self._map()
        if token.text == "#" and self._closures:
            name = _ITEM + (self._take("index", "acc") if self._next.offset == token.offset + 1 else "")
            return lambda env: env.get(name)
        if token.text == "." and self._closures:
            self._position -= 1
            return lambda env: env[_ITEM]
        if token.kind != "name":
            self._position -= token.kind != "end"
            raise self._fail("expected a value")
        return self._named(token)

    def _named(self, token: Token) -> Evaluate:
        constants = {"true": True, "false": False, "nil": None, "null": None}
        if token.text in constants:
            return lambda _: constants[token.text]
        if token.text == "if":
            return self._if()
        if self._next.text == "(":
            return self._call(token.text, [])
        if self._names and token.text not in self._names and token.text not in self._variables:
            raise ExprError(f"unknown name {token.text} (valid values: {', '.join(sorted(self._names))})")
        return _variable(token.text)

    def _list(self, end: str) -> list[Evaluate]:
        items: list[Evaluate] = []
        while not self._take(end):
            if items:
                self._expect(",")
            items.append(self.expression())
        return items

    def _map(self) -> Evaluate:
        pairs: list[tuple[str, Evaluate]] = []
        while not self._take("}"):
            if pairs:
                self._expect(",")
            key = self._next
            if key.kind not in {"name", "string", "number"}:
                raise self._fail("expected a key")
            self._position += 1
            self._expect(":")
            pairs.append((str(key.value), self.expression()))
        return lambda env: {key: value(env) for key, value in pairs}

    def _call(self, name: str, first: list[Evaluate]) -> Evaluate:
        self._expect("(")
        if name in ITEMWISE or name == "reduce":
            return self._over_items(name, first)
        arguments = first + self._list(")")
        function = FUNCTIONS.get(name) or (METHODS.get(name) if first else None)
        if function is None and name not in self._names:
            raise ExprError(f"unknown name {name} (valid values: {', '.join(sorted({*FUNCTIONS, *self._names}))})")

        def run(env: Environment) -> Any:
            try:
                return (function or env[name])(*[argument(env) for argument in arguments])
            except _CALL_ERRORS as error:
                raise ExprError(f"cannot call {name}: {error}") from error

        return run

    def _predicate(self) -> Evaluate:
        self._closures += 1
        predicate = self._block() if self._next.text == "{" else self.expression()
        self._closures -= 1
        return predicate

    def _over_items(self, name: str, piped: list[Evaluate]) -> Evaluate:
        """Parse the arguments of a function that takes an array and a predicate. The default predicate is ``#``."""
        items = piped[0] if piped else self.expression()
        has_predicate = self._next.text != ")" if piped else self._take(",")
        predicate = self._predicate() if has_predicate else operator.itemgetter(_ITEM)
        extra = [self.expression()] if self._take(",") else []
        self._expect(")")

        def run(env: Environment) -> Any:
            found, arguments = items(env), [argument(env) for argument in extra]
            if not isinstance(found, list):
                raise ExprError(f"{name} needs an array")
            try:
                if name == "reduce":
                    return _reduce(found, arguments, predicate, env)
                results = [predicate({**env, _ITEM: item, _INDEX: index}) for index, item in enumerate(found)]
                return ITEMWISE[name](found, results, *arguments)
            except _CALL_ERRORS as error:
                raise ExprError(f"cannot call {name}: {error}") from error

        return run


def _reduce(items: list[Any], initial: list[Any], predicate: Evaluate, env: Environment) -> Any:
    total = (initial or items)[0]
    for index in range(0 if initial else 1, len(items)):
        total = predicate({**env, _ITEM: items[index], _INDEX: index, _ACCUMULATOR: total})
    return total


def _constant(value: Any) -> Evaluate:
    return lambda _: value


def _variable(name: str) -> Evaluate:
    return lambda env: env.get(name)


def _choice(condition: Evaluate, first: Evaluate, second: Evaluate) -> Evaluate:
    return lambda env: first(env) if condition(env) else second(env)


def _negated(value: Evaluate) -> Evaluate:
    return lambda env: not value(env)


def _member(value: Evaluate, key: Evaluate) -> Evaluate:
    """Compile a member access. Any member of nil is nil."""

    def run(env: Environment) -> Any:
        whole, wanted = value(env), key(env)
        if whole is None:
            return None
        if isinstance(whole, dict):
            return whole.get(wanted)
        if isinstance(whole, (list, str)) and isinstance(wanted, int):
            return whole[wanted] if -len(whole) <= wanted < len(whole) else None
        raise ExprError(f"cannot fetch {wanted} from {type(whole).__name__}")

    return run


def _operation(sign: str, left: Evaluate, right: Evaluate) -> Evaluate:
    match sign:
        case "and" | "&&":
            return lambda env: bool(left(env)) and bool(right(env))
        case "or" | "||":
            return lambda env: bool(left(env)) or bool(right(env))
        case "??":
            return lambda env: found if (found := left(env)) is not None else right(env)
        case "==":
            return lambda env: _same(left(env), right(env))
        case "!=":
            return lambda env: not _same(left(env), right(env))
        case "in":
            return lambda env: _contains(right(env), left(env))
        case "..":
            return lambda env: list(range(left(env), min(right(env), left(env) + 100_000) + 1))
        case "/":
            return lambda env: _apply(_divide, left(env), right(env), "/")
        case "matches":
            return _matching(left, right)
        case "contains" | "startsWith" | "endsWith":
            return _string_test(sign, left, right)
        case _:
            function = _ORDER[sign]
            return lambda env: _apply(function, left(env), right(env), sign)


def _same(left: Any, right: Any) -> bool:
    return isinstance(left, bool) == isinstance(right, bool) and bool(left == right)


def _contains(items: Any, item: Any) -> bool:
    return isinstance(items, (list, dict)) and item in items


def _divide(left: float, right: float) -> float:
    if not right:
        raise ExprError("integer divide by zero")
    return left / right


def _apply(function: Callable[[Any, Any], Any], left: Any, right: Any, sign: str) -> Any:
    try:
        return function(left, right) if isinstance(left, (str, int, float)) else arithmetic(function, left, right)
    except (TypeError, OverflowError, ZeroDivisionError) as error:
        kinds = f"{type(left).__name__} and {type(right).__name__}"
        raise ExprError(f"invalid operation: {sign} (mismatched types {kinds})") from error


def _string_test(sign: str, left: Evaluate, right: Evaluate) -> Evaluate:
    test = {"contains": str.__contains__, "startsWith": str.startswith, "endsWith": str.endswith}[sign]

    def run(env: Environment) -> bool:
        text, part = left(env), right(env)
        if not isinstance(text, str) or not isinstance(part, str):
            raise ExprError(f"invalid operation: {sign} needs two strings, but got {type(text).__name__}")
        return bool(test(text, part))

    return run


def _matching(left: Evaluate, right: Evaluate) -> Evaluate:
    last = [Regex("")]

    def run(env: Environment) -> bool:
        text, pattern = left(env), right(env)
        if not isinstance(text, str) or not isinstance(pattern, str):
            raise ExprError(f"invalid operation: matches needs two strings, but got {type(text).__name__}")
        try:
            if last[0].pattern != pattern:
                last[0] = Regex(pattern)
            return last[0].search(text)
        except PatternError as error:
            raise ExprError(str(error)) from error

    return run
