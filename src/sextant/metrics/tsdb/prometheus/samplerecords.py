"""Bulk decoding of the float sample records in Prometheus' WAL."""

from collections.abc import Sequence

import numpy as np
from numpy.typing import NDArray

from sextant.metrics.tsdb.core.series_set import Times, Values
from sextant.metrics.tsdb.prometheus.decoding import Decoder
from sextant.metrics.tsdb.prometheus.parallel_bitstreams import PADDING, ParallelBitReader

_HEADER_BYTES = 17
"""The record type, then the base series reference and timestamp that the samples are relative to."""


def decode_samples(records: Sequence[bytes]) -> tuple[NDArray[np.int64], Times, Values]:
    """Decode version 1 sample records into series references, timestamps and values."""
    records = [record for record in records if len(record) > _HEADER_BYTES]
    if not records:
        return np.zeros(0, np.int64), np.zeros(0, np.int64), np.zeros(0)
    data = np.frombuffer(b"".join([*records, bytes(PADDING)]), np.uint8)
    ends = np.cumsum([len(record) for record in records])
    starts, counts = _sample_offsets(data, (ends - [len(record) for record in records]).tolist(), ends.tolist())
    streams = ParallelBitReader(data, starts * 8)
    all_streams = np.arange(len(starts))
    bases = np.array(
        [[int.from_bytes(record[1:9], "big"), int.from_bytes(record[9:17], "big")] for record in records]
    ).T
    refs = streams.varint(all_streams) + np.repeat(bases[0].astype(np.int64), counts)
    times = streams.varint(all_streams) + np.repeat(bases[1].astype(np.int64), counts)
    return refs, times, streams.take(all_streams, 64).view(np.float64)


def _sample_offsets(
    data: NDArray[np.uint8], firsts: list[int], ends: list[int]
) -> tuple[NDArray[np.int64], NDArray[np.int64]]:
    """Locate the samples, each two varints and 8 bytes, in the WAL records from ``firsts`` to ``ends``.

    Return each sample's offset in ``data``, and the number of samples in each record.
    """
    # For every offset: where a varint that starts there ends, and then where a sample that starts there ends.
    final_bytes = np.where(data < 0x80, np.arange(len(data)), len(data) - 1)
    varint_ends = np.minimum.accumulate(final_bytes[::-1])[::-1] + 1
    sample_ends = (varint_ends[np.minimum(varint_ends, len(data) - 1)] + 8).data
    starts: list[int] = []
    counts = []
    for first, end in zip(firsts, ends, strict=True):
        offset = first + _HEADER_BYTES
        previous_count = len(starts)
        while offset < end:
            starts.append(offset)
            offset = sample_ends[offset]
        if offset != end:
            raise ValueError("a record of samples ends within a sample")
        counts.append(len(starts) - previous_count)
    return np.array(starts, np.int64), np.array(counts, np.int64)


class SampleHeaderDecoder:
    """Reads each sample's series reference and timestamp in version 2 records, which may have start timestamps."""

    def __init__(self, decoder: Decoder) -> None:
        self._decoder = decoder
        self._first_time: int | None = None
        self._ref = 0

    def next(self) -> tuple[int, int]:
        decoder = self._decoder
        self._ref += decoder.varint()
        if self._first_time is None:
            self._first_time = decoder.varint()
            decoder.varint()
            return self._ref, self._first_time
        time = self._first_time + decoder.varint()
        if decoder.byte() == 2:
            decoder.varint()
        return self._ref, time


def decode_samples_2(record: bytes) -> tuple[NDArray[np.int64], Times, Values]:
    decoder = Decoder(record, 1)
    headers = SampleHeaderDecoder(decoder)
    samples = []
    while not decoder.is_at_end:
        samples.append((*headers.next(), decoder.float()))
    refs, times, values = zip(*samples, strict=True) if samples else ((), (), ())
    return np.array(refs, np.int64), np.array(times, np.int64), np.array(values, np.float64)
