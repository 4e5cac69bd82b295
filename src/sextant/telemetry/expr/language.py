"""The expression parser, which compiles expressions to closures that take an environment of variables."""

import operator
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from sextant.foundation.regex import PatternError, Regex
from sextant.telemetry.expr.functions import FUNCTIONS
from sextant.telemetry.expr.tokens import ExprError, Token, tokenize

Environment = Mapping[str, Any]
Evaluate = Callable[[Environment], Any]
MAX_NESTING: Final = 60
_ITEM: Final = "#"
_CLOSURES: Final = frozenset({"all", "any", "none", "one", "filter", "map", "count", "find"})
_BINARY: Final = {
    "??": 8,
    "||": 1,
    "or": 1,
    "&&": 2,
    "and": 2,
    "|": 0,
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
        self._closures = 0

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
        left = self._unary()
        while self._next.kind in {"sign", "name"} and _BINARY.get(self._next.text, -1) >= floor:
            left = self._binary(left)
        if floor == 0 and self._take("?"):
            first = self.expression()
            self._expect(":")
            left = _choice(left, first, self.expression())
        self._depth -= 1
        return left

    def _binary(self, left: Evaluate) -> Evaluate:
        sign = self._next.text
        self._position += 1
        if sign == "not":
            inner = self._take("in", "contains", "startsWith", "endsWith", "matches")
            if not inner:
                raise self._fail('expected "in" or a test of strings after "not"')
            return _negated(_operation(inner, left, self.expression(5)))
        if sign == "|":
            raise self._fail("pipes are not supported")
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
            if sign == "[":
                value = self._subscript(value)
                continue
            token = self._next
            if token.kind != "name":
                raise self._fail("expected a name")
            self._position += 1
            if self._next.text == "(" and token.text in FUNCTIONS:
                value = self._call(token.text, [value])
            else:
                value = _member(value, lambda _, name=token.text: name)  # type: ignore[misc]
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
            return lambda _: token.value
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
            return lambda env: env[_ITEM]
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
        if self._next.text == "(":
            if token.text in _CLOSURES:
                return self._over_items(token.text)
            return self._call(token.text, [])
        if self._names and token.text not in self._names:
            raise ExprError(f"unknown name {token.text} (valid values: {', '.join(sorted(self._names))})")
        return lambda env: env.get(token.text)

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
        arguments = first + self._list(")")
        function = FUNCTIONS.get(name)
        if function is None and name not in self._names:
            raise ExprError(f"unknown name {name} (valid values: {', '.join(sorted({*FUNCTIONS, *self._names}))})")

        def run(env: Environment) -> Any:
            try:
                return (function or env[name])(*[argument(env) for argument in arguments])
            except (TypeError, AttributeError, LookupError) as error:
                raise ExprError(f"cannot call {name}: {error}") from error

        return run

    def _over_items(self, name: str) -> Evaluate:
        self._expect("(")
        items = self.expression()
        self._expect(",")
        has_braces = bool(self._take("{"))
        self._closures += 1
        test = self.expression()
        self._closures -= 1
        if has_braces:
            self._expect("}")
        self._expect(")")

        def run(env: Environment) -> Any:
            found = items(env)
            if not isinstance(found, list):
                raise ExprError(f"{name} needs an array")
            return _ITEMWISE[name](found, [test({**env, _ITEM: item}) for item in found])

        return run


_ITEMWISE: Final[dict[str, Callable[[list[Any], list[Any]], Any]]] = {
    "all": lambda _, results: all(results),
    "any": lambda _, results: any(results),
    "none": lambda _, results: not any(results),
    "one": lambda _, results: sum(map(bool, results)) == 1,
    "count": lambda _, results: sum(map(bool, results)),
    "map": lambda _, results: results,
    "filter": lambda items, results: [item for item, result in zip(items, results, strict=True) if result],
    "find": lambda items, results: next((item for item, result in zip(items, results, strict=True) if result), None),
}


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
        if isinstance(whole, list | str) and isinstance(wanted, int):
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
            return lambda env: _apply(_ORDER[sign], left(env), right(env), sign)


def _same(left: Any, right: Any) -> bool:
    return isinstance(left, bool) == isinstance(right, bool) and bool(left == right)


def _contains(items: Any, item: Any) -> bool:
    return isinstance(items, list | dict) and item in items


def _divide(left: float, right: float) -> float:
    if not right:
        raise ExprError("integer divide by zero")
    return left / right


def _apply(function: Callable[[Any, Any], Any], left: Any, right: Any, sign: str) -> Any:
    try:
        return function(left, right)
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
    def run(env: Environment) -> bool:
        text, pattern = left(env), right(env)
        if not isinstance(text, str) or not isinstance(pattern, str):
            raise ExprError(f"invalid operation: matches needs two strings, but got {type(text).__name__}")
        try:
            return Regex(pattern).search(text)
        except PatternError as error:
            raise ExprError(str(error)) from error

    return run
