"""Compiles OTTL syntax trees to closures."""

from collections.abc import Callable, Sequence
from typing import Final, NoReturn

from sextant._systems.collector.ottl.arithmetic import calculate, negate
from sextant._systems.collector.ottl.comparison import compare
from sextant._systems.collector.ottl.context import Context, Expression, Getter, constant
from sextant._systems.collector.ottl.errors import EvalError, GrammarError
from sextant._systems.collector.ottl.parser import is_condition
from sextant._systems.collector.ottl.paths.contexts import SENDER, ContextPaths, find
from sextant._systems.collector.ottl.paths.indexing import indexed_result
from sextant._systems.collector.ottl.signature import (
    IMMUTABLE,
    Environment,
    Form,
    Function,
    Functions,
    Parameter,
    Type,
    converted,
)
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
    Symbol,
)
from sextant._systems.collector.ottl.values import Value, type_name

_NO_CONTEXT: Final = Context.__new__(Context)  # what constant expressions are computed on: it has nothing
Cell = list[Value]
_SYNONYMS: Final = {
    "value": ("target", "time", "duration", "subdocument", "useragent"),
    "target": ("time",),
    "values": ("vals",),
    "format_string": ("format",),
    "format_arguments": ("vals",),
    "headers": ("header",),
    "regex": ("regexpattern",),
    "severity_mapping": ("mapping",),
    "url_string": ("uri",),
}
"""Parameter name aliases, for cases where the Collector's OTTL documentation and its parser disagree."""


