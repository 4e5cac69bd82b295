"""Prometheus' native histogram chunks: the bucket layout once, then the changes of each value."""

from collections.abc import Iterator, Sequence
from itertools import pairwise

from sextant._shared.promlib.columns.columns import (
    pack_histogram,
    unpack_histogram,
)
from sextant._shared.promlib.model.histogram import Histogram
from sextant._systems.prometheus.model.samples import STALE
from sextant._systems.prometheus.tsdb.packed.chunk_decoder import decode_chunk
from sextant._systems.prometheus.tsdb.packed.chunk_samples import chunk_edges, encode_chunk

type Sample = tuple[int, Histogram | float]
"""A sample of a histogram chunk: a timestamp, and a histogram or the stale marker."""


def decode_histograms(data: memoryview, *, has_start_times: bool, is_float: bool) -> list[Sample]:
    """Decode a Prometheus native histogram chunk into timestamps with histograms or stale markers.

    ``is_float`` selects the float instead of the integer encoding, and ``has_start_times`` the variant with start
    timestamps.

    Raises:
        ValueError: the chunk is malformed.

    """
    times, histograms = decode_chunk(bytes(data), has_start_times=has_start_times, is_float=is_float)
    return [(time, unpack_histogram(one) if one else STALE) for time, one in zip(times, histograms, strict=True)]


def encode_histograms(samples: Sequence[tuple[int, Histogram]]) -> Iterator[tuple[int, int, bytes]]:
    """Encode time-ordered histograms as chunks, each with its first and last timestamp.

    A new chunk starts at a counter reset or a change of the bucket layout.
    """
    return encode_packed([int(time) for time, _ in samples], [pack_histogram(histogram) for _, histogram in samples])


def encode_packed(times: list[int], histograms: list[bytes]) -> Iterator[tuple[int, int, bytes]]:
    """Do the same as ``encode_histograms``, for packed histograms."""
    for start, end in pairwise(chunk_edges(histograms)):
        yield times[start], times[end - 1], encode_chunk(times[start:end], histograms[start:end])
