"""The read interface of heads and blocks, which return pieces: series that share their timestamps."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple, Protocol

import numpy as np
from numpy.typing import NDArray

from sextant._shared.promlib.model.histogram import Histogram
from sextant._shared.promlib.model.labels import Labels, Matcher
from sextant._systems.prometheus.model.histogram_table import HistogramTable
from sextant._systems.prometheus.tsdb.core.cache import GenerationalCache
from sextant._systems.prometheus.tsdb.core.shapes import Ids, Refs
from sextant._systems.prometheus.tsdb.core.symbols import SymbolTable

type Times = NDArray[np.int64]
type Values = NDArray[np.float64]
type Histograms = Mapping[int, Mapping[int, Histogram]]
"""Native histograms by series index, then by timestamp index."""
type SeriesSlice = tuple[int, memoryview, memoryview | bytes]
"""A series' ID, some of its ascending timestamps, at least one, and the memory of their floats."""
type PageCache = GenerationalCache[Any]
"""Decoded pages of blocks, weighed in bytes."""


class Piece(Protocol):
    """Series that share their timestamps, read lazily from one head or block."""

    @property
    def members(self) -> NDArray[np.intp]:
        """The indexes of this piece's series among those requested."""
        ...

    @property
    def times(self) -> Times: ...

    def read(self, member_indexes: NDArray[np.intp]) -> tuple[Values, Histograms]:
        """Read the samples of the series at ``member_indexes`` in ``members``. The result has a row per series."""
        ...


class Locations(NamedTuple):
    """Where series are in the column blocks of a head or block. There is an item for each column of a series."""

    members: NDArray[np.intp]
    """The index of the series among those requested."""
    panels: NDArray[np.intp]
    """The number of the column block, which the file format calls a panel."""
    columns: NDArray[np.intp]


class HistogramFragment(NamedTuple):
    """Native histograms of one series in time order, at least one, with their timestamps."""

    times: Times
    table: HistogramTable


class BufferedSamples(NamedTuple):
    """Samples of a head's sample buffer, sorted by series and time."""

    members: NDArray[np.intp]
    """For each sample, the index of its series among those requested."""
    times: Times
    values: Values
    histograms: list[tuple[int, HistogramFragment]]
    """As from ``ColumnReader.histograms``."""


class ColumnReader(Protocol):
    """A reader of some series in one column block. Unlike a ``Piece`` it is tied to no time range, and can be kept."""

    @property
    def has_histograms(self) -> bool: ...

    def window(self, start: int, end: int) -> tuple[Times, int]:
        """Return the timestamps from ``start`` to ``end`` inclusive, and the index of the first among all."""
        ...

    def values(self, first: int, last: int) -> Values:
        """Read the samples from timestamp index ``first`` up to ``last``. The result has a row per series."""
        ...

    def histograms(self, members: slice, first: int, times: Times) -> Iterator[tuple[int, HistogramFragment]]:
        """Yield the native histograms of some series in a window, each fragment with the index of its series."""
        ...


class Segments(NamedTuple):
    """Runs of consecutive float samples, each of one series. The first four arrays have an item for each run."""

    series_ids: NDArray[np.intp]
    counts: NDArray[np.intp]
    time_firsts: NDArray[np.intp]
    value_firsts: NDArray[np.intp]
    """Where the run begins in ``times`` and in ``values``. Runs may share their timestamps."""
    times: Times
    values: Values

    @classmethod
    def of_matrices(cls, series_ids: NDArray[np.intp], times: list[Times], values: list[Values]) -> Segments:
        """Join matrices with their own timestamps. Together they have a row for each of ``series_ids``."""
        heights, widths = np.array(list(map(len, values))), np.array(list(map(len, times)))
        counts, time_firsts = widths.repeat(heights), (widths.cumsum() - widths).repeat(heights)
        all_values = np.concatenate(values, axis=None)
        return cls(series_ids, counts, time_firsts, counts.cumsum() - counts, np.concatenate(times), all_values)


