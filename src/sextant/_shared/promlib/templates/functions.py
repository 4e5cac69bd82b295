"""Template functions: Go's built-in ones, and those that Prometheus adds."""

import math
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import quote_plus, urlsplit

from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.foundation.formats.go.casing import to_lower, to_upper
from sextant._shared.foundation.formats.go.floats import format_general
from sextant._shared.foundation.formats.go.printf import go_float
from sextant._shared.foundation.formats.go.regexp import go_fault
from sextant._shared.foundation.formats.regex import PatternError, Regex
from sextant._shared.promlib.model.durations import parse_duration
from sextant._shared.promlib.model.histogram import Histogram
from sextant._shared.promlib.templates.errors import CallError
from sextant._shared.promlib.templates.printf import sprintf, text_of, type_name

if TYPE_CHECKING:
    import fractions
    import html
else:
    html = DeferredModule("html")
    fractions = DeferredModule("fractions")


type Function = Callable[..., Any]
_LARGE: Final = ("k", "M", "G", "T", "P", "E", "Z", "Y")
_SMALL: Final = ("m", "u", "n", "p", "f", "a", "z", "y")
_BINARY: Final = ("ki", "Mi", "Gi", "Ti", "Pi", "Ei", "Zi", "Yi")
_WORD: Final = re.compile(r"[^\W\d_](?:['\u2019.:]?\w)*")
_LONGEST: Final = 9.2e9
"""The longest duration, in seconds, that fits into a Go ``time.Duration`` (64-bit nanoseconds)."""


@dataclass(frozen=True, slots=True)
class Sample:
    """One sample of the result of the ``query`` template function."""

    Labels: Mapping[str, str]
    Value: float | Histogram

    def __str__(self) -> str:
        return f"{{{text_of(self.Labels)} {text_of(self.Value)}}}"


def is_true(value: Any) -> bool:
    """Whether a value is true in a template: anything but nil, zero and empty values."""
    return value is not None and (bool(value) if isinstance(value, str | int | float | Mapping | Sequence) else True)


def to_float(value: Any) -> float:
    if isinstance(value, timedelta):
        return value.total_seconds()
    if isinstance(value, str):
        try:
            return float(value)
        except ValueError as error:
            raise CallError(f'strconv.ParseFloat: parsing "{value}": invalid syntax') from error
    if isinstance(value, int | float) and not isinstance(value, bool):
        return float(value)
    raise CallError(f"can't convert {type_name(value)} to float")


def _short(value: float) -> str:
    return go_float(value, "g", 4)


def _scaled(value: float, base: int, prefixes: Sequence[str]) -> str:
    prefix = ""
    for name in prefixes:
        if abs(value) < base:
            break
        prefix, value = name, value / base
    return _short(value) + prefix


def _small(value: float) -> str:
    prefix = ""
    for name in _SMALL:
        if abs(value) >= 1:
            break
        prefix, value = name, value * 1000
    return _short(value) + prefix


def humanize(given: Any) -> str:
    value = to_float(given)
    if value == 0 or not math.isfinite(value):
        return _short(value)
    return _scaled(value, 1000, _LARGE) if abs(value) >= 1 else _small(value)


def humanize1024(given: Any) -> str:
    value = to_float(given)
    return _short(value) if abs(value) <= 1 or not math.isfinite(value) else _scaled(value, 1024, _BINARY)


def humanize_duration(given: Any) -> str:
    value = to_float(given)
    if not math.isfinite(value):
        return _short(value)
    if value == 0:
        return "0s"
    if abs(value) < 1:
        return f"{_small(value)}s"
    sign, value = "-" if value < 0 else "", abs(value)
    minutes, seconds = divmod(int(value), 60)
    hours, minutes = divmod(minutes, 60)
    days, hours = divmod(hours, 24)
    if days:
        return f"{sign}{days}d {hours}h {minutes}m {seconds}s"
    if hours:
        return f"{sign}{hours}h {minutes}m {seconds}s"
    return f"{sign}{minutes}m {seconds}s" if minutes else f"{sign}{_short(value)}s"


