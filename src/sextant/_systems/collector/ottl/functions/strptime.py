"""Time parsing and formatting with the strptime directives that upstream supports, at nanosecond precision."""

from datetime import tzinfo
from functools import lru_cache
from typing import Final

from sextant._systems.collector.ottl.errors import EvalError
from sextant._systems.collector.ottl.functions import layouts
from sextant._systems.collector.ottl.functions.layouts import DAYS, MONTHS, Element, Layout
from sextant._systems.collector.ottl.values import SECOND, Time

_COMPOUND: Final = {
    "D": "%m/%d/%Y",
    "x": "%m/%d/%Y",
    "F": "%Y-%m-%d",
    "T": "%H:%M:%S",
    "X": "%H:%M:%S",
    "r": "%I:%M:%S %P",
    "R": "%H:%M",
    "c": "%a %b %d %H:%M:%S %Y",
    "h": "%b",
}
_NUMBERS: Final = {
    "Y": ("year", 4),
    "y": ("short year", 2),
    "m": ("month", 2),
    "o": ("month", 1),
    "q": ("month", 1),
    "d": ("day", 2),
    "e": ("day", 1),
    "g": ("day", 1),
    "H": ("hour", 2),
    "I": ("hour", 2),
    "l": ("hour", 1),
    "M": ("minute", 2),
    "S": ("second", 2),
}
"""Each numeric directive's field, and the width to which it is padded with zeros when written."""
_FRACTIONS: Final = {"L": 3, "f": 6, "s": 9}
_OFFSETS: Final = frozenset("zijkw")
_LITERALS: Final = {"n": "\n", "t": "\t", "%": "%"}
_SPACED: Final = frozenset("oe")
_ELEMENTS: Final = {
    **{
        letter: layouts.number(field, r" *+\d\d?", range(13) if letter in "Il" else None)
        for letter, (field, _) in _NUMBERS.items()
    },
    "Y": layouts.number("year", r" *+\d{4}"),
    "y": Element(r" *+(\d\d)", "year", layouts.full_year),
    "B": layouts.LONG_MONTH,
    "b": layouts.SHORT_MONTH,
    "A": layouts.LONG_WEEKDAY,
    "a": layouts.SHORT_WEEKDAY,
    "Z": layouts.ABBREVIATION,
    **dict.fromkeys("pP", layouts.half_of_day("(?i:[ap]m)")),
    **dict.fromkeys(_FRACTIONS, layouts.fraction(r"(\d{1,9})")),
    **dict.fromkeys(_OFFSETS, layouts.offset(r"Z|[+-]\d\d(?::?\d\d){0,2}")),
    **{letter: layouts.literal(text) for letter, text in _LITERALS.items()},
}
_DATE_YEAR: Final = Element(r" *+(\d{2,4})", "year", layouts.full_year)
_KNOWN: Final = {*_COMPOUND, *_ELEMENTS}


@lru_cache(maxsize=512)
def directives(layout: str) -> tuple[str, ...]:
    """Split a layout: directives have two characters and start with ``%``, everything else is literal text."""
    parts: list[str] = []
    position = 0
    while position < len(layout):
        if layout[position] != "%":
            parts.append(layout[position])
            position += 1
            continue
        letter = layout[position + 1 : position + 2]
        if letter not in _KNOWN or not letter:
            raise EvalError(f"unsupported ctimefmt.ToNative() directive: %{letter}")
        parts += directives(_COMPOUND[letter]) if letter in _COMPOUND else (f"%{letter}",)
        position += 2
    return tuple(parts)


@lru_cache(maxsize=512)
def strptime_layout(layout: str) -> Layout:
    """Compile a strptime layout. Raises ``EvalError`` for an unknown directive.

    As in C, padding is optional. As in Go, so is a fraction with its point or comma, even if the layout names none.
    """
    names_fraction = any(f"%{letter}" in directives(layout) for letter in _FRACTIONS)
    parts: list[tuple[str, Element]] = []
    for directive in directives(layout):
        letter, before = directive[1:], parts[-1][0] if parts else ""
        if letter in _FRACTIONS and before in {".", ","}:
            parts[-1] = (before + directive, layouts.OPTIONAL_FRACTION)
        elif directive == " " and before.isspace():
            parts[-1] = (before + directive, parts[-1][1])
        elif letter == "Y" and ("%D" in layout or "%x" in layout):
            parts.append((directive, _DATE_YEAR))
        else:
            parts.append((directive, _ELEMENTS[letter] if letter else layouts.literal(directive)))
        if letter == "S" and not names_fraction:
            parts.append(("", layouts.OPTIONAL_FRACTION))
    return Layout(parts)


def parse_time(text: str, layout: str, zone: tzinfo) -> Time:
    """Parse a time. Omitted fields default to the start of year 0, and the time zone to ``zone``."""
    return strptime_layout(layout).parse_resolving(text, zone)


def format_time(time: Time, layout: str) -> str:
    text = ""
    for directive in directives(layout):
        # only a fraction of zero is written as nothing, and it takes its point with it
        text = text + piece if (piece := _written(time, directive)) else text.rstrip(".,")
    return text


def _written(time: Time, directive: str) -> str:
    letter, local = directive[1:], time.local
    if letter in _NUMBERS:
        name, least = _NUMBERS[letter]
        number = {"year": time.year, "short year": time.year % 100}.get(name)
        number = getattr(local, name) if number is None else number
        if letter in {"I", "l"}:
            number = (number - 1) % 12 + 1
        return str(number).rjust(2) if letter in _SPACED else str(number).zfill(least)
    if letter in _FRACTIONS:
        return f"{time.nanoseconds % SECOND:09d}"[: _FRACTIONS[letter]].rstrip("0")
    if letter in _OFFSETS:
        offset = f"{local:%z}".ljust(7, "0")
        return {
            "z": offset[:5] if local.utcoffset() else "Z",
            "i": offset[:3],
            "j": f"{offset[:3]}:{offset[3:5]}",
            "k": f"{offset[:3]}:{offset[3:5]}:{offset[5:7]}",
            "w": offset[:7],
        }[letter]
    half = "PM" if local.hour >= 12 else "AM"
    names = {
        "b": MONTHS[local.month - 1][:3],
        "B": MONTHS[local.month - 1],
        "a": DAYS[local.weekday()][:3],
        "A": DAYS[local.weekday()],
        "p": half,
        "P": half.lower(),
        "Z": local.tzname() or "",
    }
    return names.get(letter) or _LITERALS.get(letter, directive)
