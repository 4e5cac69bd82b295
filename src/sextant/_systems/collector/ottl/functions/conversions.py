"""The type conversion and type test converters, such as ``Int`` and ``IsString``."""

import math
from collections.abc import Callable
from typing import Final

from sextant._systems.collector.ottl.context import Context, Expression, Getter
from sextant._systems.collector.ottl.errors import EvalError
from sextant._systems.collector.ottl.signature import (
    ANY,
    BOOL_LIKE,
    FLOAT_LIKE,
    INT,
    INT_LIKE,
    STRING,
    STRING_LIKE,
    Environment,
    Functions,
    Type,
    declare,
    declare_builder,
)
from sextant._systems.collector.ottl.values import Identifier, Map, Slice, Value, is_message_list, type_name

CONVERSIONS: Final[Functions] = {}
SPAN_FUNCTIONS: Final[Functions] = {}
_ANY: Final = ("value", ANY)


@declare(CONVERSIONS, "Bool", ("value", BOOL_LIKE))
def bool_(value: bool | None) -> bool | None:
    return value


@declare(CONVERSIONS, "Double", ("value", FLOAT_LIKE))
def double(value: float | None) -> float | None:
    return value


@declare(CONVERSIONS, "Int", ("value", INT_LIKE))
def int_(value: int | None) -> int | None:
    return value


@declare(CONVERSIONS, "String", ("value", STRING_LIKE))
def string(value: str | None) -> str | None:
    return value


@declare(CONVERSIONS, "Log", ("value", FLOAT_LIKE))
def log(value: float | None) -> float:
    if value is None:
        raise EvalError("invalid value for log function, nil")
    if value <= 0:
        raise EvalError(f"value must be greater than zero, but got {value}")
    return math.log(value)


@declare(CONVERSIONS, "ParseInt", ("target", STRING), ("base", INT))
def parse_int(target: str, base: int) -> int:
    if not target:
        raise EvalError("invalid target value for ParseInt function, target cannot be empty")
    if base < 0:
        raise EvalError(f"invalid base value: {base} for ParseInt function, base cannot be negative")
    if base and not 2 <= base <= 36:
        raise EvalError(f'strconv.ParseInt: parsing "{target}": invalid base {base}')
    number = _integer(target, base)
    if number is None:
        raise EvalError(f'strconv.ParseInt: parsing "{target}": invalid syntax')
    if not -(1 << 63) <= number < 1 << 63:
        raise EvalError(f'strconv.ParseInt: parsing "{target}": value out of range')
    return number


def _integer(text: str, base: int) -> int | None:
    """Parse an integer as Go does: underscores are allowed only with a base prefix, and a leading 0 means octal."""
    digits = text.lstrip("+-")
    if not digits or not digits.isascii() or len(text) - len(digits) > 1 or (base and "_" in text):
        return None
    if digits != digits.strip() or (base, digits[:2].lower()) in {(16, "0x"), (8, "0o"), (2, "0b")}:
        return None
    is_octal = not base and len(digits) > 1 and digits[0] == "0" and (digits[1].isdecimal() or digits[1] == "_")
    try:
        return int(text.replace("_", ""), 8) if is_octal else int(text, base)
    except ValueError:
        return None


@declare(CONVERSIONS, "IsBool", _ANY)
def is_bool(value: Value) -> bool:
    return type(value) is bool


@declare(CONVERSIONS, "IsDouble", _ANY)
def is_double(value: Value) -> bool:
    return type(value) is float


@declare(CONVERSIONS, "IsInt", _ANY)
def is_int(value: Value) -> bool:
    return type(value) is int


@declare(CONVERSIONS, "IsString", _ANY)
def is_string(value: Value) -> bool:
    return type(value) is str


@declare(CONVERSIONS, "IsMap", _ANY)
def is_map(value: Value) -> bool:
    return isinstance(value, Map | dict)


@declare(CONVERSIONS, "IsList", _ANY)
def is_list(value: Value) -> bool:
    return isinstance(value, Slice | list) or is_message_list(value)


@declare(CONVERSIONS, "IsEmpty", _ANY)
def is_empty(value: Value) -> bool:
    if isinstance(value, Identifier):
        return not any(value.value)
    if isinstance(value, Map | Slice | dict | list):
        return not len(value)
    return value is None or value in (0, "", b"")


def _identifier(kind: str, length: int, what: str) -> Callable[[Value], Identifier]:
    def convert(value: Value) -> Identifier:
        if isinstance(value, bytes) and len(value) == length:
            return Identifier(kind, value)
        if isinstance(value, str) and len(value) == 2 * length:
            try:
                return Identifier(kind, bytes.fromhex(value))
            except ValueError as error:
                raise EvalError(f"{what} ids must consist of hexadecimal characters, but got {value}") from error
        if not isinstance(value, bytes | str):
            raise EvalError(f"unsupported type: {type_name(value)}")
        raise EvalError(f"{what} ids must be {length} bytes or {2 * length} hex characters, but got {len(value)}")

    return convert


_TRACE_ID: Final = Type(_identifier("TraceID", 16, "trace"), is_strict=True)
_SPAN_ID: Final = Type(_identifier("SpanID", 8, "span"), is_strict=True)
_PROFILE_ID: Final = Type(_identifier("ProfileID", 16, "profile"), is_strict=True)


@declare(CONVERSIONS, "TraceID", ("target", _TRACE_ID))
def trace_id(target: Identifier) -> Identifier:
    return target


@declare(CONVERSIONS, "SpanID", ("target", _SPAN_ID))
def span_id(target: Identifier) -> Identifier:
    return target


@declare(CONVERSIONS, "ProfileID", ("target", _PROFILE_ID))
def profile_id(target: Identifier) -> Identifier:
    return target


def _is_root(context: Context) -> bool:
    return not any(context.span.parent_span_id)


@declare_builder(SPAN_FUNCTIONS, "IsRootSpan")
def build_is_root_span(_: Environment, *__: Expression) -> Getter:
    return _is_root
