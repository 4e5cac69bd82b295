"""Attribute maps over encoded ``KeyValue`` fields. A value is decoded when it is read, and encoded when it is set."""

from typing import Any, Final, final

from librt.strings import BytesWriter, read_f64_le
from librt.vecs import append, pop, vec
from mypy_extensions import i64, mypyc_attr
from opentelemetry.proto.common.v1.common_pb2 import AnyValue, KeyValue, KeyValueList

from sextant._systems.collector.ottl.values import Map, as_map, get_value, set_value, to_text
from sextant._systems.collector.pdata.wire_reader import (
    Key,
    is_at,
    key_of,
    next_field,
    read_int64,
    read_key,
    read_text,
    read_varint,
)
from sextant._systems.collector.pdata.wire_writer import any_value, field_size, write_bytes, write_header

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
_EMPTY_MAP: Final = b"\x32\x00"
UNREAD: Final = object()
_NO_KEY: Final = key_of("")


@final
@mypyc_attr(acyclic=True)
class Pair:
    """One attribute. Its ``AnyValue`` is ``data[at:end]``: empty, or exactly one field of a known type.

    ``start`` is where the whole ``KeyValue`` field starts in ``data``, or -1 if it must be written anew. A map or list
    that a statement has read whole, and any other encoding, is in the decoded ``message`` instead. A map that is only
    indexed is *opened*: it gets ``Attributes``, whose changes are encoded when its bytes are needed.
    """

    def __init__(self, key: Key, data: bytes, start: i64, at: i64, end: i64) -> None:
        self.key = key
        self.data = data
        self.start = start
        self.at = at
        self.end = end
        self.cached: object = UNREAD
        self.message: Any = None
        self._opened: Attributes | None = None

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

    def is_nil(self) -> bool:
        return self.at == self.end if self.message is None else self.message.value.WhichOneof("value") is None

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

    def inner(self) -> Attributes | None:
        """Return a copy of the value if it is a map that is still encoded, and has no fields but its entries."""
        if self.kind() != _KVLIST:
            return None
        self._store_opened()
        start = read_varint(self.data, self.at + 1, self.end)[1]
        inner = read_attributes(self.data, _VALUES, start, self.end)
        return inner if start == self.end or (inner.run_start == start and inner.run_end == self.end) else None

    def opened(self) -> Attributes | None:
        """Return the map itself, for reading, if ``inner`` would return a copy."""
        if self._opened is None:
            self._opened = self.inner()
        return self._opened

    def editable(self) -> Attributes | None:
        """Return the ``opened`` map for editing. An empty value becomes a map first."""
        if not self.kind():
            self._point_to(_EMPTY_MAP, 0, len(_EMPTY_MAP))
        self.start = -1
        return self.opened()

    def _store_opened(self) -> None:
        opened = self._opened
        if opened is not None:
            self.set_inner(opened)
            self._opened = opened

    def elements(self) -> list[Pair] | None:
        """Return copies of a map's entries, or of a list's items with their positions as keys; None for a scalar."""
        self._store_opened()
        kind, data, offset, end = self.kind(), self.data, self.at, self.end
        if kind in (_ARRAY, _KVLIST):
            offset = read_varint(data, offset + 1, end)[1]
        elif kind < 0 and (self.is_map() or self.message.value.HasField("array_value")):
            kind = i64(_KVLIST) if self.is_map() else i64(_ARRAY)
            data = getattr(self.message.value, self.message.value.WhichOneof("value")).SerializeToString()
            offset, end = 0, len(data)
        else:
            return None
        if kind == _KVLIST:
            return read_attributes(data, _VALUES, offset, end).pairs()
        items: list[Pair] = []
        while offset < end:
            tag, start, offset = next_field(data, offset, end)
            if tag == _VALUES:
                item = value_pair(data, start, offset)
                item.key = key_of(str(len(items)))
                items.append(item)
        return items

    def decoded(self) -> Any:
        """Return the ``AnyValue`` message, which holds the value from now on."""
        if self.message is None:
            self.hold(KeyValue(value=AnyValue.FromString(self.encoded_value())))
        return self.message.value

    def hold(self, message: Any) -> None:
        self.message = message
        self._opened = None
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

    def set_inner(self, inner: Attributes) -> None:
        """Set the map from ``inner``, if that has been changed."""
        if not inner.is_intact():
            out = BytesWriter()
            write_bytes(out, _KVLIST, inner.encoded())
            self._point_to(out.getvalue(), 0, len(out))

    def copy_from(self, other: Pair) -> None:
        """Take a copy of another pair's value."""
        if other is self:
            return
        if self.message is None and other.message is None:
            other._store_opened()
            self._point_to(other.data, other.at, other.end)
            self.cached = other.cached
        else:
            self.decoded().CopyFrom(AnyValue.FromString(other.encoded_value()))

    def encoded_value(self) -> bytes:
        if self.message is None:
            self._store_opened()
            return self.data if self.end - self.at == len(self.data) else self.data[self.at : self.end]
        data: bytes = self.message.value.SerializeToString()
        return data

    def write(self, out: BytesWriter, tag: i64) -> None:
        """Append the pair as a ``KeyValue`` field."""
        if self.message is not None:
            self.message.key = self.key.text
            write_bytes(out, tag, self.message.SerializeToString())
            return
        value = self.encoded_value()
        write_header(out, tag, field_size(self.key.length) + field_size(len(value)))
        write_bytes(out, _KEY, self.key.data)
        write_bytes(out, _VALUE, value)

    def _point_to(self, data: bytes, start: i64, end: i64) -> None:
        self.data = data
        self.start = -1
        self.at = start
        self.end = end
        self.cached = UNREAD
        self._opened = None


