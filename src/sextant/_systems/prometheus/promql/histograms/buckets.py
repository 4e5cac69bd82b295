"""The buckets of a native histogram as intervals."""

import math
import sys
from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import lru_cache
from typing import Final

from sextant._shared.foundation.formats.go.floats import format_general
from sextant._shared.promlib.model.histogram import CUSTOM_BUCKETS, Histogram

_LARGEST_EXPONENT: Final = 1024


@dataclass(frozen=True, slots=True)
class Bucket:
    """A histogram bucket: its lower and upper bound, and its observation count."""

    lower: float
    upper: float
    count: float

    def part_below(self, value: float, *, is_linear: bool) -> float:
        """Estimate the fraction of the bucket's observations below ``value``, which is inside its finite bounds.

        The interpolation is linear if ``is_linear``, and exponential otherwise.
        """
        if is_linear:
            return (value - self.lower) / (self.upper - self.lower)
        low, high, at = (math.log2(abs(bound)) for bound in (self.lower, self.upper, value))
        return (at - low) / (high - low) if value > 0 else 1 - (at - high) / (low - high)


def is_custom(histogram: Histogram) -> bool:
    return histogram.schema == CUSTOM_BUCKETS


_ROUNDING: Final = (
    "44444434443444444432443333333333443444344333443344334533443344334444443333223423443444"
    "34444344444443454434224433433344343422333334343322332334333333332323222322443344343322"
    "342233223433232233233312332322122212222222111100120133233222231133222312332222012211"
)
_FRACTIONS: Final = tuple(
    2.0 ** (place / 256 - 1) + (int(units) - 4) * math.ldexp(1, -53) for place, units in enumerate(_ROUNDING)
)
"""The bucket bounds between 0.5 and 1 of the highest-resolution exponential schema.

Clients see bounds as text, so they must equal Prometheus' bit for bit. Each digit of ``_ROUNDING``, minus four, is the
offset of a bound from the nearest float, in units in the last place.
"""


def bound(histogram: Histogram, index: int) -> float:
    """Return the upper bound of the bucket with this index."""
    if is_custom(histogram):
        if index < 0:
            return -math.inf
        return histogram.custom_values[index] if index < len(histogram.custom_values) else math.inf
    return exponential_bound(index, histogram.schema)


@lru_cache(maxsize=1 << 16)
def exponential_bound(index: int, schema: int) -> float:
    """Return the upper bound of an exponential bucket. The last finite bucket ends at the largest float."""
    if schema <= 0:
        whole, place = index << -schema, 0
    else:
        whole, place = index >> schema, (index & ((1 << schema) - 1)) << (8 - schema)
    if whole >= _LARGEST_EXPONENT:
        return sys.float_info.max if whole == _LARGEST_EXPONENT and not place else math.inf
    return math.ldexp(_FRACTIONS[place], whole + 1)


def positive_buckets(histogram: Histogram) -> list[Bucket]:
    """Return the buckets above zero, from the lowest to the highest."""
    return [
        Bucket(bound(histogram, index - 1), bound(histogram, index), histogram.positive[index])
        for index in sorted(histogram.positive)
    ]


def negative_buckets(histogram: Histogram) -> list[Bucket]:
    """Return the buckets below zero, from the lowest to the highest."""
    return [
        Bucket(-bound(histogram, index), -bound(histogram, index - 1), histogram.negative[index])
        for index in sorted(histogram.negative, reverse=True)
    ]


def all_buckets(histogram: Histogram) -> list[Bucket]:
    """Return all buckets in ascending order, clipped so that none overlaps the zero bucket."""
    width = histogram.zero_threshold
    found = [
        replace(bucket, upper=-width) if -width < bucket.upper < 0 else bucket for bucket in negative_buckets(histogram)
    ]
    if histogram.zero_count > 0:
        found.append(Bucket(-width, width, histogram.zero_count))
    found += [
        replace(bucket, lower=width) if 0 < bucket.lower < width else bucket for bucket in positive_buckets(histogram)
    ]
    return found


def describe(histogram: Histogram) -> str:
    """Format a native histogram in Prometheus' text form: its count, sum and buckets in braces.

    This is used, for example, where a histogram becomes the value of a label.
    """
    return "{" + ", ".join(_parts(histogram)) + "}"


def _parts(histogram: Histogram) -> Iterator[str]:
    yield f"count:{format_general(histogram.count)}"
    yield f"sum:{format_general(histogram.sum)}"
    schema, bounds, width = histogram.schema, histogram.custom_values, histogram.zero_threshold
    for index, count in sorted(histogram.negative.items(), reverse=True):
        yield interval_text(schema, bounds, index, is_negative=True) + format_general(count)
    if histogram.zero_count:
        yield f"[{format_general(-width)},{format_general(width)}]:{format_general(histogram.zero_count)}"
    for index, count in sorted(histogram.positive.items()):
        yield interval_text(schema, bounds, index, is_negative=False) + format_general(count)


@lru_cache(maxsize=1024)
def interval_text(schema: int, custom_values: tuple[float, ...], index: int, *, is_negative: bool) -> str:
    model = Histogram(schema, custom_values=custom_values)
    lower, upper = bound(model, index - 1), bound(model, index)
    if is_negative:
        return f"[{format_general(-upper)},{format_general(-lower)}):"
    opening = "[" if is_custom(model) and index == 0 else "("
    return f"{opening}{format_general(lower)},{format_general(upper)}]:"


def without_empty(histogram: Histogram) -> Histogram:
    """Return the histogram without buckets whose count is zero."""
    return replace(
        histogram,
        positive={index: count for index, count in histogram.positive.items() if count},
        negative={index: count for index, count in histogram.negative.items() if count},
    )
