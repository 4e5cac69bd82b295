"""Conversion of native histograms to and from remote write messages."""

import math
from collections.abc import Mapping
from typing import Any, Final

import numpy as np

from sextant._shared.promlib.columns import errors, write_decoder
from sextant._shared.promlib.columns.columns import (
    pack_histogram,
    unpack_histogram,
)
from sextant._shared.promlib.columns.histogram_builder import HistogramBuilder
from sextant._shared.promlib.columns.write_encoder import encode_histogram
from sextant._shared.promlib.model.histogram import Histogram
from sextant._systems.prometheus.model.samples import STALE, is_stale

MAX_BUCKETS: Final = write_decoder.MAX_BUCKETS
HistogramError = errors.HistogramError


def to_message(histogram: Histogram, time: int, message: Any) -> None:
    """Encode a native histogram into a remote write ``Histogram`` message.

    Counts are written as floats, which every receiver must accept.
    """
    message.MergeFromString(encode_histogram(pack_histogram(histogram), int(time), 0))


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
        HistogramError: the histogram is invalid.

    """
    data, builder = message.SerializeToString(), HistogramBuilder()
    write_decoder.fill_builder(builder, data, 0, len(data))
    return unpack_histogram(builder.finish())
