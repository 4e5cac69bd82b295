"""Attribute maps over encoded ``KeyValue`` fields. A value is decoded when it is read, and encoded when it is set."""

from typing import Any, Final, final

from librt.strings import BytesWriter, read_f64_le
from mypy_extensions import i64, mypyc_attr
from opentelemetry.proto.common.v1.common_pb2 import AnyValue, KeyValue, KeyValueList

from sextant.telemetry.ottl.values import Map, as_map, get_value, set_value
from sextant.telemetry.pdata.wire_reader import is_at, next_field, read_int64, read_key, read_text, read_varint
from sextant.telemetry.pdata.wire_writer import any_value, field_size, write_bytes, write_header

_KEY: Final = 0x0A
_VALUE: Final = 0x12
_VALUES: Final = 0x0A
_STRING: Final = 0x0A
_BOOL: Final = 0x10
_INT: Final = 0x18
_DOUBLE: Final = 0x21
_ARRAY: Final = 0x2A
_KVLIST: Final = 0x32
_BYTES: Final = 0x3A
UNREAD: Final = object()


@final
@mypyc_attr(acyclic=True)
class Pair:
    """One attribute. Its ``AnyValue`` is ``data[at:end]``: empty, or exactly one field of a known type.

    ``start`` is where the whole ``KeyValue`` field starts in ``data``, or -1 if it must be written anew. A map or list
    that a statement has got hold of, and any unusual encoding, is in the decoded ``message`` instead.
    """

    def __init__(self, key: str, data: bytes, start: i64, at: i64, end: i64) -> None:
        self.key = key
        self.data = data
        self.start = start
        self.at = at
        self.end = end
        self.cached: object = UNREAD
        self.message: Any = None

    def kind(self) -> i64:
        """Return the tag of the encoded value, 0 if it is empty, or -1 if the value is in ``message``."""
        if self.message is not None:
            return -1
        return self.data[self.at] if self.at < self.end else 0

    def is_scalar(self) -> bool:
        kind = self.kind()
        return kind >= 0 and kind not in (_ARRAY, _KVLIST)

    def get(self) -> object:
        """Return the OTTL value. A map or list is a live view."""
        if self.cached is not UNREAD:
            return self.cached
        kind, data, end = self.kind(), self.data, self.end
        value: object = None
        if kind == _STRING:
            value = read_text(data, read_varint(data, self.at + 1, end)[1], end)
        elif kind == _INT:
            value = read_int64(data, self.at + 1, end)
        elif kind == _BOOL:
            value = read_int64(data, self.at + 1, end) != 0
        elif kind == _DOUBLE:
            value = read_f64_le(data, self.at + 1)
        elif kind == _BYTES:
            value = data[read_varint(data, self.at + 1, end)[1] : end]
        elif kind:
            return get_value(self.decoded())
        self.cached = value
        return value

    def text(self) -> str | None:
        """Return the value if it is a string, without decoding any other."""
        kind = self.kind()
        value = self.get() if kind == _STRING or kind < 0 else None
        return value if isinstance(value, str) else None

    def may_exceed(self, size: i64) -> bool:
        """Whether the value could be a string of more than ``size`` bytes."""
        return self.message is not None or self.end - self.at - 2 > size

    def inner(self) -> "Attributes | None":
        """Return a copy of the value, for reading, if it is a map that is still encoded."""
        if self.kind() != _KVLIST:
            return None
        return read_attributes(self.data, _VALUES, read_varint(self.data, self.at + 1, self.end)[1], self.end)

    def decoded(self) -> Any:
        """Return the ``AnyValue`` message, which holds the value from now on."""
        if self.message is None:
            self.hold(KeyValue(value=AnyValue.FromString(self.data[self.at : self.end])))
        return self.message.value

    def hold(self, message: Any) -> None:
        self.message = message
        self.cached = UNREAD
        self.start = -1

    def set(self, value: object) -> None:
        """Set an OTTL value. It fails as ``set_value`` does."""
        if self.message is None:
            try:
                data = any_value(value)
            except ValueError:
                data = b"\x00"  # no encoded value is one byte long
            if len(data) != 1:
                self._point_to(data, 0, len(data))
                if isinstance(value, str):
                    self.cached = value
                return
        set_value(self.decoded(), value)

    def copy_from(self, other: "Pair") -> None:
        """Take a copy of another pair's value."""
        if other is self:
            return
        if self.message is None and other.message is None:
            self._point_to(other.data, other.at, other.end)
            self.cached = other.cached
        else:
            self.decoded().CopyFrom(AnyValue.FromString(other.encoded_value()))

    def rename(self, key: str) -> None:
        self.key = key
        self.start = -1

    def encoded_value(self) -> bytes:
        if self.message is None:
            return self.data if self.end - self.at == len(self.data) else self.data[self.at : self.end]
        data: bytes = self.message.value.SerializeToString()
        return data

    def write(self, out: BytesWriter, tag: i64) -> None:
        """Append the pair as a ``KeyValue`` field."""
        if self.message is not None:
            self.message.key = self.key
            write_bytes(out, tag, self.message.SerializeToString())
            return
        name = self.key.encode()
        write_header(out, tag, field_size(len(name)) + field_size(self.end - self.at))
        write_bytes(out, _KEY, name)
        write_bytes(out, _VALUE, self.encoded_value())

    def _point_to(self, data: bytes, at: i64, end: i64) -> None:
        self.data = data
        self.start = -1
        self.at = at
        self.end = end
        self.cached = UNREAD


