"""Go-compatible value formatting and ``printf``, for templates."""

from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta
from functools import singledispatch
from typing import Any, Final

from sextant._shared.foundation.formats.go.durations import format_nanoseconds
from sextant._shared.foundation.formats.go.floats import format_general
from sextant._shared.foundation.formats.go.printf import Printer
from sextant._shared.foundation.formats.go.time_layout import nanosecond_of
from sextant._shared.promlib.model.histogram import Histogram

_ALERT_DATA: Final = (
    "struct { Labels map[string]string; ExternalLabels map[string]string; ExternalURL string; Value interface {} }"
)


@singledispatch
def text_of(value: Any) -> str:
    """Format a value like Go's ``%v`` verb. The metrics server registers the form of native histograms."""
    if value is None:
        return "<nil>"
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, float):
        return format_general(value)
    if isinstance(value, datetime):
        return _time(value)
    if isinstance(value, timedelta):
        return format_nanoseconds(value // value.resolution * 1000)
    if isinstance(value, Mapping):
        return f"map[{' '.join(f'{text_of(key)}:{text_of(value[key])}' for key in sorted(value))}]"
    if isinstance(value, Sequence) and not isinstance(value, str):
        return f"[{' '.join(map(text_of, value))}]"
    return str(value)


def _time(value: datetime) -> str:
    fraction = f".{nanosecond_of(value):09d}".rstrip("0").rstrip(".")
    return f"{value.year:04d}-{value:%m-%d %H:%M:%S}{fraction} +0000 UTC"


def type_name(value: Any) -> str:
    """Return the Go type name of a value, such as ``float64``."""
    names = {str: "string", bool: "bool", int: "int", float: "float64", type(None): "<nil>", datetime: "*time.Time"}
    for kind in type(value).__mro__:
        if kind in names:
            return names[kind]
    if isinstance(value, Histogram):
        return "*histogram.FloatHistogram"
    if isinstance(value, Mapping):
        return "map[string]string"
    if hasattr(value, "ExternalLabels"):
        return _ALERT_DATA
    return "template.queryResult" if isinstance(value, Sequence) else f"*template.{type(value).__name__.lower()}"


_PRINTER: Final = Printer(text_of, type_name, max_width=1_000_000)


def sprintf(pattern: str, values: Sequence[Any]) -> str:
    return _PRINTER.sprintf(pattern, values)
