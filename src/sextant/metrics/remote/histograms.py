"""Conversion of native histograms to and from remote write messages."""

import math
from collections.abc import Mapping, Sequence
from itertools import accumulate
from typing import Any, Final

import numpy as np

from sextant.metrics.model.samples import STALE, is_stale
from sextant.prometheus.model.histogram import CounterResetHint, Histogram
from sextant.prometheus.scrape.bucket_limit import FINEST, limited

MAX_BUCKETS: Final = 100_000
_RANGES: Final = range(-53, 53)


class HistogramError(ValueError):
    """A remote write message does not describe a valid native histogram."""


def to_message(histogram: Histogram, time: int, message: Any) -> None:
    """Encode a native histogram into a remote write ``Histogram`` message.

    Counts are written as floats, which every receiver must accept.
    """
    message.count_float = histogram.count
    message.sum = histogram.sum
    message.schema = histogram.schema
    message.zero_threshold = histogram.zero_threshold
    message.zero_count_float = histogram.zero_count
    message.reset_hint = int(histogram.reset_hint)
    message.timestamp = time
    message.custom_values.extend(histogram.custom_values)
    fill_spans(histogram.positive, message.positive_spans, message.positive_counts)
    fill_spans(histogram.negative, message.negative_spans, message.negative_counts)


def fill_spans(buckets: Mapping[int, float], spans: Any, counts: Any) -> None:
    """Encode a histogram's positive or negative buckets into the protobuf span and count fields."""
    end = 0
    for index in sorted(buckets):
        if not spans or index != end:
            spans.add(offset=index - end, length=0)
        spans[-1].length += 1
        end = index + 1
        counts.append(buckets[index])


def value_of(message: Any) -> Histogram | float:
    """Convert a histogram message to a histogram or a stale marker.

    Raises:
        HistogramError: the message is invalid.

    """
    return STALE if math.isnan(message.sum) and is_stale(np.array(message.sum)) else from_message(message)


def from_message(message: Any) -> Histogram:
    """Convert a message to a histogram, reducing its resolution to the finest supported schema.

    Raises:
        HistogramError: spans and counts do not match, or the schema is invalid.

    """
    if message.schema not in _RANGES:
        raise HistogramError(f"invalid histogram schema {message.schema}")
    has_floats = message.HasField("count_float")
    histogram = Histogram(
        schema=message.schema,
        count=message.count_float if has_floats else float(message.count_int),
        sum=message.sum,
        zero_threshold=message.zero_threshold,
        zero_count=message.zero_count_float if has_floats else float(message.zero_count_int),
        positive=_buckets(
            message.positive_spans, message.positive_counts if has_floats else accumulate(message.positive_deltas)
        ),
        negative=_buckets(
            message.negative_spans, message.negative_counts if has_floats else accumulate(message.negative_deltas)
        ),
        custom_values=tuple(message.custom_values),
        reset_hint=CounterResetHint(message.reset_hint)
        if 0 <= message.reset_hint <= CounterResetHint.GAUGE
        else CounterResetHint.UNKNOWN,
    )
    return limited(histogram, 0, FINEST)


def _buckets(spans: Sequence[Any], counts: Any) -> Mapping[int, float]:
    found = list(counts)
    wanted = sum(span.length for span in spans)
    if wanted != len(found) or wanted > MAX_BUCKETS:
        raise HistogramError(f"spans need {wanted} buckets, have {len(found)} buckets: histogram spans mismatch")
    buckets: dict[int, float] = {}
    place = index = 0
    for span in spans:
        index += span.offset
        for _ in range(span.length):
            if found[place] < 0:
                raise HistogramError(f"observation count is negative: {found[place]:g}")
            if found[place]:
                buckets[index] = float(found[place])
            place += 1
            index += 1
    return buckets
