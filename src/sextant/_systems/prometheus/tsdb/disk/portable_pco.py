"""The Pco format in numpy, for processors that cannot run the ``pcodec`` package.

``decompress`` reads what pcodec 1.x writes with its automatic choices of mode and delta encoding. ``compress`` writes
a simple subset, which pcodec reads. The terms are those of https://github.com/pcodec/pcodec/blob/main/docs/format.md:
a *latent* is a number as an unsigned integer of the same order, and is stored as a *bin* and an *offset* within it.
"""

from dataclasses import dataclass, field
from enum import IntEnum
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

type Latents = NDArray[np.uint64]
"""Latents of 32 bits are held in 64 too. Their arithmetic wraps alike, so they are cut once, at the end."""

_MAGIC: Final = int.from_bytes(b"pco!", "little")
_STANDALONE_VERSION, _MAJOR_VERSION, _MINOR_VERSION = 3, 4, 1
_TYPE_CODES: Final = {"uint32": 1, "int64": 4, "float64": 6}
_BATCH: Final = 256
_INTERLEAVING: Final = 4
_CHUNK: Final = 1 << 16
_MAX_ANS_SIZE_LOG: Final = 14
_SIGN: Final = np.uint64(1 << 63)
_BIN_QUANTILES: Final = (0.5, 0.85, 0.97, 1.0)
"""The share of latents that each of the four bins of ``compress`` is wide enough for."""


class _Mode(IntEnum):
    CLASSIC = 0
    INT_MULT = 1
    FLOAT_MULT = 2
    FLOAT_QUANT = 3


class _Delta(IntEnum):
    NONE = 0
    CONSECUTIVE = 1
    LOOKBACK = 2


class _BitReader:
    """Reads little-endian bit fields."""

    def __init__(self, data: bytes) -> None:
        self._size = len(data) * 8
        self._data = data + bytes(16)
        self.position = 0

    def peek(self, bits: int) -> int:
        window = self._data[self.position >> 3 : (self.position + bits + 7) >> 3]
        return int.from_bytes(window, "little") >> (self.position & 7) & (1 << bits) - 1

    def skip(self, bits: int) -> None:
        self.position += bits
        if self.position > self._size:
            raise ValueError("the compressed numbers end early")

    def read(self, bits: int) -> int:
        value = self.peek(bits)
        self.skip(bits)
        return value

    def align(self) -> None:
        self.skip(-self.position % 8)

    def gather(self, positions: NDArray[np.int64], widths: NDArray[np.int64]) -> Latents:
        """Read many fields of up to 64 bits, which have been skipped before."""
        words: Latents = np.ndarray(len(self._data) - 7, "<u8", self._data, strides=(1,))
        first_bytes, shifts = positions >> 3, (positions & 7).astype(np.uint64)
        # numpy shifts by 64 or more to zero
        values = words[first_bytes] >> shifts | words[first_bytes + 8] << np.uint64(64) - shifts
        masked: Latents = values & (np.uint64(1) << widths.astype(np.uint64)) - np.uint64(1)
        return masked


