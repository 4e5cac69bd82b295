"""The protobuf binary encoding, driven by a schema table, with dictionaries as messages.

A schema is text with one message per line: ``Name: number name type, …``. A type is a scalar, or the name of a message
or an enum. The prefix ``*`` marks a repeated field. The prefix ``?`` marks a member of the message's only oneof, which
is present even if its value is zero. A message is a dictionary of the fields that are present; outside a oneof, a zero
value is the same as absence. A ``double`` cannot be repeated.
"""

import struct
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from enum import IntEnum
from typing import Any, Final

Fields = dict[str, Any]

MAX_DEPTH: Final = 64
_VARINT: Final = 0
_FIXED64: Final = 1
_LENGTH: Final = 2
_START_GROUP: Final = 3
_END_GROUP: Final = 4
_FIXED32: Final = 5
_MASK64: Final = (1 << 64) - 1


class ProtoError(ValueError):
    """The bytes are not a message of this type."""


class Kind(IntEnum):
    """A field's value type, which determines its encoding."""

    BYTES = 0
    STRING = 1
    MESSAGE = 2
    BOOL = 3
    INT64 = 4
    UINT64 = 5
    INT32 = 6
    UINT32 = 7
    ENUM = 8
    DOUBLE = 9


_SCALARS: Final = {kind.name.lower(): kind for kind in Kind if kind not in (Kind.MESSAGE, Kind.ENUM)}
_DELIMITED: Final = (Kind.BYTES, Kind.STRING, Kind.MESSAGE)


@dataclass(slots=True)
class Field:
    number: int
    name: str
    type: str
    kind: Kind
    is_repeated: bool
    in_oneof: bool
    message: Message | None = None
    enum: Mapping[str, int] | None = None
    tag: bytes = b""

    def __post_init__(self) -> None:
        # repeated numbers are packed
        is_delimited = self.is_repeated or self.kind in _DELIMITED
        scalar = _FIXED64 if self.kind is Kind.DOUBLE else _VARINT
        self.tag = encode_varint(self.number << 3 | (_LENGTH if is_delimited else scalar))


class Message:
    """A protobuf message type, which encodes and decodes dictionaries of its fields."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.fields: list[Field] = []
        self._by_number: dict[int, Field] = {}

    def __repr__(self) -> str:
        return f"Message({self.name!r})"

    def add(self, field: Field) -> None:
        self.fields.append(field)
        self._by_number[field.number] = field

    def decode(self, data: bytes) -> Fields:
        """Return the fields present in ``data``.

        Raises:
            ProtoError: it is cut off, nested too deeply, or a field has the wrong form.

        """
        out: Fields = {}
        self._decode(data, 0, len(data), out, 0)
        return out

    def encode(self, fields: Mapping[str, Any]) -> bytes:
        """Encode a dictionary as a protobuf message. The caller must pass only fields that the message type has."""
        pieces: list[bytes] = []
        for field in self.fields:
            value = fields.get(field.name)
            if value is None or (not value and not field.in_oneof and field.kind is not Kind.MESSAGE):
                continue
            if field.is_repeated:
                _encode_repeated(field, value, pieces)
            else:
                pieces += (field.tag, *_encode_value(field, value))
        return b"".join(pieces)

    def _decode(self, data: bytes, at: int, end: int, out: Fields, depth: int) -> None:
        if depth > MAX_DEPTH:
            raise ProtoError(f"{self.name}: nested more than {MAX_DEPTH} deep")
        by_number = self._by_number
        while at < end:
            tag = data[at]
            at += 1
            if tag >= 0x80:
                tag, at = decode_varint(data, at - 1, end)
            field = by_number.get(tag >> 3)
            if field is None:
                at = _skip(data, at, end, tag, depth)
            elif tag & 7 == _LENGTH:
                size, at = decode_varint(data, at, end)
                if at + size > end:
                    raise ProtoError(f"{self.name}.{field.name}: {size} bytes announced, {end - at} there")
                self._take_delimited(field, data, at, at + size, out, depth)
                at += size
            elif tag & 7 == _VARINT and field.kind not in _DELIMITED:
                number, at = decode_varint(data, at, end)
                self._put(field, _number(field.kind, number), out)
            elif tag & 7 == _FIXED64 and field.kind is Kind.DOUBLE and at + 8 <= end:
                self._put(field, struct.unpack_from("<d", data, at)[0], out)
                at += 8
            else:
                raise ProtoError(f"{self.name}.{field.name}: wrong wire type {tag & 7}")

    def _take_delimited(self, field: Field, data: bytes, at: int, end: int, out: Fields, depth: int) -> None:
        if field.kind is Kind.BYTES:
            self._put(field, data[at:end], out)
        elif field.message is not None:
            known = None if field.is_repeated else out.get(field.name)
            inner: Fields = known if known is not None else {}
            field.message._decode(data, at, end, inner, depth + 1)  # noqa: SLF001 - the same class
            self._put(field, inner, out)
        elif field.kind is Kind.STRING:
            try:
                self._put(field, data[at:end].decode(), out)
            except UnicodeDecodeError as exc:
                raise ProtoError(f"{self.name}.{field.name}: invalid UTF-8") from exc
        elif field.is_repeated:
            while at < end:
                number, at = decode_varint(data, at, end)
                self._put(field, _number(field.kind, number), out)
        else:
            raise ProtoError(f"{self.name}.{field.name}: wrong wire type {_LENGTH}")

    def _put(self, field: Field, value: Any, out: Fields) -> None:
        if field.is_repeated:
            out.setdefault(field.name, []).append(value)
            return
        if field.in_oneof:
            for other in self.fields:
                if other.in_oneof and other is not field:
                    out.pop(other.name, None)
        out[field.name] = value


class Schema:
    """The protobuf message types of one API, by name."""

    def __init__(self, table: str, enums: Mapping[str, Mapping[str, int]] | None = None) -> None:
        self._enums = enums or {}
        self._messages: dict[str, Message] = {}
        lines = [line.partition(":") for line in table.strip().splitlines()]
        for name, _, _ in lines:
            self._messages[name.strip()] = Message(name.strip())
        for name, _, fields in lines:
            for text in filter(None, (part.strip() for part in fields.split(","))):
                self._messages[name.strip()].add(self._field(text))

    def __getitem__(self, name: str) -> Message:
        return self._messages[name]

    def __iter__(self) -> Iterator[Message]:
        return iter(self._messages.values())

    def _field(self, text: str) -> Field:
        number, name, kind = text.split()
        bare = kind.lstrip("*?")
        message, enum = self._messages.get(bare), self._enums.get(bare)
        if message is not None:
            form = Kind.MESSAGE
        elif enum is not None:
            form = Kind.ENUM
        else:
            form = _SCALARS[bare]
        return Field(int(number), name, bare, form, kind.startswith("*"), kind.startswith("?"), message, enum)


def encode_varint(number: int) -> bytes:
    """Encode a 64-bit integer as a varint of 1 to 10 bytes. A negative one is encoded as its two's complement."""
    if 0 <= number < 0x80:
        return _ONE_BYTE[number]
    # most lengths and revisions; a loop takes three times as long
    if 0 < number < 0x4000:
        return _MORE[number & 0x7F] + _ONE_BYTE[number >> 7]
    if 0 < number < 0x200000:
        return b"%b%b%b" % (_MORE[number & 0x7F], _MORE[number >> 7 & 0x7F], _ONE_BYTE[number >> 14])
    number &= _MASK64
    out = bytearray()
    while number >= 0x80:
        out.append(number & 0x7F | 0x80)
        number >>= 7
    out.append(number)
    return bytes(out)