class Compiler:
    """Compiles OTTL syntax trees for one context. With ``is_strict``, every path must start with a context name."""

    def __init__(
        self, context: ContextPaths, functions: Functions, environment: Environment, *, is_strict: bool = False
    ) -> None:
        self._context = context
        self._functions = functions
        self._environment = environment
        self._is_strict = is_strict
        self._bound: list[dict[str, Cell]] = []

    def condition(self, node: Node) -> Callable[[Context], bool]:
        """Compile a boolean expression to a predicate. A converter used as a condition must return a bool."""
        match node:
            case Literal():
                value = node.value is True
                return lambda _: value
            case Comparison():
                return self._comparison(node)
            case Logic():
                return self._logic(node)
            case _:
                get = self.value(node).get
                return lambda context: boolean(get(context))

    def _comparison(self, node: Comparison) -> Callable[[Context], bool]:
        left, right, sign = self.value(node.left).get, self.value(node.right).get, node.operator
        return lambda context: compare(left(context), sign, right(context))

    def _logic(self, node: Logic) -> Callable[[Context], bool]:
        parts = [self.condition(operand) for operand in node.operands]
        if node.operator == "not":
            only = parts[0]
            return lambda context: not only(context)
        if len(parts) == 2:
            first, second = parts
            if node.operator == "and":
                return lambda context: first(context) and second(context)
            return lambda context: first(context) or second(context)
        if node.operator == "and":
            return lambda context: all(part(context) for part in parts)
        return lambda context: any(part(context) for part in parts)

    def value(self, node: Node) -> Expression:
        """Compile a value expression to a getter and, if it is a path, a setter."""
        match node:
            case Literal():
                return constant(node.value)
            case Path():
                return self._path(node)
            case Call():
                return self.call(node)
            case Arithmetic():
                return self._arithmetic(node)
            case Items():
                return self._items([self.value(item) for item in node.values])
            case Mapping():
                return self._mapping(node)
            case Symbol():
                return constant(self._enum(node))
            case Lambda():
                raise GrammarError("a lambda is only allowed as an argument that takes one", node.offset)
            case _:
                condition = self.condition(node)
                return Expression(condition)

    def _enum(self, node: Symbol) -> int:
        if node.name not in self._context.enums:
            raise GrammarError(f"enum symbol, {node.name}, not found", node.offset)
        return self._context.enums[node.name]

    def _path(self, node: Path) -> Expression:
        first = node.segments[0]
        for scope in reversed(self._bound):
            if first.name in scope:
                return self._local(node, scope[first.name])
        if self._is_strict and first.name not in self._context.names:
            options = ", ".join(f'"{name}.{node}"' for name in self._context.names if name != SENDER)
            message = f'missing context name for path "{node}", possibly valid options are: {options}'
            raise GrammarError(message, node.offset)
        return self._field(node)

    def _field(self, node: Path) -> Expression:
        return find(node, self._context, self.value)

    def _local(self, node: Path, cell: Cell) -> Expression:
        if len(node.segments) > 1:
            raise GrammarError(f'local identifier "{node.segments[0].name}" has no fields', node.segments[1].offset)
        keys = [self.value(key) for key in node.segments[0].keys]
        return Expression(indexed_result(lambda _: cell[0], keys) if keys else lambda _: cell[0])

    def _arithmetic(self, node: Arithmetic) -> Expression:
        right, sign = self.value(node.right), node.operator
        get_right = right.get
        if node.left is None:
            return _folded([right], Expression(lambda c: negate(get_right(c)) if sign == "-" else get_right(c)))
        return calculation(self.value(node.left), sign, right)

    def _items(self, items: Sequence[Expression]) -> Expression:
        getters = [item.get for item in items]
        if all(item.is_constant for item in items):
            return constant([item.constant for item in items])
        return Expression(lambda context: [get(context) for get in getters])

    def _mapping(self, node: Mapping) -> Expression:
        pairs = [(self.value(key), self.value(value)) for key, value in node.pairs]
        if all(key.is_constant and value.is_constant for key, value in pairs):
            return constant({key.constant: value.constant for key, value in pairs})
        getters = [(key.get, value.get) for key, value in pairs]
        return Expression(lambda context: {_key(key(context)): value(context) for key, value in getters})

    # calls

    def call(self, node: Call) -> Expression:
        """Compile a call of an editor or a converter."""
        function = self._functions.get(node.function)
        if function is None:
            raise GrammarError(f'undefined function "{node.function}"', node.offset)
        try:
            arguments = self._arguments(function, node)
        except GrammarError as error:
            message = f'error while parsing arguments for call to "{node.function}": {error.message}'
            raise GrammarError(message, error.offset) from error
        try:
            made = self._built(function, arguments)
        except EvalError as error:
            raise GrammarError(f"couldn't create function: {error}", node.offset) from error
        if not node.keys:
            return made
        return Expression(indexed_result(made.get, [self.value(key) for key in node.keys]))

    def _built(self, function: Function, arguments: list[Expression]) -> Expression:
        made = Expression(function.build(self._environment, *arguments))
        return _folded(arguments, made) if function.is_pure else made

    def _arguments(self, function: Function, node: Call) -> list[Expression]:
        given = _by_parameter(function, node)
        return [
            self._argument(parameter, position, *given[parameter.name])
            if parameter.name in given
            else constant(parameter.default)
            for position, parameter in enumerate(function.parameters)
        ]

    def _argument(self, parameter: Parameter, default_position: int, position: int, argument: Argument) -> Expression:
        try:
            return self._typed(parameter, argument.value)
        except EvalError as error:
            place = position if position >= 0 else default_position
            raise GrammarError(f"invalid argument at position {place}: {error}", argument.offset) from error
        except GrammarError as error:
            raise GrammarError(f"invalid argument at position {position}: {error.message}", error.offset) from error

    def _typed(self, parameter: Parameter, node: Node) -> Expression:
        match parameter.type.form:
            case Form.FUNCTION:
                return constant(self._function(node))
            case Form.LAMBDA:
                return constant(self._lambda(node))
            case _:
                if parameter.type.form is Form.PATH and not isinstance(node, Path):
                    _fail("must be a path", node)
                return self._converted(self.value(node), parameter.type)

    def _converted(self, expression: Expression, kind: Type) -> Expression:
        return converted(expression, kind)

    def _function(self, node: Node) -> Callable[[Context, Value], Value]:
        """Compile an argument that names a one-argument converter, such as ``SHA256``, to a callable."""
        if not isinstance(node, Symbol):
            _fail("invalid function name given", node)
        function = self._functions.get(node.name)
        if function is None:
            _fail(f"undefined function {node.name}", node)
        required = [parameter for parameter in function.parameters if not parameter.is_optional]
        if len(required) != 1:
            _fail(f"incorrect number of arguments. Expected: {len(required)} Received: 1", node)
        cell: Cell = [None]
        first = converted(Expression(lambda _: cell[0]), function.parameters[0].type)
        others = [constant(parameter.default) for parameter in function.parameters[1:]]
        get = function.build(self._environment, first, *others)

        def call(context: Context, value: Value) -> Value:
            cell[0] = value
            return get(context)

        return call

    def _lambda(self, node: Node) -> BoundLambda:
        if not isinstance(node, Lambda):
            _fail("must be a lambda expression", node)
        cells = [[None] for _ in node.parameters]
        self._bound.append({name: cell for name, cell in zip(node.parameters, cells, strict=True) if name != "_"})
        try:
            body: Getter = self.condition(node.body) if _is_logical(node.body) else self.value(node.body).get
        finally:
            self._bound.pop()
        return BoundLambda(cells, body)