def empty_pair(key: Key = _NO_KEY) -> Pair:
    return Pair(key, b"", -1, 0, 0)


def value_pair(data: bytes, at: i64, end: i64) -> Pair:
    """Return a pair without a key for the encoded ``AnyValue`` in ``data[at:end]``, such as a log record's body."""
    pair = Pair(_NO_KEY, data, at, at, end)
    if not _is_canonical_value(data, at, end):
        pair.decoded()
    return pair


def _is_canonical_value(data: bytes, start: i64, end: i64) -> bool:
    """Whether an encoded ``AnyValue`` is empty or is exactly one field of a known type, as ``Pair`` requires."""
    if start == end:
        return True
    tag: i64 = data[start]
    return tag in (_STRING, _INT, _BOOL, _DOUBLE, _ARRAY, _KVLIST, _BYTES) and next_field(data, start, end)[2] == end


def _key_length(data: bytes, start: i64, end: i64) -> i64:
    """Return the length of a ``KeyValue``'s key, or -1 unless it consists of a short key and then a value."""
    if end - start >= 4 and data[start] == _KEY:
        length: i64 = data[start + 1]
        key_end = start + 2 + length
        if length < 0x80 and key_end + 2 <= end and data[key_end] == _VALUE:
            value_size: i64 = data[key_end + 1]
            if (value_size < 0x80 and key_end + 2 + value_size == end) or next_field(data, key_end, end)[2] == end:
                return length
    return -1