def empty_pair(key: str) -> Pair:
    return Pair(key, b"", -1, 0, 0)


def value_pair(data: bytes, at: i64, end: i64) -> Pair:
    """Return a pair without a key for the encoded ``AnyValue`` in ``data[at:end]``, such as a log record's body."""
    pair = Pair("", data, at, at, end)
    if not _is_usual_value(data, at, end):
        pair.decoded()
    return pair


def _is_usual_value(data: bytes, at: i64, end: i64) -> bool:
    if at == end:
        return True
    tag: i64 = data[at]
    return tag in (_STRING, _INT, _BOOL, _DOUBLE, _ARRAY, _KVLIST, _BYTES) and next_field(data, at, end)[2] == end


def _locate(data: bytes, start: i64, end: i64) -> tuple[i64, i64, i64]:
    """Return where a ``KeyValue``'s key starts and ends and its value starts, or -1 unless it has just these two."""
    if end - start >= 4 and data[start] == _KEY:
        length: i64 = data[start + 1]
        after = start + 2 + length
        if length < 0x80 and after + 2 <= end and data[after] == _VALUE:
            size: i64 = data[after + 1]
            if size < 0x80:
                return start + 2, after, after + 2 if after + 2 + size == end else -1
            _, at, last = next_field(data, after, end)
            return start + 2, after, at if last == end else -1
    return -1, -1, -1


def _read_pair(data: bytes, field: i64, start: i64, end: i64) -> Pair:
    """Read the ``KeyValue`` in ``data[start:end]``, whose tag is at ``field``."""
    key, after, at = _locate(data, start, end)
    if at >= 0 and _is_usual_value(data, at, end):
        return Pair(read_key(data, key, after), data, field, at, end)
    message = KeyValue.FromString(data[start:end])
    pair = empty_pair(message.key)
    pair.hold(message)
    return pair


