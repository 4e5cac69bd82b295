"""OTTL function signatures: typed parameters, and the builder of each function's closure."""

import struct
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from typing import Any, Final

from sextant._shared.foundation.formats.regex import PatternError, Regex
from sextant._systems.collector.ottl.context import UNKNOWN, Context, Expression, Getter, constant
from sextant._systems.collector.ottl.errors import EvalError
from sextant._systems.collector.ottl.values import (
    Duration,
    Identifier,
    Map,
    Slice,
    Time,
    Value,
    as_map,
    get_value,
    to_json,
    type_name,
)


class Form(Enum):
    """The syntactic form that an argument must have."""

    VALUE = auto()
    PATH = auto()
    FUNCTION = auto()
    LAMBDA = auto()


@dataclass(frozen=True, slots=True)
class Type:
    """The type of an OTTL function's parameter, with the conversion of argument values to it.

    A strict type rejects an invalid constant at compile time. Other types reject it when the statement runs.
    """

    convert: Callable[[Value], Value]
    is_strict: bool = False
    form: Form = Form.VALUE


@dataclass(frozen=True, slots=True)
class Parameter:
    name: str
    type: Type
    default: Value = UNKNOWN

    @property
    def is_optional(self) -> bool:
        return self.default is not UNKNOWN


@dataclass(frozen=True, slots=True)
class Environment:
    """The external dependencies of OTTL functions: the wall clock in nanoseconds, and random bytes."""

    now: Callable[[], int]
    random: Callable[[int], bytes]


type Build = Callable[..., Getter]


@dataclass(frozen=True, slots=True)
class Function:
    """An OTTL function. ``build`` gets the environment and one type-converted expression per parameter."""

    name: str
    parameters: tuple[Parameter, ...]
    build: Build
    is_pure: bool
    call: Callable[..., Value] | None = None
    """For a function that needs only the values of its arguments, the Python function to call with them."""


Functions = dict[str, Function]


def declare(
    registry: Functions, name: str, *parameters: tuple[str, Type] | tuple[str, Type, Value]
) -> Callable[[Callable[..., Value]], Callable[..., Value]]:
    """Return a decorator that adds a pure Python function to ``registry`` as the OTTL function ``name``.

    The function is called with the values of its arguments, rather than with their expressions.
    """

    def register(function: Callable[..., Value]) -> Callable[..., Value]:
        def build(_: Environment, *arguments: Expression) -> Getter:
            return _caller(function, [argument.get for argument in arguments])

        signature = tuple(Parameter(*parameter) for parameter in parameters)
        registry[name] = Function(name, signature, build, is_pure=True, call=function)
        return function

    return register


def declare_builder(
    registry: Functions, name: str, *parameters: tuple[str, Type] | tuple[str, Type, Value]
) -> Callable[[Build], Build]:
    """Return a decorator that adds the OTTL function ``name`` to ``registry``, given the function's builder.

    The builder gets the environment and the argument expressions, and returns the closure to run on each item. Use it
    for functions that mutate telemetry or need the environment.
    """

    def register(build: Build) -> Build:
        registry[name] = Function(name, tuple(Parameter(*parameter) for parameter in parameters), build, is_pure=False)
        return build

    return register


def _caller(function: Callable[..., Value], getters: Sequence[Getter]) -> Getter:
    match getters:
        case ():
            return lambda _: function()
        case (first,):
            return lambda context: function(first(context))
        case (first, second):
            return lambda context: function(first(context), second(context))
        case _:
            return lambda context: function(*[get(context) for get in getters])


def converted(expression: Expression, kind: Type) -> Expression:
    """Return ``expression`` with its value converted to the parameter type ``kind``. Constants are converted once."""
    if kind is ANY:
        return expression
    get, convert = expression.get, kind.convert
    if not expression.is_constant:
        return Expression(lambda context: convert(get(context)), expression.set)
    try:
        return constant(convert(expression.constant))
    except EvalError as error:
        if kind.is_strict:
            raise
        return Expression(_raiser(str(error)))


def _raiser(message: str) -> Getter:
    def get(_: Context) -> Value:
        raise EvalError(message)

    return get


def _exactly(kind: type, name: str) -> Callable[[Value], Value]:
    def convert(value: Value) -> Value:
        if type(value) is not kind:
            raise EvalError(f"expected {name} but got {type_name(value)}")
        return value

    return convert


def _map(value: Value) -> Map:
    if not isinstance(value, Map | dict):
        raise EvalError(f"expected pcommon.Map but got {type_name(value)}")
    return as_map(value)


def _list(value: Value) -> list[Value]:
    if isinstance(value, Slice):
        return [get_value(item) for item in value.values]
    if not isinstance(value, list):
        raise EvalError(f"expected pcommon.Slice but got {type_name(value)}")
    return value


def text_like(value: Value) -> str | None:
    """Convert a value of any type to a string, like OTTL's ``StringLikeGetter``. None stays None."""
    if type(value) is int:
        return str(value)
    match value:
        case None | str():
            return value
        case bytes():
            return value.hex()
        case _:
            return to_json(value, escapes_html=True)


