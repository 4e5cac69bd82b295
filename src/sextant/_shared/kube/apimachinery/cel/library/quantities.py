"""The CEL library for Kubernetes resource quantities: ``quantity('1.5Gi')``."""

from typing import Final

from sextant._shared.kube.apimachinery.cel.functions import Library
from sextant._shared.kube.apimachinery.cel.library.standard import text_cost
from sextant._shared.kube.apimachinery.cel.values import INT64_MAX, INT64_MIN, EvaluationError
from sextant._shared.kube.apimachinery.quantity import Quantity, QuantityError

QUANTITIES: Final = Library()
define = QUANTITIES.define
KIND: Final = "kubernetes.Quantity"


class QuantityValue:
    """The CEL value of a resource quantity."""

    __slots__ = ("quantity",)
    cel_type = KIND

    def __init__(self, quantity: Quantity) -> None:
        self.quantity = quantity

    def __eq__(self, other: object) -> bool:
        return isinstance(other, QuantityValue) and self.quantity == other.quantity

    def __hash__(self) -> int:
        return hash(self.quantity)


@define(f"quantity(string) {KIND}", cost=text_cost)
def quantity(text: str) -> QuantityValue:
    try:
        return QuantityValue(Quantity.parse(text))
    except QuantityError as error:
        raise EvaluationError(str(error)) from error


@define("isQuantity(string) bool", cost=text_cost)
def is_quantity(text: str) -> bool:
    try:
        Quantity.parse(text)
    except QuantityError:
        return False
    return True


@define(f"({KIND}).isInteger() bool")
def is_integer(one: QuantityValue) -> bool:
    whole = one.quantity.value()
    return Quantity.of(whole) == one.quantity and INT64_MIN <= whole <= INT64_MAX


@define(f"({KIND}).asInteger() int")
def as_integer(one: QuantityValue) -> int:
    if not is_integer(one):
        raise EvaluationError("cannot convert value to integer")
    return one.quantity.value()


@define(f"({KIND}).asApproximateFloat() double")
def as_float(one: QuantityValue) -> float:
    return one.quantity.as_float()


@define(f"({KIND}).sign() int")
def sign(one: QuantityValue) -> int:
    return compare(one, QuantityValue(Quantity.of(0)))


@define(f"({KIND}).add({KIND}) {KIND}", f"({KIND}).add(int) {KIND}")
def add(one: QuantityValue, other: QuantityValue | int) -> QuantityValue:
    return QuantityValue(one.quantity + _quantity(other))


@define(f"({KIND}).sub({KIND}) {KIND}", f"({KIND}).sub(int) {KIND}")
def subtract(one: QuantityValue, other: QuantityValue | int) -> QuantityValue:
    return QuantityValue(one.quantity - _quantity(other))


def _quantity(value: QuantityValue | int) -> Quantity:
    return value.quantity if isinstance(value, QuantityValue) else Quantity.of(value)


@define(f"({KIND}).isLessThan({KIND}) bool")
def is_less(one: QuantityValue, other: QuantityValue) -> bool:
    return one.quantity < other.quantity


@define(f"({KIND}).isGreaterThan({KIND}) bool")
def is_greater(one: QuantityValue, other: QuantityValue) -> bool:
    return other.quantity < one.quantity


@define(f"({KIND}).compareTo({KIND}) int")
def compare(one: QuantityValue, other: QuantityValue) -> int:
    return is_greater(one, other) - is_less(one, other)
