"""How PromQL writes numbers, durations and strings: in Go's forms, as clients and rule files expect them."""

import math
import re
from decimal import Decimal
from typing import Final

_UNITS: Final = {
    "y": 31_536_000_000,
    "w": 604_800_000,
    "d": 86_400_000,
    "h": 3_600_000,
    "m": 60_000,
    "s": 1_000,
    "ms": 1,
}
_ONLY_WHOLE: Final = ("y", "w")
_DURATION_PART: Final = re.compile(r"([0-9]+)([^0-9]+)")
MAX_DURATION: Final = (1 << 63) // 1_000_000
"""The longest duration, in milliseconds: Go counts nanoseconds in 64 bits."""
_ESCAPES: Final = {
    "a": "\a",
    "b": "\b",
    "f": "\f",
    "n": "\n",
    "r": "\r",
    "t": "\t",
    "v": "\v",
    "\\": "\\",
}
_QUOTED: Final = {text: "\\" + name for name, text in _ESCAPES.items()} | {'"': '\\"'}
_HEX_DIGITS: Final = {"x": 2, "u": 4, "U": 8}


def format_float(value: float) -> str:
    """Return ``value`` in the fewest digits that mean it, without an exponent."""
    if math.isnan(value):
        return "NaN"
    if math.isinf(value):
        return "+Inf" if value > 0 else "-Inf"
    text = repr(value)
    if "e" in text:
        text = format(Decimal(text), "f")
    return text.removesuffix(".0")


def format_general(value: float) -> str:
    """Return ``value`` as Go's ``%v`` and ``%g`` do: with an exponent below 1e-4 and from 1e6 on."""
    return _with_exponent(value, 1e-4, 1e6)


def format_sample(value: float) -> str:
    """Return ``value`` as the HTTP API does: with an exponent below 1e-6 and from 1e21 on."""
    return _with_exponent(value, 1e-6, 1e21)


def _with_exponent(value: float, lowest: float, end: float) -> str:
    if not math.isfinite(value) or value == 0 or lowest <= abs(value) < end:
        return format_float(value)
    mantissa, _, exponent = format(Decimal(repr(value)).normalize(), "e").partition("e")
    return f"{mantissa}e{exponent[0]}{exponent[1:].zfill(2)}"


def parse_duration(text: str) -> int:
    """Return the milliseconds of a duration such as ``1h30m``.

    Raises:
        ValueError: it is none; the message is Prometheus'.

    """
    if text == "0":
        return 0
    if not text:
        raise ValueError("empty duration string")
    total, position, units = 0, 0, list(_UNITS)
    for part in _DURATION_PART.finditer(text):
        if part.start() != position:
            break
        count, unit = int(part[1]), part[2]
        if unit not in _UNITS:
            raise ValueError(f"unknown unit {quote(unit)} in duration {quote(text)}")
        if unit not in units:
            break
        units = units[units.index(unit) + 1 :]
        total += count * _UNITS[unit]
        if total > MAX_DURATION:
            raise ValueError("duration out of range")
        position = part.end()
    if position != len(text):
        raise ValueError(f"not a valid duration string: {quote(text)}")
    return total


def format_duration(milliseconds: int) -> str:
    if milliseconds == 0:
        return "0s"
    rest, pieces = abs(milliseconds), ["-" if milliseconds < 0 else ""]
    for unit, size in _UNITS.items():
        if rest >= size and (unit not in _ONLY_WHOLE or rest % size == 0):
            pieces.append(f"{rest // size}{unit}")
            rest %= size
    return "".join(pieces)


def quote(text: str) -> str:
    """Return ``text`` as a string literal."""
    return '"' + "".join(map(_quote_char, text)) + '"'


def _quote_char(char: str) -> str:
    if char in _QUOTED:
        return _QUOTED[char]
    if char == " " or char.isprintable():
        return char
    code = ord(char)
    if 0xDC80 <= code <= 0xDCFF:
        return f"\\x{code - 0xDC00:02x}"
    if code < 0x80:
        return f"\\x{code:02x}"
    return f"\\u{code:04x}" if code < 0x10000 else f"\\U{code:08x}"


def is_label_name(name: str) -> bool:
    """Whether a label may have this name: any text of whole characters."""
    return bool(name) and not any("\ud800" <= char <= "\udfff" for char in name)


def unquote(literal: str) -> str:
    """Return what a string literal says, its quotes included in ``literal``; bytes that are no text become lone surrogates.

    Raises:
        ValueError: an escape sequence is none; the message is Prometheus'.

    """
    mark, body = literal[0], literal[1:-1]
    if mark == "`" or "\\" not in body:
        return body
    out, position = bytearray(), 0
    while (found := body.find("\\", position)) >= 0:
        out += body[position:found].encode("utf-8", "surrogatepass")
        piece, position = unescape(body, found + 1, mark)
        out += piece
    out += body[position:].encode("utf-8", "surrogatepass")
    return out.decode("utf-8", "surrogateescape")


def unescape(body: str, at: int, mark: str) -> tuple[bytes, int]:
    """Return the bytes of the escape sequence whose letter is at ``at``, and the position behind it."""
    if at >= len(body):
        raise ValueError("escape sequence not terminated")
    letter = body[at]
    if letter in _ESCAPES or letter == mark:
        return _ESCAPES.get(letter, letter).encode(), at + 1
    if letter in "01234567":
        digits, base, start = 3, 8, at
    elif letter in _HEX_DIGITS:
        digits, base, start = _HEX_DIGITS[letter], 16, at + 1
    else:
        raise ValueError(f"unknown escape sequence {_describe(letter)}")
    text = body[start : start + digits]
    allowed = "0123456789abcdefABCDEF" if base == 16 else "01234567"
    wrong = next((char for char in text if char not in allowed), None)
    if wrong is not None:
        raise ValueError(f"illegal character {_describe(wrong)} in escape sequence")
    if len(text) < digits:
        raise ValueError("escape sequence not terminated")
    code = int(text, base)
    is_byte = digits < 4
    if code > (255 if is_byte else 0x10FFFF) or 0xD800 <= code < 0xE000:
        raise ValueError("escape sequence is an invalid Unicode code point")
    return bytes((code,)) if is_byte else chr(code).encode(), start + digits


def _describe(char: str) -> str:
    return f"U+{ord(char):04X}" + (f" '{char}'" if char.isprintable() else "")
