"""Bulk decoding of the float sample records in Prometheus' WAL."""

from collections.abc import Sequence
from itertools import accumulate, pairwise

import numpy as np
from numpy.typing import NDArray

from sextant._systems.prometheus.tsdb.core.series_set import Times, Values
from sextant._systems.prometheus.tsdb.prometheus.decoding import Decoder
from sextant._systems.prometheus.tsdb.prometheus.parallel_bitstreams import PADDING
from sextant._systems.prometheus.tsdb.prometheus.sample_offsets import sample_offsets

_HEADER_BYTES = 17
"""The record type, then the base series reference and timestamp that the samples are relative to."""
_MAX_VARINT_BYTES = 10


def decode_samples(records: Sequence[bytes]) -> tuple[NDArray[np.int64], Times, Values]:
    """Decode version 1 sample records into series references, timestamps and values."""
    records = [record for record in records if len(record) > _HEADER_BYTES]
    if not records:
        return np.zeros(0, np.int64), np.zeros(0, np.int64), np.zeros(0)
    joined = b"".join([*records, bytes(PADDING)])
    edges = pairwise(accumulate(map(len, records), initial=0))
    by_record = [sample_offsets(joined, start + _HEADER_BYTES, end) for start, end in edges]
    counts = [len(offsets) // 8 for offsets in by_record]
    offsets = np.frombuffer(bytearray().join(by_record), "<i8")
    bases = np.frombuffer(b"".join(record[1:_HEADER_BYTES] for record in records), ">i8").astype(np.int64)
    data = np.frombuffer(joined, np.uint8)
    refs = _read_varints(data, offsets) + bases[0::2].repeat(counts)
    times = _read_varints(data, offsets) + bases[1::2].repeat(counts)
    words = np.ndarray(len(data) - 7, ">u8", joined, strides=(1,))  # one begins at each byte
    return refs, times, words[offsets].astype(np.uint64).view(np.float64)


def _read_varints(data: NDArray[np.uint8], offsets: NDArray[np.int64]) -> NDArray[np.int64]:
    """Read a signed varint at each of ``offsets``, and move those past them."""
    # The n-th byte of each number, or 0 if it has fewer. Arrays stay narrow for as long as they can.
    digits = [data.take(offsets)]
    sizes = np.ones(len(offsets), np.uint8)
    while (is_open := digits[-1] >= 0x80).any():
        if len(digits) == _MAX_VARINT_BYTES:
            raise ValueError("a number has too many bytes")
        digits.append(data[len(digits) :].take(offsets) * is_open)
        sizes += is_open
    offsets += sizes
    width = 4 if len(digits) <= 4 else 8
    zigzag = digits.pop().astype(f"u{width}")
    for digit in reversed(digits):
        zigzag <<= 7
        zigzag |= digit & 0x7F
    numbers = (zigzag >> 1) ^ -(zigzag & 1)
    return np.asarray(numbers.view(f"i{width}"), np.int64)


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