def _float_like(value: Value) -> float | None:
    match value:
        case None:
            return None
        case bool() | int() | float():
            return float(value)
        case str():
            return parse_float(value)
        case _:
            raise EvalError(f"unsupported type: {type_name(value)}")


def parse_float(text: str) -> float:
    """Parse a float like Go's ``strconv.ParseFloat``, which rejects surrounding whitespace."""
    try:
        if text.strip() == text and text.isascii() and ("x" in text.lower()) == ("p" in text.lower()):
            return float.fromhex(text) if text.lower().lstrip("+-").startswith("0x") else float(text)
    except ValueError, OverflowError:
        pass  # told below, in Go's words
    raise EvalError(f'strconv.ParseFloat: parsing "{text}": invalid syntax')


def _int_like(value: Value) -> int | None:
    if type(value) is float:
        return int(value) if abs(value) < 1 << 63 else -(1 << 63)
    match value:
        case None:
            return None
        case bool() | int():
            return int(value)
        case str():
            digits = value[1:] if value[:1] in {"+", "-"} else value
            is_number = digits.isascii() and digits.isdecimal() and len(digits) < 20
            if is_number and -(1 << 63) <= int(value) < 1 << 63:
                return int(value)
            raise EvalError(f'strconv.ParseInt: parsing "{value}": invalid syntax')
        case _:
            raise EvalError(f"unsupported type: {type_name(value)}")


_TRUE: Final = {"1", "t", "T", "true", "TRUE", "True"}
_FALSE: Final = {"0", "f", "F", "false", "FALSE", "False"}


def _bool_like(value: Value) -> bool | None:
    match value:
        case None:
            return None
        case bool() | int() | float():
            return bool(value)
        case str() if value in _TRUE | _FALSE:
            return value in _TRUE
        case str():
            raise EvalError(f'strconv.ParseBool: parsing "{value}": invalid syntax')
        case _:
            raise EvalError(f"unsupported type: {type_name(value)}")


def _bytes_like(value: Value) -> bytes | None:
    match value:
        case None | bytes():
            return value
        case str():
            return value.encode()
        case bool():
            return bytes([value])
        case int():
            return struct.pack(">Q", value & (1 << 64) - 1)  # times and counts are unsigned
        case float():
            return struct.pack(">d", value)
        case _:
            raise EvalError(f"unsupported type: {type_name(value)}")


def _regex(value: Value) -> Regex:
    if not isinstance(value, str):
        raise EvalError(f"expected string but got {type_name(value)}")
    try:
        return Regex(value)
    except PatternError as error:
        raise EvalError(f"the regex pattern supplied is not a valid pattern: {error}") from error


def list_of(kind: Type) -> Type:
    """Return the OTTL parameter type for a list whose elements all have the type ``kind``."""
    return Type(lambda value: [kind.convert(item) for item in _list(value)], is_strict=kind.is_strict)


def one_of(what: str, *allowed: str) -> Type:
    """Return an OTTL parameter type that accepts only the ``allowed`` strings. Errors call the parameter ``what``."""

    def convert(value: Value) -> Value:
        if value not in allowed:
            raise EvalError(f"invalid {what}: {value} (valid values: {', '.join(allowed)})")
        return value

    return Type(convert, is_strict=True)


def at_least(minimum: int, complaint: str) -> Type:
    """Return a parameter type for integers of at least ``minimum``.

    ``complaint`` is the error message, with ``{}`` for the value.
    """

    def convert(value: Value) -> Value:
        if type(value) is not int:
            raise EvalError("must be an int")
        if value < minimum:
            raise EvalError(complaint.format(value))
        return value

    return Type(convert, is_strict=True)


def optional(kind: Type) -> Type:
    """Return a parameter type that accepts ``kind`` or None, for optional parameters."""
    return Type(lambda value: None if value is None else kind.convert(value), kind.is_strict, kind.form)


ANY: Final = Type(lambda value: value)
STRING: Final = Type(_exactly(str, "string"))
INT: Final = Type(_exactly(int, "int64"))
FLOAT: Final = Type(_exactly(float, "float64"))
BOOL: Final = Type(_exactly(bool, "bool"))
TIME: Final = Type(_exactly(Time, "time"))
DURATION: Final = Type(_exactly(Duration, "duration"))
MAP: Final = Type(_map)
LIST: Final = Type(_list)
STRING_LIKE: Final = Type(text_like)
FLOAT_LIKE: Final = Type(_float_like)
INT_LIKE: Final = Type(_int_like)
BOOL_LIKE: Final = Type(_bool_like)
BYTES_LIKE: Final = Type(_bytes_like)
PATTERN: Final = Type(_regex, is_strict=True)
TARGET: Final = Type(lambda value: value, form=Form.PATH)
MAP_TARGET: Final = Type(_map, form=Form.PATH)
FUNCTION: Final = Type(lambda value: value, form=Form.FUNCTION)
LAMBDA: Final = Type(lambda value: value, form=Form.LAMBDA)
IMMUTABLE: Final[tuple[Any, ...]] = (type(None), bool, int, float, str, bytes, Time, Duration, Identifier)
