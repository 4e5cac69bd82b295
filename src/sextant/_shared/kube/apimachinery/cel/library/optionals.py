"""The CEL optional types library: ``optional.of``, ``orValue`` and others."""

from typing import Any, Final

from sextant._shared.kube.apimachinery.cel.functions import Library
from sextant._shared.kube.apimachinery.cel.values import (
    FIRST_TIMESTAMP,
    NONE,
    Duration,
    EvaluationError,
    Optional,
    Timestamp,
    type_name,
)

OPTIONALS: Final = Library()
define = OPTIONALS.define
_EMPTY: Final = {"int": 0, "uint": 0, "double": 0.0, "bool": False, "null_type": None}


@define("optional.of(A) optional<A>")
def of(value: Any) -> Optional:
    return Optional(value, has_value=True)


@define("optional.none() optional<A>")
def none() -> Optional:
    return NONE


@define("optional.ofNonZeroValue(A) optional<A>")
def of_non_zero(value: Any) -> Optional:
    kind = type_name(value)
    is_zero = value == _EMPTY[kind] if kind in _EMPTY else (hasattr(value, "__len__") and not len(value))
    return NONE if is_zero or value in (Duration(0), Timestamp(FIRST_TIMESTAMP)) else Optional(value, has_value=True)


@define("(optional<A>).hasValue() bool")
def has_value(value: Optional) -> bool:
    return value.has_value


@define("(optional<A>).value() A")
def value_of(value: Optional) -> Any:
    if not value.has_value:
        raise EvaluationError("optional.none() dereference")
    return value.value


@define("(optional<A>).or(optional<A>) optional<A>")
def or_other(value: Optional, other: Optional) -> Optional:
    return value if value.has_value else other


@define("(optional<A>).orValue(A) A")
def or_value(value: Optional, other: Any) -> Any:
    return value.value if value.has_value else other


@define("optional.unwrap(list<optional<A>>) list<A>", "(list<optional<A>>).unwrapOpt() list<A>")
def unwrap(values: list[Optional]) -> list[Any]:
    return [value.value for value in values if value.has_value]
