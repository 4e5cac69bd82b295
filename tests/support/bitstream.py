"""A scalar bit stream reader and writer for Prometheus' chunk encodings."""

import builtins
import struct
from collections.abc import Sequence
from typing import Final

SIZES: Final = (3, 6, 9, 12, 18, 25, 56, 64)
"""Bit widths of the varbit encoding, by the number of leading one bits. The value 0 is a single zero bit."""


class BitReader:
    """Reads bits from ``data``.

    Every call raises ValueError if the data is truncated.
    """

    def __init__(self, data: bytes | memoryview) -> None:
        self._number = int.from_bytes(data, "big")
        self._bits_left = len(data) * 8

    def take(self, count: int) -> int:
        self._bits_left -= count
        if self._bits_left < 0:
            raise ValueError("the data ends too early")
        return self._number >> self._bits_left & (1 << count) - 1

    def float(self) -> builtins.float:
        return float(struct.unpack(">d", self.take(64).to_bytes(8, "big"))[0])

    def unsigned(self) -> int:
        return self.take(self._read_width())

    def signed(self) -> int:
        size = self._read_width()
        number = self.take(size)
        if not size:
            return 0
        middle = 1 << (size - 1)
        return number - (1 << size) if number > middle or (size == 64 and number == middle) else number

    def _read_width(self) -> int:
        """Read the unary prefix that gives a number's bit width."""
        ones = 0
        while ones < len(SIZES) and self.take(1):
            ones += 1
        return SIZES[ones - 1] if ones else 0

    def varint(self) -> int:
        number, shift = 0, 0
        while True:
            byte = self.take(8)
            number |= (byte & 0x7F) << shift
            shift += 7
            if byte < 0x80:
                return number >> 1 ^ -(number & 1)


class BitWriter:
    """Writes a bit stream in memory, for encoding chunks."""

    def __init__(self) -> None:
        self._fields: list[tuple[int, int]] = []

    def put(self, number: int, count: int) -> None:
        self._fields.append((number & (1 << count) - 1, count))

    def float(self, value: builtins.float) -> None:
        self.put(int.from_bytes(struct.pack(">d", value), "big"), 64)

    def unsigned(self, number: int) -> None:
        self._put_varbit(number, [number < 1 << size for size in SIZES])

    def signed(self, number: int) -> None:
        self._put_varbit(number, [-(1 << (size - 1)) < number <= 1 << (size - 1) for size in SIZES])

    def _put_varbit(self, number: int, fits: Sequence[bool]) -> None:
        if number == 0:
            self.put(0, 1)
            return
        size_index = fits.index(True) if True in fits else len(SIZES) - 1
        if size_index == len(SIZES) - 1:
            self.put(0xFF, 8)
        else:
            self.put((1 << (size_index + 2)) - 2, size_index + 2)
        self.put(number, SIZES[size_index])

    def bytes(self) -> builtins.bytes:
        number, count = 0, 0
        for value, bits in self._fields:
            number = number << bits | value
            count += bits
        padding = -count % 8
        return (number << padding).to_bytes((count + padding) // 8, "big")
