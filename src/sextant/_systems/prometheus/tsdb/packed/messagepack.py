"""Writes packed histograms and exemplars as the MessagePack values of WAL records."""

from typing import Final

from librt.strings import BytesWriter, read_i64_le, write_i16_be, write_i32_be, write_i64_be
from mypy_extensions import i16, i32, i64

from sextant._shared.promlib.columns.keys import next_label
from sextant._shared.promlib.columns.packed import (
    BOUNDS_AT,
    COUNT_AT,
    EXEMPLAR_LABELS_AT,
    EXEMPLAR_VALUE_AT,
    SCHEMA_AT,
    SUM_AT,
    ZERO_COUNT_AT,
    ZERO_THRESHOLD_AT,
    bucket_offsets,
)
from sextant._shared.wire.protobuf.reader import next_field

_FIXMAP: Final = 0x80
_FIXARRAY: Final = 0x90
_FIXSTR: Final = 0xA0
_FLOAT_64: Final = 0xCB
_INT_16: Final = 0xD1
_INT_64: Final = 0xD3
_STR_16: Final = 0xDA
_ARRAY_16: Final = 0xDC
_MAP_16: Final = 0xDE
"""MessagePack's formats. The one with a length of 32 bits follows the one with 16."""


def histograms_value(places: list[int], histograms: list[bytes]) -> bytes:
    """Encode the map that ``records.read_histograms`` reads."""
    out = BytesWriter()
    _write_length(out, _FIXMAP, _MAP_16, len(histograms))
    for row, histogram in enumerate(histograms):
        first, middle, end = bucket_offsets(histogram)
        _write_integer(out, places[row])
        out.append(_FIXARRAY + 9)
        _write_integer(out, read_i64_le(histogram, SCHEMA_AT))
        _copy_float(out, histogram, COUNT_AT)
        _copy_float(out, histogram, SUM_AT)
        _copy_float(out, histogram, ZERO_THRESHOLD_AT)
        _copy_float(out, histogram, ZERO_COUNT_AT)
        _write_buckets(out, histogram, first, middle, end - first)
        _write_buckets(out, histogram, middle, end, end - first)
        _write_length(out, _FIXARRAY, _ARRAY_16, (first - BOUNDS_AT) >> 3)
        for at in range(i64(BOUNDS_AT), first, 8):
            _copy_float(out, histogram, at)
        out.append(histogram[0])
    return out.getvalue()


def exemplars_value(keys: list[bytes], exemplars: list[bytes]) -> bytes:
    """Encode the array that ``records.read_exemplars`` reads. ``keys`` has the series of each exemplar."""
    out = BytesWriter()
    _write_length(out, _FIXARRAY, _ARRAY_16, len(exemplars))
    for row, exemplar in enumerate(exemplars):
        out.append(_FIXARRAY + 4)
        _write_labels(out, keys[row], 0)
        _write_labels(out, exemplar, EXEMPLAR_LABELS_AT)
        _copy_float(out, exemplar, EXEMPLAR_VALUE_AT)
        _write_integer(out, read_i64_le(exemplar, 0))
    return out.getvalue()


def _write_buckets(out: BytesWriter, histogram: bytes, start: i64, end: i64, to_count: i64) -> None:
    _write_length(out, _FIXMAP, _MAP_16, (end - start) >> 3)
    for at in range(start, end, 8):
        _write_integer(out, read_i64_le(histogram, at))
        _copy_float(out, histogram, at + to_count)


def _write_labels(out: BytesWriter, data: bytes, start: i64) -> None:
    count: i64 = 0
    at = start
    while at < len(data):
        at = next_field(data, at, len(data))[2]
        count += 1
    _write_length(out, _FIXARRAY, _ARRAY_16, count)
    at = start
    while at < len(data):
        name_start, name_end, value_start, at = next_label(data, at)
        out.append(_FIXARRAY + 2)
        _write_length(out, _FIXSTR, _STR_16, name_end - name_start)
        out.write(data[name_start:name_end])
        _write_length(out, _FIXSTR, _STR_16, at - value_start)
        out.write(data[value_start:at])


def _write_length(out: BytesWriter, fixed: i64, format_16: i64, length: i64) -> None:
    if length < 16:
        out.append(int(fixed + length))
    elif length < 0x8000:
        out.append(int(format_16))
        write_i16_be(out, i16(length))
    else:
        out.append(int(format_16 + 1))
        write_i32_be(out, i32(length))


def _write_integer(out: BytesWriter, number: i64) -> None:
    if -32 <= number < 0x80:
        out.append(int(number & 0xFF))
    elif -0x8000 <= number < 0x8000:
        out.append(_INT_16)
        write_i16_be(out, i16(number))
    else:
        out.append(_INT_64)
        write_i64_be(out, number)


def _copy_float(out: BytesWriter, data: bytes, at: i64) -> None:
    out.append(_FLOAT_64)
    write_i64_be(out, read_i64_le(data, at))