def to_time(given: Any) -> datetime:
    value = to_float(given)
    if not math.isfinite(value):
        raise CallError("value is NaN or Inf")
    if abs(value) > _LONGEST:
        text = format_general(value)
        raise CallError(f"{text} cannot be represented as a nanoseconds timestamp since it overflows int64")
    return datetime(1970, 1, 1, tzinfo=UTC) + timedelta(
        milliseconds=int(fractions.Fraction(int(value * 1e9), 1_000_000))
    )


def humanize_timestamp(given: Any) -> str:
    value = to_float(given)
    return text_of(to_time(value)) if math.isfinite(value) else _short(value)


def _first(vector: Sequence[Sample]) -> Sample:
    if not vector:
        raise CallError("first() called on vector with no elements")
    return vector[0]


def _search(pattern: str, text: str) -> bool:
    try:
        return Regex(pattern).search(text)
    except PatternError as error:
        raise CallError(go_fault(pattern, error)) from error


def _replace(pattern: str, replacement: str, text: str) -> str:
    try:
        return Regex(pattern).replace_all(text, replacement)
    except PatternError as error:
        raise CallError(f"regexp: Compile(`{pattern}`): {go_fault(pattern, error)}") from error


def _split_port(address: str) -> tuple[str, str] | None:
    """Return host and port of an address; None if it has no port."""
    if address.startswith("["):
        host, bracket, port = address[1:].partition("]:")
        return (host, port) if bracket else None
    host, colon, port = address.partition(":")
    return (host, port) if colon and ":" not in port else None


def strip_port(address: str) -> str:
    found = _split_port(address)
    return found[0] if found else address


def strip_domain(address: str) -> str:
    host, port = _split_port(address) or (address, "")
    try:
        ip_address(host)
    except ValueError:
        name = host.split(".")[0]
        return f"{name}:{port}" if port else name
    return address


def _parse_duration(text: str) -> float:
    try:
        return parse_duration(text.removeprefix("-")) / 1000 * (-1 if text.startswith("-") else 1)
    except ValueError as error:
        raise CallError(str(error)) from error


PROMETHEUS: Final[dict[str, Function]] = {
    "args": lambda *values: {f"arg{place}": value for place, value in enumerate(values)},
    "first": _first,
    "graphLink": lambda expr: f"/graph?g0.expr={quote_plus(expr)}&g0.tab=0",
    "humanize": humanize,
    "humanize1024": humanize1024,
    "humanizeDuration": humanize_duration,
    "humanizePercentage": lambda value: f"{_short(to_float(value) * 100)}%",
    "humanizeTimestamp": humanize_timestamp,
    "label": lambda name, sample: sample.Labels.get(name, ""),
    "match": _search,
    "parseDuration": _parse_duration,
    "reReplaceAll": _replace,
    "safeHtml": lambda text: text,
    "sortByLabel": lambda name, vector: sorted(vector, key=lambda sample: sample.Labels.get(name, "")),
    "stripDomain": strip_domain,
    "stripPort": strip_port,
    "strvalue": lambda sample: sample.Labels.get("__value__", ""),
    "tableLink": lambda expr: f"/graph?g0.expr={quote_plus(expr)}&g0.tab=1",
    "title": lambda text: _WORD.sub(lambda match: match[0][0].title() + match[0][1:], text),
    "toDuration": lambda value: timedelta(seconds=to_float(value)),
    "toLower": to_lower,
    "toTime": to_time,
    "toUpper": to_upper,
    "urlQueryEscape": quote_plus,
    "value": lambda sample: sample.Value,
}
"""Prometheus' template functions by name, except for the context-dependent ones."""


def context_functions(query: Callable[[str], Sequence[Sample]], time: float, external_url: str) -> dict[str, Function]:
    """Return the template functions that depend on the time, the external URL or the storage."""
    return {
        "externalURL": lambda: external_url,
        "now": lambda: time,
        "pathPrefix": lambda: urlsplit(external_url).path,
        "query": query,
    }


