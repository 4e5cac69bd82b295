"""Sans-I/O HPACK header compression (RFC 7541).

A decoder or encoder serves one direction of one connection. Every block must pass through it in order, even those of
refused streams, or the two dynamic tables diverge.
"""

from collections import deque
from collections.abc import Iterable
from functools import lru_cache
from typing import Final

from sextant._shared.wire.http.hpack_tables import HUFFMAN_CODES, STATIC, Field, HuffmanError, HuffmanSteps

__all__ = ["Decoder", "Encoder", "Field", "HeaderListTooLargeError", "HpackError", "encode_plain", "huffman_decode"]

DEFAULT_TABLE_BYTES: Final = 4096
ENTRY_OVERHEAD: Final = 32
_STATIC_COUNT: Final = len(STATIC)  # one more than the entries: the first dynamic index
_MAX_SHIFT: Final = 28  # five octets after the prefix
_REMEMBERED_BYTES: Final = 128
_SECRET: Final = frozenset({b"authorization", b"proxy-authorization", b"cookie", b"set-cookie"})
_VOLATILE: Final = frozenset(
    {b":path", b"content-length", b"date", b"etag", b"grpc-timeout", b"traceparent", b"location"}
)

_REMEMBERED_BLOCK_BYTES: Final = 256
_COSTS: Final = [(field, len(field[0]) + len(field[1]) + ENTRY_OVERHEAD) for field in STATIC]
_STEPS: Final = HuffmanSteps()
_FIELD_INDEX: Final = {field: index for index, field in reversed(list(enumerate(STATIC))) if index}
_NAME_INDEX: Final = {name: index for index, (name, _) in reversed(list(enumerate(STATIC))) if index}


class HpackError(Exception):
    """A header block violates RFC 7541. This is a connection error (COMPRESSION_ERROR)."""


class HeaderListTooLargeError(Exception):
    """A header block decompresses to more than the connection's limit."""


def huffman_decode(data: bytes) -> bytes:
    """Decode a Huffman-coded HPACK string.

    Raises:
        HpackError: it contains the EOS symbol, or its padding is not at most seven 1 bits.

    """
    steps = _STEPS
    state = 0
    symbols = []
    try:
        for octet in data:
            state, completed = steps[state | octet]
            symbols.append(completed)
    except HuffmanError as error:
        raise HpackError(str(error)) from error
    if state not in steps.final:
        raise HpackError("Huffman-coded string with wrong padding")
    return b"".join(symbols)


_huffman_remembered: Final = lru_cache(maxsize=4096)(huffman_decode)