class BoundLambda:
    """A compiled OTTL lambda, with the slots that hold its arguments during a call."""

    __slots__ = ("_body", "_cells")

    def __init__(self, cells: list[Cell], body: Getter) -> None:
        self._cells = cells
        self._body = body

    def check(self, count: int) -> None:
        if len(self._cells) != count:
            message = f"lambda should be defined with exactly {count} formal(s), but has {len(self._cells)}"
            raise EvalError(message)

    def __call__(self, context: Context, *values: Value) -> Value:
        for cell, value in zip(self._cells, values, strict=True):
            cell[0] = value
        return self._body(context)


def _is_logical(node: Node) -> bool:
    return is_condition(node) and not isinstance(node, Call)


def _by_parameter(function: Function, node: Call) -> dict[str, tuple[int, Argument]]:
    """Bind a call's arguments to the function's parameters. Argument names ignore case and underscores."""
    parameters, arguments = function.parameters, node.arguments
    required = sum(not parameter.is_optional for parameter in parameters)
    if not required <= len(arguments) <= len(parameters):
        message = f"incorrect number of arguments. Expected: {len(parameters)} Received: {len(arguments)}"
        raise GrammarError(message, node.offset)
    names = {other: parameter.name for parameter in parameters for other in _SYNONYMS.get(parameter.name, ())}
    names |= {_plain(parameter.name): parameter.name for parameter in parameters}
    given: dict[str, tuple[int, Argument]] = {}
    for position, argument in enumerate(arguments):
        if argument.name and _plain(argument.name) not in names:
            raise GrammarError(f"no such parameter: {argument.name}", argument.offset)
        if not argument.name and any(earlier.name for earlier in arguments[:position]):
            raise GrammarError("unnamed argument used after named argument", argument.offset)
        name = names[_plain(argument.name)] if argument.name else parameters[position].name
        given[name] = (position, argument)
    missing = [parameter.name for parameter in parameters if not parameter.is_optional and parameter.name not in given]
    if missing:
        raise GrammarError(f"missing argument: {missing[0]}", node.offset)
    return given


def _plain(name: str) -> str:
    return name.replace("_", "").lower()


def calculation(left: Expression, sign: str, right: Expression) -> Expression:
    """Return the expression of a binary arithmetic operation, which is constant if its operands are."""
    get_left, get_right = left.get, right.get
    return _folded([left, right], Expression(lambda c: calculate(get_left(c), sign, get_right(c))))


def _folded(parts: Sequence[Expression], whole: Expression) -> Expression:
    """Constant-fold the expression ``whole`` if all its operands ``parts`` are constant.

    A mutable result is not folded, because all evaluations would share it.
    """
    if not all(part.is_constant for part in parts):
        return whole
    try:
        value = whole.get(_NO_CONTEXT)
    except EvalError, ValueError, OverflowError:
        return whole  # it fails whenever the statement runs, and is told then
    return constant(value) if type(value) in IMMUTABLE else whole


def boolean(value: Value) -> bool:
    """Return the value of a converter that is used as a condition, which must be a bool."""
    if type(value) is not bool:
        raise EvalError(f"value returned from Converter in constant expression must be bool but got {type_name(value)}")
    return value


def _key(value: Value) -> str:
    if not isinstance(value, str):
        raise EvalError(f"map keys must be strings, but got {type_name(value)}")
    return value


def _fail(message: str, node: Node) -> NoReturn:
    raise GrammarError(message, node.offset)
