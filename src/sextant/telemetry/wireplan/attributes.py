"""Attribute maps over encoded ``KeyValue`` fields. A value is decoded when it is read, and encoded when it is set."""

from typing import Any, Final, final

from librt.strings import BytesWriter, read_f64_le
from librt.vecs import append, pop, vec
from mypy_extensions import i64, mypyc_attr
from opentelemetry.proto.common.v1.common_pb2 import AnyValue, KeyValue, KeyValueList

from sextant.telemetry.ottl.values import Map, as_map, get_value, set_value, to_text
from sextant.telemetry.pdata.wire_reader import (
    Key,
    is_at,
    key_of,
    next_field,
    read_int64,
    read_key,
    read_text,
    read_varint,
)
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
_NO_KEY: Final = key_of("")


@final
@mypyc_attr(acyclic=True)
class Pair:
    """One attribute. Its ``AnyValue`` is ``data[at:end]``: empty, or exactly one field of a known type.

    ``start`` is where the whole ``KeyValue`` field starts in ``data``, or -1 if it must be written anew. A map or list
    that a statement has got hold of, and any unusual encoding, is in the decoded ``message`` instead.
    """

    def __init__(self, key: Key, data: bytes, start: i64, at: i64, end: i64) -> None:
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
        if self.at < self.end:
            return self.data[self.at]
        return 0

    def is_scalar(self) -> bool:
        kind = self.kind()
        return kind >= 0 and kind not in (_ARRAY, _KVLIST)

    def is_map(self) -> bool:
        return self.kind() == _KVLIST or (self.message is not None and self.message.value.HasField("kvlist_value"))

    def is_text(self) -> bool:
        return self.kind() == _STRING or (self.message is not None and self.message.value.HasField("string_value"))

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

    def inner(self) -> "Attributes | None":
        """Return a copy of the value if it is a map that is still encoded, and has no fields but its entries."""
        if self.kind() != _KVLIST:
            return None
        start = read_varint(self.data, self.at + 1, self.end)[1]
        inner = read_attributes(self.data, _VALUES, start, self.end)
        return inner if start == self.end or (inner.run_start == start and inner.run_end == self.end) else None

    def elements(self) -> "list[Pair] | None":
        """Return copies of a map's entries, or of a list's items with their positions as keys; None for a scalar."""
        kind, data, at, end = self.kind(), self.data, self.at, self.end
        if kind in (_ARRAY, _KVLIST):
            at = read_varint(data, at + 1, end)[1]
        elif kind < 0 and (self.is_map() or self.message.value.HasField("array_value")):
            kind = i64(_KVLIST) if self.is_map() else i64(_ARRAY)
            data = getattr(self.message.value, self.message.value.WhichOneof("value")).SerializeToString()
            at, end = 0, len(data)
        else:
            return None
        if kind == _KVLIST:
            return read_attributes(data, _VALUES, at, end).pairs()
        items: list[Pair] = []
        while at < end:
            tag, start, at = next_field(data, at, end)
            if tag == _VALUES:
                item = value_pair(data, start, at)
                item.key = key_of(str(len(items)))
                items.append(item)
        return items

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

    def set_inner(self, inner: "Attributes") -> None:
        """Set the map from ``inner``, if that has been changed."""
        if not inner.is_intact():
            out = BytesWriter()
            write_bytes(out, _KVLIST, inner.encoded())
            self._point_to(out.getvalue(), 0, len(out))

    def copy_from(self, other: "Pair") -> None:
        """Take a copy of another pair's value."""
        if other is self:
            return
        if self.message is None and other.message is None:
            self._point_to(other.data, other.at, other.end)
            self.cached = other.cached
        else:
            self.decoded().CopyFrom(AnyValue.FromString(other.encoded_value()))

    def encoded_value(self) -> bytes:
        if self.message is None:
            return self.data if self.end - self.at == len(self.data) else self.data[self.at : self.end]
        data: bytes = self.message.value.SerializeToString()
        return data

    def write(self, out: BytesWriter, tag: i64) -> None:
        """Append the pair as a ``KeyValue`` field."""
        if self.message is not None:
            self.message.key = self.key.text
            write_bytes(out, tag, self.message.SerializeToString())
            return
        write_header(out, tag, field_size(self.key.length) + field_size(self.end - self.at))
        write_bytes(out, _KEY, self.key.data)
        write_bytes(out, _VALUE, self.encoded_value())

    def _point_to(self, data: bytes, at: i64, end: i64) -> None:
        self.data = data
        self.start = -1
        self.at = at
        self.end = end
        self.cached = UNREAD


def empty_pair(key: Key = _NO_KEY) -> Pair:
    return Pair(key, b"", -1, 0, 0)


def value_pair(data: bytes, at: i64, end: i64) -> Pair:
    """Return a pair without a key for the encoded ``AnyValue`` in ``data[at:end]``, such as a log record's body."""
    pair = Pair(_NO_KEY, data, at, at, end)
    if not _is_usual_value(data, at, end):
        pair.decoded()
    return pair


