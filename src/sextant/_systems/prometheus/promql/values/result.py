"""Query results."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from itertools import pairwise, repeat
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from sextant._shared.promlib.model.histogram import Histogram
from sextant._shared.promlib.model.labels import Labels
from sextant._systems.prometheus.model.arrays import run_starts
from sextant._systems.prometheus.model.histogram_cells import HistogramCells
from sextant._systems.prometheus.promql.syntax.functions import ValueType
from sextant._systems.prometheus.promql.values.frames import Frame, is_full
from sextant._systems.prometheus.promql.values.sparse import SparseFrame

NO_HISTOGRAMS: Final[Mapping[int, Mapping[int, Histogram]]] = {}


class ResultHistograms(Mapping[int, Mapping[int, Histogram]]):
    """A result's histograms by series and timestamp index. They stay in tables until one is looked up."""

    def __init__(self, rows: NDArray[np.intp], columns: NDArray[np.intp], cells: HistogramCells) -> None:
        """``rows`` and ``columns`` have the place of each of ``cells``, in ascending order."""
        self.columns, self.cells = columns, cells
        starts = run_starts(rows)
        bounds = pairwise([*starts.tolist(), len(rows)])
        self.slices = {row: slice(*pair) for row, pair in zip(rows[starts].tolist(), bounds, strict=True)}
        """The part of ``columns`` and ``cells`` that each series has."""

    @classmethod
    def of(cls, histograms: Mapping[int, Mapping[int, Histogram]]) -> ResultHistograms:
        if isinstance(histograms, cls):
            return histograms
        places = sorted((row, column) for row, own in histograms.items() for column in own)
        rows, columns = np.array(places, np.intp).reshape(-1, 2).T
        return cls(rows, columns, HistogramCells.of([histograms[row][column] for row, column in places]))

    @cached_property
    def _objects(self) -> dict[int, dict[int, Histogram]]:
        columns, objects = self.columns.tolist(), self.cells.objects()
        return {row: dict(zip(columns[own], objects[own], strict=True)) for row, own in self.slices.items()}

    def __getitem__(self, row: int) -> Mapping[int, Histogram]:
        return self._objects[row]

    def __contains__(self, row: object) -> bool:
        return row in self.slices

    def __iter__(self) -> Iterator[int]:
        return iter(self.slices)

    def __len__(self) -> int:
        return len(self.slices)

    def __repr__(self) -> str:
        return repr(self._objects)


@dataclass(frozen=True, slots=True)
class Result:
    """A query result: one row per series, over shared timestamps.

    ``type`` is ``vector``, ``scalar``, ``string`` or ``matrix``. An instant query for a range vector gives a matrix
    over the timestamps of its samples. A scalar is one row without labels.
    """

    type: ValueType
    labels: Sequence[Labels]
    """The label set of each series. A matrix is sorted by labels; a vector keeps the order that the expression gave."""
    times: NDArray[np.int64]
    """Milliseconds since 1970, ascending."""
    values: NDArray[np.float64]
    """Values by series and timestamp. Undefined where ``present`` is false or the sample is a histogram."""
    present: NDArray[np.bool_]
    histograms: Mapping[int, Mapping[int, Histogram]] = field(default_factory=lambda: NO_HISTOGRAMS)
    """Native histograms by series index, then by timestamp index."""
    text: str = ""
    """The value of a string result."""
    warnings: tuple[str, ...] = ()
    infos: tuple[str, ...] = ()
    samples: int = 0
    """How many samples were read."""
    peak_samples: int = 0
    """The peak number of samples in memory."""
    series: int = 0
    """How many series were read."""

    def float_samples(self) -> Iterator[tuple[NDArray[np.intp], NDArray[np.float64]]]:
        """Yield the float samples of each series: their indexes in ``times``, and their values."""
        if not self.histograms and is_full(self.present):
            yield from zip(repeat(np.arange(len(self.times))), np.ascontiguousarray(self.values))
            return
        all_columns, is_gapless = np.arange(len(self.times)), np.logical_and.reduce(self.present, axis=1).tolist()
        for row, values in enumerate(np.ascontiguousarray(self.values)):
            columns = all_columns if is_gapless[row] else self.present[row].nonzero()[0]
            yield self._without_histograms(row, columns, values if is_gapless[row] else values[columns])

    def _without_histograms(
        self, row: int, columns: NDArray[np.intp], values: NDArray[np.float64]
    ) -> tuple[NDArray[np.intp], NDArray[np.float64]]:
        histograms = self.histograms
        if row not in histograms:
            return columns, values
        is_float = np.ones(len(columns), np.bool_)
        if isinstance(histograms, ResultHistograms):
            is_float[columns.searchsorted(histograms.columns[histograms.slices[row]])] = False
        else:
            is_float = np.isin(columns, list(histograms[row]), invert=True)
        return columns[is_float], values[is_float]

    def notes(self, limit: int = 10) -> tuple[list[str], list[str]]:
        """Return the warnings and infos for the HTTP API.

        Each list is cut to ``limit`` entries, plus a count of those omitted.
        """
        return _first(self.warnings, limit, "warning"), _first(self.infos, limit, "info")


class SparseResult(Result):
    """A matrix whose series are present at few of its timestamps.

    ``float_samples`` reads it as it is stored. ``values`` and ``present``, with a cell for every series and timestamp,
    are built when they are first used.
    """

    _frame: SparseFrame

    def __init__(self, frame: SparseFrame, **others: Any) -> None:
        """``others`` are the fields of a result, except for its labels, values and presence mask."""
        for name, value in {"_frame": frame, "labels": frame.labels, "text": "", **others}.items():
            object.__setattr__(self, name, value)

    @cached_property
    def _dense(self) -> Frame:
        return self._frame.dense()

    @property
    def values(self) -> NDArray[np.float64]:
        return self._dense.values

    @property
    def present(self) -> NDArray[np.bool_]:
        return self._dense.present

    def float_samples(self) -> Iterator[tuple[NDArray[np.intp], NDArray[np.float64]]]:
        columns, first = self._frame.columns, 0
        for row, end in enumerate(self._frame.sample_counts.cumsum().tolist()):
            yield self._without_histograms(row, columns[first:end], self._frame.values[first:end])
            first = end


def _first(notes: Sequence[str], limit: int, kind: str) -> list[str]:
    rest = len(notes) - limit
    return [*notes[:limit], *([f"{rest} more {kind} annotations omitted"] if rest > 0 else [])]
