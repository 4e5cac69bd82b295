"""String formats and patterns of custom resources."""

import binascii
import datetime as dt
import ipaddress
import re
from collections.abc import Callable
from functools import lru_cache
from urllib.parse import urlsplit

from sextant._shared.foundation.formats.go.durations import parse_nanoseconds
from sextant._shared.kube.apimachinery import meta, validation
from sextant._shared.kube.apimachinery.schema.regex import Regex

_UUID = "(?i)[0-9a-f]{8}-?[0-9a-f]{4}-?%s[0-9a-f]{3}-?%s[0-9a-f]{3}-?[0-9a-f]{12}"
_HEX, _VARIANT = "[0-9a-f]", "[89ab]"
_HOSTNAME = re.compile(
    r"(?:[a-zA-Z0-9](?:[-a-zA-Z0-9]{0,61}[a-zA-Z0-9])?)(?:\.[a-zA-Z0-9](?:[-a-zA-Z0-9]{0,61}[a-zA-Z0-9])?)*\.?"
)
_SCALA_DURATION = re.compile(
    r"\d+ ?(?:ns|nanos?|nanoseconds?|us|micros?|microseconds?|µs|ms|millis?|milliseconds?|s|secs?|seconds?|m|mins?|"
    r"minutes?|"
    r"h|hrs?|hours?|d|days?|w|weeks?)",
    re.ASCII,
)
_EMAIL = re.compile(r"(?:[^<>\"]*<)?[^\s@<>()\[\],;:\"]+@[^\s@<>()\[\],;:\"]+>?")
_RGB = re.compile(r"rgb\(\s*\d{1,3}\s*,\s*\d{1,3}\s*,\s*\d{1,3}\s*\)", re.ASCII)


def _is_duration(text: str) -> bool:
    try:
        parse_nanoseconds(text)
    except ValueError:
        return bool(_SCALA_DURATION.fullmatch(text))
    return True


def _matches(pattern: str) -> Callable[[str], bool]:
    compiled = re.compile(pattern, re.ASCII)
    return lambda text: compiled.fullmatch(text) is not None


def _parses(parse: Callable[[str], object]) -> Callable[[str], bool]:
    def check(text: str) -> bool:
        try:
            parse(text)
        except ValueError, binascii.Error:
            return False
        return True

    return check


def _request_uri(text: str) -> bool:
    """Go's ``url.ParseRequestURI``: an absolute URI or an absolute path."""
    if not text or any(char <= " " or char == "\x7f" for char in text):
        return False
    try:
        return text.startswith("/") or bool(urlsplit(text).scheme)
    except ValueError:
        return False


def _luhn(text: str) -> bool:
    digits = [int(char) for char in text if char.isascii() and char.isdigit()]
    doubled = [sum(divmod(2 * digit, 10)) for digit in digits[-2::-2]]
    return 13 <= len(digits) <= 16 and (sum(digits[::-2]) + sum(doubled)) % 10 == 0


def _isbn10(text: str) -> bool:
    body = re.sub(r"[- ]", "", text)
    if not re.fullmatch(r"[0-9]{9}[0-9X]", body):
        return False
    return sum((10 - place) * (10 if char == "X" else int(char)) for place, char in enumerate(body)) % 11 == 0


def _isbn13(text: str) -> bool:
    body = re.sub(r"[- ]", "", text)
    if not re.fullmatch(r"[0-9]{13}", body):
        return False
    return sum((3 if place % 2 else 1) * int(char) for place, char in enumerate(body)) % 10 == 0


def _mac(text: str) -> bool:
    return any(re.fullmatch(rf"[0-9a-fA-F]{{2}}(?:{mark}[0-9a-fA-F]{{2}}){{5,7}}", text) for mark in ":-") or bool(
        re.fullmatch(r"[0-9a-fA-F]{4}(?:\.[0-9a-fA-F]{4}){2,3}", text)
    )


FORMATS: dict[str, Callable[[str], bool]] = {
    "byte": lambda text: len(text) % 4 == 0 and bool(re.fullmatch(r"[A-Za-z0-9+/]+={0,2}", text)),
    "cidr": _parses(lambda text: ipaddress.ip_network(text, strict=False) if "/" in text else int("no mask")),
    "creditcard": _luhn,
    "date": _parses(lambda text: dt.datetime.strptime(text, "%Y-%m-%d")),  # noqa: DTZ007 - a date has no zone
    "datetime": _parses(meta.parse_rfc3339),
    "duration": _is_duration,
    "email": lambda text: bool(_EMAIL.fullmatch(text)),
    "hexcolor": _matches("#?(?:[0-9a-fA-F]{3}|[0-9a-fA-F]{6})"),
    "hostname": lambda text: len(text) <= 255 and bool(_HOSTNAME.fullmatch(text)),
    "ipv4": _parses(ipaddress.IPv4Address),
    "ipv6": _parses(ipaddress.IPv6Address),
    "isbn": lambda text: _isbn10(text) or _isbn13(text),
    "isbn10": _isbn10,
    "isbn13": _isbn13,
    "k8slongname": lambda text: not validation.dns1123_subdomain(text),
    "k8sshortname": lambda text: not validation.dns1123_label(text),
    "mac": _mac,
    "password": lambda _text: True,
    "rgbcolor": lambda text: bool(_RGB.fullmatch(text)),
    "ssn": _matches(r"\d{3}[- ]?\d{2}[- ]?\d{4}"),
    "uri": _request_uri,
    "uuid": _matches(_UUID % (_HEX, _HEX)),
    "uuid3": _matches(_UUID % ("3", _HEX)),
    "uuid4": _matches(_UUID % ("4", _VARIANT)),
    "uuid5": _matches(_UUID % ("5", _VARIANT)),
}


def string_format(name: str) -> Callable[[str], bool] | None:
    """Return the validator of an OpenAPI string format, or None for an unknown format, which is not checked.

    Dashes in the name are ignored.
    """
    return FORMATS.get(name.replace("-", ""))


@lru_cache(maxsize=256)
def compile_pattern(pattern: str) -> Regex:
    """Compile the regular expression of a schema's ``pattern``.

    Raises:
        PatternError: it is not valid RE2 syntax.

    """
    return Regex(pattern)
