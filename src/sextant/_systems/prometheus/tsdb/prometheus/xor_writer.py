"""Vectorized encoding of XOR (Gorilla) chunks.

A batch of chunks is a matrix with a row per sample and a column per chunk. Short chunks repeat their last sample, and
those cells take no bits. A sample is a timestamp code followed by a value code, each of one or more bit fields. The
widths of all codes give their offsets, and the fields are then added to zeroed memory. So the usual code, a single zero
bit for "as before", is never written.
"""

from typing import Final, NamedTuple

import numpy as np

from sextant._systems.prometheus.tsdb.core.series_set import Times, Values
from sextant._systems.prometheus.tsdb.prometheus.parallel_bitstreams import Int64Array, Numbers

_CHUNKS_AT_ONCE: Final = 512
"""The matrices of so many chunks stay in the processor's cache."""
_TIME_BITS: Final = np.array([14, 17, 20, 64])
"""The bit widths that a timestamp's delta of deltas can have, and below, the prefix that announces each."""
_TIME_PREFIXES: Final = np.array([0b10, 0b110, 0b1110, 0b1111], np.uint64)
_TIME_PREFIX_BITS: Final = np.array([2, 3, 4, 4])
_TIME_MASKS: Final = np.array([(1 << bits) - 1 for bits in _TIME_BITS.tolist()], np.uint64)
_TIME_LIMITS: Final = 1 << (_TIME_BITS[:-1] - 1)
_MAX_LEADING_ZEROS: Final = 31


class _Field(NamedTuple):
    """The lowest ``bits`` bits of ``numbers``, which begin ``offsets`` bits into the codes of some cells."""

    cells: Int64Array
    offsets: Int64Array | int
    numbers: Numbers
    bits: Int64Array | int


class _Codes:
    """The timestamp codes or the value codes of a batch. Cells are numbered row by row."""

    def __init__(self, cell_count: int) -> None:
        self.fields: list[_Field] = []
        self.widths = np.ones(cell_count, np.int64)

    def put(self, cells: Int64Array, offsets: Int64Array | int, numbers: Numbers, bits: Int64Array | int) -> None:
        """Add a field, with which the codes of ``cells`` end for now."""
        self.fields.append(_Field(cells, offsets, numbers, bits))
        self.widths[cells] = offsets + bits

    def put_prefixed(
        self, cells: Int64Array, prefixes: Numbers, prefix_bits: Int64Array, numbers: Numbers, bits: Int64Array
    ) -> None:
        """Add codes of a prefix and a number of at most ``bits`` bits: as one field, if they all fit a word."""
        widths = prefix_bits + bits
        if widths.max(initial=0) <= 64:
            self.put(cells, 0, (prefixes << bits.view(np.uint64)) | numbers, widths)
        else:
            self.put(cells, 0, prefixes, prefix_bits)
            self.put(cells, prefix_bits, numbers, bits)

    def put_varints(self, cells: Int64Array, numbers: Numbers) -> None:
        offset = 0
        while len(cells):
            has_more = numbers > 0x7F
            self.put(cells, offset, np.where(has_more, numbers | 0x80, numbers), 8)
            cells, numbers = cells[has_more], numbers[has_more] >> np.uint64(7)
            offset += 8

    def write(self, words: Numbers, starts: Int64Array) -> None:
        """Add the fields to big-endian ``words``. ``starts`` has the bit offset of each cell's code."""
        for cells, offsets, numbers, bits in self.fields:
            positions = starts.take(cells) + offsets
            indexes = positions >> 6
            shifts = (positions & 63).view(np.uint64)
            aligned = numbers << np.asarray(64 - bits, np.uint64)
            np.add.at(words, indexes, aligned >> shifts)
            np.add.at(words[1:], indexes, aligned << (64 - shifts))  # numpy's shift by 64 gives 0


def encode_xor(times: Times, values: Values, counts: Int64Array) -> tuple[bytes, Int64Array]:
    """Encode consecutive runs of ``counts`` samples as Prometheus XOR chunks, without sample count headers.

    Return the concatenated chunks, and the offset at which each ends.
    """
    firsts = counts.cumsum() - counts
    parts = []
    sizes = np.zeros(len(counts), np.int64)
    for start in range(0, len(counts), _CHUNKS_AT_ONCE):
        batch = slice(start, start + _CHUNKS_AT_ONCE)
        data, sizes[batch] = _encode_batch(times, values.view(np.uint64), firsts[batch], counts[batch])
        parts.append(data)
    return b"".join(parts), sizes.cumsum()


