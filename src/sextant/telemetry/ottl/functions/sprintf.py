"""Go's ``fmt.Sprintf`` for OTTL values, including its ``%!`` error markers."""

from dataclasses import dataclass, replace
from functools import lru_cache
from typing import Final

from sextant.foundation.go.durations import format_nanoseconds
from sextant.telemetry.ottl.values import Duration, Time, Value, float_text, raw, rfc3339, to_json, type_name

MAX_WIDTH: Final = 10_000
_FLAGS: Final = frozenset("+-# 0")
_INT_VERBS: Final = {"d": "d", "b": "b", "o": "o", "x": "x", "X": "X", "c": "c"}
_LONGEST_REMEMBERED: Final = 256
_FLOAT_VERBS: Final = frozenset("eEfFgGx")


@dataclass(frozen=True, slots=True)
class Verb:
    letter: str
    flags: str
    width: int
    precision: int | None
    index: int = 0
    """The verb's explicit argument index, as in ``%[2]d``."""


def sprintf(template: str, values: list[Value]) -> str:
    pieces: list[str] = []
    position = used = 0
    is_reordered = False
    read_verb = _remembered_verb if len(template) <= _LONGEST_REMEMBERED else _verb
    while position < len(template):
        start = template.find("%", position)
        if start < 0:
            break
        pieces.append(template[position:start])
        verb, position = read_verb(template, start + 1)
        if verb.index:
            used, is_reordered = verb.index - 1, True
        if verb.letter == "%":
            pieces.append("%")
        elif not verb.letter:
            pieces.append("%!(NOVERB)")
        elif used >= len(values):
            pieces.append(f"%!{verb.letter}(MISSING)")
        else:
            pieces.append(_argument(verb, values[used]))
            used += 1
    pieces.append(template[position:])
    if used < len(values) and not is_reordered:
        extra = ", ".join(f"{_type(value)}={_plain(value)}" for value in values[used:])
        pieces.append(f"%!(EXTRA {extra})")
    return "".join(pieces)


def _verb(template: str, position: int) -> tuple[Verb, int]:
    start = position
    while template[position : position + 1] in _FLAGS and position < len(template):
        position += 1
    flags = template[start:position]
    width, position = _number(template, position)
    precision = None
    if template[position : position + 1] == ".":
        precision, position = _number(template, position + 1)
    index = 0
    if template.startswith("[", position):
        index, position = _number(template, position + 1)
        position += 1
    return Verb(template[position : position + 1], flags, width, precision, index), position + 1


_remembered_verb: Final = lru_cache(maxsize=1024)(_verb)


def _number(template: str, position: int) -> tuple[int, int]:
    start = position
    while template[position : position + 1].isdecimal():
        position += 1
    return min(int(template[start:position] or 0), MAX_WIDTH), position


def _argument(verb: Verb, value: Value) -> str:
    """Format one argument. If the verb does not suit its type, use the default format inside a ``%!`` error marker."""
    text = _formatted(verb, value)
    if text is not None:
        return _pad(text, verb)
    usual = replace(verb, letter={int: "d", float: "g", str: "s"}.get(type(value), "v"))
    shown = "<nil>" if value is None else f"{_type(value)}={_argument(usual, value)}"
    return f"%!{verb.letter}({shown})"


def _formatted(verb: Verb, value: Value) -> str | None:
    letter = verb.letter
    if letter == "v":
        return _plain(value)
    if letter == "T":
        return _type(value)
    if type(value) is int and letter in _INT_VERBS:
        return _signed(verb, format(value, _INT_VERBS[letter]).zfill((verb.precision or 0) + (value < 0)))
    if type(value) is int and letter == "q":
        return f"'{value:c}'"
    if type(value) is float and letter in _FLOAT_VERBS:
        return _signed(verb, _float(verb, value))
    if type(value) is bool and letter == "t":
        return "true" if value else "false"
    if isinstance(value, str | bytes) and letter in {"s", "q", "x", "X"}:
        return _text(verb, value)
    if isinstance(value, Time | Duration | dict | list) and letter == "s":
        return _plain(value)
    return None


def _signed(verb: Verb, digits: str) -> str:
    if digits.startswith("-"):
        return digits
    return ("+" if "+" in verb.flags else " " if " " in verb.flags else "") + digits


def _float(verb: Verb, value: float) -> str:
    if verb.letter == "x":
        mantissa, _, exponent = value.hex().partition("p")
        return f"{mantissa.rstrip('0').rstrip('.')}p{int(exponent or 0):+03d}"
    if verb.letter in {"g", "G"} and verb.precision is None:
        return float_text(value)
    return format(value, f".{6 if verb.precision is None else min(verb.precision, 340)}{verb.letter}")


def _text(verb: Verb, value: str | bytes) -> str:
    if verb.letter in {"x", "X"}:
        digits = (value.encode() if isinstance(value, str) else value).hex()
        return digits.upper() if verb.letter == "X" else digits
    text = value if isinstance(value, str) else value.decode(errors="replace")
    text = text if verb.precision is None else text[: verb.precision]
    return to_json(text) if verb.letter == "q" else text


def _pad(text: str, verb: Verb) -> str:
    if "-" in verb.flags:
        return text.ljust(verb.width)
    if "0" not in verb.flags:
        return text.rjust(verb.width)
    return (
        text.zfill(verb.width)
        if verb.letter not in {"s", "q", "v"} or text[:1] in "+-"
        else text.rjust(verb.width, "0")
    )


def _type(value: Value) -> str:
    return "<nil>" if value is None else type_name(value)


def _plain(value: Value) -> str:
    """Write a value as the verb %v does."""
    value = raw(value)
    match value:
        case None:
            return "<nil>"
        case str():
            return value
        case bool():
            return "true" if value else "false"
        case float():
            return float_text(value)
        case bytes():
            return "[" + " ".join(map(str, value)) + "]"
        case list():
            return "[" + " ".join(map(_plain, value)) + "]"
        case dict():
            return "map[" + " ".join(f"{key}:{_plain(value[key])}" for key in sorted(value)) + "]"
        case Time():
            return rfc3339(value)
        case Duration():
            return format_nanoseconds(value.nanoseconds)
        case _:
            return to_json(value)
