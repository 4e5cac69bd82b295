"""The loops that convert between packed histograms and the matrix of a ``HistogramTable``, given as its bytes."""

from librt.strings import BytesWriter, read_f64_le, read_i64_le, write_i64_le
from librt.vecs import vec
from mypy_extensions import i64

from sextant._shared.promlib.columns.packed import (
    BOUNDS_AT,
    BOUNDS_LENGTH_AT,
    COUNT_AT,
    POSITIVE_LENGTH_AT,
    ZERO_THRESHOLD_AT,
    bucket_offsets,
)
from sextant._systems.prometheus.tsdb.packed.hints import agree, have_same_schema


def schema_edges(histograms: list[bytes]) -> list[int]:
    """Return where each run of histograms with one bucket schema starts, and where the last one ends."""
    rows = range(len(histograms))
    return [row for row in rows if not row or not have_same_schema(histograms[row - 1], histograms[row])] + [len(rows)]


def bucket_indexes(histograms: list[bytes]) -> tuple[set[int], set[int]]:
    """Return the positive and the negative bucket indexes that any of the histograms has."""
    positive: set[int] = set()
    negative: set[int] = set()
    previous = b""
    for histogram in histograms:
        first, middle, end = bucket_offsets(histogram)
        if len(previous) != len(histogram) or not agree(previous, histogram, BOUNDS_LENGTH_AT, end):
            for at in range(first, end, 8):
                (positive if at < middle else negative).add(read_i64_le(histogram, at))
        previous = histogram
    return positive, negative


def to_matrix(histograms: list[bytes], positive: tuple[int, ...], negative: tuple[int, ...]) -> tuple[bytes, bytes]:
    """Return the matrix and the hints of histograms. The ascending bucket indexes include those of the histograms."""
    out = BytesWriter()
    hints = BytesWriter()
    positive_columns = vec[i64](positive)
    negative_columns = vec[i64](negative)
    for histogram in histograms:
        hints.append(histogram[0])
        for at in range(i64(COUNT_AT), ZERO_THRESHOLD_AT, 8):
            write_i64_le(out, read_i64_le(histogram, at))
        first, middle, end = bucket_offsets(histogram)
        _write_side(out, histogram, first, middle, end - first, positive_columns)
        _write_side(out, histogram, middle, end, end - first, negative_columns)
    return out.getvalue(), hints.getvalue()


def _write_side(out: BytesWriter, histogram: bytes, at: i64, end: i64, to_count: i64, columns: vec[i64]) -> None:
    for index in columns:
        if at < end and read_i64_le(histogram, at) == index:
            write_i64_le(out, read_i64_le(histogram, at + to_count))
            at += 8
        else:
            write_i64_le(out, 0)


def from_matrix(
    matrix: bytes, hints: bytes, empty: bytes, positive: tuple[int, ...], negative: tuple[int, ...]
) -> list[bytes]:
    """Pack the rows of a matrix. ``empty`` is a histogram without buckets that has their bucket schema."""
    schema, bounds = empty[ZERO_THRESHOLD_AT:POSITIVE_LENGTH_AT], empty[BOUNDS_AT:]
    indexes = vec[i64](positive + negative)
    histograms: list[bytes] = []
    out = BytesWriter()
    end: i64 = 0
    for row in range(len(hints)):
        first = end + ZERO_THRESHOLD_AT - COUNT_AT
        out.truncate(0)
        out.append(hints[row])
        out.write(matrix[end:first])
        out.write(schema)
        middle = first + 8 * len(positive)
        end = middle + 8 * len(negative)
        write_i64_le(out, _filled_length(matrix, first, middle))
        write_i64_le(out, _filled_length(matrix, middle, end))
        out.write(bounds)
        for at in range(first, end, 8):
            if read_f64_le(matrix, at) != 0:
                write_i64_le(out, indexes[(at - first) >> 3])
        for at in range(first, end, 8):
            if read_f64_le(matrix, at) != 0:
                write_i64_le(out, read_i64_le(matrix, at))
        histograms.append(out.getvalue())
    return histograms


def _filled_length(matrix: bytes, start: i64, end: i64) -> i64:
    length: i64 = 0
    for at in range(start, end, 8):
        if read_f64_le(matrix, at) != 0:
            length += 1
    return length
