"""Pieces of series that share their times: what a part of a storage gives when it is read."""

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
"""By the series' place, then by the time's."""


class Piece(Protocol):
    """Some series at the same times."""

    @property
    def members(self) -> NDArray[np.intp]:
        """Which of the series asked for they are."""
        ...

    @property
    def times(self) -> Times: ...

    def read(self, places: NDArray[np.intp]) -> tuple[Values, Histograms]:
        """Return the samples of those ``members`` that stand at ``places``: a row for each."""
        ...


class Source(Protocol):
    """A part of a storage: a head, or a block. Series are told by numbers of its own."""

    @property
    def first_time(self) -> int: ...

    @property
    def last_time(self) -> int: ...

    @property
    def symbols(self) -> SymbolTable: ...

    def select(self, matchers: Sequence[Matcher]) -> Refs:
        """Return the series that fulfil all ``matchers``, in ascending order."""
        ...

    def label_names(self, matchers: Sequence[Matcher]) -> set[str]: ...

    def label_values(self, name: str, matchers: Sequence[Matcher]) -> set[str]: ...

    def labels(self, refs: Refs) -> list[Labels]: ...

    def rows(self, refs: Refs) -> Iterator[tuple[tuple[int, ...], NDArray[np.intp], Ids]]:
        """Return the series by the names of their labels: the names, which of ``refs`` have them, and the values."""
        ...

    def pieces(self, refs: Refs, start: int, end: int) -> Iterator[Piece]:
        """Return what there is of the series between ``start`` and ``end``, both included."""
        ...
