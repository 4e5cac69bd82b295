"""The native histograms and the exemplars of a batch as columns, which are also lazy mappings to objects."""

import struct
from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property
from itertools import chain
from typing import Final, Self

import numpy as np
from numpy.typing import NDArray

from sextant._shared.promlib.columns.keys import decode_key, encode_key
from sextant._shared.promlib.columns.packed import BOUNDS_AT, EXEMPLAR_LABELS_AT, pack_exemplar, with_scrape_time
from sextant._shared.promlib.model.batch import Exemplar, ExplicitTimes
from sextant._shared.promlib.model.histogram import CounterResetHint, Histogram

_HISTOGRAM_HEADER: Final = struct.Struct("<B4d4q")
_EXEMPLAR_HEADER: Final = struct.Struct("<qxd")
_HINTS: Final = tuple(CounterResetHint)


def pack_histogram(histogram: Histogram) -> bytes:
    """Pack a histogram as it is, without validation."""
    bounds, positive, negative = histogram.custom_values, sorted(histogram.positive), sorted(histogram.negative)
    header = _HISTOGRAM_HEADER.pack(
        histogram.reset_hint,
        histogram.count,
        histogram.sum,
        histogram.zero_count,
        histogram.zero_threshold,
        histogram.schema,
        len(bounds),
        len(positive),
        len(negative),
    )
    counts = [*map(histogram.positive.__getitem__, positive), *map(histogram.negative.__getitem__, negative)]
    return header + struct.pack(f"<{len(bounds)}d{len(counts)}q{len(counts)}d", *bounds, *positive, *negative, *counts)


def unpack_histogram(packed: bytes) -> Histogram:
    hint, count, total, zero_count, threshold, schema, bounds, positive, negative = _HISTOGRAM_HEADER.unpack_from(
        packed
    )
    buckets = positive + negative
    numbers = struct.unpack_from(f"<{bounds}d{buckets}q{buckets}d", packed, BOUNDS_AT)
    indexes, counts = numbers[bounds : bounds + buckets], numbers[bounds + buckets :]
    return Histogram(
        schema,
        count,
        total,
        threshold,
        zero_count,
        dict(zip(indexes[:positive], counts, strict=False)),
        dict(zip(indexes[positive:], counts[positive:], strict=True)) if negative else {},
        numbers[:bounds],
        _HINTS[hint],
    )


def packed_exemplar(exemplar: Exemplar) -> bytes:
    return pack_exemplar(encode_key(exemplar.labels), float(exemplar.value), int(exemplar.time))


def unpack_exemplar(packed: bytes) -> Exemplar:
    time, value = _EXEMPLAR_HEADER.unpack_from(packed)
    return Exemplar(decode_key(packed[EXEMPLAR_LABELS_AT:]), value, time)


def time_column(times: Mapping[int, int], count: int, default: int) -> NDArray[np.int64]:
    """Return a little-endian time for each of ``count`` samples, given those of some."""
    column = np.full(count, default, "<i8")
    if times:
        explicit = ExplicitTimes.of(times)
        column[explicit.places] = explicit.times
    return column


