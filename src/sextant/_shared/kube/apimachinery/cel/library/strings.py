"""The CEL strings extension library and the regex find functions."""

from typing import Any, Final

from sextant._shared.foundation.formats.go.floats import format_general
from sextant._shared.kube.apimachinery.cel.functions import Library
from sextant._shared.kube.apimachinery.cel.library.standard import (
    pattern_cost,
    regex,
    rewriting_cost,
    text_cost,
    to_string,
)
from sextant._shared.kube.apimachinery.cel.values import EvaluationError, UInt, type_name

STRINGS: Final = Library()
define = STRINGS.define
_LOWER: Final = str.maketrans("ABCDEFGHIJKLMNOPQRSTUVWXYZ", "abcdefghijklmnopqrstuvwxyz")
_UPPER: Final = {lower: upper for upper, lower in _LOWER.items()}
_RAISED: Final = str.maketrans("-0123456789", "⁻⁰¹²³⁴⁵⁶⁷⁸⁹")
_QUOTED: Final = {
    "\\": "\\\\",
    '"': '\\"',
    "\a": "\\a",
    "\b": "\\b",
    "\f": "\\f",
    "\n": "\\n",
    "\r": "\\r",
    "\t": "\\t",
    "\v": "\\v",
}


@define("(string).charAt(int) string")
def char_at(text: str, index: int) -> str:
    if not 0 <= index <= len(text):
        raise EvaluationError(f"index out of range: {index}")
    return text[index : index + 1]


@define(
    "(string).indexOf(string) int", "(string).indexOf(string,int) int", cost=lambda text, *_: len(text.encode()) // 10
)
def index_of(text: str, part: str, start: int = 0) -> int:
    start = min(start, len(text))
    _check_index(text, start)
    return text.find(part, start)


@define(
    "(string).lastIndexOf(string) int",
    "(string).lastIndexOf(string,int) int",
    cost=lambda text, *_: len(text.encode()) // 10,
)
def last_index_of(text: str, part: str, end: int | None = None) -> int:
    """CEL's ``lastIndexOf``: return the last index, at most ``end``, at which ``part`` starts, or -1."""
    if end is None:
        return text.rfind(part)
    if end >= len(text):
        return -1 if part else len(text)
    _check_index(text, end)
    return text.rfind(part, 0, end + len(part))


def _check_index(text: str, index: int) -> None:
    if not 0 <= index <= len(text):
        raise EvaluationError(f"index out of range: {index}")


@define("(string).lowerAscii() string", cost=text_cost)
def lower_ascii(text: str) -> str:
    return text.translate(_LOWER)


@define("(string).upperAscii() string", cost=text_cost)
def upper_ascii(text: str) -> str:
    return text.translate(_UPPER)


@define("(string).replace(string,string) string", "(string).replace(string,string,int) string", cost=rewriting_cost)
def replace(text: str, old: str, new: str, limit: int = -1) -> str:
    return text.replace(old, new, limit)


@define("(string).split(string) list<string>", "(string).split(string,int) list<string>", cost=rewriting_cost)
def split(text: str, separator: str, limit: int = -1) -> list[str]:
    if limit == 0:
        return []
    if limit == 1:
        return [text]
    if separator:
        return text.split(separator, limit - 1 if limit > 0 else -1)
    chars = list(text)
    return chars if limit < 0 or len(chars) <= limit else [*chars[: limit - 1], text[limit - 1 :]]


@define("(string).substring(int) string", "(string).substring(int,int) string", cost=text_cost)
def substring(text: str, start: int, end: int | None = None) -> str:
    last = len(text) if end is None else end
    _check_index(text, start)
    _check_index(text, last)
    if start > last:
        raise EvaluationError(f"invalid substring range. start: {start}, end: {last}")
    return text[start:last]


@define("(string).trim() string", cost=text_cost)
def trim(text: str) -> str:
    return text.strip()


@define("(string).reverse() string", cost=text_cost)
def reverse(text: str) -> str:
    return text[::-1]


