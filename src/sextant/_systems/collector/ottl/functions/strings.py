"""The converters that work on strings."""

import base64
import binascii
import ipaddress
from typing import Final

from sextant._shared.foundation.formats.regex import Regex
from sextant._systems.collector.ottl.errors import EvalError
from sextant._systems.collector.ottl.functions.casing import camel, lower, snake, upper
from sextant._systems.collector.ottl.functions.sprintf import sprintf
from sextant._systems.collector.ottl.signature import (
    ANY,
    BOOL,
    BYTES_LIKE,
    INT,
    LIST,
    PATTERN,
    STRING,
    STRING_LIKE,
    Functions,
    Type,
    declare,
    list_of,
    one_of,
    text_like,
)
from sextant._systems.collector.ottl.values import Slice, Value, to_text, type_name
from sextant._systems.collector.pdata.charsets import charset_named

TEXTS: Final[Functions] = {}
_BASE64: Final = ("base64", "base64-raw", "base64-url", "base64-raw-url")
_REPAIRED: Final = Regex("\ufffd+")
_CASES: Final = {"lower": lower, "upper": upper, "snake": snake, "camel": camel}
_TARGET: Final = ("target", STRING)


@declare(TEXTS, "IsMatch", ("target", STRING_LIKE), ("pattern", PATTERN))
def is_match(target: str | None, pattern: Regex) -> bool:
    return target is not None and pattern.search(target)


def _concatenated(value: Value) -> Value:
    """Convert ``Concat``'s list. The items of a list in telemetry are written as ``pcommon.Value.AsString`` does."""
    items = LIST.convert(value)
    return [to_text(item) for item in items] if isinstance(value, Slice) else items


CONCAT_VALUES: Final = Type(_concatenated)


@declare(TEXTS, "Concat", ("values", CONCAT_VALUES), ("delimiter", STRING))
def concat(values: list[Value], delimiter: str) -> str:
    return delimiter.join(["<nil>" if text is None else text for text in map(text_like, values)])


@declare(TEXTS, "ToValidUTF8", _TARGET, ("replacement", STRING, "\ufffd"))
def to_valid_utf8(target: str, replacement: str) -> str:
    """OTTL's ``ToValidUTF8``: put ``replacement`` in place of the U+FFFD characters in ``target``.

    Invalid UTF-8 was already replaced with U+FFFD when the request was received.
    """
    return _REPAIRED.replace_each(target, lambda _: replacement)


@declare(TEXTS, "ConvertCase", _TARGET, ("to_case", one_of("case", *_CASES)))
def convert_case(target: str, to_case: str) -> str:
    return _CASES[to_case](target)


@declare(TEXTS, "ToCamelCase", _TARGET)
def to_camel_case(target: str) -> str:
    return camel(target)


@declare(TEXTS, "ToSnakeCase", _TARGET)
def to_snake_case(target: str) -> str:
    return snake(target)


@declare(TEXTS, "ToLowerCase", _TARGET)
def to_lower_case(target: str) -> str:
    return lower(target)


@declare(TEXTS, "ToUpperCase", _TARGET)
def to_upper_case(target: str) -> str:
    return upper(target)


@declare(TEXTS, "Substring", _TARGET, ("start", INT), ("length", INT), ("utf8_safe", BOOL, False))
def substring(target: str, start: int, length: int, utf8_safe: bool) -> str:
    """OTTL's ``Substring``, with byte offsets.

    A partly covered character is omitted, since OTLP strings must be valid UTF-8.
    """
    data = target.encode()
    if start < 0:
        raise EvalError(f"invalid start for substring function, {start} cannot be negative")
    if length <= 0:
        raise EvalError(f"invalid length for substring function, {length} cannot be negative or zero")
    if start + length > len(data):
        place = f"{start}-{start + length} is out of range for a string of {len(data)} bytes"
        raise EvalError(f"invalid range for substring function, {place}")
    return data[start : start + length].decode(errors="ignore" if utf8_safe else "replace")


@declare(TEXTS, "Split", _TARGET, ("delimiter", STRING))
def split(target: str, delimiter: str) -> list[Value]:
    return target.split(delimiter) if delimiter else list(target)


