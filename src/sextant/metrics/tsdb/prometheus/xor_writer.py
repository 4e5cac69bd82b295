"""Vectorized encoding of XOR (Gorilla) chunks."""

from typing import Final

import numpy as np

from sextant.metrics.tsdb.core.series_set import Times, Values
from sextant.metrics.tsdb.prometheus.parallel_bitstreams import Numbers, ParallelBitWriter, Places, shifted

_TIME_BITS: Final = (14, 17, 20, 64)
"""Bit widths of a timestamp's delta of deltas, by the number of leading one bits."""


def encode_xor(times: Times, values: Values, counts: Places) -> tuple[bytes, Places]:
    """Encode consecutive runs of ``counts`` samples as Prometheus XOR chunks, without sample count headers.

    Return the concatenated chunks, and the offset at which each ends.
    """
    ends = np.cumsum(counts)
    first = ends - counts
    fields = ParallelBitWriter(len(counts))
    everyone = np.arange(len(counts))
    bits = values.view(np.uint64)
    _put_varint(fields, everyone, (times[first] << 1 ^ times[first] >> 63).view(np.uint64))
    fields.put(everyone, bits[first], 64)
    leading, significant = np.full(len(counts), 64, np.int64), np.zeros(len(counts), np.int64)
    for step in range(1, int(counts.max())):
        who = np.flatnonzero(counts > step)
        at = first[who] + step
        delta = times[at] - times[at - 1]
        if step == 1:
            _put_varint(fields, who, delta.astype(np.uint64))
        else:
            _put_difference(fields, who, delta - (times[at - 1] - times[at - 2]))
        _put_value(fields, who, bits[at] ^ bits[at - 1], leading, significant)
    return fields.pack()


def _put_varint(fields: ParallelBitWriter, who: Places, values: Numbers) -> None:
    while len(who):
        rest = values >> np.uint64(7)
        fields.put(who, (values & np.uint64(0x7F)) | np.where(rest > 0, np.uint64(0x80), np.uint64(0)), 8)
        who, values = who[rest > 0], rest[rest > 0]


def _put_difference(fields: ParallelBitWriter, who: Places, change: Places) -> None:
    is_left = change != 0
    fields.put(who[~is_left], np.zeros(int((~is_left).sum()), np.uint64), 1)
    for number, bits in enumerate(_TIME_BITS, 1):
        fits = is_left if bits == 64 else is_left & (change > -(1 << (bits - 1))) & (change <= 1 << (bits - 1))
        mine = who[fits]
        prefix = (1 << (number + 1)) - 2 if number < 4 else 15
        fields.put(mine, np.full(len(mine), prefix, np.uint64), min(number + 1, 4))
        fields.put(mine, change[fits].view(np.uint64), bits)
        is_left &= ~fits


def _put_value(
    fields: ParallelBitWriter, who: Places, difference: Numbers, leading: Places, significant: Places
) -> None:
    """Write the next value of each XOR chunk whose index is in ``who``.

    ``difference`` is the value XORed with the previous one. ``leading`` and ``significant`` hold each chunk's previous
    bit window, and are updated in place.
    """
    is_same = difference == 0
    fields.put(who[is_same], np.zeros(int(is_same.sum()), np.uint64), 1)
    who, difference = who[~is_same], difference[~is_same]
    zeros_before = np.minimum(64 - _length(difference), 31)
    zeros_behind = _length(difference & (~difference + np.uint64(1))) - 1
    before, count = leading[who], significant[who]
    is_old = (before <= zeros_before) & (64 - before - count <= zeros_behind) & (count > 0)
    new = who[~is_old]
    leading[new] = zeros_before[~is_old]
    significant[new] = 64 - zeros_before[~is_old] - zeros_behind[~is_old]
    fields.put(who, np.where(is_old, np.uint64(2), np.uint64(3)), 2)
    fields.put(new, leading[new].astype(np.uint64), 5)
    fields.put(new, (significant[new] & 63).astype(np.uint64), 6)
    fields.put(who, shifted(difference, 64 - leading[who] - significant[who]), significant[who])


def _length(numbers: Numbers) -> Places:
    """Return the bit length of each number, not counting leading zeros."""
    length = np.zeros(len(numbers), np.int64)
    left = numbers.copy()
    for bits in (32, 16, 8, 4, 2, 1):
        is_long = left >> np.uint64(bits) > 0
        length += np.where(is_long, bits, 0)
        left = np.where(is_long, left >> np.uint64(bits), left)
    return length + (left > 0)
