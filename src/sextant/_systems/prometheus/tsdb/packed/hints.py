"""Counter reset hints of packed histograms."""

from typing import Final

from librt.strings import read_f64_le, read_i64_le
from mypy_extensions import i64

from sextant._shared.promlib.columns.packed import (
    BOUNDS_AT,
    COUNT_AT,
    POSITIVE_LENGTH_AT,
    ZERO_COUNT_AT,
    ZERO_THRESHOLD_AT,
    bucket_offsets,
)

_UNKNOWN: Final = 0
_RESET: Final = 1
_NO_RESET: Final = 2
_GAUGE: Final = 3
_HINT_BYTES: Final = [b"\0", b"\1", b"\2", b"\3"]


def agree(first: bytes, second: bytes, at: i64, end: i64) -> bool:
    """Whether two histograms have the same numbers from the offset ``at`` up to ``end``."""
    if end - at > 64:  # copying then costs less than the loop
        return first[at:end] == second[at:end]
    while at < end:
        if read_i64_le(first, at) != read_i64_le(second, at):
            return False
        at += 8
    return True


def have_same_schema(first: bytes, second: bytes) -> bool:
    """Whether two histograms have the same schema, zero threshold and custom bounds."""
    if not agree(first, second, ZERO_THRESHOLD_AT, POSITIVE_LENGTH_AT):
        return False
    return agree(first, second, BOUNDS_AT, bucket_offsets(first)[0])


def continues(before: bytes, after: bytes) -> bool:
    """Whether two consecutive histograms have the same bucket schema and no counter reset between them."""
    is_gauge = after[0] == _GAUGE
    if after[0] == _RESET or is_gauge != (before[0] == _GAUGE) or not have_same_schema(before, after):
        return False
    return is_gauge or not (
        read_f64_le(after, COUNT_AT) < read_f64_le(before, COUNT_AT)
        or read_f64_le(after, ZERO_COUNT_AT) < read_f64_le(before, ZERO_COUNT_AT)
        or _has_lower_bucket(before, after)
    )


def _has_lower_bucket(before: bytes, after: bytes) -> bool:
    first, old_negative, old_counts = bucket_offsets(before)
    first, negative, counts = bucket_offsets(after)
    if agree(before, after, POSITIVE_LENGTH_AT, counts):  # the same buckets, so their counts are at the same offsets
        while counts < len(after):
            if read_f64_le(after, counts) < read_f64_le(before, counts):
                return True
            counts += 8
        return False
    at, end = first, negative
    for old_at in range(first, old_counts, 8):
        if old_at == old_negative:
            at, end = negative, counts
        index = read_i64_le(before, old_at)
        while at < end and read_i64_le(after, at) < index:
            at += 8
        count = 0.0
        if at < end and read_i64_le(after, at) == index:
            count = read_f64_le(after, at - first + counts)
        if count < read_f64_le(before, old_at - first + old_counts):
            return True
    return False


def _with_hint(histogram: bytes, hint: int) -> bytes:
    return histogram if histogram[0] == hint else _HINT_BYTES[hint] + histogram[1:]


def hinted(last: dict[int, bytes], refs: list[int], histograms: list[bytes]) -> list[bytes]:
    """Set the hints of histograms against the ``last`` of their series, and update that. A ref of -1 skips one."""
    result = histograms.copy()
    for row, ref in enumerate(refs):
        if ref < 0:
            continue
        histogram = histograms[row]
        if histogram[0] != _GAUGE:
            previous = last.get(ref)
            is_continuation = previous is not None and continues(previous, histogram)
            histogram = _with_hint(histogram, _NO_RESET if is_continuation else _UNKNOWN)
        result[row] = last[ref] = histogram
    return result


def rechecked(histograms: list[bytes]) -> list[bytes]:
    """Clear the "no reset" hints that do not hold for the histogram before in the list."""
    result = histograms.copy()
    for row in range(1, len(histograms)):
        histogram = histograms[row]
        if histogram[0] == _NO_RESET and not continues(histograms[row - 1], histogram):
            result[row] = _with_hint(histogram, _UNKNOWN)
    return result
