"""Go's ``fmt.Sprintf``, including its ``%!`` markers for arguments that do not suit their verbs."""

import math
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache
from typing import Any, Final

from sextant._shared.foundation.formats.go.floats import format_general
from sextant._shared.foundation.formats.go.quoting import quote

_VERB: Final = re.compile(r"%([-+# 0]*)(\d{0,20})(?:\.(\d{0,20}))?(?:\[([1-9]\d{0,3})\])?(.|$)", re.DOTALL)
_LONGEST_CACHED: Final = 256
_DEFAULT_VERBS: Final = {int: "d", float: "g", str: "s"}


@dataclass(frozen=True, slots=True)
class Verb:
    letter: str
    flags: str
    width: int
    precision: int | None
    index: int = 0
    """The verb's explicit argument index, as in ``%[2]d``."""


def _parse(template: str, max_width: int) -> tuple[list[tuple[str, Verb]], str]:
    """Return each verb with the text before it, and the text after the last."""
    parts, position = [], 0
    for match in _VERB.finditer(template):
        flags, width, digits, index, letter = match.groups()
        precision = None if digits is None else min(int(digits or 0), max_width)
        verb = Verb(letter, flags, min(int(width or 0), max_width), precision, int(index or 0))
        parts.append((template[position : match.start()], verb))
        position = match.end()
    return parts, template[position:]


_parse_cached: Final = lru_cache(maxsize=1024)(_parse)


@dataclass(frozen=True, slots=True)
class Printer:
    """Formats the values of one language, whose ``%v`` is ``text_of`` and whose ``%T`` is ``type_name``."""

    text_of: Callable[[Any], str]
    type_name: Callable[[Any], str]
    max_width: int

    def sprintf(self, template: str, values: Sequence[Any]) -> str:
        parts, tail = (_parse_cached if len(template) <= _LONGEST_CACHED else _parse)(template, self.max_width)
        pieces, used, is_reordered = [], 0, False
        for text, verb in parts:
            pieces.append(text)
            is_reordered = is_reordered or verb.index > 0
            if verb.letter in {"%", ""}:
                pieces.append(verb.letter or "%!(NOVERB)")
            elif (position := verb.index or used + 1) > len(values):
                pieces.append(f"%!{verb.letter}({'BADINDEX' if verb.index else 'MISSING'})")
            else:
                pieces.append(self._argument(verb, values[position - 1]))
                used = position
        pieces.append(tail)
        if used < len(values) and not is_reordered:
            pieces.append(f"%!(EXTRA {', '.join(self._typed(value, self.text_of(value)) for value in values[used:])})")
        return "".join(pieces)

    def _typed(self, value: Any, text: str) -> str:
        return "<nil>" if value is None else f"{self.type_name(value)}={text}"

    def _argument(self, verb: Verb, value: Any) -> str:
        if verb.letter not in "svT" and type(value) is list:
            return f"[{' '.join(self._argument(verb, item) for item in value)}]"
        if verb.letter not in "svT" and type(value) is dict:
            pairs = (f"{self._argument(verb, key)}:{self._argument(verb, value[key])}" for key in sorted(value))
            return f"map[{' '.join(pairs)}]"
        text = self._formatted(verb, value)
        if text is None:
            usual = replace(verb, letter=_DEFAULT_VERBS.get(type(value), "v"))
            return f"%!{verb.letter}({self._typed(value, self._argument(usual, value))})"
        if not verb.flags:
            return text.rjust(verb.width)
        is_number = isinstance(value, int | float) and not isinstance(value, bool) and verb.letter not in "cqUT"
        if is_number and not text.startswith(("-", "+")):
            text = ("+" if "+" in verb.flags and verb.letter != "v" else " " if " " in verb.flags else "") + text
        if "-" in verb.flags:
            return text.ljust(verb.width)
        fill = "0" if "0" in verb.flags else " "
        return text.zfill(verb.width) if is_number and fill == "0" else text.rjust(verb.width, fill)

    def _formatted(self, verb: Verb, value: Any) -> str | None:
        letter = verb.letter
        if letter == "v":
            if verb.precision is None or type(value) not in {int, float, str}:
                return self.text_of(value)
            letter = _DEFAULT_VERBS[type(value)]
        if letter == "T":
            return self.type_name(value)
        if value is None or isinstance(value, bool):
            return self.text_of(value) if letter == "t" and value is not None else None
        is_stringer = letter in "sq" and hasattr(value, "String")
        if isinstance(value, int) and not is_stringer:
            return _integer(value, letter, verb)
        if isinstance(value, float):
            return go_float(value, letter, verb.precision) if letter in "eEfFgGx" else None
        return _text(value if isinstance(value, str | bytes) else self.text_of(value), letter, verb.precision)


def _integer(value: int, letter: str, verb: Verb) -> str | None:
    if letter in "dboxX":
        prefix = {"b": "0b", "o": "0", "x": "0x", "X": "0X"}.get(letter, "") if "#" in verb.flags else ""
        return "-" * (value < 0) + prefix + format(abs(value), letter).zfill(verb.precision or 0)
    if letter in "cq":
        character = chr(value) if 0 <= value <= 0x10FFFF and not 0xD800 <= value <= 0xDFFF else "\ufffd"
        return character if letter == "c" else f"'{character}'"
    return f"U+{value:04X}" if letter == "U" else None


def _text(value: str | bytes, letter: str, precision: int | None) -> str | None:
    if letter in "xX":
        digits = (value.encode() if isinstance(value, str) else value)[:precision].hex()
        return digits.upper() if letter == "X" else digits
    text = (value if isinstance(value, str) else value.decode(errors="replace"))[:precision]
    return text if letter == "s" else quote(text) if letter == "q" else None


def go_float(value: float, verb: str, precision: int | None) -> str:
    """Format a float like Go's ``%f``, ``%e``, ``%g`` or ``%x`` verb."""
    if not math.isfinite(value) or (verb in "gG" and precision is None):
        return format_general(value)
    if verb == "x":
        mantissa, _, exponent = value.hex().partition("p")
        return f"{mantissa.rstrip('0').rstrip('.')}p{int(exponent):+03d}"
    return format(value, f".{6 if precision is None else precision}{verb}")