@dataclass(slots=True)
class _LatentVariable:
    """One of a chunk's interleaved sequences of latents, and the state of its decoding."""

    bits: int
    count: int
    """The number of latents in the page's body: all but those of ``delta_state``."""
    delta_state_size: int
    delta_state: list[int] = field(default_factory=list)
    ans_size_log: int = 0
    ans_table: list[tuple[int, int, int, int]] = field(default_factory=list)
    """By tANS state: its bin, how many bits to read, their mask, and the base of the next state."""
    ans_states: list[int] = field(default_factory=list)
    bin_lowers: list[int] = field(default_factory=list)
    bin_widths: list[int] = field(default_factory=list)
    bins: list[int] = field(default_factory=list)
    """The bin of each latent that has been read."""
    offset_positions: list[int] = field(default_factory=list)
    """Where the offsets of each batch begin."""

    def read_chunk_metadata(self, reader: _BitReader) -> None:
        self.ans_size_log, weights = reader.read(4), []
        for _ in range(reader.read(15)):
            weights.append(reader.read(self.ans_size_log) + 1)
            self.bin_lowers.append(reader.read(self.bits))
            self.bin_widths.append(reader.read(self.bits.bit_length()))
        is_complete = sum(weights) == 1 << self.ans_size_log or not (weights or self.count)
        if not is_complete or self.ans_size_log > _MAX_ANS_SIZE_LOG or max(self.bin_widths, default=0) > self.bits:
            raise ValueError("the bins of the compressed numbers are invalid")
        self.ans_table = _ans_table(weights, self.ans_size_log) if weights else []

    def read_page_metadata(self, reader: _BitReader) -> None:
        self.delta_state = [reader.read(self.bits) for _ in range(self.delta_state_size)]
        self.ans_states = [reader.read(self.ans_size_log) for _ in range(_INTERLEAVING)]

    def read_batch(self, reader: _BitReader) -> None:
        """Decode the bins of the next batch, and skip its offsets."""
        size = min(_BATCH, self.count - len(self.bins))
        batch = [0] * size
        if self.ans_size_log:
            table, states = self.ans_table, self.ans_states
            stream, used = reader.peek(size * self.ans_size_log), 0
            for index in range(size):
                batch[index], bits, mask, base = table[states[index & 3]]
                states[index & 3] = base + (stream >> used & mask)
                used += bits
            reader.skip(used)
        self.bins += batch
        self.offset_positions.append(reader.position)
        reader.skip(sum(map(self.bin_widths.__getitem__, batch)))

    def latents(self, reader: _BitReader) -> Latents:
        """Return the latents of all batches, still delta-encoded."""
        bins = np.array(self.bins, np.int64)
        widths = np.array(self.bin_widths, np.int64)[bins]
        bits_before, batches = np.cumsum(widths) - widths, np.arange(self.count) // _BATCH
        positions = np.array(self.offset_positions)[batches] + bits_before - bits_before[batches * _BATCH]
        return np.array(self.bin_lowers, np.uint64)[bins] + reader.gather(positions, widths)


