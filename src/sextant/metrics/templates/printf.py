"""Go-compatible value formatting and ``printf``, for templates."""

import math
import re
from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta
from typing import Any, Final

from sextant.foundation.go.durations import format_nanoseconds
from sextant.foundation.go.floats import format_general
from sextant.foundation.go.quoting import quote
from sextant.metrics.promql.histograms.buckets import describe
from sextant.prometheus.model.histogram import Histogram

_VERB: Final = re.compile(
    r"%(?P<flags>[-+# 0]*)(?P<width>\d+)?(?:\.(?P<precision>\d*))?(?:\[(?P<index>[1-9]\d{0,3})\])?(?P<verb>.|$)",
    re.DOTALL,
)
_ALERT_DATA: Final = (
    "struct { Labels map[string]string; ExternalLabels map[string]string; ExternalURL string; Value interface {} }"
)
_MAX_WIDTH: Final = 1_000_000


def text_of(value: Any) -> str:
    """Format a value like Go's ``%v`` verb."""
    if value is None:
        return "<nil>"
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, float):
        return format_general(value)
    if isinstance(value, Histogram):
        return describe(value)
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
    fraction = f".{value.microsecond:06d}".rstrip("0") if value.microsecond else ""
    return f"{value:%Y-%m-%d %H:%M:%S}{fraction} +0000 UTC"


def sprintf(pattern: str, values: Sequence[Any]) -> str:
    """Format like Go's ``fmt.Sprintf``, including its ``%!`` markers for mismatched arguments."""
    used, is_reordered = 0, False

    def fill(match: re.Match[str]) -> str:
        nonlocal used, is_reordered
        verb = match["verb"]
        if verb == "%":
            return "%"
        if not verb:
            return "%!(NOVERB)"
        if match["index"]:
            is_reordered = True
            if int(match["index"]) > len(values):
                return f"%!{verb}(BADINDEX)"
            used = int(match["index"]) - 1
        if used >= len(values):
            return f"%!{verb}(MISSING)"
        used += 1
        return _formatted(match, verb, values[used - 1])

    text = _VERB.sub(fill, pattern)
    if used < len(values) and not is_reordered:
        rest = ", ".join(f"{type_name(value)}={text_of(value)}" for value in values[used:])
        text += f"%!(EXTRA {rest})"
    return text


def _formatted(match: re.Match[str], verb: str, value: Any) -> str:
    precision = None if match["precision"] is None else min(int(match["precision"] or 0), _MAX_WIDTH)
    text = _verb_text(verb, precision, value, match["flags"])
    if text is None:
        return f"%!{verb}({type_name(value)}={text_of(value)})"
    if "+" in match["flags"] and isinstance(value, int | float) and not text.startswith(("-", "+")):
        text = f"+{text}"
    elif " " in match["flags"] and isinstance(value, int | float) and not text.startswith(("-", "+")):
        text = f" {text}"
    width = min(int(match["width"] or 0), _MAX_WIDTH)
    if "-" in match["flags"]:
        return text.ljust(width)
    is_filled = "0" in match["flags"] and isinstance(value, int | float)
    return text.zfill(width) if is_filled else text.rjust(width, "0" if "0" in match["flags"] else " ")


def _verb_text(verb: str, precision: int | None, value: Any, flags: str) -> str | None:
    is_number = isinstance(value, int | float) and not isinstance(value, bool)
    if verb == "v":
        return text_of(value) if precision is None or not isinstance(value, float) else go_float(value, "g", precision)
    if verb in "fFeEgG" and isinstance(value, float):
        return go_float(value, verb, precision)
    if verb == "U" and isinstance(value, int) and is_number:
        return f"U+{value:04X}"
    if verb in "dxXobc" and is_number and isinstance(value, int):
        return chr(value) if verb == "c" else format(value, f"#{verb}" if "#" in flags and verb in "xXb" else verb)
    if verb in "sqxX" and not is_number and not isinstance(value, bool):
        text = text_of(value)[:precision]
        if verb == "q":
            return quote(text)
        return text if verb == "s" else text.encode().hex() if verb == "x" else text.encode().hex().upper()
    if verb == "t" and isinstance(value, bool):
        return text_of(value)
    if verb == "T":
        return type_name(value)
    return "0x" + format(value, "x") if verb == "p" and "#" in flags and isinstance(value, int) else None


def go_float(value: float, verb: str, precision: int | None) -> str:
    """Format a float like Go's ``%f``, ``%e`` or ``%g`` verb."""
    if not math.isfinite(value) or (verb in "gG" and precision is None):
        return format_general(value)
    return format(value, f".{6 if precision is None else precision}{verb}")


def type_name(value: Any) -> str:
    """Return the Go type name of a value, such as ``float64``."""
    names = {str: "string", bool: "bool", int: "int", float: "float64", type(None): "<nil>", datetime: "*time.Time"}
    if type(value) in names:
        return names[type(value)]
    if isinstance(value, Histogram):
        return "*histogram.FloatHistogram"
    if isinstance(value, Mapping):
        return "map[string]string"
    if hasattr(value, "ExternalLabels"):
        return _ALERT_DATA
    return "template.queryResult" if isinstance(value, Sequence) else f"*template.{type(value).__name__.lower()}"