def _read_pair(data: bytes, field_start: i64, start: i64, end: i64, key_length: i64, key: Key | None) -> Pair:
    """Read the ``KeyValue`` in ``data[start:end]``, whose tag is at ``field_start``, given its ``_key_length``.

    ``key`` is its key, if that is known.
    """
    if key_length >= 0:
        value_start = read_varint(data, start + 3 + key_length, end)[1]
        if _is_canonical_value(data, value_start, end):
            return Pair(
                read_key(data, start + 2, start + 2 + key_length) if key is None else key,
                data,
                field_start,
                value_start,
                end,
            )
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

    An attribute becomes a ``Pair`` only when it is asked for. Each has a *slot*, the integer
    ``offset << 24 | size << 8 | key_length``. ``offset`` and ``size`` locate its ``KeyValue`` in ``data``. A size of 0
    means that it has become a ``Pair``, and the offset is then its index in ``_pairs``. ``key_length`` is the low byte
    of its key's length. ``tag`` is the protobuf tag of the attributes in ``data``.
    """

    def __init__(self, data: bytes = b"", tag: i64 = _VALUES) -> None:
        self.run_start: i64 = -1
        self.run_end: i64 = -1
        """The byte range in ``data`` of the last run of consecutive attribute fields."""
        self._data = data
        self._tag = tag
        self._slots = vec[i64]()
        self._pairs: list[Pair] = []
        self._is_changed = False

    def read(self, at: i64, end: i64) -> None:
        """Find the attributes of the message in ``data[at:end]``."""
        data, attributes_tag, slots = self._data, self._tag, vec[i64](capacity=16)
        while at < end:
            tag, start, field_end = next_field(data, at, end)
            if tag == attributes_tag:
                key_length, size = _key_length(data, start, field_end), field_end - start
                if key_length >= 0 and ((start - at == 2) or (start - at == 3 and size >= 0x80)):
                    slots = append(slots, start << 24 | size << 8 | key_length)
                else:
                    slots = append(slots, self._slot_of(_read_pair(data, at, start, field_end, key_length, None)))
                if at != self.run_end:
                    self.run_start = at
                self.run_end = field_end
            at = field_end
        self._slots = slots

    def _slot_of(self, pair: Pair) -> i64:
        """Store a pair in ``_pairs``, and return the slot that refers to it."""
        pair_index: i64 = len(self._pairs)
        self._pairs.append(pair)
        return pair_index << 24 | pair.key.length & 0xFF

    # by position

    def count(self) -> i64:
        return len(self._slots)

    def at(self, index: i64, key: Key | None = None) -> Pair:
        """Return a pair for reading or changing. Giving its ``key`` saves reading that."""
        slot = self._slots[index]
        offset, size = slot >> 24, slot >> 8 & 0xFFFF
        if not size:
            return self._pairs[offset]
        pair = _read_pair(self._data, offset - _header_size(size), offset, offset + size, slot & 0xFF, key)
        self._slots[index] = self._slot_of(pair)
        return pair

    def pairs(self) -> list[Pair]:
        return [self.at(index) for index in range(self.count())]

    def key_at(self, index: i64) -> Key:
        slot = self._slots[index]
        offset = slot >> 24
        return read_key(self._data, offset + 2, offset + 2 + (slot & 0xFF)) if slot & 0xFFFF00 else self.at(index).key

    def has_at(self, index: i64, key: Key) -> bool:
        slot = self._slots[index]
        if slot & 0xFFFF00:
            return slot & 0xFF == key.length and is_at(key.data, self._data, (slot >> 24) + 2, key.length)
        own = self._pairs[slot >> 24].key
        return own is key or (own.length == key.length and is_at(key.data, own.data, 0, key.length))

    def text_at(self, index: i64, least: i64 = 0) -> str | None:
        """Return a value if it is a string. For one of less than ``least`` bytes, None may be returned."""
        slot, data = self._slots[index], self._data
        offset, size = slot >> 24, slot >> 8 & 0xFFFF
        if size:
            end = offset + size
            if size - (slot & 0xFF) - 6 < least and least:
                return None
            value_start = read_varint(data, offset + 3 + (slot & 0xFF), end)[1]
            if value_start < end:
                tag, start, field_end = next_field(data, value_start, end)
                if field_end == end:
                    return read_text(data, start, end) if tag == _STRING else None
        return self.at(index).text()

    def rename(self, index: i64, key: Key) -> None:
        pair = self.at(index)
        pair.key = _validated_key(key)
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
        return self.adopt(empty_pair(_validated_key(key)))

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

    def replace(self, other: Attributes) -> None:
        """Replace all pairs with those of ``other``, which must not be used afterwards."""
        self._data, self._tag, self._slots, self._pairs = other._data, other._tag, other._slots, other._pairs
        self._is_changed = True

    def encoded(self) -> bytes:
        """Return the attributes as a ``KeyValueList``."""
        out = BytesWriter()
        self.write(out, _VALUES)
        return out.getvalue()

    def copy(self) -> Attributes:
        data = self.encoded()
        return read_attributes(data, _VALUES, 0, len(data))

    def to_map(self) -> Any:
        """Return a decoded copy, for functions that take a ``Map``."""
        return Map(KeyValueList.FromString(self.encoded()).values)

    def is_intact(self) -> bool:
        """Whether the bytes that the map was read from still describe it."""
        if self._is_changed:
            return False
        for pair in self._pairs:  # noqa: SIM110 - compiled to a plain loop
            if pair.start < 0:
                return False
        return True

    def write(self, out: BytesWriter, tag: i64) -> None:
        """Append the attributes as fields with this ``tag``. Adjacent unchanged ones are copied as one slice."""
        data = self._data
        # data[start:end] is the run of unchanged fields that has yet to be copied.
        start: i64 = 0
        end: i64 = 0
        for slot in self._slots:
            offset, size = slot >> 24, slot >> 8 & 0xFFFF
            if size:
                field_start, field_end = offset - _header_size(size), offset + size
            else:
                field_start, field_end = self._pairs[offset].start, self._pairs[offset].end
            is_copied = field_start >= 0 and tag == self._tag
            if not is_copied or field_start != end:
                if start < end:
                    out.write(data[start:end])
                start = end = field_start
            if is_copied:
                end = field_end
            elif size:
                write_bytes(out, tag, data[offset:field_end])
            else:
                self._pairs[offset].write(out, tag)
        if start < end:
            out.write(data[start:end])


def _validated_key(key: Key) -> Key:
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
            key_length = _key_length(data, start, at)
            if key_length < 0 or (key_length == key.length and is_at(key.data, data, start + 2, key_length)):
                pair = _read_pair(data, -1, start, at, key_length, key)
                if pair.key.text == key.text:
                    return pair
    return None


def attributes_of(value: object) -> Attributes:
    """Return a copy of a dict or a ``Map``. It fails as ``as_map`` does."""
    if isinstance(value, dict):
        attributes = Attributes()
        try:
            for key, item in value.items():
                data = any_value(item)
                pair = attributes.add(key_of(key))
                pair.data = data
                pair.end = len(data)
                if isinstance(item, str):
                    pair.cached = item
        except ValueError, TypeError:
            return _attributes_of_map(as_map(value))
        return attributes
    return _attributes_of_map(as_map(value))


def _attributes_of_map(decoded: Any) -> Attributes:
    data: bytes = KeyValueList(values=decoded.pairs).SerializeToString()
    return read_attributes(data, _VALUES, 0, len(data))