_ONE_BYTE: Final = [bytes([number]) for number in range(0x80)]
"""The one-byte varint encodings of 0 to 127."""
_MORE: Final = [bytes([number | 0x80]) for number in range(0x80)]
"""The same seven-bit values with the continuation bit set."""


def decode_varint(data: bytes, at: int, end: int) -> tuple[int, int]:
    """Decode the unsigned varint at offset ``at``, reading no further than ``end``.

    Returns its value and the offset after it.
    """
    number = shift = 0
    while at < end:
        byte = data[at]
        at += 1
        number |= (byte & 0x7F) << shift
        if byte < 0x80:
            return (number if shift < 63 else number & _MASK64), at
        shift += 7
        if shift >= 70:
            raise ProtoError("a number of more than 10 bytes")
    raise ProtoError("unexpected end in a number")


def read_varint(data: bytes | memoryview, at: int) -> tuple[int, int]:
    """Decode the unsigned varint at offset ``at``. Returns its value and the offset after it.

    Unlike the compiled ``decode_varint``, it also accepts a memoryview.
    """
    head = bytes(data[at : at + 10])
    number, size = decode_varint(head, 0, len(head))
    return number, at + size


def length_delimited(tag: bytes, body: bytes) -> bytes:
    """Encode ``body`` as a length-delimited protobuf field: the tag, the length, then the bytes."""
    return b"%b%b%b" % (tag, encode_varint(len(body)), body)


def _encode_repeated(field: Field, values: Any, pieces: list[bytes]) -> None:
    if field.kind in _DELIMITED:
        for value in values:
            pieces += (field.tag, *_encode_value(field, value))
    else:
        packed = b"".join(encode_varint(int(value)) for value in values)
        pieces += (field.tag, encode_varint(len(packed)), packed)


def _encode_value(field: Field, value: Any) -> tuple[bytes, ...]:
    if field.message is not None:
        value = field.message.encode(value)
    elif field.kind is Kind.STRING:
        value = value.encode()
    elif field.kind is not Kind.BYTES:
        return (struct.pack("<d", value) if field.kind is Kind.DOUBLE else encode_varint(int(value)),)
    return encode_varint(len(value)), value


def _number(kind: Kind, number: int) -> object:
    return _NUMBERS[kind](number)


def _signed(bits: int) -> Callable[[int], int]:
    half, whole = 1 << (bits - 1), 1 << bits
    return lambda number: (number & (whole - 1)) - whole if number & half else number & (whole - 1)


_NUMBERS: Final[dict[Kind, Callable[[int], object]]] = {
    Kind.BOOL: bool,
    Kind.INT64: _signed(64),
    Kind.UINT64: lambda number: number,
    Kind.INT32: _signed(32),
    Kind.UINT32: lambda number: number & 0xFFFFFFFF,
    Kind.ENUM: _signed(32),
}


def _skip(data: bytes, at: int, end: int, tag: int, depth: int) -> int:
    """Skip the value of an unknown field with this ``tag`` and return its end offset."""
    wire_type = tag & 7
    if tag >> 3 == 0 or depth > MAX_DEPTH:
        raise ProtoError(f"invalid tag {tag}" if tag >> 3 == 0 else "groups nested too deeply")
    if wire_type == _VARINT:
        return decode_varint(data, at, end)[1]
    if wire_type == _START_GROUP:
        while True:
            inner, at = decode_varint(data, at, end)
            if inner & 7 == _END_GROUP:
                return at
            at = _skip(data, at, end, inner, depth + 1)
    if wire_type == _LENGTH:
        size, at = decode_varint(data, at, end)
    elif wire_type in (_FIXED64, _FIXED32):
        size = 8 if wire_type == _FIXED64 else 4
    else:
        raise ProtoError(f"invalid wire type {wire_type}")
    if at + size > end:
        raise ProtoError("unexpected end in an unknown field")
    return at + size
