"""Parsers for Go's time layouts."""

import re
from functools import lru_cache
from typing import Final

from sextant._shared.foundation.formats.go.time_layout import OFFSETS, chunks
from sextant._systems.collector.ottl.functions import layouts
from sextant._systems.collector.ottl.functions.layouts import Element, Layout, number

_ELEMENTS: Final = {
    "January": layouts.LONG_MONTH,
    "Jan": layouts.SHORT_MONTH,
    "Monday": layouts.LONG_WEEKDAY,
    "Mon": layouts.SHORT_WEEKDAY,
    "MST": layouts.ABBREVIATION,
    "2006": number("year", r"\d{4}"),
    "06": Element(r"([\d+-]\d)", "year", layouts.full_year),
    "01": number("month", r"\d\d"),
    "1": number("month", r"\d\d?"),
    "02": number("day", r"\d\d"),
    "_2": number("day", r" ?\d\d?"),
    "2": number("day", r"\d\d?"),
    "002": number("day-of-year", r"\d{3}"),
    "__2": number("day-of-year", r" {0,2}\d{1,3}"),
    "15": number("hour", r"\d\d?"),
    "03": number("hour", r"\d\d", range(13)),
    "3": number("hour", r"\d\d?", range(13)),
    "04": number("minute", r"\d\d"),
    "4": number("minute", r"\d\d?"),
    "05": number("second", r"\d\d"),
    "5": number("second", r"\d\d?"),
    "PM": layouts.half_of_day("[AP]M"),
    "pm": layouts.half_of_day("[ap]m"),
    **{
        sign + form: layouts.offset(prefix + re.sub(r"\d", r"\\d", form))
        for sign, prefix in (("-", "[+-]"), ("Z", "Z|[+-]"))
        for form in OFFSETS
    },
}


@lru_cache(maxsize=512)
def go_layout(layout: str) -> Layout:
    """Compile a Go layout. Every text is a valid one."""
    pieces = chunks(layout)
    parts = [(pieces[0], layouts.literal(pieces[0]))]
    for position in range(1, len(pieces), 2):
        chunk, text, *following = pieces[position : position + 3]
        parts.append((chunk, _ELEMENTS.get(chunk) or _fraction(chunk)))
        if chunk in {"05", "5"} and not (following and following[0][0] in ".,"):
            parts.append(("", layouts.OPTIONAL_FRACTION))  # Go accepts a fraction that the layout does not name
        parts.append((text, layouts.literal(text)))
    return Layout(parts)


def _fraction(chunk: str) -> Element:
    return layouts.OPTIONAL_FRACTION if chunk[1] == "9" else layouts.fraction(rf"[.,](\d{{{len(chunk) - 1}}})")
