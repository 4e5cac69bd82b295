"""Vectorized decoding of XOR (Gorilla) chunks: delta-of-delta timestamps and XORed values."""

from typing import Final

import numpy as np
from numpy.typing import NDArray

from sextant.metrics.model.samples import STALE_BITS
from sextant.metrics.tsdb.core.series_set import Times, Values
from sextant.metrics.tsdb.prometheus.parallel_bitstreams import Numbers, ParallelBitReader, Places

_TIME_BITS: Final = {1: 14, 2: 17, 3: 20, 4: 64}
"""Bit widths of a timestamp's delta of deltas, by the number of leading one bits."""
_START_BITS: Final = {1: 3, 2: 6, 3: 9, 4: 12, 5: 18, 6: 25, 7: 56, 8: 64}
_JOINT_BITS: Final = {2: 13, 3: 20, 4: 64}


class _Decoder:
    """Decodes chunks in lockstep. Results have a row per sample index, so that each step writes contiguously."""

    def __init__(self, data: NDArray[np.uint8], starts: Places, counts: Places) -> None:
        self.streams = ParallelBitReader(data, starts * 8)
        self.counts = counts
        chunks, limit = len(starts), int(counts.max(initial=0))
        self.times = np.zeros((limit, chunks), np.int64)
        self.bits = np.zeros((limit, chunks), np.uint64)
        self.base = np.zeros(chunks, np.uint64)
        """The previous value, which the next one is XORed with."""
        self._deltas = np.zeros(chunks, np.int64)
        self._leading = np.zeros(chunks, np.int64)
        self._significant = np.zeros(chunks, np.int64)

    def first(self) -> Places:
        who = np.flatnonzero(self.counts > 0)
        self.times[0, who] = self.streams.varint(who)
        self.bits[0, who] = self.base[who] = self.streams.take(who, 64)
        return who

    def move(self, step: int, who: Places, change: Places) -> None:
        self._deltas[who] += change
        self.times[step, who] = self.times[step - 1, who] + self._deltas[who]

    def keep(self, step: int, who: Places) -> None:
        self.bits[step, who] = self.base[who]

    def change(self, step: int, who: Places, is_new: NDArray[np.bool_]) -> None:
        """Decode the XORed value of sample number ``step`` in each chunk whose index is in ``who``.

        ``is_new`` masks the chunks that define a new window of significant bits; the others reuse their previous one.
        """
        new = who[is_new]
        self._leading[new] = self.streams.take(new, 5).astype(np.int64)
        significant = self.streams.take(new, 6).astype(np.int64)
        self._significant[new] = np.where(significant == 0, 64, significant)
        count = self._significant[who]
        trailing = 64 - self._leading[who] - count
        if len(who) and int(trailing.min()) < 0:
            raise ValueError("a value has more than 64 bits")
        self.base[who] ^= self.streams.take(who, count) << trailing.astype(np.uint64)
        self.bits[step, who] = self.base[who]

    def result(self) -> tuple[Times, Values]:
        is_present = np.arange(len(self.times))[None, :] < self.counts[:, None]
        return self.times.T[is_present], self.bits.T[is_present].view(np.float64)


def decode_xor(data: NDArray[np.uint8], starts: Places, counts: Places) -> tuple[Times, Values]:
    """Decode Prometheus XOR chunks into timestamps and values.

    For each chunk, ``starts`` gives the offset of its first timestamp in ``data``, and ``counts`` its number of
    samples.

    Raises:
        ValueError: a chunk is malformed.

    """
    reader = _Decoder(data, starts, counts)
    streams = reader.streams
    reader.first()
    for step in range(1, len(reader.times)):
        who = np.flatnonzero(counts > step)
        reader.move(step, who, streams.uvarint(who).astype(np.int64) if step == 1 else _coded(streams, who, _TIME_BITS))
        ones = _ones(streams.peek(who), 2)
        streams.at[who] += np.minimum(ones + 1, 2)
        reader.keep(step, who[ones == 0])
        reader.change(step, who[ones > 0], ones[ones > 0] == 2)
    return reader.result()


def decode_xor2(data: NDArray[np.uint8], starts: Places, counts: Places) -> tuple[Times, Values]:
    """Decode Prometheus XOR2 chunks into timestamps and values, skipping start timestamps.

    For each chunk, ``starts`` gives the offset of its start timestamp header in ``data``, and ``counts`` its number of
    samples.
    """
    reader = _Decoder(data, starts + 1, counts)
    streams = reader.streams
    heads = data[starts]
    changes_at = (heads & 0x7F).astype(np.int64)
    who = reader.first()
    streams.varint(who[heads[who] >= 0x80])
    for step in range(1, len(reader.times)):
        who = np.flatnonzero(counts > step)
        if step == 1:
            reader.move(step, who, streams.uvarint(who).astype(np.int64))
            _second_value(reader, step, who)
        else:
            _joint(reader, step, who)
        _coded(streams, who[(changes_at[who] > 0) & (changes_at[who] <= step)], _START_BITS)
    return reader.result()


def _joint(reader: _Decoder, step: int, who: Places) -> None:
    """Decode sample number ``step`` of each XOR2 chunk whose index is in ``who``.

    The sample has one control prefix for both its timestamp and its value.
    """
    streams = reader.streams
    ones = _ones(streams.peek(who), 5)
    streams.at[who] += np.minimum(ones + 1, 5)
    change = np.zeros(len(who), np.int64)
    for number, bits in _JOINT_BITS.items():
        mine = np.flatnonzero(ones == number)
        difference = streams.take(who[mine], bits).astype(np.int64)
        change[mine] = difference if bits == 64 else difference - ((difference >> (bits - 1)) << bits)
    reader.move(step, who, change)
    reader.keep(step, who[ones == 0])
    reader.bits[step, who[ones == 5]] = STALE_BITS
    changed = who[ones == 1]
    reader.change(step, changed, streams.take(changed, 1) == 1)
    _second_value(reader, step, who[(ones > 1) & (ones < 5)])


def _second_value(reader: _Decoder, step: int, who: Places) -> None:
    ones = _ones(reader.streams.peek(who), 3)
    reader.streams.at[who] += np.minimum(ones + 1, 3)
    reader.keep(step, who[ones == 0])
    reader.bits[step, who[ones == 3]] = STALE_BITS
    is_changed = (ones == 1) | (ones == 2)
    reader.change(step, who[is_changed], ones[is_changed] == 2)


def _ones(head: Numbers, limit: int) -> Places:
    """Count the leading one bits of each word, up to a limit."""
    count = np.zeros(len(head), np.int64)
    for ones in range(1, limit + 1):
        count += head >> np.uint64(64 - ones) == (1 << ones) - 1
    return count


def _coded(streams: ParallelBitReader, who: Places, sizes: dict[int, int]) -> Places:
    """Read a varbit number, whose width is given by a unary prefix, from each stream whose index is in ``who``.

    ``sizes`` maps the number of leading one bits to the width. Without leading ones, the number is 0.
    """
    limit = max(sizes)
    ones = _ones(streams.peek(who), limit)
    streams.at[who] += np.minimum(ones + 1, limit)
    numbers = np.zeros(len(who), np.int64)
    for count, bits in sizes.items():
        mine = np.flatnonzero(ones == count)
        if len(mine):
            numbers[mine] = streams.signed(who[mine], bits)
    return numbers