def _is_usual_value(data: bytes, at: i64, end: i64) -> bool:
    if at == end:
        return True
    tag: i64 = data[at]
    return tag in (_STRING, _INT, _BOOL, _DOUBLE, _ARRAY, _KVLIST, _BYTES) and next_field(data, at, end)[2] == end


def _key_length(data: bytes, start: i64, end: i64) -> i64:
    """Return the length of a ``KeyValue``'s key, or -1 unless it consists of a short key and then a value."""
    if end - start >= 4 and data[start] == _KEY:
        length: i64 = data[start + 1]
        after = start + 2 + length
        if length < 0x80 and after + 2 <= end and data[after] == _VALUE:
            size: i64 = data[after + 1]
            if (size < 0x80 and after + 2 + size == end) or next_field(data, after, end)[2] == end:
                return length
    return -1


def _read_pair(data: bytes, field: i64, start: i64, end: i64, length: i64, key: Key | None) -> Pair:
    """Read the ``KeyValue`` in ``data[start:end]``, whose tag is at ``field``, given its ``_key_length``.

    ``key`` is its key, if that is known.
    """
    if length >= 0:
        at = read_varint(data, start + 3 + length, end)[1]
        if _is_usual_value(data, at, end):
            return Pair(read_key(data, start + 2, start + 2 + length) if key is None else key, data, field, at, end)
    message = KeyValue.FromString(data[start:end])
    pair = empty_pair(key_of(message.key))
    pair.hold(message)
    return pair


def _header_size(size: i64) -> i64:
    """Return the size of the tag and length of a field that has less than 16 KiB."""
    return i64(2) if size < 0x80 else i64(3)


