"""The layouts of a packed native histogram and a packed exemplar. Numbers are little-endian and take 8 bytes.

A histogram has one byte for its counter reset hint, then the fields that the ``*_AT`` constants place, then:

1. its custom bounds;
2. the indexes of its positive buckets, and those of its negative buckets, each in ascending order;
3. the count of each of these buckets.

Histograms with equal bytes from ``ZERO_THRESHOLD_AT`` up to their counts therefore have the same buckets.

An exemplar has its timestamp, one byte that is 1 if that is only the time of its scrape, its value, and the key of its
labels. The module is meant to be compiled by mypyc, and also runs as it is.
"""

from typing import Final

from librt.strings import BytesWriter, read_i64_le, write_f64_le, write_i64_le
from mypy_extensions import i64

COUNT_AT: Final = 1
SUM_AT: Final = 9
ZERO_COUNT_AT: Final = 17
ZERO_THRESHOLD_AT: Final = 25
SCHEMA_AT: Final = 33
BOUNDS_LENGTH_AT: Final = 41
POSITIVE_LENGTH_AT: Final = 49
NEGATIVE_LENGTH_AT: Final = 57
BOUNDS_AT: Final = 65

EXEMPLAR_UNTIMED_AT: Final = 8
EXEMPLAR_VALUE_AT: Final = 9
EXEMPLAR_LABELS_AT: Final = 17


def bucket_offsets(histogram: bytes) -> tuple[i64, i64, i64]:
    """Return where a histogram's positive indexes, negative indexes and counts start.

    The count of a bucket is as far behind its index as the third offset is behind the first.
    """
    positive = BOUNDS_AT + 8 * read_i64_le(histogram, BOUNDS_LENGTH_AT)
    negative = positive + 8 * read_i64_le(histogram, POSITIVE_LENGTH_AT)
    return positive, negative, negative + 8 * read_i64_le(histogram, NEGATIVE_LENGTH_AT)


def pack_exemplar(key: bytes, value: float, time: i64) -> bytes:
    """Pack an exemplar whose labels have this ``key``."""
    out = BytesWriter()
    write_i64_le(out, time)
    out.append(0)
    write_f64_le(out, value)
    out.write(key)
    return out.getvalue()


def with_scrape_time(exemplars: list[bytes], time: i64) -> list[bytes]:
    """Give the time of their scrape to the exemplars whose timestamp is 0."""
    out = BytesWriter()
    write_i64_le(out, time)
    out.append(1)
    prefix = out.getvalue()
    return [exemplar if read_i64_le(exemplar, 0) else prefix + exemplar[EXEMPLAR_VALUE_AT:] for exemplar in exemplars]


def exemplar_time(exemplar: bytes) -> i64:
    return read_i64_le(exemplar, 0)