def _kind(value: Any) -> str:
    return type_name(value)


def _equal(left: Any, *others: Any) -> bool:
    if not others:
        raise CallError("missing argument for comparison")
    for other in others:
        if _kind(left) != _kind(other) and None not in (left, other):
            raise _incompatible(left, other)
    return any(bool(left == other) for other in others)


def _incompatible(left: Any, right: Any) -> CallError:
    return CallError(f"incompatible types for comparison: {_kind(left)} and {_kind(right)}")


def _less(left: Any, right: Any) -> bool:
    if _kind(left) != _kind(right):
        raise _incompatible(left, right)
    if not isinstance(left, str | int | float) or isinstance(left, bool):
        raise CallError("invalid type for comparison")
    return bool(left < right)


def _index(value: Any, *keys: Any) -> Any:
    for key in keys:
        if isinstance(value, Mapping):
            value = value.get(key, "")
        elif isinstance(value, Sequence):
            value = value.encode() if isinstance(value, str) else value
            if not isinstance(key, int):
                raise CallError(f"cannot index slice/array with type {type_name(key)}")
            if not 0 <= key < len(value):
                raise CallError(f"index out of range: {key}")
            value = value[key]
        else:
            raise CallError(f"can't index item of type {type_name(value)}")
    return value


def _slice(value: Any, *bounds: int) -> Any:
    if isinstance(value, str):
        return _slice(value.encode(), *bounds).decode(errors="replace")
    if not isinstance(value, Sequence):
        raise CallError(f"can't slice item of type {type_name(value)}")
    start, end = (*bounds, 0, len(value))[:2] if len(bounds) != 1 else (bounds[0], len(value))
    if not 0 <= start <= end <= len(value):
        raise CallError(f"index out of range: {end if end > len(value) else start}")
    return value[start:end]


def _length(value: Any) -> int:
    if not isinstance(value, Sequence | Mapping):
        raise CallError(f"len of type {type_name(value)}")
    return len(value.encode()) if isinstance(value, str) else len(value)


def _print(*values: Any) -> str:
    """Concatenate values like Go's ``print``, adding a space between two operands if neither is a string."""
    pieces: list[str] = []
    for place, value in enumerate(values):
        if place and not isinstance(value, str) and not isinstance(values[place - 1], str):
            pieces.append(" ")
        pieces.append(text_of(value))
    return "".join(pieces)


def _javascript(text: str) -> str:
    special = {"\\": "\\\\", "'": "\\'", '"': '\\"'}
    return "".join(
        special.get(char) or (f"\\u{ord(char):04X}" if char in "<>&=" or not char.isprintable() else char)
        for char in text
    )


BUILTIN: Final[dict[str, Function]] = {
    "eq": _equal,
    "ge": lambda left, right: not _less(left, right),
    "gt": lambda left, right: not (_less(left, right) or left == right),
    "html": lambda *values: html.escape(_print(*values)).replace("&quot;", "&#34;").replace("&#x27;", "&#39;"),
    "index": _index,
    "js": lambda *values: _javascript(_print(*values)),
    "le": lambda left, right: _less(left, right) or left == right,
    "len": _length,
    "lt": _less,
    "ne": lambda left, right: not _equal(left, right),
    "not": lambda value: not is_true(value),
    "print": _print,
    "printf": lambda pattern, *values: sprintf(pattern, values),
    "println": lambda *values: " ".join(map(text_of, values)) + "\n",
    "slice": _slice,
    "urlquery": lambda *values: quote_plus(_print(*values)),
}
SHORT_CIRCUIT: Final = frozenset(("and", "or"))
"""The template functions that short-circuit: they evaluate an argument only if the result depends on it."""
NAMES: Final = frozenset(
    {*PROMETHEUS, *BUILTIN, *SHORT_CIRCUIT, "externalURL", "now", "pathPrefix", "query", "call", "tmpl"}
    - {"call", "tmpl"}
)
