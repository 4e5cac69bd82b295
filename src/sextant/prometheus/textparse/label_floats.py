"""Normalization of the float values of ``le`` and ``quantile`` labels."""

import math
from decimal import Decimal
from typing import Final

from sextant.prometheus.model.labels import Labels

_MOST_PLAIN_DIGITS: Final = 6
_LEAST_POINT: Final = -3


def format_float(value: float) -> str:
    """Return a number as OpenMetrics wants it in ``le`` and ``quantile``: 1.0, 0.25, 1e+06, +Inf."""
    if math.isnan(value):
        return "NaN"
    if math.isinf(value):
        return "+Inf" if value > 0 else "-Inf"
    sign, digits, exponent = Decimal(repr(value)).normalize().as_tuple()
    assert isinstance(exponent, int)
    point = len(digits) + exponent
    minus = "-" if sign else ""
    text = "".join(map(str, digits))
    if value and not _LEAST_POINT <= point <= _MOST_PLAIN_DIGITS:
        fraction = f".{text[1:]}" if len(text) > 1 else ""
        return f"{minus}{text[0]}{fraction}e{'-' if point <= 0 else '+'}{abs(point - 1):02d}"
    if point <= 0:
        return f"{minus}0.{'0' * -point}{text}" if value else f"{minus}0.0"
    if point >= len(text):
        return f"{minus}{text}{'0' * (point - len(text))}.0"
    return f"{minus}{text[:point]}.{text[point:]}"


def with_plain_bounds(labels: Labels, kind: str) -> Labels:
    """Write the ``le`` of a histogram's bucket, or the ``quantile`` of a summary, as OpenMetrics does."""
    name = {"histogram": "le", "summary": "quantile"}.get(kind)
    return labels if name is None else tuple((key, _plain(value) if key == name else value) for key, value in labels)


def _plain(text: str) -> str:
    try:
        return format_float(float(text))
    except ValueError:
        return text
