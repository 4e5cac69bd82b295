"""CEL values that have no native Python type, and CEL equality.

``int`` is a Python int and ``double`` a float. Strings, bytes, lists, maps and null are the plain Python values.
"""

import datetime as dt
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Final, NoReturn

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.go.durations import parse_nanoseconds

INT64_MIN: Final = -(1 << 63)
INT64_MAX: Final = (1 << 63) - 1
UINT64_MAX: Final = (1 << 64) - 1
NANOS: Final = 1_000_000_000


class EvaluationError(SextantError):
    """An expression failed at run time. The message is cel-go's."""


class UInt(int):
    """A CEL ``uint`` value."""

    __slots__ = ()


@dataclass(frozen=True, slots=True, order=True)
class Duration:
    """A CEL duration, in nanoseconds."""

    nanos: int

    def __str__(self) -> str:
        """Format the duration in seconds, such as ``1.5s``, as CEL's ``string()`` does."""
        sign, nanos = ("-" if self.nanos < 0 else ""), abs(self.nanos)
        seconds, rest = divmod(nanos, NANOS)
        return f"{sign}{seconds}{f'.{rest:09d}'.rstrip('0') if rest else ''}s"


@dataclass(frozen=True, slots=True, order=True)
class Timestamp:
    """A CEL timestamp, in nanoseconds since the Unix epoch."""

    nanos: int

    def __str__(self) -> str:
        seconds, rest = divmod(self.nanos, NANOS)
        moment = EPOCH + dt.timedelta(seconds=seconds)
        return f"{moment:%Y-%m-%dT%H:%M:%S}".rjust(19, "0") + (f".{rest:09d}".rstrip("0") if rest else "") + "Z"


@dataclass(frozen=True, slots=True)
class Optional:
    """A CEL optional, which holds a value or is empty."""

    value: Any = None
    has_value: bool = False


NONE: Final = Optional()


@dataclass(frozen=True, slots=True)
class TypeValue:
    """A CEL type as a value: the result of ``type(x)``."""

    name: str


class Lazy(dict[str, Any]):
    """A CEL map whose values are computed on first access."""

    def __init__(self, makers: Mapping[str, Callable[[], Any]]) -> None:
        super().__init__()
        self._makers = makers

    def __missing__(self, name: str) -> Any:
        found = self[name] = self._makers[name]()
        return found

    def __contains__(self, name: object) -> bool:
        return name in self._makers

    def so_far(self) -> Lazy:
        """Return a copy of this lazy map in which reading a value that is not yet computed raises an error."""
        copy = Lazy(dict.fromkeys(self._makers, _not_yet))
        copy.update(self)
        return copy


class MapOfMaps(dict[str, Any]):
    """A CEL map in which indexing with an unknown key gives an empty map, such as a device's attributes by domain."""

    def __missing__(self, _key: str) -> dict[str, Any]:
        return {}


def _not_yet() -> NoReturn:
    raise EvaluationError("not evaluated yet")


EPOCH: Final = dt.datetime(1970, 1, 1)  # noqa: DTZ001 - all times here are UTC
FIRST_TIMESTAMP: Final = -62135596800 * NANOS
LAST_TIMESTAMP: Final = 253402300799 * NANOS + NANOS - 1

_TIMESTAMP: Final = re.compile(
    r"(\d{4})-(\d\d)-(\d\d)[Tt](\d\d):(\d\d):(\d\d)(?:\.(\d{1,9})\d*)?(?:[Zz]|([+-])(\d\d):(\d\d))"
)


def parse_duration(text: str) -> Duration:
    """Parse a Go duration: ``1h30m``, ``-1.5s``."""
    try:
        return Duration(parse_nanoseconds(text))
    except ValueError:
        raise EvaluationError(f'time: invalid duration "{text}"') from None


def checked_duration(nanos: int) -> Duration:
    if not INT64_MIN <= nanos <= INT64_MAX:
        raise EvaluationError("integer overflow")
    return Duration(nanos)


def parse_timestamp(text: str) -> Timestamp:
    """Read an RFC 3339 time."""
    match = _TIMESTAMP.fullmatch(text)
    if match is None:
        raise EvaluationError(f'parsing time "{text}" as "2006-01-02T15:04:05Z07:00": cannot parse')
    year, month, day, hour, minute, second = (int(match[number]) for number in range(1, 7))
    try:
        moment = dt.datetime(year, month, day, hour, minute, second)  # noqa: DTZ001 - the offset is taken off below
    except ValueError as error:
        raise EvaluationError(f'parsing time "{text}": {error}') from error
    offset = (int(match[9] or 0) * 3600 + int(match[10] or 0) * 60) * (-1 if match[8] == "-" else 1)
    seconds = round((moment - EPOCH).total_seconds()) - offset
    return checked_timestamp(seconds * NANOS + int((match[7] or "0").ljust(9, "0")))


def checked_timestamp(nanos: int) -> Timestamp:
    if not FIRST_TIMESTAMP <= nanos <= LAST_TIMESTAMP:
        raise EvaluationError("timestamp overflow")
    return Timestamp(nanos)


def type_name(value: Any) -> str:
    """Return the name of a value's type."""
    if isinstance(value, Mapping):
        return "map"
    name = _NAMES.get(type(value))
    return name if name is not None else getattr(value, "cel_type", type(value).__name__)


_NAMES: Final[dict[type, str]] = {
    bool: "bool",
    int: "int",
    UInt: "uint",
    float: "double",
    str: "string",
    bytes: "bytes",
    type(None): "null_type",
    list: "list",
    tuple: "list",
    Duration: "google.protobuf.Duration",
    Timestamp: "google.protobuf.Timestamp",
    Optional: "optional_type",
    TypeValue: "type",
}


def equal(left: Any, right: Any) -> bool:
    """CEL equality: numbers compare by value across types; other values of different types are unequal."""
    kind, other = type(left), type(right)
    if kind is other and kind in _PLAIN:
        return bool(left == right)
    if kind is bool or other is bool:
        return False
    if isinstance(left, Mapping) and isinstance(right, Mapping):
        return len(left) == len(right) and all(key in right and equal(value, right[key]) for key, value in left.items())
    if isinstance(left, list | tuple) and isinstance(right, list | tuple):
        return len(left) == len(right) and all(map(equal, left, right, strict=False))
    if isinstance(left, int | float) and isinstance(right, int | float):
        return left == right
    if isinstance(left, Optional) and isinstance(right, Optional):
        return left.has_value == right.has_value and equal(left.value, right.value)
    return kind is other and bool(left == right)


_PLAIN: Final = frozenset({str, int, bool, float, bytes, type(None)})
