"""Normalization of the float values of ``le`` and ``quantile`` labels."""

from functools import lru_cache

from sextant._shared.foundation.formats.go.floats import format_general
from sextant._shared.promlib.model.labels import Labels


@lru_cache(1024)
def format_float(value: float) -> str:
    """Format a number as OpenMetrics requires in ``le`` and ``quantile``: 1.0, 0.25, 1e+06, +Inf."""
    text = format_general(value or 0.0)  # zero has no sign
    return f"{text}.0" if text.removeprefix("-").isdigit() else text


def with_plain_bounds(labels: Labels, kind: str) -> Labels:
    """Normalize a histogram's ``le`` label or a summary's ``quantile`` label to OpenMetrics' float format."""
    name = {"histogram": "le", "summary": "quantile"}.get(kind)
    return labels if name is None else tuple((key, _plain(value) if key == name else value) for key, value in labels)


def _plain(text: str) -> str:
    try:
        return format_float(float(text))
    except ValueError:
        return text