class SegmentReader(Protocol):
    """A reader of some series in all column blocks of a head or block. It does not apply tombstones."""

    def read(self, start: int, end: int) -> list[Segments] | None:
        """Return the samples from ``start`` to ``end`` inclusive, or None if there are too many, or histograms."""
        ...

    def slices(self, start: int, end: int) -> list[SeriesSlice] | None:
        """Return the same samples as ``read``, with work for each series but little else."""
        ...


class Deletion(Protocol):
    """The part of a tombstone that tells which series it affects."""

    @property
    def refs(self) -> Refs: ...


class Source(Protocol):
    """The read interface of a head or a block. Series references are valid only within one of them."""

    @property
    def first_time(self) -> int: ...

    @property
    def last_time(self) -> int: ...

    @property
    def symbols(self) -> SymbolTable: ...

    @property
    def deletions(self) -> Sequence[Deletion]: ...

    @property
    def version(self) -> int:
        """A number that grows after a series, its first histogram, a column or a tombstone has been added."""
        ...

    def version_of(self, metric: str) -> int:
        """Return a number that grows like ``version``, but need not for the series of other metrics."""
        ...

    def is_unaffected(self, matchers: Sequence[Matcher], version: int) -> bool:
        """Whether a quick look shows that no matching series has changed since their metric had ``version``."""
        ...

    def select(self, matchers: Sequence[Matcher]) -> Refs:
        """Return the sorted references of the series that satisfy all label matchers."""
        ...

    def label_names(self, matchers: Sequence[Matcher]) -> set[str]: ...

    def label_values(self, name: str, matchers: Sequence[Matcher]) -> set[str]: ...

    def labels(self, refs: Refs) -> list[Labels]: ...

    def rows(self, refs: Refs) -> Iterator[tuple[tuple[int, ...], NDArray[np.intp], Ids]]:
        """Yield the labels of the series ``refs`` as symbol IDs, grouped by label names.

        Each group has the IDs of the names, the indexes of its series in ``refs``, and the IDs of the values with a row
        per series.
        """
        ...

    def pieces(self, refs: Refs, start: int, end: int) -> Iterator[Piece]:
        """Yield lazy readers for the series' samples, one per group of series with shared timestamps.

        The range from ``start`` to ``end`` is inclusive.
        """
        ...

    def histogram_members(self, refs: Refs) -> NDArray[np.intp]:
        """Return the indexes in ``refs`` of the series that have native histograms."""
        ...

    def locate(self, refs: Refs, start: int, end: int) -> Locations:
        """Find the series ``refs`` in all column blocks that have, or may yet get, samples in the time range."""
        ...

    def readers(
        self, column_blocks: NDArray[np.intp], columns: NDArray[np.intp], starts: NDArray[np.intp], cache: PageCache
    ) -> Sequence[ColumnReader]:
        """Return a reader for each of ``column_blocks``. Its series begin at ``starts`` in ``columns``.

        Readers do not apply tombstones.
        """
        ...

    def segment_reader(
        self, located: Locations, limit: int, pages: PageCache, cache: PageCache
    ) -> SegmentReader | None:
        """Return a reader of up to ``limit`` samples, or None if it would always refuse.

        ``located`` is sorted by column block and column, and its ``members`` become the series IDs. ``cache`` keeps
        the decoded columns.
        """
        ...

    def last_buffered(self, refs: Refs) -> tuple[Times, Values] | None:
        """Return the newest buffered sample of each series, whose value is ``ABSENT`` for a histogram, if known."""
        ...

    def buffered_slices(
        self, refs: Refs, series_ids: NDArray[np.intp], start: int, end: int
    ) -> list[SeriesSlice] | None:
        """Return the same samples as ``buffered``, for a few series with these IDs, or None if one has histograms."""
        ...

    def has_buffered(self, refs: Refs, start: int) -> bool:
        """Whether ``buffered`` may find samples of the series from ``start`` on."""
        ...

    def buffered(self, refs: Refs, start: int, end: int) -> BufferedSamples | None:
        """Return the series' samples that are in no column block, without applying tombstones, or None if none is."""
        ...
