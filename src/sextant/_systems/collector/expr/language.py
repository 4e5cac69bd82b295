"""The expression parser, which compiles expressions to closures that take an environment of variables."""

import operator
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final

from sextant._shared.foundation.formats.regex import Regex
from sextant._systems.collector.expr import runtime
from sextant._systems.collector.expr.functions import BACKWARDS, FUNCTIONS, ITEMWISE, METHODS
from sextant._systems.collector.expr.tokens import ExprError, Token, tokenize

type Environment = Mapping[str, Any]
type Evaluate = Callable[[Environment], Any]
type Warn = Callable[[str], None]
MAX_NESTING: Final = 60
MAX_CHAINED: Final = 2000
"""The most operators and member accesses in an expression: evaluation recurses, unchecked in compiled code."""
_ITEM: Final = "#"
_INDEX: Final = "#index"
_ACCUMULATOR: Final = "#acc"
_CHAINED: Final = "#chained"
_EXACT: Final = 1 << 53
"""Integers below this cannot overflow a sum, and equal their floats."""
_BINARY: Final = {
    "??": 10,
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


def compile_expression(text: str, names: Sequence[str] = (), warn: Warn | None = None) -> Evaluate:
    """Compile an expression to a function. If ``names`` is given, other variables are rejected.

    With ``warn``, unknown names are reported to it instead: such a variable is nil, and such a function fails.

    Raises:
        ExprError: the expression is invalid. It is also the only error that the function raises.

    """
    evaluate = _Parser(text, names, warn).whole()
    return lambda env: _run(evaluate, env)


def compile_condition(text: str, names: Sequence[str] = (), warn: Warn | None = None) -> Callable[[Environment], bool]:
    """Compile an expression as ``compile_expression`` does. It must give a boolean, or nil for false."""
    evaluate = _Parser(text, names, warn).whole()

    def run(env: Environment) -> bool:
        result = _run(evaluate, env)
        return result is not None and _truth(result)

    return run


def _run(evaluate: Evaluate, env: Environment) -> Any:
    try:
        return evaluate(env)
    except ExprError:
        raise
    except Exception as error:  # as Expr recovers from every panic
        raise ExprError(f"invalid operation: {error}") from error


class _Parser:
    def __init__(self, text: str, names: Sequence[str], warn: Warn | None) -> None:
        self._warn = warn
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

    def _unknown(self, name: str, valid: list[str]) -> None:
        problem = f"unknown name {name} (valid values: {', '.join(sorted(valid))})"
        if self._warn is None:
            raise ExprError(problem)
        self._warn(f"{problem} in {self._text!r}")

    def whole(self) -> Evaluate:
        evaluate = self.expression()
        self._take(";")
        if self._next.kind != "end":
            raise self._fail("expected the end")
        return evaluate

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
            first = left if self._next.text == ":" else self.expression()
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
            return _negated(_operation(inner, left, self._collection() if inner == "in" else self.expression(5)))
        if sign == "in":
            return _operation(sign, left, self._collection())
        if sign in runtime.ORDERINGS:
            return self._comparisons(sign, left)
        is_power = sign in {"**", "^"}
        return _operation(sign, left, self.expression(_BINARY[sign] + (not is_power)))

    def _collection(self) -> Evaluate:
        """Parse the right side of ``in``. As in Expr, an array of string literals becomes a map with those keys."""
        start = self._position
        items = self.expression(5)
        shape = "".join(
            ['"' if token.kind == "string" else token.text for token in self._tokens[start : self._position]]
        )
        return _constant(dict.fromkeys(items({}))) if re.fullmatch(r'\["[",]*\]', shape) else items

    def _comparisons(self, sign: str, left: Evaluate) -> Evaluate:
        """Parse the rest of ``a < b``, or of ``a < b < c``, which means ``a < b && b < c``."""
        right = self.expression(5)
        chain = _operation(sign, left, right)
        while sign := self._take(*runtime.ORDERINGS):
            self._chain()
            left, right = right, self.expression(5)
            chain = _operation("&&", chain, _operation(sign, left, right))
        return chain

    def _unary(self) -> Evaluate:
        if self._take("not", "!"):
            return _negated(self.expression(3))
        if sign := self._take("-", "+"):
            operand = self.expression(8)
            return _arithmetic("*", _constant(-1), operand) if sign == "-" else operand
        return self._postfix(self._primary())

    def _postfix(self, value: Evaluate) -> Evaluate:
        links: list[Evaluate] = []
        while sign := self._take(".", "?.", "["):
            self._chain()
            if (
                sign == "?."
                and self._next.kind == "name"
                and self._tokens[self._position + 1].text not in {".", "[", "("}
            ):
                value = _optional_field(value, self._name())  # nil has nothing to skip
                continue
            if sign == "?.":
                links.append(value)
                value = _variable(_CHAINED)
            if sign == "[" or (sign == "?." and self._take("[")):
                value = self._subscript(value)
                continue
            name = self._name()
            value = self._call(name, [value]) if self._next.text == "(" else _field(value, name)
        return _optional([*links, value]) if links else value

    def _subscript(self, value: Evaluate) -> Evaluate:
        start = _constant(0) if self._next.text == ":" else self.expression()
        if not self._take(":"):
            self._expect("]")
            return lambda env: _member(value(env), start(env))
        end = _constant(_EXACT) if self._next.text == "]" else self.expression()
        self._expect("]")
        return lambda env: _slice(value(env), start(env), end(env))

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
            return _constant(constants[token.text])
        if token.text == "if":
            return self._if()
        if self._next.text == "(":
            return self._call(token.text, [])
        if self._names and token.text not in self._names and token.text not in self._variables:
            self._unknown(token.text, list(self._names))
        return _variable(token.text)

    def _list(self, end: str) -> list[Evaluate]:
        items: list[Evaluate] = []
        while not self._take(end):
            items.append(self.expression())
            if self._next.text != end:
                self._expect(",")
        return items

    def _map(self) -> Evaluate:
        pairs: list[tuple[Evaluate, Evaluate]] = []
        while not self._take("}"):
            pairs.append((self._key(), self.expression()))
            if self._next.text != "}":
                self._expect(",")
        return lambda env: {_string(key(env)): value(env) for key, value in pairs}

    def _key(self) -> Evaluate:
        if self._next.text == "(":
            key = self.expression()
        elif self._next.kind in {"name", "string", "number"}:
            key = _constant(str(self._next.value))
            self._position += 1
        else:
            raise self._fail("expected a key")
        self._expect(":")
        return key

    def _call(self, name: str, first: list[Evaluate]) -> Evaluate:
        self._expect("(")
        if name in ITEMWISE or name == "reduce":
            return self._over_items(name, first)
        arguments = first + self._list(")")
        function = FUNCTIONS.get(name) or (METHODS.get(name) if first else None)
        if function is None and name not in self._names:
            self._unknown(name, [*FUNCTIONS, *(METHODS if first else self._names)])

        def run(env: Environment) -> Any:
            values = [argument(env) for argument in arguments]
            try:
                return (function or env[name])(*values)
            except Exception as error:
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
        if self._next.text != ")":
            self._expect(",")
        extra = self._list(")")

        def run(env: Environment) -> Any:
            found, arguments = runtime.items_of(items(env)), [argument(env) for argument in extra]
            if name == "reduce":
                return _reduce(found, arguments, predicate, env)
            return ITEMWISE[name](found, _results(found, predicate, env, is_backwards=name in BACKWARDS), *arguments)

        return run


def _results(items: list[Any], predicate: Evaluate, env: Environment, *, is_backwards: bool) -> Iterator[Any]:
    for step in range(len(items)):
        index = len(items) - 1 - step if is_backwards else step
        yield predicate({**env, _ITEM: items[index], _INDEX: index})


def _reduce(items: list[Any], initial: list[Any], predicate: Evaluate, env: Environment) -> Any:
    total = (initial or items)[0]
    for index in range(0 if initial else 1, len(items)):
        total = predicate({**env, _ITEM: items[index], _INDEX: index, _ACCUMULATOR: total})
    return total


def _constant(value: Any) -> Evaluate:
    return lambda _: value


def _variable(name: str) -> Evaluate:
    return lambda env: env.get(name)


def _truth(value: Any) -> bool:
    return value if isinstance(value, bool) else runtime.expect(bool, value)


def _string(value: Any) -> str:
    return value if isinstance(value, str) else runtime.expect(str, value)


def _choice(condition: Evaluate, first: Evaluate, second: Evaluate) -> Evaluate:
    return lambda env: first(env) if _truth(condition(env)) else second(env)


def _negated(value: Evaluate) -> Evaluate:
    return lambda env: not _truth(value(env))


def _field(value: Evaluate, name: str) -> Evaluate:
    return lambda env: _member(value(env), name)


def _optional_field(value: Evaluate, name: str) -> Evaluate:
    return lambda env: None if (whole := value(env)) is None else _member(whole, name)


def _optional(links: list[Evaluate]) -> Evaluate:
    """Compile the parts between the ``?.`` of a chain. Each reads the value of the one before; nil ends the chain."""

    def run(env: Environment) -> Any:
        scope = dict(env)
        for link in links:
            scope[_CHAINED] = link(scope)
            if scope[_CHAINED] is None:
                break
        return scope[_CHAINED]

    return run


def _operation(sign: str, left: Evaluate, right: Evaluate) -> Evaluate:
    match sign:
        case "and" | "&&":
            return lambda env: right(env) if _truth(left(env)) else False
        case "or" | "||":
            return lambda env: True if _truth(left(env)) else right(env)
        case "??":
            return lambda env: found if (found := left(env)) is not None else right(env)
        case "==":
            return lambda env: _equal(left(env), right(env))
        case "!=":
            return lambda env: not _equal(left(env), right(env))
        case "in":
            return lambda env: _is_in(left(env), right(env))
        case "matches":
            return _matching(left, right)
        case "contains" | "startsWith" | "endsWith":
            return _string_test(sign, left, right)
        case _:
            return _arithmetic(sign, left, right)


# The usual operands are handled here, in compiled code, and all others by ``runtime``.


def _is_exact(value: Any) -> bool:
    return isinstance(value, float) or (type(value) is int and -_EXACT < value < _EXACT)


def _member(whole: Any, key: Any) -> Any:
    if isinstance(whole, dict) and isinstance(key, str):
        return whole.get(key)
    if isinstance(whole, list) and type(key) is int:
        return whole[key]
    return runtime.fetch(whole, key)


def _slice(whole: Any, start: Any, end: Any) -> Any:
    if isinstance(whole, str) and type(start) is int and type(end) is int and whole.isascii():
        return whole[start:end]
    return runtime.sliced(whole, start, end)


def _equal(left: Any, right: Any) -> bool:
    if left is None or right is None or isinstance(right, bool):
        return left is right
    if isinstance(left, str) or isinstance(right, str) or (_is_exact(left) and _is_exact(right)):
        return bool(left == right)
    return runtime.equal(left, right)


def _is_in(item: Any, items: Any) -> bool:
    if isinstance(items, list):
        return any(_equal(item, candidate) for candidate in items)
    if isinstance(items, dict):
        return (item if isinstance(item, str) else runtime.map_key(items, item)) in items
    if items is not None:
        raise ExprError(f'operator "in" not defined on {type(items).__name__}')
    return False


def _arithmetic(sign: str, left: Evaluate, right: Evaluate) -> Evaluate:
    function, takes_strings = runtime.OPERATORS[sign], sign == "+" or sign in runtime.ORDERINGS

    def run(env: Environment) -> Any:
        first, second = left(env), right(env)
        if takes_strings and isinstance(first, str) and isinstance(second, str):
            return function(first, second)
        if _is_exact(first) and _is_exact(second):
            result = function(first, second)
            return result if isinstance(result, bool) or _is_exact(result) else runtime.wrapped(result)
        return runtime.calculate(sign, first, second)

    return run


def _string_test(sign: str, left: Evaluate, right: Evaluate) -> Evaluate:
    test = {"contains": str.__contains__, "startsWith": str.startswith, "endsWith": str.endswith}[sign]

    def run(env: Environment) -> bool:
        text, part = left(env), right(env)
        return text is not None and part is not None and bool(test(_string(text), _string(part)))

    return run


def _matching(left: Evaluate, right: Evaluate) -> Evaluate:
    last = [Regex("")]

    def run(env: Environment) -> bool:
        text, pattern = left(env), right(env)
        if text is None or pattern is None:
            return False
        if last[0].pattern != _string(pattern):
            last[0] = Regex(pattern)
        return last[0].search(text.decode(errors="replace") if isinstance(text, bytes) else _string(text))

    return run