def _encode_batch(times: Times, values: Numbers, firsts: Int64Array, counts: Int64Array) -> tuple[bytes, Int64Array]:
    """Return the concatenated chunks whose samples begin at ``firsts``, and the size of each."""
    rows = np.arange(max(2, int(counts.max())))[:, np.newaxis]
    samples = np.minimum(firsts + rows, firsts + counts - 1)
    time_codes = _time_codes(times.take(samples), counts)
    value_codes = _value_codes(values.take(samples))
    widths = (time_codes.widths + value_codes.widths).reshape(samples.shape)
    ends = widths.cumsum(axis=0)
    sizes = (ends[counts - 1, np.arange(len(counts))] + 7) // 8
    ends += (sizes.cumsum() - sizes) * 8
    size = int(sizes.sum())
    words = np.zeros(size // 8 + 2, np.uint64)
    time_codes.write(words, (ends - widths).ravel())
    value_codes.write(words, ends.ravel() - value_codes.widths)
    return words.astype(">u8").tobytes()[:size], sizes


def _time_codes(times: Times, counts: Int64Array) -> _Codes:
    """Encode the first timestamp and the first delta as varints, and then the deltas of deltas."""
    codes, chunk_count = _Codes(times.size), len(counts)
    zigzag = (times[0] << 1) ^ (times[0] >> 63)
    codes.put_varints(np.arange(chunk_count), zigzag.view(np.uint64))
    deltas = np.diff(times, axis=0)
    longer = np.flatnonzero(counts > 1)
    codes.put_varints(longer + chunk_count, deltas[0, longer].view(np.uint64))
    is_sample = np.arange(2, len(times))[:, np.newaxis] < counts
    irregular = np.flatnonzero((deltas[1:] != deltas[:-1]) & is_sample)
    changes = deltas[1:].take(irregular) - deltas.take(irregular)
    magnitudes = np.where(changes > 0, changes - 1, -changes)  # n bits hold -(2^(n-1) - 1) to 2^(n-1)
    classes = _TIME_LIMITS.view(np.uint64).searchsorted(magnitudes.view(np.uint64), side="right")
    cells, prefix_bits = irregular + 2 * chunk_count, _TIME_PREFIX_BITS[classes]
    numbers = changes.view(np.uint64) & _TIME_MASKS[classes]
    codes.put_prefixed(cells, _TIME_PREFIXES[classes], prefix_bits, numbers, _TIME_BITS[classes])
    return codes


def _value_codes(values: Numbers) -> _Codes:
    """Encode the first value in full, and of each other one the window in which it differs from the previous one."""
    codes, chunk_count = _Codes(values.size), values.shape[1]
    codes.put(np.arange(chunk_count), 0, values[0], 64)
    xors = values[1:] ^ values[:-1]
    all_windows = _windows(xors)
    changed = np.flatnonzero(xors != 0)
    cells = changed + chunk_count
    windows = all_windows.take(cells)
    bits = np.bitwise_count(windows).astype(np.int64)
    trailing_zeros = np.bitwise_count(~windows & (windows - 1))
    # "10" keeps the window. "11" announces another, by 5 bits for its leading zeros and 6 for its width.
    headers, header_bits = np.full(len(cells), 0b10), np.full(len(cells), 2)
    new = np.flatnonzero(windows != all_windows.take(changed))
    leading_zeros = 64 - bits[new] - trailing_zeros[new]
    headers[new] = (0b11 << 11) | (leading_zeros << 6) | (bits[new] & 63)
    header_bits[new] = 13
    codes.put_prefixed(cells, headers.view(np.uint64), header_bits, xors.take(changed) >> trailing_zeros, bits)
    return codes


def _windows(xors: Numbers) -> Numbers:
    """Return the mask of each sample's window. It is the previous sample's if that covers all bits that differ."""
    up_to_highest = xors.copy()
    for shift in (1, 2, 4, 8, 16):
        up_to_highest |= up_to_highest >> shift
    up_to_highest |= (1 << (64 - _MAX_LEADING_ZEROS)) - 1
    from_lowest = xors | -xors
    windows = np.zeros((len(xors) + 1, xors.shape[1]), np.uint64)
    np.bitwise_and(up_to_highest, from_lowest, out=windows[1:])
    for previous, window, xor in zip(windows[:-1], windows[1:], xors, strict=True):
        np.putmask(window, (xor & previous) == xor, previous)
    return windows