def huffman_encode(data: bytes) -> bytes:
    value = bits = 0
    for octet in data:
        code, length = HUFFMAN_CODES[octet]
        value = value << length | code
        bits += length
    padding = -bits % 8
    value = value << padding | (1 << padding) - 1
    return value.to_bytes((bits + padding) // 8, "big")


def _read_integer(block: bytes, position: int, mask: int) -> tuple[int, int]:
    """Decode the HPACK integer at ``position``, whose prefix bits are ``mask``. Returns it and its end offset."""
    value = block[position] & mask
    position += 1
    if value < mask:
        return value, position
    shift = 0
    while True:
        if shift > _MAX_SHIFT:
            raise HpackError("integer is too long")
        octet = block[position]
        position += 1
        value += (octet & 0x7F) << shift
        if octet < 0x80:
            return value, position
        shift += 7


def _read_string(block: bytes, position: int) -> tuple[bytes, int]:
    first = block[position]
    length = first & 0x7F
    if length < 0x7F:
        start = position + 1
    else:
        length, start = _read_integer(block, position, 0x7F)
    end = start + length
    if end > len(block):
        raise HpackError("string reaches beyond the block")
    data = block[start:end]
    if first < 0x80:
        return data, end
    return (_huffman_remembered(data) if length <= _REMEMBERED_BYTES else huffman_decode(data)), end


class Decoder:
    """The HPACK decoder.

    A header list is collected up to ``list_bytes`` (names, values and 32 per field) and ``list_fields``. Beyond that,
    decoding continues to keep the table in sync, and ``is_truncated`` is set. Beyond ``bomb_bytes``, it stops.
    """

    __slots__ = (
        "_bomb",
        "_capacity",
        "_costs",
        "_entries",
        "_is_same_table",
        "_last_block",
        "_last_fields",
        "_max_bytes",
        "_max_capacity",
        "_max_fields",
        "_size",
        "is_repeated",
        "is_truncated",
    )

    def __init__(
        self,
        *,
        list_bytes: int = 64 * 1024,
        list_fields: int = 256,
        bomb_bytes: int = 1024 * 1024,
        table_bytes: int = DEFAULT_TABLE_BYTES,
    ) -> None:
        self._max_bytes = list_bytes
        self._max_fields = list_fields
        self._bomb = max(bomb_bytes, list_bytes)
        self._max_capacity = table_bytes
        self._capacity = table_bytes
        self._entries: list[Field] = []  # the oldest first
        self._costs: list[int] = []
        self._size = 0
        self._is_same_table = True
        self._last_block = b""
        self._last_fields: list[Field] | None = None
        self.is_truncated = False
        self.is_repeated = False
        """Whether the last decoded list is the same object as the previous one.

        Most of a client's requests are alike.
        """

    @property
    def table_bytes(self) -> int:
        return self._size

    def decode(self, block: bytes) -> list[Field]:
        """Return the fields of ``block`` in order.

        Raises:
            HpackError: it is malformed.
            HeaderListTooLargeError: it expands beyond ``bomb_bytes``.

        """
        if block == self._last_block and self._last_fields is not None:
            self.is_repeated = True
            return self._last_fields
        self.is_repeated = False
        self._is_same_table = True
        try:
            fields = self._decode(block)
        except IndexError:
            raise HpackError("block ends in the middle of a field") from None
        self._remember(block, fields)
        return fields

    def _remember(self, block: bytes, fields: list[Field]) -> None:
        """Cache a short block that did not change the dynamic table; its list is cached once it repeats."""
        if not self._is_same_table or self.is_truncated or len(block) > _REMEMBERED_BLOCK_BYTES:
            self._last_block, self._last_fields = b"", None
        else:
            self._last_fields = fields if block == self._last_block else None
            self._last_block = block

    def _decode(self, block: bytes) -> list[Field]:
        fields: list[Field] = []
        size = 0
        maximum = self._max_bytes
        self.is_truncated = False
        position = self._resize(block) if block and block[0] & 0xE0 == 0x20 else 0
        end = len(block)
        entries = self._entries
        while position < end:
            octet = block[position]
            if octet >= 0x80:
                if octet < 0xFF:
                    index, position = octet & 0x7F, position + 1
                else:
                    index, position = _read_integer(block, position, 0x7F)
                if index >= _STATIC_COUNT:
                    try:
                        field = entries[_STATIC_COUNT - 1 - index]  # the newest is the last
                        cost = self._costs[_STATIC_COUNT - 1 - index]
                    except IndexError:
                        raise HpackError(f"index {index} is beyond the table") from None
                elif index:
                    field, cost = _COSTS[index]
                else:
                    raise HpackError("index 0 is no field")
            else:
                field, position = self._literal(block, position, octet)
                cost = len(field[0]) + len(field[1]) + ENTRY_OVERHEAD
            size += cost
            if size <= maximum:
                fields.append(field)
            else:
                self.is_truncated = True
                if size > self._bomb:
                    raise HeaderListTooLargeError(f"header list is larger than {self._bomb} bytes")
        if len(fields) > self._max_fields:
            self.is_truncated = True
        return fields

    def _literal(self, block: bytes, position: int, octet: int) -> tuple[Field, int]:
        if octet >= 0x40:
            mask = 0x3F
        elif octet < 0x20:
            mask = 0x0F
        else:
            raise HpackError("table size update after a field")
        index, position = _read_integer(block, position, mask)
        if index:
            name = STATIC[index][0] if index < _STATIC_COUNT else self._entry(index)[0]
        else:
            name, position = _read_string(block, position)
        value, position = _read_string(block, position)
        field = (name, value)
        if octet >= 0x40:
            self._add(field)
        return field, position

    def _entry(self, index: int) -> Field:
        back = index - _STATIC_COUNT + 1
        if not 0 < back <= len(self._entries):
            raise HpackError(f"index {index} is beyond the table")
        return self._entries[-back]

    def _add(self, field: Field) -> None:
        self._is_same_table = False
        cost = len(field[0]) + len(field[1]) + ENTRY_OVERHEAD
        self._entries.append(field)
        self._costs.append(cost)
        self._size += cost
        if self._size > self._capacity:
            self._evict()

    def _evict(self) -> None:
        gone = 0
        while self._size > self._capacity:
            self._size -= self._costs[gone]
            gone += 1
        del self._entries[:gone], self._costs[:gone]

    def _resize(self, block: bytes) -> int:
        """Apply the dynamic table size updates at the start of a header block; return the offset of its first field."""
        self._is_same_table = False
        position = 0
        while position < len(block) and block[position] & 0xE0 == 0x20:
            capacity, position = _read_integer(block, position, 0x1F)
            if capacity > self._max_capacity:
                raise HpackError(f"table size {capacity} is over the limit of {self._max_capacity}")
            self._capacity = capacity
            self._evict()
        return position


def _write_integer(value: int, mask: int, flags: int) -> bytes:
    if value < mask:
        return bytes((flags | value,))
    octets = bytearray((flags | mask,))
    value -= mask
    while value >= 0x80:
        octets.append(value & 0x7F | 0x80)
        value >>= 7
    octets.append(value)
    return bytes(octets)


def _write_string(data: bytes, *, huffman: bool) -> bytes:
    coded = huffman_encode(data) if huffman else data
    return _write_integer(len(coded), 0x7F, 0x80 if huffman else 0) + coded


def _encode_plain_field(name: bytes, value: bytes) -> bytes:
    index = _FIELD_INDEX.get((name, value))
    if index is not None:
        return bytes((0x80 | index,))
    flags = 0x10 if name in _SECRET else 0
    index = _NAME_INDEX.get(name, 0)
    start = _write_integer(index, 0x0F, flags)
    if not index:
        start += _write_string(name, huffman=False)
    return start + _write_string(value, huffman=False)


_plain_remembered: Final = lru_cache(maxsize=4096)(_encode_plain_field)


def encode_plain(fields: Iterable[Field]) -> bytes:
    """HPACK-encode header fields without the dynamic table, so that the block is valid on every connection."""
    return b"".join(
        [
            _plain_remembered(name, value) if len(value) <= _REMEMBERED_BYTES else _encode_plain_field(name, value)
            for name, value in fields
        ]
    )


class Encoder:
    """The HPACK encoder. Sensitive fields are never indexed, and frequently changing ones only on request."""

    __slots__ = (
        "_capacity",
        "_entries",
        "_huffman",
        "_index_all",
        "_inserted",
        "_known",
        "_lowest",
        "_size",
    )

    def __init__(
        self, *, huffman: bool = False, index_all: bool = False, table_bytes: int = DEFAULT_TABLE_BYTES
    ) -> None:
        self._huffman = huffman
        self._index_all = index_all
        self._capacity = table_bytes
        self._entries: deque[Field] = deque()
        self._known: dict[Field, int] = {}
        self._inserted = 0
        self._size = 0
        self._lowest: int | None = None

    def resize(self, setting: int) -> None:
        """Apply the peer's SETTINGS_HEADER_TABLE_SIZE.

        The next header block starts with a dynamic table size update.
        """
        capacity = min(setting, DEFAULT_TABLE_BYTES)
        if capacity == self._capacity and self._lowest is None:
            return
        self._lowest = min(capacity, self._capacity if self._lowest is None else self._lowest)
        self._capacity = capacity
        self._evict(self._lowest)

    def encode(self, fields: Iterable[Field]) -> bytes:
        return self.take_updates() + b"".join([self._encode_field(field) for field in fields])

    def take_updates(self) -> bytes:
        """Return and clear the pending HPACK dynamic table size updates, which must start the next header block."""
        lowest, self._lowest = self._lowest, None
        if lowest is None:
            return b""
        sizes = [lowest] if lowest == self._capacity else [lowest, self._capacity]
        return b"".join(_write_integer(size, 0x1F, 0x20) for size in sizes)

    def _encode_field(self, field: Field) -> bytes:
        index = _FIELD_INDEX.get(field)
        if index is None and (number := self._known.get(field)) is not None:
            index = _STATIC_COUNT + self._inserted - number - 1
        if index is not None:
            return _write_integer(index, 0x7F, 0x80)
        name, value = field
        if name in _SECRET:
            mask, flags = 0x0F, 0x10
        elif self._index_all or name not in _VOLATILE:
            mask, flags = 0x3F, 0x40
        else:
            mask, flags = 0x0F, 0
        index = _NAME_INDEX.get(name, 0)
        start = _write_integer(index, mask, flags)
        if not index:
            start += _write_string(name, huffman=self._huffman)
        if flags == 0x40:
            self._add(field)
        return start + _write_string(value, huffman=self._huffman)

    def _add(self, field: Field) -> None:
        size = len(field[0]) + len(field[1]) + ENTRY_OVERHEAD
        self._evict(self._capacity - size)
        if size <= self._capacity:
            self._entries.append(field)
            self._known[field] = self._inserted
            self._inserted += 1
            self._size += size

    def _evict(self, room: int) -> None:
        """Evict the oldest dynamic table entries until the table's size is at most ``room``."""
        while self._entries and self._size > room:
            field = self._entries.popleft()
            self._size -= len(field[0]) + len(field[1]) + ENTRY_OVERHEAD
            del self._known[field]
