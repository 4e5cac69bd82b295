"""The one spelling in which Go writes a time or a whole number. Its decoders refuse some of the others."""

import re
from typing import Any

import orjson

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.steps import count_step

# Go reads an hour of one digit and a decimal comma. Only Sextant reads "t" and "z", which RFC 3339 allows.
_TIME = re.compile(r"(\d{4}-\d\d-\d\d)[Tt](\d?\d:\d\d:\d\d)(?:[.,](\d+))?([Zz]|[+-]\d\d:\d\d)")
_MICRO_DIGITS = 6
_WHOLE_FLOAT = re.compile(rb"\.0[,}\]]")
_EXACT_FLOATS = 1 << 53


def canonical_time(text: str, *, is_micro: bool) -> str:
    """Return a time in UTC, cut to the seconds of a metav1.Time or to the microseconds of a metav1.MicroTime.

    >>> canonical_time("2026-01-01T01:00:00.123+01:00", is_micro=True)
    '2026-01-01T00:00:00.123000Z'

    Raises:
        ValueError: the text is not a time.
        OverflowError: its year in UTC is not between 1 and 9999.

    """
    match = _TIME.fullmatch(text)
    if match is None:
        raise ValueError(f"not a time: {text!r}")
    day, clock, fraction, zone = match.groups("")
    whole = f"{day}T{clock:0>8}{zone}"
    seconds = meta.parse_rfc3339(whole)
    if zone != "Z" or not whole.isascii():
        whole = meta.rfc3339(seconds)
    if not is_micro:
        return whole
    micros = int(fraction[:_MICRO_DIGITS].ljust(_MICRO_DIGITS, "0"))
    return f"{whole[:-1]}.{micros:06d}Z"


def may_have_whole_floats(encoded: bytes) -> bool:
    """Whether JSON that orjson wrote may have a number such as ``3.0``. A string can look like one."""
    return _WHOLE_FLOAT.search(encoded) is not None


def with_integers(document: Any) -> Any:
    """Return a document with ``3`` for each ``3.0``, as after Go has read it without a type and written it again.

    A document without such numbers is returned itself, and so is one that is nested too deeply to be stored.
    """
    try:
        encoded = orjson.dumps(document)
    except orjson.JSONEncodeError:
        return document
    return _with_integers(document) if may_have_whole_floats(encoded) else document


def _with_integers(value: Any) -> Any:
    count_step()
    if isinstance(value, dict):
        return {key: _with_integers(item) for key, item in value.items()}
    if isinstance(value, list):
        return [_with_integers(item) for item in value]
    if isinstance(value, float) and value.is_integer() and abs(value) <= _EXACT_FLOATS:
        return int(value)
    return value
