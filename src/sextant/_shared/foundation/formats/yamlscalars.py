"""YAML scalar resolution as in Kubernetes: go-yaml v2's resolver, restricted to JSON types."""

import base64
import binascii
import math
import re
from typing import Any

_PREFIX = "tag:yaml.org,2002:"
_TRUE = frozenset(("y", "Y", "yes", "Yes", "YES", "true", "True", "TRUE", "on", "On", "ON"))
_FALSE = frozenset(("n", "N", "no", "No", "NO", "false", "False", "FALSE", "off", "Off", "OFF"))
_NULL = frozenset(("", "~", "null", "Null", "NULL"))
_NON_FINITE = frozenset(f"{sign}{word}" for word in (".inf", ".Inf", ".INF") for sign in ("", "+", "-")) | {
    ".nan",
    ".NaN",
    ".NAN",
}
_WORDS: dict[str, Any] = {**dict.fromkeys(_TRUE, True), **dict.fromkeys(_FALSE, False), **dict.fromkeys(_NULL)}
_INTEGER = re.compile(r"[-+]?(?:0[xX][0-9a-fA-F]+|0[bB][01]+|0[oO]?[0-7]+|0|[1-9][0-9]*)\Z")
_FLOAT = re.compile(r"[-+]?(?:\.[0-9]+|[0-9]+(?:\.[0-9]*)?)(?:[eE][-+]?[0-9]+)?\Z")
_NUMBER_START = frozenset("+-.0123456789")
_MAX_UNSIGNED = 2**64 - 1
_MIN_SIGNED = -(2**63)


def resolve_scalar(text: str, tag: str | None, *, is_plain: bool) -> Any:
    """Return the value of a YAML scalar: None, bool, int, float or str.

    ``tag`` is its explicit tag, if any. Without a tag, the type is inferred only if the scalar is unquoted
    (``is_plain``).

    Raises:
        ValueError: the text does not fit its explicit tag, or JSON cannot express it.

    """
    if tag is None or tag == "!":
        return _plain(text) if is_plain and tag is None else text
    return _tagged(text, tag)


def _plain(text: str) -> Any:
    if text in _WORDS:
        return _WORDS[text]
    if text[0] not in _NUMBER_START:
        return text
    if text in _NON_FINITE:
        raise ValueError(f"{text} has no JSON value; quote it to make it a string")
    return _number(text)


def _number(text: str) -> Any:
    digits = text.replace("_", "")
    if _INTEGER.match(digits):
        return _integer(digits)
    if _FLOAT.match(digits):
        value = float(digits)
        return value if math.isfinite(value) else text
    return text


def _integer(digits: str) -> int | float:
    sign = -1 if digits[0] == "-" else 1
    body = digits.lstrip("+-").lower()
    if body[:2] in ("0x", "0b", "0o"):
        value = sign * int(body, 0)
    else:
        value = sign * int(body, 8 if len(body) > 1 and body[0] == "0" else 10)
    # beyond 64 bits Go falls back to a float
    return value if _MIN_SIGNED <= value <= _MAX_UNSIGNED else float(digits)


def _tagged(text: str, tag: str) -> Any:
    name = tag.removeprefix(_PREFIX)
    if name == "binary":
        return _binary(text)
    if name not in ("int", "float", "bool", "null"):
        return text
    value = _plain(text) if text else None
    if name == "float" and type(value) is int:
        return float(value)
    wanted = {"int": int, "float": float, "bool": bool, "null": type(None)}[name]
    if type(value) is not wanted:
        raise ValueError(f"cannot decode `{text}` as a !!{name}")
    return value


def _binary(text: str) -> str:
    try:
        return base64.b64decode("".join(text.split()), validate=True).decode()
    except (binascii.Error, UnicodeDecodeError) as exc:
        raise ValueError("!!binary value contains invalid base64 data") from exc