@final
@mypyc_attr(acyclic=True)
class Attributes:
    """An ordered attribute map. As in Go's ``pcommon.Map``, a key may occur twice, and the first one is found.

    An attribute becomes a ``Pair`` only when it is asked for. Each has a slot, ``place << 24 | size << 8 | length``:
    the place and size of its ``KeyValue`` in ``data`` or, with a size of 0, its place among the opened pairs; and the
    low byte of its key's length. ``tag`` is the one that the attributes have in ``data``.
    """

    def __init__(self, data: bytes = b"", tag: i64 = _VALUES) -> None:
        self.run_start: i64 = -1
        self.run_end: i64 = -1
        """Where the last attributes that follow each other are in ``data``."""
        self._data = data
        self._tag = tag
        self._slots = vec[i64]()
        self._opened: list[Pair] = []
        self._is_changed = False

    def read(self, at: i64, end: i64) -> None:
        """Find the attributes of the message in ``data[at:end]``."""
        data, wanted, slots = self._data, self._tag, vec[i64](capacity=16)
        while at < end:
            tag, start, after = next_field(data, at, end)
            if tag == wanted:
                length, size = _key_length(data, start, after), after - start
                if length >= 0 and ((start - at == 2) or (start - at == 3 and size >= 0x80)):
                    slots = append(slots, start << 24 | size << 8 | length)
                else:
                    slots = append(slots, self._slot_of(_read_pair(data, at, start, after, length, None)))
                if at != self.run_end:
                    self.run_start = at
                self.run_end = after
            at = after
        self._slots = slots

    def _slot_of(self, pair: Pair) -> i64:
        place: i64 = len(self._opened)
        self._opened.append(pair)
        return place << 24 | pair.key.length & 0xFF

    # by position

    def count(self) -> i64:
        return len(self._slots)

    def at(self, index: i64, key: Key | None = None) -> Pair:
        """Return a pair for reading or changing. Giving its ``key`` saves reading that."""
        slot = self._slots[index]
        place, size = slot >> 24, slot >> 8 & 0xFFFF
        if not size:
            return self._opened[place]
        pair = _read_pair(self._data, place - _header_size(size), place, place + size, slot & 0xFF, key)
        self._slots[index] = self._slot_of(pair)
        return pair

    def pairs(self) -> list[Pair]:
        return [self.at(index) for index in range(self.count())]

    def key_at(self, index: i64) -> Key:
        slot = self._slots[index]
        place = slot >> 24
        return read_key(self._data, place + 2, place + 2 + (slot & 0xFF)) if slot & 0xFFFF00 else self.at(index).key

    def has_at(self, index: i64, key: Key) -> bool:
        slot = self._slots[index]
        if slot & 0xFFFF00:
            return slot & 0xFF == key.length and is_at(key.data, self._data, (slot >> 24) + 2, key.length)
        return self._opened[slot >> 24].key.text == key.text

    def text_at(self, index: i64, least: i64 = 0) -> str | None:
        """Return a value if it is a string. One of less than ``least`` bytes may be passed over."""
        slot, data = self._slots[index], self._data
        place, size = slot >> 24, slot >> 8 & 0xFFFF
        if size:
            end = place + size
            if size - (slot & 0xFF) - 6 < least and least:
                return None
            at = read_varint(data, place + 3 + (slot & 0xFF), end)[1]
            if at < end:
                tag, start, after = next_field(data, at, end)
                if after == end:
                    return read_text(data, start, end) if tag == _STRING else None
        return self.at(index).text()

    def rename(self, index: i64, key: Key) -> None:
        pair = self.at(index)
        pair.key = _checked(key)
        pair.start = -1
        self._slots[index] = self._slots[index] >> 8 << 8 | key.length & 0xFF

    def keep(self, indexes: vec[i64]) -> None:
        """Keep only the attributes at these positions, in this order. ``indexes`` must not be used afterwards."""
        if len(indexes) < len(self._slots):
            for index in range(len(indexes)):
                indexes[index] = self._slots[indexes[index]]
            self._slots = indexes
            self._is_changed = True

    # by key

    def index(self, key: Key) -> i64:
        """Return the position of a key, or -1."""
        slots, length = self._slots, key.length & 0xFF
        for index in range(len(slots)):
            if slots[index] & 0xFF == length and self.has_at(index, key):
                return index
        return -1

    def find(self, key: Key) -> Pair | None:
        index = self.index(key)
        return None if index < 0 else self.at(index, key)

    def text(self, key: str) -> str | None:
        """Return a value of any type as a string, or None if the key is missing."""
        pair = self.find(key_of(key))
        if pair is None:
            return None
        value = pair.get()
        return value if isinstance(value, str) else to_text(value)

    def entry(self, key: Key) -> Pair:
        """Return the pair of ``key``, adding one with an empty value if it is missing."""
        index = self.index(key)
        return self.add(key) if index < 0 else self.at(index, key)

    def add(self, key: Key) -> Pair:
        return self.adopt(empty_pair(_checked(key)))

    def adopt(self, pair: Pair) -> Pair:
        """Add a pair that no other map will use any more."""
        pair.start = -1
        self._slots = append(self._slots, self._slot_of(pair))
        self._is_changed = True
        return pair

    def remove(self, key: Key) -> None:
        index = self.index(key)
        if index >= 0:
            self._slots = pop(self._slots, index)[0]
            self._is_changed = True

    # as a whole

    def replace(self, other: "Attributes") -> None:
        """Replace all pairs with those of ``other``, which must not be used afterwards."""
        self._data, self._tag, self._slots, self._opened = other._data, other._tag, other._slots, other._opened  # noqa: SLF001
        self._is_changed = True

    def encoded(self) -> bytes:
        """Return the attributes as a ``KeyValueList``."""
        out = BytesWriter()
        self.write(out, _VALUES)
        return out.getvalue()

    def copy(self) -> "Attributes":
        data = self.encoded()
        return read_attributes(data, _VALUES, 0, len(data))

    def to_map(self) -> Any:
        """Return a decoded copy, for functions that take a ``Map``."""
        return Map(KeyValueList.FromString(self.encoded()).values)

    def is_intact(self) -> bool:
        """Whether the bytes that the map was read from still describe it."""
        if self._is_changed:
            return False
        for pair in self._opened:  # noqa: SIM110 - compiled to a plain loop
            if pair.start < 0:
                return False
        return True

    def write(self, out: BytesWriter, tag: i64) -> None:
        """Append the attributes as fields with this ``tag``. Untouched neighbours are copied as one."""
        data = self._data
        start: i64 = 0
        end: i64 = 0
        for slot in self._slots:
            place, size = slot >> 24, slot >> 8 & 0xFFFF
            if size:
                first, last = place - _header_size(size), place + size
            else:
                first, last = self._opened[place].start, self._opened[place].end
            is_copied = first >= 0 and tag == self._tag
            if not is_copied or first != end:
                if start < end:
                    out.write(data[start:end])
                start = end = first
            if is_copied:
                end = last
            elif size:
                write_bytes(out, tag, data[place:last])
            else:
                self._opened[place].write(out, tag)
        if start < end:
            out.write(data[start:end])


def _checked(key: Key) -> Key:
    """Refuse a key with a lone surrogate. That fails the statement, and not the request when it is written."""
    if key.length != len(key.text):
        key.text.encode()
    return key


def read_attributes(data: bytes, tag: i64, at: i64, end: i64) -> Attributes:
    """Read the ``KeyValue`` fields with this ``tag`` from the message in ``data[at:end]``."""
    attributes = Attributes(data, tag)
    attributes.read(at, end)
    return attributes


def find_attribute(data: bytes, wanted: i64, at: i64, end: i64, key: Key) -> Pair | None:
    """Find one attribute as ``read_attributes`` would, without looking at those after it."""
    while at < end:
        tag, start, at = next_field(data, at, end)
        if tag == wanted:
            length = _key_length(data, start, at)
            if length < 0 or (length == key.length and is_at(key.data, data, start + 2, length)):
                pair = _read_pair(data, -1, start, at, length, key)
                if pair.key.text == key.text:
                    return pair
    return None


def attributes_of(value: object) -> Attributes:
    """Return a copy of a dict or a ``Map``. It fails as ``as_map`` does."""
    if isinstance(value, dict):
        made = Attributes()
        try:
            for key, item in value.items():
                data = any_value(item)
                pair = made.add(key_of(key))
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