@declare(TEXTS, "Trim", _TARGET, ("replacement", STRING, " "))
def trim(target: str, replacement: str) -> str:
    return target.strip(replacement) if replacement else target


@declare(TEXTS, "TrimPrefix", ("value", STRING), ("prefix", STRING))
def trim_prefix(value: str, prefix: str) -> str:
    return value.removeprefix(prefix)


@declare(TEXTS, "TrimSuffix", ("value", STRING), ("suffix", STRING))
def trim_suffix(value: str, suffix: str) -> str:
    return value.removesuffix(suffix)


@declare(TEXTS, "HasPrefix", ("value", STRING), ("prefix", STRING))
def has_prefix(value: str, prefix: str) -> bool:
    return value.startswith(prefix)


@declare(TEXTS, "HasSuffix", ("value", STRING), ("suffix", STRING))
def has_suffix(value: str, suffix: str) -> bool:
    return value.endswith(suffix)


@declare(TEXTS, "Format", ("format_string", STRING), ("format_arguments", LIST))
def format_(format_string: str, format_arguments: list[Value]) -> str:
    return sprintf(format_string, format_arguments)


@declare(TEXTS, "Base64Encode", ("value", STRING), ("variant", one_of("base64 variant", *_BASE64), "base64"))
def base64_encode(value: str, variant: str) -> str:
    encode = base64.urlsafe_b64encode if "url" in variant else base64.b64encode
    text = encode(value.encode()).decode()
    return text.rstrip("=") if "raw" in variant else text


@declare(TEXTS, "Base64Decode", ("value", STRING))
def base64_decode(value: str) -> str:
    return _from_base64(value.encode(), "base64")


def _encoded(value: Value) -> bytes:
    if not isinstance(value, str | bytes):
        raise EvalError(f"unsupported type provided to Decode function: {type_name(value)}")
    return value.encode() if isinstance(value, str) else value


@declare(TEXTS, "Decode", ("value", ANY), ("encoding", STRING))
def decode(value: Value, encoding: str) -> str:
    data = _encoded(value)
    if encoding in _BASE64:
        return _from_base64(data, encoding)
    try:
        return charset_named(encoding).decode(data)
    except ValueError as error:
        raise EvalError(str(error)) from error


def _from_base64(data: bytes, variant: str) -> str:
    is_raw, data = "raw" in variant, data.translate(None, b"\r\n")
    padded = data + (b"=" * (-len(data) % 4) if is_raw else b"")
    if (is_raw and b"=" in data) or ("url" in variant and (b"+" in data or b"/" in data)):
        raise EvalError(f"could not decode: illegal base64 data in {data[:40]!r}")
    try:
        decoded = base64.b64decode(padded, altchars=b"-_" if "url" in variant else b"+/", validate=True)
    except binascii.Error as error:
        raise EvalError(f"could not decode: illegal base64 data in {data[:40]!r}") from error
    return decoded.decode(errors="replace")


@declare(TEXTS, "Hex", ("value", BYTES_LIKE))
def hex_(value: bytes | None) -> str:
    return (value or b"").hex()


@declare(TEXTS, "IsInCIDR", _TARGET, ("networks", list_of(STRING)))
def is_in_cidr(target: str, networks: list[str]) -> bool:
    try:
        address = ipaddress.ip_address(target)
    except ValueError:
        return False
    address = getattr(address, "ipv4_mapped", None) or address
    return any(address in _network(network) for network in networks)


def _network(text: str) -> ipaddress.IPv4Network | ipaddress.IPv6Network:
    try:
        if "/" in text:
            return ipaddress.ip_network(text, strict=False)
    except ValueError:
        pass  # told below, in Go's words
    raise EvalError(f"invalid CIDR address: {text}")


@declare(TEXTS, "IsValidLuhn", ("value", STRING_LIKE))
def is_valid_luhn(value: str | None) -> bool:
    text = "nil" if value is None else value.replace(" ", "")
    if not text:
        return False
    if not (text.isascii() and text.isdecimal()):
        raise EvalError(f"value must be a string of digits or an integer, but got {type_name(value)}")
    total = 0
    for place, char in enumerate(reversed(text)):
        digit = int(char) * (1 + place % 2)
        total += digit - 9 if digit > 9 else digit
    return total % 10 == 0
