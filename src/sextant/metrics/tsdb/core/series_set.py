"""The read interface of heads and blocks, which return pieces: series that share their timestamps."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Protocol

import numpy as np
from numpy.typing import NDArray

from sextant.metrics.tsdb.core.shapes import Ids, Refs
from sextant.metrics.tsdb.core.symbols import SymbolTable
from sextant.prometheus.model.histogram import Histogram
from sextant.prometheus.model.labels import Labels, Matcher

Times = NDArray[np.int64]
Values = NDArray[np.float64]
Histograms = Mapping[int, Mapping[int, Histogram]]
"""Native histograms by series index, then by timestamp index."""


class Piece(Protocol):
    """Series that share their timestamps, read lazily from one head or block."""

    @property
    def members(self) -> NDArray[np.intp]:
        """The indexes of this piece's series among those requested."""
        ...

    @property
    def times(self) -> Times: ...

    def read(self, places: NDArray[np.intp]) -> tuple[Values, Histograms]:
        """Read the samples of the series at the indexes ``places`` of ``members``. The result has a row per series."""
        ...


class Source(Protocol):
    """The read interface of a head or a block. Series references are valid only within one of them."""

    @property
    def first_time(self) -> int: ...

    @property
    def last_time(self) -> int: ...

    @property
    def symbols(self) -> SymbolTable: ...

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