class _Columns[T](Mapping[int, T]):
    """Packed values, each with the index of its sample. ``places`` is in ascending order. Neither column changes."""

    def __init__(self, places: Sequence[int] | NDArray[np.integer], packed: list[bytes]) -> None:
        self.places: NDArray[np.int64] = np.asarray(places, np.int64)
        self.packed = packed

    @classmethod
    def in_order(cls, places: Sequence[int] | NDArray[np.integer], packed: list[bytes]) -> Self:
        """Make columns from values in any order, leaving out those whose place is negative."""
        indexes = np.asarray(places, np.int64)
        columns = cls._sorted(indexes, packed)
        dropped = np.count_nonzero(indexes < 0)
        return cls(columns.places[dropped:], columns.packed[dropped:]) if dropped else columns

    @classmethod
    def _sorted(cls, places: NDArray[np.int64], packed: list[bytes]) -> Self:
        if not np.count_nonzero(places[1:] < places[:-1]):
            return cls(places, packed)
        order = places.argsort(kind="stable")
        return cls(places[order], [packed[row] for row in order.tolist()])

    def moved(self, new_places: NDArray[np.integer]) -> Self:
        """Move the values of each sample ``i`` to ``new_places[i]``, or drop them if that is negative."""
        return self.in_order(new_places[self.places], self.packed) if self.packed else self

    def among(self, taken: NDArray[np.integer]) -> Self:
        """Return the values of the samples at the indexes ``taken``, by their index in ``taken``."""
        if not self.packed:
            return self
        firsts = self.places.searchsorted(taken)
        counts = self.places.searchsorted(taken, side="right") - firsts
        places = np.arange(len(taken)).repeat(counts)
        rows = np.arange(len(places)) + (firsts + counts - counts.cumsum()).repeat(counts)
        return type(self)(places, [self.packed[row] for row in rows.tolist()])

    def rows(self, rows: list[int]) -> Self:
        """Return the values at these indexes of the columns."""
        return self._sorted(self.places[rows], [self.packed[row] for row in rows])

    @classmethod
    def joined(cls, parts: Sequence[Self]) -> Self:
        """Merge the values of one or more columns whose places refer to the same samples."""
        packed = list(chain.from_iterable(part.packed for part in parts))
        return cls._sorted(np.concatenate([part.places for part in parts]), packed)

    @cached_property
    def _last_rows(self) -> dict[int, int]:
        return dict(zip(self.places.tolist(), range(len(self.packed)), strict=True))

    def __bool__(self) -> bool:
        return bool(self.packed)

    def __contains__(self, place: object) -> bool:
        return place in self._last_rows

    def __iter__(self) -> Iterator[int]:
        return iter(self._last_rows)

    def __repr__(self) -> str:
        return f"{type(self).__name__}({dict(self)})"


class HistogramColumns(_Columns[Histogram]):
    """Native histograms by sample index. No place occurs twice."""

    @classmethod
    def of(cls, histograms: Mapping[int, Histogram]) -> HistogramColumns:
        if not histograms:
            return NO_HISTOGRAMS
        if isinstance(histograms, HistogramColumns):
            return histograms
        return cls._sorted(np.array(list(histograms), np.int64), list(map(pack_histogram, histograms.values())))

    def packed_at(self, place: int) -> bytes | None:
        row = self._last_rows.get(place)
        return None if row is None else self.packed[row]

    def __getitem__(self, place: int) -> Histogram:
        return unpack_histogram(self.packed[self._last_rows[place]])

    def __len__(self) -> int:
        return len(self.packed)


class ExemplarColumns(_Columns[Sequence[Exemplar]]):
    """Exemplars by sample index. A place occurs once for each exemplar of its sample."""

    @classmethod
    def of(cls, exemplars: Mapping[int, Sequence[Exemplar]]) -> ExemplarColumns:
        if not exemplars:
            return NO_EXEMPLARS
        if isinstance(exemplars, ExemplarColumns):
            return exemplars
        places = [place for place, own in exemplars.items() for _ in own]
        return cls.in_order(places, [packed_exemplar(exemplar) for own in exemplars.values() for exemplar in own])

    def scraped_at(self, time: int) -> ExemplarColumns:
        """Give the time of their scrape to the exemplars whose timestamp is 0."""
        return ExemplarColumns(self.places, with_scrape_time(self.packed, time)) if self.packed else self

    def __getitem__(self, place: int) -> Sequence[Exemplar]:
        end = self._last_rows[place] + 1
        return tuple(map(unpack_exemplar, self.packed[int(self.places.searchsorted(place)) : end]))

    def __len__(self) -> int:
        return len(self._last_rows)


NO_HISTOGRAMS: Final = HistogramColumns((), [])
NO_EXEMPLARS: Final = ExemplarColumns((), [])
