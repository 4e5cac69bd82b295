"""OTTL's runtime values, and their representation in OTLP messages.

A value is None, a bool, an int, a float, a str, bytes, a ``Time``, a ``Duration``, an ``Identifier``, a ``Map`` or
``Slice`` view into a message, a dict or list returned by a function, or a whole message.
"""

import base64
import json
import math
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, tzinfo
from typing import Any, Final

from opentelemetry.proto.common.v1.common_pb2 import AnyValue, KeyValue, KeyValueList

from sextant._shared.foundation.formats.go.floats import format_json
from sextant._systems.collector.ottl.errors import EvalError

Value = Any
MAX_DEPTH: Final = 30  # deeper values could not be decoded by their receiver
_MESSAGE_LIST: Final = type(KeyValueList().values)
SECOND: Final = 1_000_000_000
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_CYCLE: Final = 146_097 * 86_400 * 1_000_000
_YEAR_2: Final = (datetime(2, 1, 1, tzinfo=UTC) - _EPOCH).days * 86_400 * 1_000_000


@dataclass(frozen=True, slots=True, order=True)
class Duration:
    nanoseconds: int


@dataclass(frozen=True, slots=True)
class Time:
    """A point in time with a time zone."""

    nanoseconds: int
    zone: tzinfo = UTC

    @property
    def local(self) -> datetime:
        """The time as a ``datetime`` in its zone, truncated to microseconds.

        Times before the year 2 get a shifted year; see ``_shift``.
        """
        return (_EPOCH + timedelta(microseconds=self.nanoseconds // 1000 + self._shift)).astimezone(self.zone)

    @property
    def year(self) -> int:
        return self.local.year - (400 if self._shift else 0)

    @property
    def _shift(self) -> int:
        """The offset in microseconds that moves a time before the year 2 into ``datetime``'s range.

        Times parsed without a year are in the year 0, which Python lacks. The offset is one 400-year calendar cycle.
        """
        return _CYCLE if self.nanoseconds // 1000 < _YEAR_2 else 0


@dataclass(frozen=True, slots=True)
class Identifier:
    """A trace, span or profile ID as an OTTL value. ``kind`` is Go's name of its type, such as ``TraceID``."""

    kind: str
    value: bytes


class Map:
    """A mutable view of a key-value list in an OTLP message, such as attributes, like Go's ``pcommon.Map``."""

    __slots__ = ("pairs",)

    def __init__(self, pairs: Any = None) -> None:
        self.pairs = KeyValueList().values if pairs is None else pairs

    def __len__(self) -> int:
        return len(self.pairs)

    def __iter__(self) -> Iterator[KeyValue]:
        return iter(self.pairs)

    def find(self, key: str) -> AnyValue | None:
        for pair in self.pairs:
            if pair.key == key:
                return pair.value
        return None

    def get(self, key: str) -> Value:
        found = self.find(key)
        return None if found is None else get_value(found)

    def entry(self, key: str) -> AnyValue:
        """Return the value at ``key``, adding an empty one if it is missing."""
        found = self.find(key)
        return self.pairs.add(key=key).value if found is None else found

    def put(self, key: str, value: Value) -> None:
        set_value(self.entry(key), value)

    def remove(self, key: str) -> bool:
        for index, pair in enumerate(self.pairs):
            if pair.key == key:
                del self.pairs[index]
                return True
        return False

    def keep_if(self, keeps: Callable[[KeyValue], bool]) -> None:
        kept = [pair for pair in self.pairs if keeps(pair)]
        if len(kept) < len(self.pairs):
            self.replace(kept)

    def replace(self, pairs: list[KeyValue]) -> None:
        """Replace all entries with ``pairs``, which may come from this same map."""
        copies = KeyValueList(values=pairs).values
        del self.pairs[:]
        self.pairs.extend(copies)


class Slice:
    """A mutable view of an array value in an OTLP message, like Go's ``pcommon.Slice``."""

    __slots__ = ("values",)

    def __init__(self, values: Any) -> None:
        self.values = values

    def __len__(self) -> int:
        return len(self.values)

    def __iter__(self) -> Iterator[AnyValue]:
        values: Iterable[AnyValue] = self.values
        return iter(values)


def is_message_list(value: Value) -> bool:
    """Whether ``value`` is a repeated protobuf message field, such as events, links or data points."""
    return type(value) is _MESSAGE_LIST


def get_value(value: AnyValue) -> Value:
    kind = value.WhichOneof("value")
    if kind is None:
        return None
    found = getattr(value, kind)
    if kind == "kvlist_value":
        return Map(found.values)
    return Slice(found.values) if kind == "array_value" else found


def set_value(target: AnyValue, value: Value, depth: int = 0) -> None:
    """Store an OTTL value in the ``AnyValue`` ``target``. A value that OTLP cannot represent is an error."""
    match value:
        case str():
            target.string_value = value if value.isascii() else value.encode("utf-8", "replace").decode()
        case bool():
            target.bool_value = value
        case int():
            target.int_value = value
        case float():
            target.double_value = value
        case bytes():
            target.bytes_value = value
        case Map() | dict() | Slice() | list():
            target.CopyFrom(_compound(value, depth + 1))
        case None:
            target.Clear()
        case _:
            raise EvalError(f"unsupported type {type_name(value)} for set operation")


def _compound(value: Map | Slice | dict[str, Value] | list[Value], depth: int) -> AnyValue:
    """Build a map or list value separately, since the source may be part of the target."""
    if depth > MAX_DEPTH:
        raise EvalError(f"value is nested deeper than {MAX_DEPTH} levels")
    made = AnyValue()
    match value:
        case Map():
            made.kvlist_value.SetInParent()
            made.kvlist_value.values.extend(value.pairs)
        case dict():
            made.kvlist_value.SetInParent()
            for key, item in value.items():
                set_value(made.kvlist_value.values.add(key=key).value, item, depth)
        case Slice():
            made.array_value.SetInParent()
            made.array_value.values.extend(value.values)
        case _:
            made.array_value.SetInParent()
            for item in value:
                set_value(made.array_value.values.add(), item, depth)
    return made


def set_map(target: Map, value: Value) -> None:
    """Replace the contents of the map ``target`` with those of ``value``. None clears it."""
    match value:
        case Map():
            target.replace(list(value.pairs))
        case None:
            target.replace([])
        case dict():
            target.replace(list(_compound(value, 0).kvlist_value.values))
        case _:
            raise EvalError(f"failed to convert type {type_name(value)} into pcommon.Map")


def as_map(value: Value) -> Map:
    """Return ``value`` as a ``Map`` view. A dict is copied into a new map."""
    if isinstance(value, Map):
        return value
    made = Map()
    set_map(made, value)
    return made


def raw(value: Value) -> Value:
    """Convert ``value`` to plain Python data, replacing ``Map`` and ``Slice`` views with dicts and lists."""
    match value:
        case Map():
            return {pair.key: raw(get_value(pair.value)) for pair in value.pairs}
        case Slice():
            return [raw(get_value(item)) for item in value.values]
        case dict():
            return {key: raw(item) for key, item in value.items()}
        case list():
            return [raw(item) for item in value]
        case _:
            return value


_TYPE_NAMES: Final = {
    type(None): "nil",
    bool: "bool",
    int: "int64",
    float: "float64",
    str: "string",
    bytes: "[]uint8",
    Time: "time.Time",
    Duration: "time.Duration",
    Map: "pcommon.Map",
    Slice: "pcommon.Slice",
    dict: "map[string]interface {}",
    list: "[]interface {}",
}


def type_name(value: Value) -> str:
    """Return the Go type name of ``value``, for error messages."""
    if isinstance(value, Identifier):
        return f"pcommon.{value.kind}"
    return _TYPE_NAMES.get(type(value), type(value).__name__)


def float_text(number: float) -> str:
    """Format a number like Go's JSON encoder, and infinities as ``Infinity`` and ``-Infinity``."""
    if math.isinf(number):
        return "Infinity" if number > 0 else "-Infinity"
    return format_json(number)


def to_json(value: Value, *, escapes_html: bool = False) -> str:
    """Serialize ``value`` like Go's encoding/json, with sorted keys and no spaces.

    With ``escapes_html``, the characters ``<``, ``>`` and ``&`` are written as Unicode escapes.
    """
    text = _json(raw(value))
    if not escapes_html:
        return text
    return text.replace("<", r"\u003c").replace(">", r"\u003e").replace("&", r"\u0026")


def _json(value: Value) -> str:
    match value:
        case None:
            return "null"
        case bool():
            return "true" if value else "false"
        case int():
            return str(value)
        case float():
            if not math.isfinite(value):
                raise EvalError(f"json: unsupported value: {float_text(value)}")
            return float_text(value)
        case str():
            return json.dumps(value, ensure_ascii=False)
        case bytes():
            return f'"{base64.b64encode(value).decode()}"'
        case dict():
            return "{" + ",".join(f"{_json(key)}:{_json(value[key])}" for key in sorted(value)) + "}"
        case list():
            return "[" + ",".join(map(_json, value)) + "]"
        case Identifier():
            return "[" + ",".join(str(byte) for byte in value.value) + "]"
        case Duration():
            return str(value.nanoseconds)
        case Time():
            return f'"{rfc3339(value)}"'
        case _:
            raise EvalError(f"unsupported type: {type_name(value)}")


def rfc3339(time: Time) -> str:
    """Write a time as Go's RFC3339Nano."""
    local = time.local
    fraction = f".{time.nanoseconds % SECOND:09d}".rstrip("0").rstrip(".")
    offset = f"{local:%z}"
    zone = "Z" if offset == "+0000" else f"{offset[:3]}:{offset[3:5]}"
    return f"{time.year:04d}{local:-%m-%dT%H:%M:%S}{fraction}{zone}"


def to_text(value: Value) -> str:
    """Write any value that an attribute may have as a string, as ``pcommon.Value.AsString``."""
    if type(value) is int:
        return str(value)
    match value:
        case None:
            return ""
        case str():
            return value
        case bytes():
            return base64.b64encode(value).decode()
        case float():
            return float_text(value)
        case Map() | Slice():
            try:
                return to_json(value)
            except EvalError:
                return ""  # it holds an infinity or NaN, which JSON lacks
        case _:
            return to_json(value)
