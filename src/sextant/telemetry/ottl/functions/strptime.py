"""Time parsing with the strptime directives that upstream supports, at nanosecond precision."""

from dataclasses import dataclass, field
from datetime import UTC, date, timedelta, timezone, tzinfo
from functools import lru_cache
from typing import Final
from zoneinfo import ZoneInfo

from sextant.telemetry.ottl.errors import EvalError
from sextant.telemetry.ottl.values import SECOND, Time

MONTHS: Final = (
    "January", "February", "March", "April", "May", "June",
    "July", "August", "September", "October", "November", "December",
)  # fmt: skip
DAYS: Final = ("Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday")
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
    "Y": ("year", 4, 4, 0, 9999),
    "y": ("short year", 2, 2, 0, 99),
    "m": ("month", 2, 2, 1, 12),
    "o": ("month", 1, 2, 1, 12),
    "q": ("month", 1, 2, 1, 12),
    "d": ("day", 2, 2, 1, 31),
    "e": ("day", 1, 2, 1, 31),
    "g": ("day", 1, 2, 1, 31),
    "H": ("hour", 2, 2, 0, 23),
    "I": ("hour", 2, 2, 1, 12),
    "l": ("hour", 1, 2, 1, 12),
    "M": ("minute", 2, 2, 0, 59),
    "S": ("second", 2, 2, 0, 59),
}
_FRACTIONS: Final = {"L": 3, "f": 6, "s": 9}
_OFFSETS: Final = frozenset("zijkw")
_LITERALS: Final = {"n": "\n", "t": "\t", "%": "%"}
_SPACED: Final = frozenset("oe")
_KNOWN: Final = {*_COMPOUND, *_NUMBERS, *_FRACTIONS, *_OFFSETS, *_LITERALS, *"bBaApPZ"}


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
def zone_named(name: str) -> tzinfo:
    if name in {"", "UTC"}:
        return UTC
    try:
        return ZoneInfo(name)
    except (OSError, ValueError, KeyError) as error:
        raise EvalError(f"unknown time zone {name}") from error


@dataclass(slots=True)
class _Parts:
    """The state of parsing one time."""

    text: str
    layout: str
    position: int = 0
    numbers: dict[str, int] = field(default_factory=dict)
    nanoseconds: int = 0
    is_afternoon: bool | None = None
    offset: timezone | None = None
    zone: str = ""

    def fail(self, what: str) -> EvalError:
        rest = self.text[self.position :]
        return EvalError(f'parsing time "{self.text}" as "{self.layout}": cannot parse "{rest}" as {what}')


def parse_time(text: str, layout: str, zone: tzinfo) -> Time:
    """Parse a time. Omitted fields default to the start of year 0, and the time zone to ``zone``."""
    parts = _Parts(text, layout)
    for directive in directives(layout):
        _read(parts, directive)
    if parts.position < len(text):
        raise EvalError(f'parsing time "{text}": extra text: "{text[parts.position :]}"')
    return _assembled(parts, zone)


def _read(parts: _Parts, directive: str) -> None:
    letter = directive[1:]
    if letter in _NUMBERS:
        _read_number(parts, letter)
    elif letter in _FRACTIONS:
        digits = _digits(parts, 1, 9)
        parts.nanoseconds = int(digits.ljust(9, "0"))
    elif letter in {"b", "B"}:
        parts.numbers["month"] = 1 + _read_name(parts, MONTHS, is_short=letter == "b", what="month")
    elif letter in {"a", "A"}:
        _read_name(parts, DAYS, is_short=letter == "a", what="day of the week")
    elif letter in {"p", "P"}:
        found = parts.text[parts.position : parts.position + 2].upper()
        if found not in {"AM", "PM"}:
            raise parts.fail("AM or PM")
        parts.is_afternoon = found == "PM"
        parts.position += 2
    elif letter in _OFFSETS:
        _read_offset(parts)
    elif letter == "Z":
        _read_zone(parts)
    else:
        literal = _LITERALS.get(letter, directive)
        if not parts.text.startswith(literal, parts.position):
            raise parts.fail(f'"{literal}"')
        parts.position += 1


def _digits(parts: _Parts, least: int, most: int) -> str:
    end = parts.position
    while end < len(parts.text) and end - parts.position < most and parts.text[end] in "0123456789":
        end += 1
    if end - parts.position < least:
        raise parts.fail("a number")
    found = parts.text[parts.position : end]
    parts.position = end
    return found


