"""Reads scalar fields from parsed JSON, as leniently as protobuf's ``json_format``. A fault is a ``ValueError``."""

import base64
import math
from typing import Final

_QUOTED_LENGTH: Final = 64
_FROM_HEX: Final = bytes.fromhex


def unexpected(value: object, expected: str) -> ValueError:
    """Return the error for a wrong value. Its text is short, however large the value is."""
    if isinstance(value, dict):
        found = "an object"
    elif isinstance(value, list):
        found = "an array"
    elif isinstance(value, str):
        found = repr(value[:_QUOTED_LENGTH])
    else:
        found = "null" if value is None else str(value)[:_QUOTED_LENGTH].lower()
    return ValueError(f"expected {expected}, but found {found}")


def read_string(value: object) -> bytes:
    if isinstance(value, str):
        return value.encode()
    if value is None:  # in an array
        return b""
    raise unexpected(value, "a string")


def read_id(value: object) -> bytes:
    if not isinstance(value, str):
        raise unexpected(value, "a string of hexadecimal digits")
    try:
        return _FROM_HEX(value)
    except ValueError:
        raise ValueError(f"parse id: invalid hexadecimal digits {value[:_QUOTED_LENGTH]!r}") from None


def read_bytes(value: object) -> bytes:
    """Read base64 in either alphabet, with or without padding."""
    if not isinstance(value, str):
        raise unexpected(value, "a string in base64")
    text = value.encode().replace(b"-", b"+").replace(b"_", b"/")
    return base64.b64decode(text + b"=" * (4 - len(text) % 4))


def read_bool(value: object) -> bool:
    if not isinstance(value, bool):
        raise unexpected(value, "true or false")
    return value


def read_integer(value: object) -> int:
    """Read a whole number, quoted or not. It may be written as ``1.0`` or ``1e3``."""
    if isinstance(value, int) and not isinstance(value, bool):
        return value
    number: object = value
    if isinstance(value, str) and " " not in value:
        try:
            return int(value)
        except ValueError:
            number = read_double(value)
    if isinstance(number, float) and number.is_integer():
        return int(number)
    raise unexpected(value, "an integer")


def read_double(value: object) -> float:
    """Read a number, quoted or not. NaN and the infinities must be quoted."""
    if isinstance(value, float):
        if math.isnan(value) or math.isinf(value):
            raise unexpected(value, 'a finite number, "NaN", "Infinity" or "-Infinity"')
        return value
    if not isinstance(value, (int, str)):
        raise unexpected(value, "a number")
    try:
        return float(value)
    except ValueError, OverflowError:
        raise unexpected(value, "a number") from None


def read_enum(value: object, numbers: dict[str, int], default: int = 0) -> int:
    """Read an enum by name or number. An unknown name, which a later OTLP may have, gives ``default``."""
    if isinstance(value, str) and value in numbers:
        return numbers[value]
    if not isinstance(value, (int, float, str)):
        raise unexpected(value, "a name or a number")
    try:
        number = int(value.removesuffix(".0")) if isinstance(value, str) else int(value)
    except ValueError:
        return _by_short_name(str(value), numbers, default)
    except OverflowError:
        raise unexpected(value, "a name or a number") from None
    low_bits = number & 0xFFFF_FFFF  # protobuf looks a number of 64 bits up by these
    if low_bits != number and -(1 << 63) <= number < 1 << 63 and low_bits in numbers.values():
        return low_bits
    return number


def _by_short_name(text: str, numbers: dict[str, int], default: int) -> int:
    """Look up a name in any letter case, with or without its prefix, such as ``warn`` for ``SEVERITY_NUMBER_WARN``."""
    ending = f"_{text.upper()}"
    for name, number in numbers.items():
        if f"_{name}".endswith(ending):
            return number
    return default
