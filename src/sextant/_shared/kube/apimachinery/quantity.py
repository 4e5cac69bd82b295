"""Quantities such as ``100m``, ``1.5Gi`` and ``12e6``: exact, with the canonical text of Kubernetes."""

import re
from dataclasses import dataclass
from functools import lru_cache, total_ordering
from typing import Any

FORMAT_MESSAGE = "quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'"
_TEXT = re.compile(r"([+-]?)([0-9]*)(?:\.([0-9]*))?([eEinumkKMGTP]*[-+]?[0-9]*)")
_EXPONENT = re.compile(r"[eE]([+-]?[0-9]+)")
_DECIMAL = {"n": -9, "u": -6, "m": -3, "": 0, "k": 3, "M": 6, "G": 9, "T": 12, "P": 15, "E": 18}
_BINARY = {"Ki": 10, "Mi": 20, "Gi": 30, "Ti": 40, "Pi": 50, "Ei": 60}
_DECIMAL_NAMES = {exponent: name for name, exponent in _DECIMAL.items()}
_BINARY_NAMES = {0: ""} | {exponent: name for name, exponent in _BINARY.items()}
_NANO = 10**9
_MAXIMUM = ((1 << 63) - 1) * _NANO
# Beyond this many digits a text is refused before any arithmetic is done with it.
_LONGEST = 128

DECIMAL_SI, BINARY_SI, DECIMAL_EXPONENT = "DecimalSI", "BinarySI", "DecimalExponent"


class QuantityError(ValueError):
    """The text is not a quantity; the message is upstream's."""


@total_ordering
@dataclass(frozen=True, slots=True, eq=False)
class Quantity:
    """A Kubernetes resource quantity: an amount in nano-units, and its format.

    Comparison and hashing ignore the format.

    As upstream, precision beyond nano-units is rounded away from zero, and amounts beyond 2**63-1 are capped.
    """

    nanos: int
    format: str = DECIMAL_SI

    @classmethod
    def parse(cls, value: Any) -> Quantity:
        """Read a quantity from a JSON string or number."""
        if isinstance(value, str):
            return _parse(value) if len(value) <= _LONGEST else _parse_uncached(value)
        if isinstance(value, bool) or not isinstance(value, (int, float)):
            raise QuantityError(FORMAT_MESSAGE)
        return _parse(str(value) if isinstance(value, int) and abs(value) < 1 << 64 else repr(float(value)))

    @classmethod
    def of(cls, value: int, form: str = DECIMAL_SI) -> Quantity:
        return cls(_capped(value * _NANO), form)

    @classmethod
    def of_milli(cls, value: int, form: str = DECIMAL_SI) -> Quantity:
        return cls(_capped(value * 10**6), form)

    @property
    def is_zero(self) -> bool:
        return self.nanos == 0

    def value(self) -> int:
        """Return the amount in whole units, rounded away from zero."""
        return _divide_away(self.nanos, _NANO)

    def milli_value(self) -> int:
        """Return the amount in milli-units, rounded away from zero."""
        return _divide_away(self.nanos, 10**6)

    def as_float(self) -> float:
        return self.nanos / _NANO

    def __add__(self, other: Quantity) -> Quantity:
        return Quantity(_capped(self.nanos + other.nanos), other.format if self.is_zero else self.format)

    def __sub__(self, other: Quantity) -> Quantity:
        return Quantity(_capped(self.nanos - other.nanos), other.format if self.is_zero else self.format)

    def __neg__(self) -> Quantity:
        return Quantity(-self.nanos, self.format)

    def __mul__(self, factor: int) -> Quantity:
        return Quantity(_capped(self.nanos * factor), self.format)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Quantity) and self.nanos == other.nanos

    def __lt__(self, other: Quantity) -> bool:
        return self.nanos < other.nanos

    def __hash__(self) -> int:
        return hash(self.nanos)

    def __bool__(self) -> bool:
        return self.nanos != 0

    def __str__(self) -> str:
        """Return the canonical text: an integer with the largest suffix that loses nothing."""
        if self.nanos == 0:
            return "0"
        whole, rest = divmod(self.nanos, _NANO)
        if self.format == BINARY_SI and rest == 0 and abs(whole) >= 1024:
            return _binary_text(whole)
        return _decimal_text(self.nanos, exponential=self.format == DECIMAL_EXPONENT)


ZERO = Quantity(0)


@lru_cache(maxsize=4096)
def _parse(text: str) -> Quantity:
    return _parse_uncached(text)


def _parse_uncached(text: str) -> Quantity:
    match = _TEXT.fullmatch(text)
    if match is None or not text or len(text) > _LONGEST:
        raise QuantityError(FORMAT_MESSAGE)
    sign, whole, fraction, suffix = match[1], match[2], match[3] or "", match[4]
    if not whole and not fraction:
        numeric = match[3] is not None or bool(suffix)
        raise QuantityError("unable to parse numeric part of quantity" if numeric else FORMAT_MESSAGE)
    base, exponent, form = _scale(suffix)
    digits = int(whole + fraction) * (-1 if sign == "-" else 1)
    # Scaled to billionths of units; a huge exponent is capped before it is raised.
    power = 9 - len(fraction) + (min(max(exponent, -200), 200) if base == 10 else 0)
    amount = digits * (2**exponent if base == 2 else 1)
    nanos = amount * 10**power if power >= 0 else _divide_away(amount, 10**-power)
    return Quantity(_capped(nanos), form)


def _scale(suffix: str) -> tuple[int, int, str]:
    if suffix in _DECIMAL:
        return 10, _DECIMAL[suffix], DECIMAL_SI
    if suffix in _BINARY:
        return 2, _BINARY[suffix], BINARY_SI
    match = _EXPONENT.fullmatch(suffix)
    if match is None:
        raise QuantityError("unable to parse quantity's suffix")
    return 10, int(match[1]), DECIMAL_EXPONENT


def _divide_away(value: int, divisor: int) -> int:
    quotient = -(-abs(value) // divisor)
    return quotient if value >= 0 else -quotient


def _capped(nanos: int) -> int:
    return max(-_MAXIMUM, min(_MAXIMUM, nanos))


def _binary_text(whole: int) -> str:
    exponent = 0
    while exponent < 60 and whole % 1024 == 0:
        whole //= 1024
        exponent += 10
    return f"{whole}{_BINARY_NAMES[exponent]}"


def _decimal_text(nanos: int, *, exponential: bool) -> str:
    exponent = -9
    while nanos % 1000 == 0 and exponent < 18:
        nanos //= 1000
        exponent += 3
    if exponential:
        return f"{nanos}e{exponent}" if exponent else str(nanos)
    return f"{nanos}{_DECIMAL_NAMES[exponent]}"
