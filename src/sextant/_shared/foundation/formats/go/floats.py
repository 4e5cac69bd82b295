"""Floats as Go writes them: the shortest digits that read back exactly, and ``NaN``, ``+Inf`` and ``-Inf``."""

import math
from typing import TYPE_CHECKING

from sextant._shared.foundation.deferred import DeferredModule

if TYPE_CHECKING:
    import decimal
else:
    decimal = DeferredModule("decimal")


def format_float(value: float) -> str:
    """Format without an exponent, like ``strconv.FormatFloat(value, 'f', -1, 64)``."""
    if math.isnan(value):
        return "NaN"
    if math.isinf(value):
        return "+Inf" if value > 0 else "-Inf"
    text = repr(float(value))
    if "e" in text:
        text = format(decimal.Decimal(text), "f")
    return text.removesuffix(".0")


def format_general(value: float) -> str:
    """Format like ``%v`` and ``%g``: with an exponent below 1e-4 and from 1e6 on."""
    if 1e-4 <= value < 1e6:
        return repr(float(value)).removesuffix(".0")
    return _with_exponent(value, 1e-4, 1e6)


def format_sample(value: float) -> str:
    """Format with an exponent below 1e-6 and from 1e21 on, like Prometheus' HTTP API: ``1e-07``."""
    return _with_exponent(value, 1e-6, 1e21)


def format_json(value: float) -> str:
    """Format a float like Go's ``encoding/json``: with an unpadded exponent (``1e-7``) below 1e-6 and from 1e21 on."""
    return format_sample(value).replace("e-0", "e-")


def _with_exponent(value: float, lowest: float, end: float) -> str:
    if not math.isfinite(value) or value == 0 or lowest <= abs(value) < end:
        return format_float(value)
    mantissa, _, exponent = format(decimal.Decimal(repr(float(value))).normalize(), "e").partition("e")
    return f"{mantissa}e{exponent[0]}{exponent[1:].zfill(2)}"
