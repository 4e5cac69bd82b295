"""Decoders for Thrift's binary and compact protocols. They need no generated code: a struct becomes a dict by field ID.

Time and memory are bounded by the actual input size, never by the lengths that the input declares.
"""

import builtins
import struct
from collections.abc import Callable
from typing import Any, Final

from sextant._shared.foundation.concurrency.timeslices import with_checkpoints
from sextant._shared.wire.proto.codec import ProtoError, decode_varint

type Fields = dict[int, Any]

_DEEPEST: Final = 32
_STOP, _TRUE, _BYTE, _DOUBLE, _I16, _I32, _I64, _STRING, _STRUCT, _MAP, _SET, _LIST = (
    0,
    2,
    3,
    4,
    6,
    8,
    10,
    11,
    12,
    13,
    14,
    15,
)
_FIXED: Final = {_TRUE: ">?", _BYTE: ">b", _DOUBLE: ">d", _I16: ">h", _I32: ">i", _I64: ">q"}
_COMPACT: Final = {
    3: _BYTE, 4: _I16, 5: _I32, 6: _I64, 7: _DOUBLE, 8: _STRING, 9: _LIST, 10: _SET, 11: _MAP, 12: _STRUCT,
}  # fmt: skip
_COMPACT_TRUE, _COMPACT_FALSE = 1, 2


class ThriftError(ValueError):
    """The input is not valid Thrift."""


class BinaryReader:
    """A decoder of Thrift's ``TBinaryProtocol``. Structs become dicts by field ID, and strings stay bytes."""

    def __init__(self, data: bytes) -> None:
        self._data = data
        self._at = 0

    def call(self) -> tuple[str, Fields]:
        """Decode a Thrift call message, and return its method name and arguments.

        Raises:
            ThriftError: it is malformed.

        """
        size = self._fixed(_I32)
        if size < 0:
            name = self._bytes(self._fixed(_I32))
        else:
            name = self._bytes(size)
            self._fixed(_BYTE)
        self._fixed(_I32)
        return name.decode(errors="replace"), self.struct()

    def struct(self, depth: int = 0) -> Fields:
        """Decode the next struct to a dict by field ID. ``depth`` is the current nesting depth.

        Raises:
            ThriftError: the input is malformed.

        """
        fields: Fields = {}
        while kind := self._fixed(_BYTE):
            number = self._fixed(_I16)
            fields[number] = self._value(kind, depth + 1)
        return fields

    def list(self, depth: int = 0) -> builtins.list[Any]:
        """Decode the next list. ``depth`` is the current nesting depth.

        Raises:
            ThriftError: the input is malformed.

        """
        kind, count = self._fixed(_BYTE), self._fixed(_I32)
        _check_count(count, len(self._data) - self._at)
        return [self._value(kind, depth + 1) for _ in with_checkpoints(range(count))]

    def _value(self, kind: int, depth: int) -> Any:
        _check_depth(depth)
        if kind in _FIXED:
            return self._fixed(kind)
        if kind == _STRING:
            return self._bytes(self._fixed(_I32))
        if kind == _STRUCT:
            return self.struct(depth)
        if kind in (_LIST, _SET):
            return self.list(depth)
        if kind == _MAP:
            key, value, count = self._fixed(_BYTE), self._fixed(_BYTE), self._fixed(_I32)
            _check_count(count, len(self._data) - self._at)
            return [(self._value(key, depth + 1), self._value(value, depth + 1)) for _ in range(count)]
        raise ThriftError(f"unknown data type {kind}")

    def _fixed(self, kind: int) -> Any:
        form = _FIXED[kind]
        begin, self._at = self._at, self._at + struct.calcsize(form)
        if self._at > len(self._data):
            raise ThriftError("EOF")
        return struct.unpack_from(form, self._data, begin)[0]

    def _bytes(self, size: int) -> bytes:
        _check_count(size, len(self._data) - self._at)
        begin, self._at = self._at, self._at + size
        return self._data[begin : self._at]


class CompactReader:
    """A decoder of Thrift's ``TCompactProtocol``. Structs become dicts by field ID, and strings stay bytes."""

    def __init__(self, data: bytes) -> None:
        self._data = data
        self._at = 0

    def call(self) -> tuple[str, Fields]:
        """Decode a Thrift call message, and return its method name and arguments.

        Raises:
            ThriftError: it is malformed.

        """
        if self._byte() != 0x82:
            raise ThriftError("Expected protocol id 82")
        self._byte()
        self._varint()
        name = self._bytes(self._varint())
        return name.decode(errors="replace"), self.struct()

    def struct(self, depth: int = 0) -> Fields:
        """Decode the next struct to a dict by field ID. ``depth`` is the current nesting depth.

        Raises:
            ThriftError: the input is malformed.

        """
        fields: Fields = {}
        number = 0
        while head := self._byte():
            kind = head & 15
            number = number + (head >> 4) if head >> 4 else _zigzag(self._varint())
            if kind in (_COMPACT_TRUE, _COMPACT_FALSE):
                fields[number] = kind == _COMPACT_TRUE
            else:
                fields[number] = self._value(kind, depth + 1)
        return fields

    def _value(self, kind: int, depth: int) -> Any:
        _check_depth(depth)
        plain = _COMPACT.get(kind)
        readers: dict[int | None, Callable[[], Any]] = {
            _BYTE: lambda: int.from_bytes(self._bytes(1), "big", signed=True),
            _I16: lambda: _zigzag(self._varint()),
            _I32: lambda: _zigzag(self._varint()),
            _I64: lambda: _zigzag(self._varint()),
            _DOUBLE: lambda: struct.unpack("<d", self._bytes(8))[0],
            _STRING: lambda: self._bytes(self._varint()),
            _STRUCT: lambda: self.struct(depth),
            _LIST: lambda: self._list(depth),
            _SET: lambda: self._list(depth),
            _MAP: lambda: self._map(depth),
            None: lambda: self._byte() == _COMPACT_TRUE,
        }
        if plain is None and kind not in (_COMPACT_TRUE, _COMPACT_FALSE):
            raise ThriftError(f"don't know what type: {kind}")
        return readers[plain]()

    def _list(self, depth: int) -> list[Any]:
        head = self._byte()
        count = head >> 4 if head >> 4 != 15 else self._varint()
        _check_count(count, len(self._data) - self._at)
        return [self._value(head & 15, depth + 1) for _ in with_checkpoints(range(count))]

    def _map(self, depth: int) -> list[tuple[Any, Any]]:
        count = self._varint()
        _check_count(count, len(self._data) - self._at)
        kinds = self._byte() if count else 0
        return [(self._value(kinds >> 4, depth + 1), self._value(kinds & 15, depth + 1)) for _ in range(count)]

    def _byte(self) -> int:
        return self._bytes(1)[0]

    def _bytes(self, size: int) -> bytes:
        _check_count(size, len(self._data) - self._at)
        begin, self._at = self._at, self._at + size
        return self._data[begin : self._at]

    def _varint(self) -> int:
        try:
            number, self._at = decode_varint(self._data, self._at, len(self._data))
        except ProtoError as error:
            raise ThriftError(str(error)) from None
        return number


def _zigzag(number: int) -> int:
    return (number >> 1) ^ -(number & 1)


def _check_depth(depth: int) -> None:
    if depth > _DEEPEST:
        raise ThriftError("depth limit exceeded")


def _check_count(count: int, rest: int) -> None:
    """Reject a declared length that is negative or exceeds the remaining bytes."""
    if not 0 <= count <= rest:
        raise ThriftError(f"{count} elements or bytes are announced, {rest} bytes are there")