def _spread(weights: list[int], size_log: int) -> list[int]:
    """Return the bin of each tANS state."""
    size = 1 << size_log
    bins = np.empty(size, np.int64)
    bins[np.arange(size) * (3 * size // 5 | 1) % size] = np.repeat(np.arange(len(weights)), weights)
    return list(bins.tolist())


def _ans_table(weights: list[int], size_log: int) -> list[tuple[int, int, int, int]]:
    table, next_states = [], list(weights)
    for bin_index in _spread(weights, size_log):
        bits = size_log + 1 - next_states[bin_index].bit_length()
        table.append((bin_index, bits, (1 << bits) - 1, (next_states[bin_index] << bits) - (1 << size_log)))
        next_states[bin_index] += 1
    return table


def decompress(data: bytes, count: int, dtype: type[np.generic]) -> NDArray[Any]:
    """Decompress a standalone Pco file of ``count`` numbers.

    Raises:
        ValueError: it is malformed, holds other numbers, or uses a feature that pcodec does not choose by itself.

    """
    reader, number_type = _BitReader(data), np.dtype(dtype)
    if (reader.read(32), reader.read(8)) != (_MAGIC, _STANDALONE_VERSION):
        raise ValueError(f"not a standalone Pco file of version {_STANDALONE_VERSION}")
    reader.skip(8)  # the type of all chunks, which each repeats
    reader.skip(reader.read(6) + 1)  # a hint at the count
    reader.align()
    if (major := reader.read(16) & 0xFF) != _MAJOR_VERSION:
        raise ValueError(f"Pco format {major} is not supported, only {_MAJOR_VERSION}")
    numbers, filled = np.empty(count, number_type), 0
    while type_code := reader.read(8):
        size = reader.read(24) + 1
        if type_code != _TYPE_CODES[number_type.name] or filled + size > count:
            raise ValueError(f"other numbers than {count} of {number_type.name}")
        numbers[filled : filled + size] = _from_latents(
            _read_chunk(reader, size, number_type.itemsize * 8), number_type
        )
        filled += size
    if filled != count:
        raise ValueError(f"{filled} numbers instead of {count}")
    return numbers


def _read_chunk(reader: _BitReader, size: int, bits: int) -> Latents:
    mode = _Mode(reader.read(4))
    parameter = reader.read({_Mode.CLASSIC: 0, _Mode.FLOAT_QUANT: 8}.get(mode, bits))
    delta, state_size = _Delta(reader.read(4)), 0
    if delta == _Delta.CONSECUTIVE:
        state_size = reader.read(3)
    elif delta == _Delta.LOOKBACK:
        reader.skip(5)  # the size of the window: all latents are kept here
        state_size = 1 << reader.read(4)
    secondary_state_size = state_size * reader.read(1) if delta else 0
    state_sizes = [state_size] if mode == _Mode.CLASSIC else [state_size, secondary_state_size]
    of_mode = [_LatentVariable(bits, max(0, size - state), state) for state in state_sizes]
    of_delta = [_LatentVariable(32, of_mode[0].count, 0)] if delta == _Delta.LOOKBACK else []
    for read_metadata in (_LatentVariable.read_chunk_metadata, _LatentVariable.read_page_metadata):
        for variable in of_delta + of_mode:
            read_metadata(variable, reader)
        reader.align()
    for _ in range(0, size, _BATCH):
        for variable in of_delta + of_mode:
            variable.read_batch(reader)
    reader.align()
    lookbacks = of_delta[0].latents(reader).astype(np.uint32).tolist() if of_delta else None
    latents = [_undo_delta(variable, variable.latents(reader), lookbacks)[:size] for variable in of_mode]
    return latents[0] if mode == _Mode.CLASSIC else _join(mode, np.uint64(parameter), *latents)


def _undo_delta(variable: _LatentVariable, latents: Latents, lookbacks: list[int] | None) -> Latents:
    if not variable.delta_state:
        return latents
    latents = latents ^ np.uint64(1 << variable.bits - 1)  # deltas are stored centred
    if lookbacks is None:
        for moment in reversed(variable.delta_state):
            latents = np.cumsum(np.concatenate((np.array([moment], np.uint64), latents)))
        return latents
    decoded = list(variable.delta_state)
    for difference, lookback in zip(latents.tolist(), lookbacks, strict=True):
        decoded.append(difference + (decoded[-lookback] if lookback <= len(decoded) else 0) & (1 << 64) - 1)
    return np.array(decoded, np.uint64)


def _join(mode: _Mode, parameter: np.uint64, primary: Latents, secondary: Latents) -> Latents:
    """Combine a mode's two latents into the numbers' latents."""
    if mode == _Mode.INT_MULT:
        return primary * parameter + secondary
    if mode == _Mode.FLOAT_QUANT:
        high_bits, low_mask = primary << parameter, (np.uint64(1) << parameter) - np.uint64(1)
        joined: Latents = high_bits + np.where(high_bits >= _SIGN, secondary, low_mask - secondary)
        return joined
    is_negative = primary < _SIGN
    magnitudes = np.where(is_negative, ~primary, primary) ^ _SIGN
    # Above 2**53 a multiplier counts representable floats instead of integers.
    last_exact = np.uint64(1 << 53)
    beyond = (magnitudes - last_exact + np.float64(last_exact).view(np.uint64)).view(np.float64)
    multipliers = np.where(magnitudes < last_exact, magnitudes.astype(np.float64), beyond)
    with np.errstate(all="ignore"):
        base = _from_latents(np.array([parameter]), np.dtype(np.float64))
        products = np.where(is_negative, -multipliers, multipliers) * base
    return _to_latents(products) + secondary ^ _SIGN


def _from_latents(latents: Latents, number_type: np.dtype[Any]) -> NDArray[Any]:
    if number_type.kind == "f":
        return np.where(latents >= _SIGN, latents ^ _SIGN, ~latents).view(np.float64)
    return (latents ^ _SIGN).view(np.int64) if number_type.kind == "i" else latents.astype(np.uint32)


def _to_latents(numbers: NDArray[Any]) -> Latents:
    if numbers.dtype.kind == "u":
        return numbers.astype(np.uint64)
    raw: Latents = numbers.view(np.uint64)
    return np.where(raw >= _SIGN, ~raw, raw ^ _SIGN) if numbers.dtype.kind == "f" else raw ^ _SIGN


def compress(numbers: NDArray[Any]) -> bytes:
    """Compress a contiguous array of uint32, int64 or float64 into a standalone Pco file."""
    type_code, hint_bits = _TYPE_CODES[numbers.dtype.name], len(numbers).bit_length() or 1
    parts = [
        _pack((_MAGIC, 32), (_STANDALONE_VERSION, 8), (type_code, 8), (hint_bits - 1, 6), (len(numbers), hint_bits)),
        bytes((_MAJOR_VERSION, _MINOR_VERSION)),
    ]
    for start in range(0, len(numbers), _CHUNK):
        latents = _to_latents(numbers[start : start + _CHUNK])
        parts += [_pack((type_code, 8), (len(latents) - 1, 24)), _write_chunk(latents, numbers.itemsize * 8)]
    return b"".join((*parts, b"\0"))


def _write_chunk(latents: Latents, bits: int) -> bytes:
    """Encode first differences in four nested bins around their median.

    The bins have equal weights, so tANS reduces to two bits per latent: the state of the latent four further on.
    """
    mask, one = np.uint64((1 << bits) - 1), np.uint64(1)
    deltas = (np.diff(latents) ^ np.uint64(1 << bits - 1)) & mask
    median = np.sort(deltas)[len(deltas) // 2] if len(deltas) else np.uint64(0)
    # The bin of width w holds the differences from the median that fit w bits in two's complement.
    signed = (deltas - median << np.uint64(64 - bits)).view(np.int64) >> 64 - bits
    zigzag = (signed << 1 ^ signed >> 63).view(np.uint64)
    needed = np.searchsorted(one << np.arange(64, dtype=np.uint64), zigzag, side="right")
    widths = np.quantile(needed if len(needed) else [0], _BIN_QUANTILES, method="higher").astype(np.uint64)
    widths = widths[:1] if widths[0] == widths[-1] else widths
    size_log, bins = len(widths).bit_length() - 1, np.searchsorted(widths, needed.astype(np.uint64))
    lowers = median - np.where(widths, one << widths - one, 0) & mask
    states = np.append(np.argsort(_spread([1] * len(widths), size_log))[bins], [0] * _INTERLEAVING).astype(np.uint64)

    metadata = [(int(_Mode.CLASSIC), 4), (_Delta.CONSECUTIVE, 4), (1, 3), (0, 1), (size_log, 4), (len(widths), 15)]
    for lower, width in zip(lowers.tolist(), widths.tolist(), strict=True):
        metadata += [(0, size_log), (lower, bits), (width, bits.bit_length())]
    page_metadata = [(int(latents[0]), bits), *((state, size_log) for state in states[:_INTERLEAVING].tolist())]
    # Each batch has all its states, then all its offsets.
    order = np.argsort(np.tile(np.arange(len(deltas)) // _BATCH, 2), kind="stable")
    values = np.concatenate((states[_INTERLEAVING:], deltas - lowers[bins]))[order]
    value_widths = np.concatenate((np.full(len(deltas), size_log, np.uint64), widths[bins]))[order]
    value_bits = np.unpackbits(values.astype("<u8").view(np.uint8), bitorder="little").reshape(-1, 64)
    body = np.packbits(value_bits[np.arange(64, dtype=np.uint64) < value_widths[:, None]], bitorder="little")
    return _pack(*metadata) + _pack(*page_metadata) + body.tobytes()


def _pack(*fields: tuple[int, int]) -> bytes:
    """Join values of the given widths in bits, and pad them to a whole byte."""
    packed = size = 0
    for value, width in fields:
        packed |= value << size
        size += width
    return packed.to_bytes((size + 7) // 8, "little")
