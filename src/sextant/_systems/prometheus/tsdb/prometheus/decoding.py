"""Sequential decoding of the integers and strings in Prometheus' files."""

import builtins
import struct
from functools import lru_cache
from typing import Final

import numpy as np
from numpy.typing import NDArray

from sextant._shared.foundation.formats.crc32c import checksum
from sextant._shared.promlib.model.labels import Labels
from sextant._shared.wire.proto import codec

_FLOAT: Final = struct.Struct(">d")


class Decoder:
    """A cursor in a buffer. Reading past the end raises IndexError or struct.error, which is reported as corruption."""

    __slots__ = ("at", "data")

    def __init__(self, data: bytes | memoryview, at: int = 0) -> None:
        self.data = data
        self.at = at

    def byte(self) -> int:
        self.at += 1
        return self.data[self.at - 1]

    def number(self, size: int) -> int:
        """Read a big-endian number of ``size`` bytes."""
        self.at += size
        if self.at > len(self.data):
            raise IndexError("the data ends too early")
        return int.from_bytes(self.data[self.at - size : self.at], "big")

    def signed(self, size: int) -> int:
        number = self.number(size)
        return number - (1 << 8 * size) if number >> (8 * size - 1) else number

    def float(self) -> builtins.float:
        self.at += 8
        return float(_FLOAT.unpack_from(self.data, self.at - 8)[0])

    def uvarint(self) -> int:
        if (number := self.data[self.at]) < 0x80:
            self.at += 1
            return number
        try:
            number, self.at = codec.read_varint(self.data, self.at)
        except codec.ProtoError as error:
            raise IndexError(str(error)) from None
        return number

    def varint(self) -> int:
        zigzag = self.uvarint()
        return zigzag >> 1 ^ -(zigzag & 1)

    def text(self) -> str:
        size = self.uvarint()
        self.at += size
        if self.at > len(self.data):
            raise IndexError("the data ends too early")
        return str(self.data[self.at - size : self.at], "utf-8", "replace")

    def labels(self) -> Labels:
        return tuple([self._label() for _ in range(self.uvarint())])

    def _label(self) -> tuple[str, str]:
        """Read a name and a value. Short ones, whose lengths are single bytes, are mostly known from other series."""
        data, start = self.data, self.at
        if data[start] < 0x80 and data[value_at := start + 1 + data[start]] < 0x80:
            self.at = value_at + 1 + data[value_at]
            return _decoded_label(bytes(data[start : self.at]))
        return self.text(), self.text()

    def has_checksum(self, size: int) -> bool:
        """Whether the next ``size`` bytes are followed by their CRC-32C. The cursor does not move."""
        end = self.at + size
        stored = self.data[end : end + 4]
        return (
            size >= 0
            and len(stored) == 4
            and checksum(bytes(self.data[self.at : end])) == int.from_bytes(stored, "big")
        )

    @property
    def is_at_end(self) -> bool:
        return self.at >= len(self.data)


@lru_cache(4096)
def _decoded_label(encoded: bytes) -> tuple[str, str]:
    decoder = Decoder(encoded)
    return decoder.text(), decoder.text()


encode_uvarint: Final = codec.encode_varint
"""Encodes an unsigned varint, which Go calls ``uvarint``. Go's signed ``varint`` uses zigzag encoding instead."""


def encode_varint(number: int) -> bytes:
    return encode_uvarint(number << 1 if number >= 0 else (-number << 1) - 1)


def checksums(data: NDArray[np.uint8], starts: NDArray[np.int64], sizes: NDArray[np.int64]) -> NDArray[np.uint32]:
    """Return the CRC-32C of each slice of ``data``."""
    buffer, slices = data.tobytes(), zip(starts.tolist(), sizes.tolist(), strict=True)
    return np.array([checksum(buffer[start : start + size]) for start, size in slices], np.uint32)