def _read_number(parts: _Parts, letter: str) -> None:
    name, least, most, minimum, maximum = _NUMBERS[letter]
    while parts.text.startswith(" ", parts.position):
        parts.position += 1
    is_date = letter == "Y" and ("%D" in parts.layout or "%x" in parts.layout)
    digits = _digits(parts, 2 if is_date else least if "year" in name else 1, most)
    number = int(digits)
    if not minimum <= number <= maximum:
        raise EvalError(f'parsing time "{parts.text}": {name} out of range')
    if "year" in name and len(digits) == 2:
        name, number = "year", number + (1900 if number >= 69 else 2000)
    parts.numbers[name] = number
    if letter == "S" and parts.text[parts.position : parts.position + 1] in {".", ","}:
        _read_silent_fraction(parts)


def _read_silent_fraction(parts: _Parts) -> None:
    """Consume fractional seconds even though the layout has no directive for them, as Go does."""
    names_it = any(f"%{letter}" in parts.layout for letter in _FRACTIONS)
    if not names_it and parts.text[parts.position + 1 : parts.position + 2].isdecimal():
        parts.position += 1
        parts.nanoseconds = int(_digits(parts, 1, 9).ljust(9, "0"))


def _read_name(parts: _Parts, names: tuple[str, ...], *, is_short: bool, what: str) -> int:
    for index, name in enumerate(names):
        wanted = name[:3] if is_short else name
        if parts.text[parts.position : parts.position + len(wanted)].lower() == wanted.lower():
            parts.position += len(wanted)
            return index
    raise parts.fail(what)


def _read_offset(parts: _Parts) -> None:
    if parts.text.startswith("Z", parts.position):
        parts.position += 1
        parts.offset = timezone(timedelta(0))
        return
    sign = parts.text[parts.position : parts.position + 1]
    if sign not in {"+", "-"}:
        raise parts.fail("a time zone offset")
    parts.position += 1
    numbers = [int(_digits(parts, 2, 2))]
    while len(numbers) < 3:
        rest = parts.text[parts.position :]
        step = 1 if rest.startswith(":") else 0
        if not rest[step : step + 2].isdecimal() or len(rest) < step + 2:
            break
        parts.position += step
        numbers.append(int(_digits(parts, 2, 2)))
    hours, minutes, seconds = (*numbers, 0, 0)[:3]
    change = timedelta(hours=hours, minutes=minutes, seconds=seconds)
    if change >= timedelta(days=1):
        raise EvalError(f'parsing time "{parts.text}": time zone offset out of range')
    parts.offset = timezone(-change if sign == "-" else change)


def _read_zone(parts: _Parts) -> None:
    end = parts.position
    while end < len(parts.text) and parts.text[end].isascii() and parts.text[end].isupper():
        end += 1
    if not 3 <= end - parts.position <= 5:
        raise parts.fail("a time zone")
    parts.zone = parts.text[parts.position : end]
    parts.position = end


def _assembled(parts: _Parts, zone: tzinfo) -> Time:
    numbers = parts.numbers
    year, month, day = numbers.get("year", 0), numbers.get("month", 1), numbers.get("day", 1)
    try:
        days = date(year + 400, month, day).toordinal() - date(2370, 1, 1).toordinal()
    except ValueError as error:
        raise EvalError(f'parsing time "{parts.text}": day out of range') from error
    hour = numbers.get("hour", 0)
    if parts.is_afternoon is not None:
        hour = hour % 12 + 12 * parts.is_afternoon
    seconds = days * 86_400 + hour * 3_600 + numbers.get("minute", 0) * 60 + numbers.get("second", 0)
    if parts.offset is not None:
        zone = parts.offset
    elif parts.zone:
        zone = UTC if parts.zone in {"UTC", "GMT"} else _zone_of_name(parts.zone, seconds, zone)
    return Time((seconds - _offset(seconds, zone)) * SECOND + parts.nanoseconds, zone)


def _zone_of_name(name: str, seconds: int, zone: tzinfo) -> tzinfo:
    """Return the time zone for the abbreviation ``name``: ``zone``, if it uses that name at the time ``seconds``.

    As in Go, an unknown abbreviation has offset zero.
    """
    naive = Time(seconds * SECOND).local.replace(tzinfo=zone)
    return zone if naive.tzname() == name else timezone(timedelta(0), name)


def _offset(seconds: int, zone: tzinfo) -> int:
    found = zone.utcoffset(Time(seconds * SECOND).local.replace(tzinfo=zone))
    return int(found.total_seconds()) if found is not None else 0


def format_time(time: Time, layout: str) -> str:
    text = ""
    for directive in directives(layout):
        # only a fraction of zero is written as nothing, and it takes its point with it
        text = text + piece if (piece := _written(time, directive)) else text.rstrip(".,")
    return text


def _written(time: Time, directive: str) -> str:
    letter, local = directive[1:], time.local
    if letter in _NUMBERS:
        name, least, *_ = _NUMBERS[letter]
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