@final
@mypyc_attr(acyclic=True)
class Attributes:
    """An ordered attribute map. As in Go's ``pcommon.Map``, a key may occur twice, and the first one is found."""

    def __init__(self, pairs: list[Pair]) -> None:
        self.pairs = pairs
        self._count: i64 = len(pairs)

    def find(self, key: str) -> Pair | None:
        for pair in self.pairs:
            if pair.key == key:
                return pair
        return None

    def entry(self, key: str) -> Pair:
        """Return the pair of ``key``, adding one with an empty value if it is missing."""
        pair = self.find(key)
        return self.add(key) if pair is None else pair

    def add(self, key: str) -> Pair:
        key.encode()  # a lone surrogate fails the statement, and not the request when it is written
        pair = empty_pair(key)
        self.pairs.append(pair)
        return pair

    def remove(self, key: str) -> None:
        pairs = self.pairs
        for index in range(len(pairs)):
            if pairs[index].key == key:
                pairs.pop(index)
                return

    def replace(self, other: "Attributes") -> None:
        """Replace all pairs with those of ``other``, which must not be used afterwards."""
        for pair in other.pairs:
            pair.start = -1
        self.pairs = other.pairs

    def copy(self) -> "Attributes":
        made = Attributes([])
        for pair in self.pairs:
            if pair.message is not None:
                return _of_map(self.to_map())
            made.pairs.append(Pair(pair.key, pair.data, -1, pair.at, pair.end))
        return made

    def to_map(self) -> Any:
        """Return a decoded copy, for functions that take a ``Map``."""
        out = BytesWriter()
        for pair in self.pairs:
            pair.write(out, _VALUES)
        return Map(KeyValueList.FromString(out.getvalue()).values)

    def is_intact(self) -> bool:
        """Whether the bytes that the map was read from still describe it."""
        if len(self.pairs) != self._count:
            return False
        for pair in self.pairs:  # noqa: SIM110 - compiled to a plain loop
            if pair.start < 0:
                return False
        return True

    def write(self, out: BytesWriter, tag: i64) -> None:
        """Append the pairs under the ``tag`` that they were read with. Untouched neighbours are copied as one."""
        data = b""
        start: i64 = 0
        end: i64 = 0
        for pair in self.pairs:
            if pair.start == end and pair.data is data:
                end = pair.end
                continue
            if start < end:
                out.write(data[start:end])
            if pair.start < 0:
                pair.write(out, tag)
                start = end
            else:
                data, start, end = pair.data, pair.start, pair.end
        if start < end:
            out.write(data[start:end])


def read_attributes(data: bytes, wanted: i64, at: i64, end: i64) -> Attributes:
    """Read the ``KeyValue`` fields with the tag ``wanted`` from the message in ``data[at:end]``."""
    pairs: list[Pair] = []
    while at < end:
        tag, start, after = next_field(data, at, end)
        if tag == wanted:
            pairs.append(_read_pair(data, at, start, after))
        at = after
    return Attributes(pairs)


def find_attribute(data: bytes, wanted: i64, at: i64, end: i64, key: str, name: bytes) -> Pair | None:
    """Find one attribute as ``read_attributes`` would, without reading the others. ``name`` is the encoded ``key``."""
    length: i64 = len(name)
    while at < end:
        tag, start, at = next_field(data, at, end)
        if tag == wanted:
            first, after, value = _locate(data, start, at)
            if value < 0 or (after - first == length and is_at(name, data, first, length)):
                pair = _read_pair(data, -1, start, at)
                if pair.key == key:
                    return pair
    return None


def attributes_of(value: object) -> Attributes:
    """Return a copy of a dict or a ``Map``. It fails as ``as_map`` does."""
    if isinstance(value, dict):
        made = Attributes([])
        try:
            for key, item in value.items():
                data = any_value(item)
                pair = made.add(key)
                pair.data = data
                pair.end = len(data)
                if isinstance(item, str):
                    pair.cached = item
        except (ValueError, TypeError):
            return _of_map(as_map(value))
        return made
    return _of_map(as_map(value))


def _of_map(decoded: Any) -> Attributes:
    data: bytes = KeyValueList(values=decoded.pairs).SerializeToString()
    return read_attributes(data, _VALUES, 0, len(data))
