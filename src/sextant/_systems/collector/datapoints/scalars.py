"""OTLP's numbers. Integers are exact, and a result that does not fit its field is a ``ValueError``."""

import math
from typing import Final

from librt.strings import BytesWriter, write_f64_le, write_i64_le
from mypy_extensions import i64

from sextant._systems.collector.pdata.wire_reader import read_int64
from sextant._systems.collector.pdata.wire_writer import write_int

_SMALL: Final = (1 << 62) - 1
"""Compiled code compares integers up to this size without allocating."""


def checked_int32(value: int) -> int:
    if -(1 << 31) <= value < 1 << 31:
        return value
    raise ValueError(f"Value out of range: {value}")


def checked_int64(value: int) -> int:
    if -_SMALL < value < _SMALL or -(1 << 63) <= value < 1 << 63:
        return value
    raise ValueError(f"Value out of range: {value}")


def checked_uint64(value: int) -> int:
    if value < _SMALL or value < 1 << 64:
        return value
    raise ValueError(f"Value out of range: {value}")


def signed(value: int) -> i64:
    """Return the signed integer with the bits of a ``uint64``."""
    if value < _SMALL or value < 1 << 63:
        return value
    return value - (1 << 64)


def unsigned(bits: i64) -> int:
    value = int(bits)
    return value if value >= 0 else value + (1 << 64)


def smaller(one: float, other: float) -> float:
    """Return the minimum, which is NaN if either number is, as in Go."""
    return other if other < one or math.isnan(other) else one


def larger(one: float, other: float) -> float:
    return other if other > one or math.isnan(other) else one


def read_uint32(data: bytes, start: i64, end: i64) -> int:
    return read_int64(data, start, end) & 0xFFFF_FFFF


def read_sint32(data: bytes, start: i64, end: i64) -> int:
    zigzag = read_uint32(data, start, end)
    return (zigzag >> 1) ^ -(zigzag & 1)


# These write a field without presence, which protobuf leaves out if it is zero.


def write_sint32(out: BytesWriter, tag: i64, value: i64) -> None:
    if value:
        write_int(out, tag, (value * 2) ^ (value >> 31))


def write_uint64(out: BytesWriter, tag: int, value: int) -> None:
    if value:
        out.append(tag)
        write_i64_le(out, signed(value))


def write_float(out: BytesWriter, tag: int, value: float) -> None:
    if value != 0.0 or math.copysign(1.0, value) < 0.0:
        out.append(tag)
        write_f64_le(out, value)