def _join_cost(parts: list[str], separator: str = "") -> int:
    """Charge a fifth of the result's length."""
    length = sum(map(len, parts)) + len(separator) * max(len(parts) - 1, 0)
    return (length + 4) // 5


@define(
    "(list<string>).join() string",
    "(list<string>).join(string) string",
    cost=_join_cost,
    work=lambda parts, *_: len(parts) // 10,
)
def join(parts: list[str], separator: str = "") -> str:
    return separator.join(parts)


@define("strings.quote(string) string", cost=text_cost)
def quote(text: str) -> str:
    return '"' + "".join(_QUOTED.get(char, char) for char in text) + '"'


@define("(string).find(string) string", cost=pattern_cost)
def find(text: str, pattern: str) -> str:
    return next(regex(pattern).find_all(text), "")


@define("(string).findAll(string) list<string>", "(string).findAll(string,int) list<string>", cost=pattern_cost)
def find_all(text: str, pattern: str, limit: int = -1) -> list[str]:
    found = list(regex(pattern).find_all(text))
    return found if limit < 0 else found[:limit]


# --------------------------------------------------------------------------------------------------------------- format
@define("(string).format(list<dyn>) string", cost=text_cost)
def formatted(text: str, values: list[Any]) -> str:
    """CEL's ``string.format``. Supports ``%s %d %f %e %b %x %X %o`` with a precision, as cel-go does."""
    pieces: list[str] = []
    place, used = 0, 0
    while place < len(text):
        percent = text.find("%", place)
        if percent < 0:
            pieces.append(text[place:])
            break
        pieces.append(text[place:percent])
        place = percent + 1
        if text[place : place + 1] == "%":
            pieces.append("%")
            place += 1
            continue
        precision, place = _precision(text, place)
        if used >= len(values):
            raise EvaluationError(f"index {used} out of range")
        pieces.append(_clause(text[place : place + 1], precision, values[used]))
        place, used = place + 1, used + 1
    return "".join(pieces)


def _precision(text: str, place: int) -> tuple[int, int]:
    if text[place : place + 1] != ".":
        return 6, place
    end = place + 1
    while end < len(text) and text[end].isdecimal():
        end += 1
    digits = text[place + 1 : end]
    if not digits or len(digits) > 2:
        raise EvaluationError("could not parse precision of a formatting clause")
    return int(digits), end


def _clause(kind: str, precision: int, value: Any) -> str:
    is_number = isinstance(value, int | float) and not isinstance(value, bool)
    if kind == "s":
        return _shown(value)
    if kind == "d" and isinstance(value, int) and is_number:
        return str(int(value))
    if kind == "f" and is_number:
        return f"{value:.{precision}f}"
    if kind == "e" and is_number:
        digits, _, exponent = f"{value:.{precision}e}".partition("e")
        return f"{digits}\u00d710{exponent.removeprefix('+').translate(_RAISED)}"
    if kind == "b" and isinstance(value, int):
        return f"{int(value):b}"
    if kind == "o" and isinstance(value, int) and is_number:
        return f"{int(value):o}"
    if kind in ("x", "X") and isinstance(value, str | bytes):
        data = (value.encode() if isinstance(value, str) else value).hex()
        return data.upper() if kind == "X" else data
    if kind in ("x", "X") and isinstance(value, int) and is_number:
        return f"{int(value):{kind}}"
    if kind not in "sdfebxXo" or not kind:
        raise EvaluationError(f'could not parse formatting clause: unrecognized formatting clause "{kind}"')
    raise EvaluationError(f"error during formatting: %{kind} cannot be used on {type_name(value)}")


def _shown(value: Any) -> str:
    """Write any value as ``%s`` does: lists in brackets, maps sorted by key."""
    if isinstance(value, list):
        return f"[{', '.join(map(_shown, value))}]"
    if isinstance(value, dict):
        return "{" + ", ".join(sorted(f"{_shown(key)}: {_shown(one)}" for key, one in value.items())) + "}"
    if value is None:
        return "null"
    if isinstance(value, float):
        return format_general(value)
    return str(int(value)) if isinstance(value, UInt) else to_string(value)
